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

// An old copy runs no groups, and its process stays to say what it is: a watchdog must not
// take it for one that hangs, or it would be started again for ever.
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
			t.Errorf("its loop hangs, and it says that it lives: %s", said)
		}
		n.host.BecomeOldCopy("an old copy", "put the true one back\nMAINPID=1")
		if n.heartbeat(); said == "" {
			t.Error("an old copy counts as a host that hangs")
		}
		// The service manager takes each line for something that this process says of itself.
		if strings.Contains(said, "\n") {
			t.Errorf("what came from another machine is a line of its own: %q", said)
		}
	})
}
