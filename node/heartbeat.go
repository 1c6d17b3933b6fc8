package node

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// This file sends heartbeats and a status line to the watchdog of a service manager such as
// systemd. They are unrelated to Raft's heartbeats. The code keeps no state, and runs in the
// goroutine of Run.

// heartbeatInterval is the interval between calls of Config.Heartbeat. A service manager restarts the
// process if it misses many heartbeats in a row.
const heartbeatInterval = time.Second

// maxTickDelay is how long the consensus loop may go without a tick before heartbeats stop.
const maxTickDelay = 5 * time.Second

// heartbeat sends a watchdog heartbeat if the consensus loop is running. A hung disk does not block
// that loop, and a restart would not fix the disk. A host with a stale data directory has no
// consensus loop, but keeps sending heartbeats so that it stays up to report its state.
func (n *Node) heartbeat() {
	if n.config.Heartbeat != nil && (n.isStale() || n.groups.SinceTick() < maxTickDelay) {
		n.config.Heartbeat(notify.Sanitize(n.activity()))
	}
}

// activity returns the status line for the service manager.
func (n *Node) activity() string {
	if r := n.host.Readiness(); r.State != host.Serving {
		return cmp.Or(r.Action, r.Description)
	}
	leads, statuses := 0, n.groups.Statuses()
	for _, s := range statuses {
		if s.Role == consensus.RoleMaster {
			leads++
		}
	}
	line := fmt.Sprintf("dnode %d is serving: master of %d of its %d groups", n.host.Dnode(), leads, len(statuses))
	if found := len(n.alarms.Alarms()); found > 0 {
		line += fmt.Sprintf("; alarms: %d (tnode status)", found)
	}
	return line
}
