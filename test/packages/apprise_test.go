package packages

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestApprise follows the manual's steps for Apprise, which then runs in the sandbox of the service.
// It posts to a web server instead of Telegram.
func TestApprise(t *testing.T) {
	b, _ := installed(t, "now")
	service := startAppriseReceiver(t, b.ClientAddress())
	b.sh(rig.Arbitrator, "tarbitrator alerts add "+service.URL)

	blocks := filledIn(b.page("reference/alerts.md#apprise"), "tgram://BOT_TOKEN/CHAT_ID", "json://"+service.Listener.Addr().String())
	install, enable := blocks[0], blocks[1]
	for _, name := range []string{rig.A, rig.B} {
		b.follow(block{machine: name, lines: install.lines})
	}
	b.follow(enable)
	for _, host := range []string{"dnode 1", "dnode 2"} {
		if !strings.Contains(b.printed, host+": test sent to alertCommand") || !service.has("test: alerts from "+host, "this is a test") {
			t.Errorf("the test message of %s is missing", host)
		}
	}

	// systemd restarts the host too quickly for HOST_OFFLINE.
	for range 3 {
		pid := strings.TrimSpace(b.sh(rig.B, "systemctl show --value -p MainPID tnoded"))
		b.sh(rig.B, "kill -9 "+pid)
		b.wait("the restart", func() bool {
			state := strings.Fields(b.sh(rig.B, "systemctl show --value -p MainPID -p ActiveState tnoded"))
			return !slices.Contains(state, pid) && slices.Contains(state, "active")
		})
	}
	b.wait("the alert about the crashes", func() bool { return service.has("ended: HOST_CRASHED dnode 2", "journalctl -u tnoded") })

	// Apprise reports a service that is down with its exit code.
	service.Close()
	if out, err := b.try(rig.A, "tnode alerts test"); err == nil || strings.Contains(out, "test sent") {
		t.Errorf("a test without the service: %v: %s", err, out)
	}
}

// An appriseReceiver keeps the messages that Apprise posts to a json:// URL.
type appriseReceiver struct {
	*httptest.Server

	mu       sync.Mutex
	messages []appriseMessage
}

type appriseMessage struct{ Title, Message string }

func startAppriseReceiver(t *testing.T, ip string) *appriseReceiver {
	l, err := net.Listen("tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	r := &appriseReceiver{}
	r.Server = &httptest.Server{Listener: l, Config: &http.Server{Handler: r}}
	r.Start()
	t.Cleanup(r.Close)
	return r
}

func (r *appriseReceiver) ServeHTTP(_ http.ResponseWriter, request *http.Request) {
	var m appriseMessage
	if json.NewDecoder(request.Body).Decode(&m) != nil { // a probe has no body
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, m)
}

func (r *appriseReceiver) has(title, text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.messages, func(m appriseMessage) bool {
		return strings.Contains(m.Title, title) && strings.Contains(m.Message, text)
	})
}
