package consensus

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// This file keeps the recent leader changes that this host has seen, for SHOW FAILOVERS. The
// goroutine of Host.Run updates them under Host.shared. It replaces the slices instead of modifying
// them, so readers may keep them without the lock.

// maxHistory limits the leader changes that a host keeps. They are reported to the mnode, which
// keeps more of them and for longer.
const maxHistory = 16

// History lists the leader changes that a host has seen, oldest first.
type History struct {
	Failovers   []Failover   // this host became leader
	Depositions []Deposition // this host lost leadership
}

// Empty reports whether h contains no changes.
func (h History) Empty() bool { return len(h.Failovers) == 0 && len(h.Depositions) == 0 }

// History returns the most recent leader changes that this host has seen. The caller must not
// modify the slices.
func (h *Host) History() History {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.history
}

// recordFailover adds a failover to the history, or updates the existing record of it. An update
// keeps the original times. now, e.ElectedAt and e.HeardAt are on the monotonic clock of
// core.Machine; the history has wall-clock times.
func (h *Host) recordFailover(now time.Duration, e core.FailedOver) {
	epoch := time.Now().Add(-now).UTC().Round(0)
	e.At, e.Heard = epoch.Add(e.ElectedAt), epoch.Add(e.HeardAt)

	h.shared.Lock()
	defer h.shared.Unlock()
	list := &h.shared.history.Failovers
	if i := slices.IndexFunc(*list, func(f Failover) bool { return f.Leadership == e.Leadership }); i >= 0 {
		e.At, e.Heard = (*list)[i].At, (*list)[i].Heard
		*list = slices.Clone(*list)
		(*list)[i] = e.Failover
		return
	}
	*list = keepNewest(*list, e.Failover)
}

// recordDeposition adds a loss of leadership to the history.
func (h *Host) recordDeposition(e core.Deposed) {
	h.shared.Lock()
	defer h.shared.Unlock()
	list := &h.shared.history.Depositions
	*list = keepNewest(*list, e.Deposition)
}

// keepNewest returns a copy of list with x appended, limited to the last maxHistory elements.
func keepNewest[T any](list []T, x T) []T {
	return append(slices.Clone(list[max(0, len(list)+1-maxHistory):]), x)
}
