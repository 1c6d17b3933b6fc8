package arbitrator

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// This file lists the invariants that hold between two Steps of a Machine. The machine cannot see its
// disk, so test/sim and TestResponsesAreDurable also compare each response with what a power cut would leave.

// CheckInvariants returns an error for the first invariant that m violates. Only tests and simulators
// call it, after a Step. It changes nothing.
func (m *Machine) CheckInvariants() error {
	common := 0
	for _, c := range m.clusters {
		if err := cmp.Or(m.checkRecords(c), c.checkCounts()); err != nil {
			return fmt.Errorf("cluster %d: %w", c.id, err)
		}
		common += max(0, c.bytes-m.cfg.Share)
	}

	if common != m.common {
		return fmt.Errorf("the common pool is charged %d bytes, but the clusters exceed their shares by %d", m.common, common)
	}
	return m.checkResponses()
}

// checkRecords checks that each record of c is valid, and that a Write will store its changes.
func (m *Machine) checkRecords(c *cluster) error {
	for _, replicas := range c.groups {
		for _, rep := range replicas {
			if err := cmp.Or(rep.Check(), m.checkQueued(rep)); err != nil {
				return fmt.Errorf("group %d, replica %d: %w", rep.Group, rep.Replica, err)
			}
		}
	}
	return nil
}

// checkQueued checks that the Write for which the responses of rep wait has all its changes.
func (m *Machine) checkQueued(rep *replica) error {
	switch {
	case rep.changed != unchanged:
		return errors.New("a change is queued for no Write")
	case rep.inDirty != slices.Contains(m.dirty, rep):
		return fmt.Errorf("inDirty is %v, which contradicts the list of changed records", rep.inDirty)
	case rep.due > m.lastWrite && !rep.inDirty:
		return fmt.Errorf("responses wait for Write %d, which will lack the record", rep.due)
	case rep.termDue > min(rep.due, m.lastWrite):
		return fmt.Errorf("the term waits for Write %d, but votes for Write %d, and the last is %d", rep.termDue, rep.due, m.lastWrite)
	}
	return nil
}

// checkCounts checks that the counters of c, and its charge to the budget, match its records.
func (c *cluster) checkCounts() error {
	var live, retired, bytes int
	for g, replicas := range c.groups {
		liveBefore := live
		for _, rep := range replicas {
			if rep.Retired {
				retired++
			} else {
				live++
			}
		}
		bytes += groupCost(len(replicas))

		// trim evicts the groups in c.dropped, so a live record in one would lose its vote.
		if _, listed := slices.BinarySearch(c.dropped, g); listed != (live == liveBefore) {
			return fmt.Errorf("group %d has %d live records, but dropped is %v", g, live-liveBefore, listed)
		}
	}

	switch {
	case live != c.live || retired != c.retired:
		return fmt.Errorf("%d live and %d retired records are counted as %d and %d", live, retired, c.live, c.retired)
	case bytes != c.bytes:
		return fmt.Errorf("records of %d bytes are charged %d", bytes, c.bytes)
	}
	return nil
}

// checkResponses checks that a response waits only for a Write that is pending, and counts towards its owner's limit.
func (m *Machine) checkResponses() error {
	if m.durable > m.lastWrite {
		return fmt.Errorf("the last Write is %d, but %d is durable", m.lastWrite, m.durable)
	}

	last := m.lastWrite
	if m.deferred {
		last++
	}
	waiting := map[*pendingResponses]int{}
	for i := range m.waiting {
		r := &m.waiting[i]
		if r.due <= m.durable || r.due > last {
			return fmt.Errorf("a response waits for Write %d, but those in (%d, %d] are pending", r.due, m.durable, last)
		}
		waiting[r.owner]++
	}

	for owner, n := range waiting {
		if n != owner.numPending || n > maxPendingResponses {
			return fmt.Errorf("%d waiting responses are counted as %d, of at most %d", n, owner.numPending, maxPendingResponses)
		}
	}
	return nil
}
