package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// slackEscaper disables Slack's markup for links and mentions. Alert texts may quote other machines.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// postWebhook posts the fields of m, and the field "text" that Slack-style receivers display.
func (t Target) postWebhook(ctx context.Context, m message) error {
	body, err := json.Marshal(struct {
		Text string `json:"text"`
		message
	}{slackEscaper.Replace(m.String()), m})
	if err != nil {
		return err
	}
	return requireSuccess(t.request(ctx, http.MethodPost, t.URL, body))
}

func (t Target) callHeartbeat(ctx context.Context) error {
	return requireSuccess(t.request(ctx, http.MethodGet, t.URL, nil))
}

// probeWebServer checks the name, route and certificate of the server, and accepts any response. It
// avoids the webhook's own path, where some receivers act on every request.
func (t Target) probeWebServer(ctx context.Context) error {
	u := t.parsed()
	_, err := t.request(ctx, http.MethodHead, u.Scheme+"://"+u.Host+"/", nil)
	return err
}

func requireSuccess(status int, err error) error {
	if err == nil && status/100 != 2 {
		return fmt.Errorf("the server responded with %d %s", status, http.StatusText(status))
	}
	return err
}

// request sends one request over a new connection. It follows no redirect, because the login page
// of a proxy would then count as a delivery.
func (t Target) request(ctx context.Context, method, address string, body []byte) (status int, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return 0, connectionError(err)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	client := http.Client{
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			OnProxyConnectResponse: checkTunnel,
			TLSClientConfig:        t.tlsConfig(),
			DisableKeepAlives:      true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       networkTimeout,
	}
	defer client.CloseIdleConnections() // also ends a handshake that has outlived the request
	resp, err := client.Do(req)
	if err != nil {
		return 0, connectionError(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode, nil
}

// checkTunnel replaces the error of package http for a proxy's refusal, which is the proxy's text.
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if err := requireSuccess(resp.StatusCode, nil); err != nil {
		return &net.OpError{Op: "proxyconnect", Net: "tcp", Err: err}
	}
	return nil
}
