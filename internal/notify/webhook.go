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
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// maxChatBytes keeps the field "text" under Discord's limit of 2,000 characters, however a service counts them.
const maxChatBytes = 1999

// The limits of ntfy for the message and the title, after it has filled in their templates.
const (
	maxNtfyBytes      = 4096
	maxNtfyTitleBytes = 1024
)

// rejectionStatuses may be caused by the content of a request. The others blame the URL, the login, a rate limit or the server.
var rejectionStatuses = []int{
	http.StatusBadRequest, http.StatusNotAcceptable, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity,
	http.StatusUnavailableForLegalReasons,
}

// slackEscaper disables Slack's markup for links and mentions. Alert texts may quote other machines.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// invisible is a space without width. It ends a word for a chat service, but not for the reader.
const invisible = "\u200b"

var (
	// linkBreaker disables the links of Markdown, and those that a service makes of a bare URL.
	linkBreaker = strings.NewReplacer("](", "] (", "://", ":"+invisible+"//")
	// liveWord matches the start of a mention or of an address without a scheme. It spares mail addresses,
	// except those in which Discord would find a mention.
	liveWord = regexp.MustCompile(`(?i)(?:^|[^a-z0-9])@+|@(?:everyone|here)|\bwww\.`)
)

// plainChat disables the mentions and links in text, which may quote the tags and values of any sender.
func plainChat(text string) string {
	return liveWord.ReplaceAllStringFunc(linkBreaker.Replace(text), wordBreaker.Replace)
}

var wordBreaker = strings.NewReplacer("@", "@"+invisible, ".", invisible+".")

// teamsPath is in the path of every workflow of Microsoft Teams. A workflow accepts any JSON, but shows only Adaptive Cards.
const teamsPath = "/triggers/manual/paths/invoke"

// postWebhook posts the fields of m, and the field "text" that Slack-style receivers display. Teams also gets a card.
func (t Target) postWebhook(ctx context.Context, m message) error {
	if t.hasNtfyTemplate() {
		m.Subject = elide(m.Subject, maxNtfyTitleBytes-len(gapMark))
		m = m.fitted(maxNtfyBytes)
	}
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

	resp, err := t.request(ctx, http.MethodPost, t.URL, body)
	if err != nil {
		return err
	}
	err = requireSuccess(resp.status)
	switch {
	case slices.Contains(rejectionStatuses, resp.status):
		return rejection{err}
	case resp.status == http.StatusTooManyRequests:
		return rateLimit{err, retryAfter(t.parsed().Path, resp.header)}
	}
	return err
}

// hasNtfyTemplate reports whether the URL lets ntfy compose its message from the fields of the JSON.
func (t Target) hasNtfyTemplate() bool {
	return slices.ContainsFunc([]string{"tpl", "template", "x-template"}, t.parsed().Query().Has)
}

type jsonObject map[string]any

// adaptiveCard returns an attachment that shows text. Each line gets its own block, because Teams ignores single line breaks.
func adaptiveCard(text string) jsonObject {
	var blocks []jsonObject
	for line := range strings.SplitSeq(text, "\n") {
		if line != "" {
			blocks = append(blocks, jsonObject{"type": "TextBlock", "text": line, "wrap": true})
		}
	}
	card := jsonObject{"type": "AdaptiveCard", "version": "1.2", "body": blocks}
	return jsonObject{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
}

// chatText returns m as escaped text of at most maxChatBytes bytes.
func chatText(m message) string { return m.fitted(maxChatBytes).escaped() }

// escaped returns m as text for a chat service. Only the links to the console stay live.
func (m message) escaped() string {
	m.Subject, m.Description, m.Action = plainChat(m.Subject), plainChat(m.Description), plainChat(m.Action)
	return slackEscaper.Replace(m.String())
}

// fitted returns a form of m whose escaped text has at most maxBytes bytes. It shortens the longest parts first, and omits
// a link that does not fit.
func (m message) fitted(maxBytes int) message {
	part := m
	for limit := maxBytes; len(part.escaped()) > maxBytes && limit > 0; limit = limit * 15 / 16 {
		part.Subject, part.Description, part.Action = elide(m.Subject, limit), elide(m.Description, limit), elide(m.Action, limit)
		if len(m.Trend) > limit {
			part.Trend = ""
		}
	}
	return part
}

const gapMark = "[...]"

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
	return strings.ToValidUTF8(head+gapMark+tail, "")
}

func (t Target) callHeartbeat(ctx context.Context) error {
	resp, err := t.request(ctx, http.MethodGet, t.URL, nil)
	if err != nil {
		return err
	}
	return requireSuccess(resp.status)
}

// probeWebServer checks the name, route and certificate of the server, and accepts any response. It
// avoids the webhook's own path, where some receivers act on every request.
func (t Target) probeWebServer(ctx context.Context) error {
	u := t.parsed()
	_, err := t.request(ctx, http.MethodHead, u.Scheme+"://"+u.Host+"/", nil)
	return err
}

func requireSuccess(status int) error {
	if status/100 != 2 {
		return fmt.Errorf("the server responded with %d %s", status, http.StatusText(status))
	}
	return nil
}

// A webResponse omits the body, which may quote the URL.
type webResponse struct {
	status int
	header http.Header
}

// request sends one request over a new connection. It follows no redirect, because the login page
// of a proxy would then count as a delivery.
func (t Target) request(ctx context.Context, method, address string, body []byte) (webResponse, error) {
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return webResponse{}, connectionError(err)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	client := http.Client{
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			OnProxyConnectResponse: checkTunnel,
			DialContext:            new(network.Dialer).DialContext,
			TLSClientConfig:        t.tlsConfig(),
			DisableKeepAlives:      true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       networkTimeout,
	}
	defer client.CloseIdleConnections() // also ends a handshake that has outlived the request
	resp, err := client.Do(req)
	if err != nil {
		return webResponse{}, connectionError(err)
	}
	defer resp.Body.Close()
	return webResponse{resp.StatusCode, resp.Header}, nil
}

// checkTunnel replaces the error of package http for a proxy's refusal, which is the proxy's text.
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if err := requireSuccess(resp.StatusCode); err != nil {
		return &net.OpError{Op: "proxyconnect", Net: "tcp", Err: err}
	}
	return nil
}
