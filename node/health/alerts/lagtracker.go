package alerts

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file warns at shutdown if this host holds committed entries that other hosts lack, so that
// the operator knows which host to start first. One goroutine samples the groups, and another
// logs the warning; LagTracker.mu guards the samples.

// LagTracker records which replicas lacked committed entries when this host last led their
// groups. If this host stops in that state, the others wait for it, so it must be started first.
//
// The information is kept after a group loses its quorum, which happens when the two hosts of a
// pair are stopped one after the other.
type LagTracker struct {
	Groups func() []consensus.Status

	mu struct {
		sync.Mutex
		behind map[id.Group][]id.UUID
	}
}

// sampleInterval is the sampling interval. It is much shorter than the time that a leader takes to
// detect the loss of its quorum.
const sampleInterval = 100 * time.Millisecond

// Run samples the groups until ctx ends.
func (l *LagTracker) Run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, sampleInterval) {
		l.update(l.Groups())
	}
	return nil
}

// update records the current status of the groups.
func (l *LagTracker) update(groups []consensus.Status) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.behind == nil {
		l.mu.behind = map[id.Group][]id.UUID{}
	}
	for i := range groups {
		switch s := &groups[i]; {
		case s.Role == consensus.RoleMaster:
			l.mu.behind[s.Group] = laggingReplicas(s)
		case !s.Leader.IsZero(): // another leader has all acknowledged entries
			delete(l.mu.behind, s.Group)
		}
	}
}

// laggingReplicas returns the other voting data replicas that have not acknowledged all committed entries.
func laggingReplicas(s *consensus.Status) (behind []id.UUID) {
	for _, m := range s.Members {
		if !m.Witness && !m.Learner && m.Replica != s.Self && m.Match < s.Commit {
			behind = append(behind, m.UUID)
		}
	}
	return behind
}

// laggingNames returns the names of the replicas that lack entries, sorted, and the number of
// groups in which one does.
func (l *LagTracker) laggingNames(name func(id.UUID) string) (names []string, groups int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, list := range l.mu.behind {
		if len(list) > 0 {
			groups++
		}
		for _, u := range list {
			names = append(names, name(u))
		}
	}
	slices.Sort(names)
	return slices.Compact(names), groups
}

// Warn logs a warning if this host must be started first. It is called at shutdown, after the
// leader transfers.
func (l *LagTracker) Warn(log *slog.Logger, name func(id.UUID) string) {
	l.update(l.Groups())
	names, groups := l.laggingNames(name)
	if len(names) == 0 {
		return
	}
	log.Warn("start this host first: it has rows that other hosts lack, and they will wait for it",
		"others", strings.Join(names, ", "), "groups", groups)
}
