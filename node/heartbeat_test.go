package node

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// A host with a stale directory runs no groups, but stays up to report its state. It must send
// heartbeats, or the watchdog would restart it forever.
func TestStaleHostSendsHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		status := ""
		n := &Node{
			host:   &host.Host{},
			groups: consensus.New(consensus.DefaultConfig(), id.UUID{1}, consensus.Log{}, nil, slog.New(slog.DiscardHandler)),
			config: Config{Heartbeat: func(activity string) { status = activity }},
		}
		time.Sleep(2 * maxTickDelay)
		if n.heartbeat(); status != "" {
			t.Errorf("sent a heartbeat although the consensus loop hangs: %s", status)
		}
		n.host.MarkStale("a stale directory", "restore the current one\nMAINPID=1")
		if n.heartbeat(); status == "" {
			t.Error("a stale host sent no heartbeat")
		}
		// The service manager parses each line as a notification from this process.
		if strings.Contains(status, "\n") {
			t.Errorf("text from another machine injected a line: %q", status)
		}
	})
}
