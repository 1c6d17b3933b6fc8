package arbitrator

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file bounds the memory of the vote records, which Machine owns. A tombstone is the record of
// a retired replica, and a dropped group has only tombstones.
//
// All records share one memory budget. Each cluster
// has a reserved share (Config.Share). Beyond it, clusters use a common pool (Config.Common), first
// come, first served. MaxClusters therefore bounds the total.
//
// Only new records are refused. A vote is never dropped for lack of memory: records read from disk
// are loaded and charged even if they exceed the budget.

// MaxClusters bounds the clusters that an arbitrator serves.
const MaxClusters = 1024

// Budget costs in bytes. They were measured, and include the overhead in the program and the WAL.
const (
	// groupBytes covers a group with recordsPerGroup records: the current one, its replacement and a
	// tombstone. An enrolled group can thus always replace its record.
	groupBytes      = 2 << 10
	recordsPerGroup = 3
	recordBytes     = 1 << 10 // for each record beyond recordsPerGroup
)

// maxRecords limits the records of one group. A valid cluster never needs more.
const maxRecords = 8

// minDroppedGroups is the minimum number of dropped groups whose tombstones a cluster retains. They
// reject enrolments that were in flight when the group was dropped.
const minDroppedGroups = 8

// groupCost returns the budget cost of a group with the given number of records.
func groupCost(records int) int {
	if records == 0 {
		return 0
	}
	return groupBytes + recordBytes*max(0, records-recordsPerGroup)
}

// hasCapacity reports whether group g may have one more record: it has fewer than maxRecords, a new
// group stays within Config.MaxGroups, and the budget suffices. It may evict tombstones of dropped
// groups.
func (m *Machine) hasCapacity(c *cluster, g id.Group) bool {
	records := len(c.groups[g])
	if records >= maxRecords {
		return false
	}
	liveGroups := len(c.groups) - len(c.dropped)
	if records == 0 && liveGroups >= m.cfg.MaxGroups {
		return false
	}
	return m.fits(c, groupCost(records+1)-groupCost(records))
}

// charge adds bytes, which may be negative, to the budget usage of c.
//
// Invariant: m.common is the sum of the bytes by which each cluster exceeds its share. charge
// therefore subtracts the old excess of c and adds the new one.
func (m *Machine) charge(c *cluster, bytes int) {
	m.common -= max(0, c.bytes-m.cfg.Share)
	c.bytes += bytes
	m.common += max(0, c.bytes-m.cfg.Share)
}

// fits reports whether c may grow by bytes. It first evicts tombstones of dropped groups, so that
// they do not use the common pool.
func (m *Machine) fits(c *cluster, bytes int) bool {
	if bytes <= 0 {
		return true // even if the budget is already exceeded
	}
	m.trim(c, bytes)
	// The new excess of c over its share replaces the old excess in m.common. With a
	// share of 100, growing from 90 to 120 takes 20 from the pool, and from 110 to 120 takes 10.
	excess := c.bytes + bytes - m.cfg.Share
	return excess <= 0 || m.common+excess-max(0, c.bytes-m.cfg.Share) <= m.cfg.Common
}

// trim evicts dropped groups until c has bytes free in its share or only minDroppedGroups remain. Group
// ids are assigned in order and never reused, so it evicts the lowest, which are the oldest, first.
func (m *Machine) trim(c *cluster, bytes int) {
	for i := 0; c.bytes+bytes > m.cfg.Share && len(c.dropped) > minDroppedGroups && i < len(c.dropped); {
		if !m.evictGroup(c, c.dropped[i]) {
			i++
		}
	}
}

// evictGroup removes the tombstones of a dropped group. It returns false and removes nothing if one has
// an unwritten change or a pending response.
func (m *Machine) evictGroup(c *cluster, g id.Group) bool {
	for _, rep := range c.groups[g] {
		if rep.inDirty || rep.numPending > 0 {
			return false
		}
	}

	for _, rep := range c.groups[g] {
		m.remove(c, rep)
	}
	return true
}

// remove takes a tombstone out of the machine and out of the store.
func (m *Machine) remove(c *cluster, rep *replica) {
	// Callers iterate over the old slice.
	c.groups[rep.Group] = slices.DeleteFunc(slices.Clone(c.groups[rep.Group]), func(r *replica) bool { return r == rep })
	left := len(c.groups[rep.Group])
	if left == 0 {
		delete(c.groups, rep.Group)
	}

	c.retired--
	m.charge(c, groupCost(left)-groupCost(left+1))
	c.updateDropped(rep.Group)

	m.removed = append(m.removed, rep.Key)
	m.write = true
}

// updateDropped updates c.dropped, the sorted list of groups that have only tombstones, after a
// change to group g.
func (c *cluster) updateDropped(g id.Group) {
	dropped := len(c.groups[g]) > 0
	for _, rep := range c.groups[g] {
		dropped = dropped && rep.Retired
	}

	switch i, found := slices.BinarySearch(c.dropped, g); {
	case dropped && !found:
		c.dropped = slices.Insert(c.dropped, i, g)
	case !dropped && found:
		c.dropped = slices.Delete(c.dropped, i, i+1)
	}
}

// pruneTombstones removes the tombstones in by's group that have lower ids. Replica ids increase
// within a group, so no id below a retired one is ever enrolled again (R38 in
// docs/internals/quorum.md).
func (m *Machine) pruneTombstones(c *cluster, by *replica) {
	for _, rep := range c.groups[by.Group] {
		if rep.Retired && rep.Replica < by.Replica && !rep.inDirty && rep.numPending == 0 {
			m.remove(c, rep)
		}
	}
}

// Budget is the usage of the common pool.
type Budget struct {
	Common int `json:"common_bytes"` // bytes in use
	Limit  int `json:"common_limit_bytes"`
}

// Full reports whether the common pool is too small for another group. Clusters can then grow
// only within their own share.
func (b Budget) Full() bool { return b.Common+groupBytes > b.Limit }

// Budget returns the usage of the common pool.
func (m *Machine) Budget() Budget { return Budget{Common: m.common, Limit: m.cfg.Common} }
