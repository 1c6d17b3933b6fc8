package apply

import (
	"iter"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines LiveView, its accessors, and the Open methods that read rows. It uses two kinds of view:
//
//	LiveView     the current state of the replica, which changes as entries are applied
//	store.View   an immutable snapshot of rows and records, which the caller must close
//
// An Open method holds the store's lock only while it pairs the tables with a store.View; the caller
// then reads without it. A series is the ID under which the store keeps a table's rows. The suffix
// Locked means that the caller holds the store's lock.

// LiveView is read-only access to a State, the replica's state machine. It is safe for concurrent use,
// also during Apply. The only thing that it changes is the local tracking of a split
// (see SplitSnapshot).
//
// A LiveView follows the log, so two calls may see different entries. Each call that returns rows, or
// combines tables with records, holds the store's lock and sees the state at one log index.
type LiveView struct {
	cfg      Config
	store    *store.Store
	openedAt id.Index // last entry that the store held when it was opened; Apply skips entries up to it

	// Written by Apply, and safe to read without the store's lock:
	catalog        *catalog.Catalog
	catalogChanges atomic.Uint64                   // counts the calls of Apply that have changed the catalog
	dedup          *dedupWindow                    // recent statement IDs with their outcomes
	split          atomic.Pointer[splitState]      // the progress of a split
	applied        atomic.Pointer[catalog.Applied] // the applied log position
	pipesView      atomic.Pointer[PipeStateView]   // a copy of pipes, published at the end of Apply

	// Guarded by the store's lock:
	changes Changes   // where rows were written since a split's last pass; nil outside a split
	pipes   PipeState // the state of replication to other clusters
	rollups rollups   // the changes that rollups have yet to compute, and their fencing tokens
	late    lateRows  // which tables have recently received late rows
	overdue lateRows  // the same for overdue rows; only its arrivals are used
}

// Config returns the settings that the state was loaded with.
func (v *LiveView) Config() Config { return v.cfg }

// Catalog returns the tables. Apply changes them concurrently.
func (v *LiveView) Catalog() *catalog.Catalog { return v.catalog }

// Applied returns the applied log position.
func (v *LiveView) Applied() catalog.Applied { return *v.applied.Load() }

// LastEntry returns the index of the last entry that was passed to Apply. Unlike Applied, it is
// comparable between replicas: after a Raft snapshot is installed, Applied may be at a later entry,
// such as that of an election, which other replicas never report as applied.
func (v *LiveView) LastEntry() id.Index {
	at, _ := catalog.ReadApplied(v.Records()) // Load has read it, or Apply has written it
	return at.Index
}

// DedupFrom returns the first entry whose statement IDs have not expired at the time now.
func (v *LiveView) DedupFrom(now hlc.Timestamp) id.Index { return v.dedup.From(now) }

// DedupLen returns the number of statement IDs in memory.
func (v *LiveView) DedupLen() int { return v.dedup.Len() }

// FirstResult returns the result of a statement's first execution. It returns false if the statement
// was refused or is not in the dedup window.
func (v *LiveView) FirstResult(stmtID op.StatementID) (op.Result, bool) {
	r, ok := v.dedup.Seen(stmtID, math.MaxUint64, 0)
	return r.result(), ok && r.fault == fault.None
}

// Records returns the store's key-value records as of the last applied entry.
func (v *LiveView) Records() store.Records {
	view := v.OpenSeries([]store.Series{}, store.Span{})
	defer view.Close()
	return view.Records
}

// CheckComplete returns an error if rows are known to be missing.
func (v *LiveView) CheckComplete() error {
	view := v.OpenSeries([]store.Series{}, store.AllTime)
	defer view.Close()
	return view.CheckComplete()
}

// HasOrphans reports whether a child of a purged super table still has records.
func (v *LiveView) HasOrphans() bool {
	v.store.Lock()
	defer v.store.Unlock()
	return v.catalog.HasOrphans()
}

// OpenAll opens all series as of one entry. The caller closes the store.View.
func (v *LiveView) OpenAll() *store.View { return v.OpenSeries(nil, store.AllTime) }

// OpenSeries opens the rows of the given series in span, or of all series if series is nil. The
// caller closes the store.View.
func (v *LiveView) OpenSeries(series []store.Series, span store.Span) *store.View {
	v.store.Lock()
	defer v.store.Unlock()
	return v.store.View(series, span)
}

// OpenRows opens the rows of tables in span. The caller closes the store.View.
func (v *LiveView) OpenRows(tables []*catalog.Table, span store.Span) *store.View {
	v.store.Lock()
	defer v.store.Unlock()
	return v.store.View(catalog.SeriesOf(v.store.Records(), tables), span)
}

// OpenQuery opens the tables, columns and time range of q. The caller closes the store.View.
func (v *LiveView) OpenQuery(q *scan.Query) (*scan.Snapshot, error) {
	// The tables are looked up without the store's lock, and again if Apply has changed the catalog
	// in the meantime.
	before := v.catalogChanges.Load()
	r, slots := v.resolve(q), make([]store.Slot, len(q.Tables))
	v.store.Lock()
	if v.catalogChanges.Load() != before {
		r = v.resolve(q)
	}
	for i, t := range r.Tables {
		if t != nil {
			slots[i] = t.HeadSlot
		}
	}
	r.Span, r.MaxBlockSpan = v.cfg.VisibleRange(v.Applied(), q.Range), v.cfg.Window(v.Applied())
	r.View = v.store.ViewAt(catalog.SeriesOf(v.store.Records(), q.Tables), slots, r.Span)
	v.store.Unlock()
	if err := r.SelectColumns(q.Name, q.SchemaHash, q.Columns); err != nil {
		r.View.Close()
		return nil, err
	}
	return r, nil
}

// resolve returns a snapshot with the current schema of q.Name and the tables of q that still have it.
func (v *LiveView) resolve(q *scan.Query) *scan.Snapshot {
	r := &scan.Snapshot{Tables: make([]*catalog.Table, len(q.Tables))}
	if t := v.catalog.Table(q.Name); t != nil {
		r.Schema = t.Schema()
	} else if s := v.catalog.Stable(q.Name); s != nil {
		r.Schema = s.Schema()
	}
	for i, listed := range q.Tables {
		if t := v.catalog.Refresh(listed); t != nil && t.Schema() == r.Schema {
			r.Tables[i] = t
		}
	}
	return r
}

// UndisturbedSince reports whether s is known to have had no disturbance (catalog/disturbance.go) at or
// after a log position.
func (v *LiveView) UndisturbedSince(s *catalog.Stable, position catalog.ObjectID) bool {
	recorded := v.openedAt < dedup.Position(position).Index() && v.catalog.Stable(s.Name) == s
	return recorded && !s.DisturbedSince(position)
}

// OpenStored is OpenQuery for any table that has not been purged. The caller closes the store.View.
func (v *LiveView) OpenStored(table catalog.ObjectID, span block.Range) (*scan.Snapshot, error) {
	v.store.Lock()
	defer v.store.Unlock()
	t := v.catalog.Stored(table)
	if t == nil {
		return nil, fault.ErrNotInTrash
	}
	return v.openStoredLocked(t, span), nil
}

// ObjectsFrom yields the IDs of tables and super tables in ascending order, including dropped ones.
func (v *LiveView) ObjectsFrom(first catalog.ObjectID) iter.Seq[catalog.ObjectID] {
	return objectsFrom(v.Records(), first)
}

func (v *LiveView) openStoredLocked(t *catalog.Table, span block.Range) *scan.Snapshot {
	r := &scan.Snapshot{Tables: []*catalog.Table{t}, Schema: t.Schema(), Span: v.cfg.VisibleRange(v.Applied(), span)}
	r.View = v.store.View(catalog.SeriesOf(v.store.Records(), r.Tables), r.Span)
	return r
}

// OpenWrittenAfter opens the series of t that may have an HLC timestamp above limit. The caller
// closes the store.View.
func (v *LiveView) OpenWrittenAfter(t *catalog.Trashed, limit hlc.Timestamp) (*store.View, []store.Series) {
	v.store.Lock()
	defer v.store.Unlock()
	tables := []*catalog.Table{t.Table}
	if t.Stable != nil {
		tables = v.catalog.StoredChildren(t.Stable)
	}
	tables = slices.DeleteFunc(tables, func(t *catalog.Table) bool { return t.NewestWrite != 0 && t.NewestWrite <= limit })
	series := catalog.SeriesOf(v.store.Records(), tables)
	return v.store.View(series, store.AllTime), series
}

// OpenTables opens all rows of the visible tables among ids. The caller closes the store.View.
func (v *LiveView) OpenTables(ids []catalog.ObjectID) (map[catalog.ObjectID]*catalog.Table, *store.View) {
	v.store.Lock()
	defer v.store.Unlock()
	return v.openTablesLocked(ids, store.AllTime)
}

func (v *LiveView) openTablesLocked(ids []catalog.ObjectID, span store.Span) (map[catalog.ObjectID]*catalog.Table, *store.View) {
	tables := map[catalog.ObjectID]*catalog.Table{}
	for _, of := range ids {
		if t := v.catalog.TableByID(of); t != nil {
			tables[of] = t
		}
	}
	return tables, v.store.View(catalog.SeriesOf(v.store.Records(), slices.Collect(maps.Values(tables))), span)
}

// Page is a part of the catalog with its rows, as of one log entry.
type Page struct {
	IDs    []catalog.ObjectID                  // of tables and super tables, live or in the trash; ascending
	Tables map[catalog.ObjectID]*catalog.Table // the visible tables among them
	Span   block.Range                         // the requested range, without expired timestamps
	Rows   *store.View                         // the caller closes it
}

// OpenPage opens up to limit objects starting at the ID first, leaving out those created after the entry upTo.
func (v *LiveView) OpenPage(first catalog.ObjectID, limit int, upTo id.Index, span block.Range) (p Page) {
	v.store.Lock()
	defer v.store.Unlock()
	for of := range objectsFrom(v.store.Records(), first) {
		if len(p.IDs) == limit || dedup.Position(of).Index() > upTo {
			break
		}
		p.IDs = append(p.IDs, of)
	}
	p.Span = v.cfg.VisibleRange(v.Applied(), span)
	p.Tables, p.Rows = v.openTablesLocked(p.IDs, p.Span)
	return p
}
