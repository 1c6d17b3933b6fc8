package notify

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A probe finds the same faults as a delivery, but sends no mail.
func TestMail(t *testing.T) {
	for _, c := range []struct{ name, mode, url, wantErr string }{
		{"STARTTLS", "starttls", "smtp://me@example.com@%s?to=ops+a@example.com", ""},
		{"TLS", "tls", "smtps://me@%s?to=ops@example.com&from=me@example.com", ""},
		{"relay", "plain", "smtp://%s?to=ops@example.com&tls=off", ""},
		{"downgrade", "plain", "smtp://me@%s?to=ops@example.com", "STARTTLS"},
		{"untrusted", "starttls", "smtp://me@%s?to=ops@example.com", "--server-ca"},
		{"password", "starttls", "smtp://me:hunter2@%s?to=ops@example.com", "wrong password or user, or the account needs an app password (SMTP 454 4.7.0)"},
		{"no login", "starttls", "smtp://%s?to=ops@example.com", "authenticate"},
		{"recipient", "starttls", "smtp://me@%s?to=ops@example.org", "no mailbox"},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := mailserver.Start(t, c.mode)
			target := Target{URL: fmt.Sprintf(c.url, server.Addr)}
			if c.name != "untrusted" {
				target.CA = server.CA
			}
			if target.LacksPassword() {
				target = target.WithPassword(mailserver.Password)
			}
			_, sendErr := target.send(t.Context(), testMessage(Duty{Self: "dnode 1"}, "", ""))
			for _, err := range []error{sendErr, target.probe(t.Context())} {
				if (err == nil) != (c.wantErr == "") || !strings.Contains(fmt.Sprint(err), c.wantErr) {
					t.Errorf("got %v, want %q", err, c.wantErr)
				}
			}
			if n := server.Count(""); sendErr == nil && n != 1 {
				t.Errorf("%d messages, want 1", n)
			}
		})
	}
}

// respondWith runs a server that sends the first reply at once, and each further one after a line of the client.
func respondWith(t *testing.T, config *tls.Config, replies ...string) (addr string) {
	t.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	t.Cleanup(func() { l.Close(); served.Wait() })
	served.Go(func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		lines := bufio.NewScanner(conn)
		for _, reply := range replies {
			fmt.Fprint(conn, reply)
			lines.Scan()
			for strings.HasPrefix(reply, "354") && lines.Text() != "." && lines.Scan() {
			}
		}
	})
	return l.Addr().String()
}

// A server may echo the login or the URL in any encoding, and at any step.
func TestErrorsDoNotQuoteTheServer(t *testing.T) {
	web := httptest.NewTLSServer(nil) // supplies a certificate for 127.0.0.1
	web.Close()
	config := &tls.Config{Certificates: web.TLS.Certificates, MinVersion: tls.VersionTLS12}
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))
	const (
		mailURL, hookURL = "smtps://me:pw@%s?to=ops@example.com", "https://%s/ECHO"
		greeting, hello  = "220 x\r\n", "250-x\r\n250 AUTH LOGIN\r\n"
		challenge, ok    = "334 RUNITw==\r\n", "250 x\r\n" // the challenge is ECHO
		refusal          = "550 5.7.1 ECHO\r\n"
	)
	afterLogin := func(replies ...string) []string {
		return append([]string{greeting, hello, challenge, challenge, "235 x\r\n"}, replies...)
	}
	for _, c := range []struct {
		url     string
		replies []string
		want    string
	}{
		{mailURL, []string{refusal}, "the connection was rejected (SMTP 550 5.7.1)"},
		{mailURL, []string{"ECHO ECHO\r\n"}, "does not fit the protocol"},
		{mailURL, []string{greeting, ok}, "offers no login"},
		{mailURL, []string{greeting, hello, "535-ECHO 5.7.8\r\n535 ECHO\r\n"}, "app password (SMTP 535)"},
		{mailURL, []string{greeting, hello, challenge, challenge, challenge, ok, "221 x\r\n"}, "does not fit the protocol"},
		{mailURL, afterLogin(refusal), "the sender was rejected"},
		{mailURL, afterLogin(ok, refusal), "the recipient was rejected"},
		{mailURL, afterLogin(ok, ok, refusal), "the message was rejected"},
		{mailURL, afterLogin(ok, ok, "354 x\r\n", refusal), "the message was rejected"},
		{mailURL, afterLogin(), "closed the connection"},
		{mailURL, []string{greeting, hello, challenge, challenge, "535 5.7.139 ECHO\r\n"}, "direct send"},
		{mailURL, afterLogin("550 5.7.30 ECHO\r\n"), "direct send"},
		{mailURL, afterLogin(ok, ok, "354 x\r\n", "550 5.7.30 ECHO\r\n"), "direct send"},
		{mailURL, afterLogin(ok, ok, "354 x\r\n", "432 4.3.2 ECHO\r\n"), "rate limit"},
		{mailURL, afterLogin(ok, "450 4.2.0 <ECHO>: Recipient address rejected: Greylisted\r\n"), "greylisting"},
		{mailURL, afterLogin(ok, "451 ECHO\r\n"), "greylisting"},
		{mailURL, afterLogin(ok, "454 4.7.1 <ECHO>: Relay access denied\r\n"), "does not relay"},
		{mailURL, afterLogin(ok, "550 5.1.1 <helo@ECHO>: unknown\r\n"), "no mailbox"},
		{mailURL, afterLogin(ok, "450 4.1.8 <ECHO>: Sender address rejected\r\n"), "the sender was rejected"},
		{mailURL, afterLogin(ok, "504 5.5.2 <ECHO>: Helo command rejected: need fully-qualified hostname\r\n"), "(EHLO)"},
		{mailURL, afterLogin(ok, "450 4.7.1 <ECHO>: Helo command rejected: Host not found\r\n"), "(EHLO)"},
		{mailURL, []string{greeting, "501 5.5.4 ECHO\r\n", "501 5.5.4 ECHO\r\n"}, "(EHLO)"},
		{hookURL, []string{"", "ECHO\r\n\r\n"}, "does not fit the protocol"},
		{hookURL, []string{"", "HTTP/1.1 403 ECHO\r\n\r\n"}, "403 Forbidden"},
		{hookURL, []string{"", "HTTP/1.1 302 x\r\nLocation: /%ECHO%\r\n\r\n"}, "does not fit the protocol"},
	} {
		target := Target{URL: fmt.Sprintf(c.url, respondWith(t, config, c.replies...)), CA: ca}
		_, err := target.send(t.Context(), testMessage(Duty{Self: "dnode 1"}, "", ""))
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "ECHO") {
			t.Errorf("%q: got %v, want %q", c.replies, err, c.want)
		}
	}
	err := connectionError(checkTunnel(t.Context(), nil, nil, &http.Response{StatusCode: http.StatusProxyAuthRequired, Status: "407 ECHO"}))
	if !strings.HasSuffix(err.Error(), "407 Proxy Authentication Required") {
		t.Errorf("refusal of a proxy: %v", err)
	}
}

func TestSilentServerDoesNotOutlastContext(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, scheme := range []string{"smtp", "smtps", "https"} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		began := time.Now()
		err := Target{URL: scheme + "://" + l.Addr().String() + "?to=a@example.com"}.probe(ctx)
		cancel()
		if err == nil || time.Since(began) >= networkTimeout {
			t.Errorf("%s: %v after %v", scheme, err, time.Since(began))
		}
	}
}

func TestWebhook(t *testing.T) {
	bodies := make(chan []byte, 2)
	mux := http.NewServeMux()
	mux.HandleFunc("/secret", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- body
	})
	mux.Handle("/secret/moved", http.RedirectHandler("/secret", http.StatusFound))
	server := httptest.NewServer(mux)
	defer server.Close()
	target, m := Target{URL: server.URL + "/secret"}, testMessage(Duty{Self: "dnode 1"}, "<!channel>", "")
	if err := target.probe(t.Context()); err != nil || len(bodies) > 0 {
		t.Fatalf("probe: %v, %d calls of the webhook", err, len(bodies))
	}
	if _, err := target.send(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	var got struct{ Text, From string }
	if err := json.Unmarshal(<-bodies, &got); err != nil || got.From != "dnode 1" || !strings.Contains(got.Text, "&lt;!channel&gt;") {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, url := range []string{target.URL + "/moved", target.URL + "/revoked", "http://secret@127.0.0.1:1/secret?secret"} {
		bad := Target{URL: url}
		if _, err := bad.send(t.Context(), m); err == nil || strings.Contains(fmt.Sprint(bad, err), "secret") {
			t.Errorf("%v: %v", bad, err)
		}
	}
}

// A workflow of Microsoft Teams accepts any JSON, but shows only cards. Other receivers would misread the attachment.
func TestTeamsGetsACard(t *testing.T) {
	bodies := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- body
		w.WriteHeader(http.StatusAccepted)
	}))
	defer server.Close()

	m := testMessage(Duty{Self: "dnode 1"}, "v < 5 & [manual](http://evil)", "")
	card := "message application/vnd.microsoft.card.adaptive AdaptiveCard" +
		"|test: alerts from dnode 1|v < 5 & [manual] (http:\u200b//evil)|Since " + m.Since.Format(time.RFC3339) + ". Sent by dnode 1."
	for path, want := range map[string]string{
		"/powerautomate/automations/direct/workflows/0f3a/triggers/manual/paths/invoke?api-version=1&sig=x": card,
		"/workflows/0f3a/triggers/manual/paths/invoke/":                                                     card,
		"/hooks/0f3a?not=/triggers/manual/paths/invoke":                                                     "",
	} {
		_, err := Target{URL: server.URL + path}.send(t.Context(), m)
		vtest.Must(t, err)
		var got struct {
			Type, Code  string
			Attachments []struct {
				ContentType string
				Content     struct {
					Type string
					Body []struct{ Text string }
				}
			}
		}
		vtest.Must(t, json.Unmarshal(<-bodies, &got))

		shown := got.Type
		for _, a := range got.Attachments {
			shown += " " + a.ContentType + " " + a.Content.Type
			for _, block := range a.Content.Body {
				shown += "|" + block.Text
			}
		}
		expect.Equal(t, shown, want, path)
		expect.Equal(t, got.Code, "TEST", path)
	}
}

func TestHeartbeatOnlyWhileServing(t *testing.T) {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	defer server.Close()
	n := &Notifier{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	c := newCourier(n, Target{URL: server.URL, Heartbeat: true})
	for i, want := range []int32{0, 1, 1} { // not serving, serving, and not yet due
		n.Serving = func() bool { return i > 0 }
		if c.beat(t.Context()); calls.Load() != want {
			t.Errorf("step %d: %d calls, want %d", i, calls.Load(), want)
		}
	}
}

// Uptime Kuma reports an outage as soon as a call is late. The interval in the guide allows for one lost call and a slow one.
func TestAdvisedHeartbeatInterval(t *testing.T) {
	advice := regexp.MustCompile(`Uptime Kuma, set the heartbeat interval to (\d+) minutes`)
	found := advice.FindStringSubmatch(docs.Read(t, "guides/operate/monitoring.md#send-alerts"))
	if found == nil {
		t.Fatal("the guide advises no interval")
	}
	advised, err := time.ParseDuration(found[1] + "m")
	vtest.Must(t, err)
	if longestGap := 2*(heartbeatInterval+pollInterval) + networkTimeout; advised <= longestGap {
		t.Errorf("the guide advises %v, but calls may be %v apart", advised, longestGap)
	}
}

// Only a lasting failure of the checks raises an alarm. It ends when the target is replaced, as on a
// host that learns a new password after its return.
func TestBriefOutageRaisesNoAlarm(t *testing.T) {
	for _, broken := range []Target{{URL: "ftp://a"}, {URL: "ftp://a", Heartbeat: true}} { // they fail without I/O
		synctest.Test(t, func(t *testing.T) {
			var current atomic.Pointer[Target]
			current.Store(&broken)
			n := &Notifier{
				Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
				Targets: func() ([]Target, error) { return []Target{*current.Load()}, nil },
				Alarms:  func() []alarm.Alarm { return nil },
				Duty:    func() Duty { return Duty{Self: "dnode 1"} },
				Serving: func() bool { return true },
			}
			defer loop.Go(t.Context(), func(ctx context.Context) { _ = n.Run(ctx) })()
			expect := func(after time.Duration, want int) {
				time.Sleep(after)
				if found := n.Findings("dnode 1"); len(found) != want {
					t.Errorf("%s, %v later: %v", broken.Name(), after, found)
				}
			}
			expect(time.Minute, 0)
			expect(3*time.Minute, 1)
			current.Store(&Target{URL: "ftp://me:new@a", Heartbeat: broken.Heartbeat})
			expect(2*pollInterval, 0)
		})
	}
}

func TestFailedTestOfNewTargetRaisesAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var targets atomic.Pointer[[]Target]
		targets.Store(new([]Target))
		n := &Notifier{
			Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
			Targets: func() ([]Target, error) { return *targets.Load(), nil },
			Alarms:  func() []alarm.Alarm { return nil },
			Duty:    func() Duty { return Duty{Self: "dnode 1"} },
		}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = n.Run(ctx) })()
		synctest.Wait()
		targets.Store(&[]Target{{URL: "ftp://a"}}) // it fails without I/O
		if results, err := n.Test(t.Context(), nil); err != nil || len(n.Findings("dnode 1")) != 1 {
			t.Errorf("no finding after %v, %v", results, err)
		}
	})
}

func TestCheckRejects(t *testing.T) {
	for _, url := range []string{
		"/bin/secret", "ftp://secret", "smtp://me:secret@host", "smtp://me:secret/x@host?to=a@b", "smtp://me:12/secret@host?to=a@b",
		"smtp://me:secret@host?to=a@b&tls=off", "smtp://host?to=a@b,c@d", "smtp://host?to=a@b%0d%0aDATA", "smtp://host?to=a@b&password=secret",
	} {
		if err := (Target{URL: url}).Check(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func FuzzDecodeTargets(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(`[{"url":"smtp://a:b@c:25?to=d@e","Command":"/bin/sh"},{"url":"https://a/b","heartbeat":true}]`)
	f.Fuzz(func(t *testing.T, text string) {
		targets, _ := DecodeTargets(text)
		for _, target := range targets {
			if target.Command != "" || strings.Contains(target.Name(), "/") {
				t.Errorf("%q gives %#v", text, target)
			}
		}
	})
}
