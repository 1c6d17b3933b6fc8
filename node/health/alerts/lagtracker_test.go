package alerts

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A host logs the warning if and only if other hosts lack entries that it has committed.
func TestStartThisHostFirst(t *testing.T) {
	self, other, witness := id.UUID{1}, id.UUID{2}, id.UUID{3}
	leads := func(match id.Index) consensus.Status {
		return consensus.Status{
			Group: 2, Self: 1, Role: consensus.RoleMaster, Leader: self, Commit: 10,
			Members: []consensus.MemberStatus{
				{Member: consensus.Member{Replica: 1, UUID: self}, Match: 10},
				{Member: consensus.Member{Replica: 2, UUID: other}, Match: match},
				{Member: consensus.Member{Replica: 3, UUID: witness, Witness: true}, Match: 1},
			},
		}
	}
	follows := consensus.Status{Group: 2, Self: 1, Role: consensus.RoleSlave, Leader: other, Commit: 10}
	leaderless := consensus.Status{Group: 2, Self: 1, Role: consensus.RoleUnsynced, Commit: 10}
	for _, c := range []struct {
		name string
		seen []consensus.Status
		want bool
	}{
		{"nothing", nil, false},
		{"it led in sync", []consensus.Status{leads(10)}, false},
		{"it leads alone", []consensus.Status{leads(9)}, true},
		{"it led alone and lost its quorum", []consensus.Status{leads(9), leaderless}, true},
		{"it led in sync and lost its quorum", []consensus.Status{leads(10), leaderless}, false},
		{"the other has caught up", []consensus.Status{leads(9), leads(10)}, false},
		{"the other has taken over", []consensus.Status{leads(9), follows}, false},
		{"it followed, then lost its leader", []consensus.Status{follows, leaderless}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var now []consensus.Status
			l := &LagTracker{Groups: func() []consensus.Status { return now }}
			for _, s := range c.seen {
				now = []consensus.Status{s}
				l.update(now)
			}
			var logged bytes.Buffer
			l.Warn(slog.New(slog.NewTextHandler(&logged, nil)), func(u id.UUID) string {
				if u != other {
					t.Errorf("it waits for %s", u.Short())
				}
				return "dnode 2"
			})
			if got := strings.Contains(logged.String(), "start this host first") && strings.Contains(logged.String(), `others="dnode 2"`); got != c.want {
				t.Errorf("logged %q, want a warning: %v", logged.String(), c.want)
			}
		})
	}
}
