package apply

import (
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A split copies a vgroup in passes while clients still write. This file captures the input of a pass:
// the tables, their rows, and where rows have changed since the last pass, so that only those are read.
// Changes are tracked only on the leader, and are not replicated. The store's lock guards them until
// SplitSnapshot hands them to the caller.

// SplitSnapshot is the input of one pass: the state of a replica between two entries.
type SplitSnapshot struct {
	catalog.Applied
	View    *store.View    // all rows and records
	Items   []catalog.Item // the definitions of all tables and super tables
	Changes Changes        // since the previous snapshot
	Pipes   PipeState
	Round   uint64 // the phase of the split, as numbered by the mnode
	Final   bool   // the group is sealed for Round: it accepts no writes, so this pass is the last
}

// SplitSnapshot takes a snapshot and restarts the tracking of changes. The caller closes its View.
func (v *LiveView) SplitSnapshot(round uint64) *SplitSnapshot {
	v.store.Lock()
	defer v.store.Unlock()
	split := v.split.Load()
	m := &SplitSnapshot{
		Applied: v.Applied(), View: v.store.View(nil, store.AllTime), Items: v.catalog.Items(), Changes: v.changes,
		Pipes: v.pipes, Round: round, Final: split.sealed && split.sealRound == round,
	}
	v.changes = Changes{}
	return m
}

// Items lists all tables and super tables, live or in the trash, in no particular order.
func (v *LiveView) Items() []catalog.Item {
	v.store.Lock()
	defer v.store.Unlock()
	return v.catalog.Items()
}

// StopTracking ends the tracking of changes that SplitSnapshot has started.
func (v *LiveView) StopTracking() {
	v.store.Lock()
	defer v.store.Unlock()
	v.changes = nil
}

// Changes records, by table, where rows were written since the last pass. It is not persisted. It is
// nil, and records nothing, before the first SplitSnapshot and after StopTracking.
type Changes map[catalog.ObjectID]*TableChanges

// TableChanges describes a superset of the changed rows of one table.
type TableChanges struct {
	Spans         block.Ranges
	Oldest        hlc.Timestamp // lower bound of the rows' HLC timestamps
	HasTombstones bool          // the table has new range tombstones to ship
}

// maxSpans limits TableChanges.Spans. With a single span, one late row would make a pass read the
// whole table.
const maxSpans = 4

// RecordRows records that rows in span were written with an HLC timestamp of at least hlcTime. If there
// are too many spans, it merges the two closest.
func (c Changes) RecordRows(table catalog.ObjectID, span block.Range, hlcTime hlc.Timestamp) {
	if c == nil {
		return
	}
	x := c[table]
	if x == nil {
		x = &TableChanges{Oldest: hlcTime}
		c[table] = x
	}
	x.Oldest = min(x.Oldest, hlcTime)
	x.Spans = x.Spans.Add(span).Limit(maxSpans)
}

// recordTombstone records that a table has a new range tombstone.
func (c Changes) recordTombstone(table catalog.ObjectID) {
	if c == nil {
		return
	}
	if c[table] == nil {
		c[table] = &TableChanges{Oldest: math.MaxUint64}
	}
	c[table].HasTombstones = true
}
