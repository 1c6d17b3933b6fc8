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
func TestPulseOfWhoRunsNoGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		said := ""
		n := &Node{
			host:   &host.Host{},
			groups: consensus.New(consensus.DefaultConfig(), id.UUID{1}, consensus.Log{}, nil, slog.New(slog.DiscardHandler)),
			config: Config{Alive: func(activity string) { said = activity }},
		}
		time.Sleep(2 * maxTickDelay)
		if n.heartbeat(); said != "" {
			t.Errorf("sent a heartbeat although the consensus loop hangs: %s", said)
		}
		n.host.BecomeOldCopy("an old copy", "put the true one back\nMAINPID=1")
		if n.heartbeat(); said == "" {
			t.Error("a stale host sent no heartbeat")
		}
		// The service manager parses each line as a notification from this process.
		if strings.Contains(said, "\n") {
			t.Errorf("text from another machine injected a line: %q", said)
		}
	})
}
