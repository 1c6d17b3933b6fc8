package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// maxChatBytes keeps the field "text" under Discord's limit of 2,000 characters, however a service counts them.
const maxChatBytes = 1999

// rejectionStatuses may be caused by the content of a request. The others blame the URL, the login, a rate limit or the server.
var rejectionStatuses = []int{
	http.StatusBadRequest, http.StatusNotAcceptable, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity,
	http.StatusUnavailableForLegalReasons,
}

// slackEscaper disables Slack's markup for links and mentions. Alert texts may quote other machines.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// teamsPath is in the path of every workflow of Microsoft Teams. A workflow accepts any JSON, but shows only Adaptive Cards.
const teamsPath = "/triggers/manual/paths/invoke"

// postWebhook posts the fields of m, and the field "text" that Slack-style receivers display. Teams also gets a card.
func (t Target) postWebhook(ctx context.Context, m message) error {
	payload := struct {
		Text        string       `json:"text"`
		Type        string       `json:"type,omitempty"`
		Attachments []jsonObject `json:"attachments,omitempty"`
		message
	}{Text: chatText(m), message: m}
	if strings.Contains(strings.ToLower(t.parsed().Path), teamsPath) {
		payload.Type, payload.Attachments = "message", []jsonObject{adaptiveCard(html.UnescapeString(payload.Text))}
	}
	body, err := json.Marshal(payload)
	if err != nil {
		return err
	}

	status, err := t.request(ctx, http.MethodPost, t.URL, body)
	err = requireSuccess(status, err)
	if slices.Contains(rejectionStatuses, status) {
		return rejection{err}
	}
	return err
}

type jsonObject map[string]any

// adaptiveCard returns an attachment that shows text. Each line gets its own block, because Teams ignores single line breaks.
func adaptiveCard(text string) jsonObject {
	text = strings.ReplaceAll(text, "](", "] (") // a tag's value must not become a Markdown link with a false label

	var blocks []jsonObject
	for line := range strings.SplitSeq(text, "\n") {
		if line != "" {
			blocks = append(blocks, jsonObject{"type": "TextBlock", "text": line, "wrap": true})
		}
	}
	card := jsonObject{"type": "AdaptiveCard", "version": "1.2", "body": blocks}
	return jsonObject{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
}

// chatText returns m as escaped text of at most maxChatBytes bytes. It shortens the longest parts first, and omits a link
// that does not fit.
func chatText(m message) string {
	text := slackEscaper.Replace(m.String())
	for limit := maxChatBytes; len(text) > maxChatBytes && limit > 0; limit = limit * 15 / 16 {
		part := m
		part.Subject, part.Description, part.Action = elide(m.Subject, limit), elide(m.Description, limit), elide(m.Action, limit)
		if len(m.Trend) > limit {
			part.Trend = ""
		}
		text = slackEscaper.Replace(part.String())
	}
	return text
}

// elide keeps at most maxBytes bytes from the start and the end of s, and marks the gap. It keeps whole lines if it can,
// because a part of a number would mislead.
func elide(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}

	head, tail := s[:maxBytes*3/4], s[len(s)-maxBytes/4:]
	if i := strings.LastIndexByte(head, '\n'); i >= 0 {
		head = head[:i+1]
	}
	if i := strings.IndexByte(tail, '\n'); i >= 0 {
		tail = tail[i:]
	}
	return strings.ToValidUTF8(head+"[...]"+tail, "")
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
