package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file is the sink side of a pipe. Deliver runs on the leader, in the caller's goroutine, and
// changes the replica only by proposing statements. It validates a batch, merges its super tables
// and tables (merge.go), bypasses local DELETEs (tombstone.go), converts its rows (translate.go),
// and stores them with the stream checkpoint. Every step is safe to repeat.
//
// The end of the file detects write conflicts. P9 is a property in docs/internals/pipes.md.

// Delivery is a request that carries one batch of a stream's changes to one vgroup of the sink.
type Delivery struct {
	Stream StreamID
	// In the stream checkpoint, Count is the value that the source expects the vgroup to have.
	// Position, Horizon and Omitted are the new values to store.
	StreamCheckpoint
	// Cut is set during a resync. Only versions up to this HLC timestamp are compared, and only
	// missing rows are stored.
	Cut hlc.Timestamp `json:",omitzero"`
	// LaterPass is set in the later passes of a resync. The first pass has counted the conflicts.
	LaterPass bool `json:"Again,omitzero"`
	// SourceLost reports that the source may have lost rows that it has delivered. If the pipes
	// form a cycle, their origin may have lost them too, and only this vgroup's streams can
	// restore them.
	SourceLost bool   `json:",omitzero"`
	Payload    []byte `json:"-"` // if empty, only the checkpoint changes
}

// DeliveryResult is the result of a delivery.
type DeliveryResult struct {
	Checkpoint StreamCheckpoint `json:"Receipt"`
	RowCounts
	Differ []int `json:",omitempty"` // indexes of the row ranges whose checksums differ here
}

// RowCounts counts rows that have reached a sink (P9).
type RowCounts struct {
	Stored  int64 `json:",omitzero"`
	TooOld  int64 `json:",omitzero"` // older than the sink's KEEP
	Dropped int64 `json:",omitzero"` // their table was dropped
	Partial int64 `json:",omitzero"` // stored without a column that was dropped here but not at the source
	// Conflicts counts conflicts: rows that lost to a newer value or DELETE of another cluster.
	// Rows shipped from the log are also counted in Stored.
	Conflicts int64 `json:"Overruled,omitzero"`
}

// Add adds the counts of o to t.
func (t *RowCounts) Add(o RowCounts) {
	t.Stored, t.TooOld, t.Dropped = t.Stored+o.Stored, t.TooOld+o.TooOld, t.Dropped+o.Dropped
	t.Conflicts, t.Partial = t.Conflicts+o.Conflicts, t.Partial+o.Partial
}

// DeliverOptions connects Deliver to the cluster of the receiving vgroup.
type DeliverOptions struct {
	Piped bool                    // the database has an outgoing pipe
	Grace Grace                   // for tables that the delivery drops
	Owns  func(table string) bool // reports whether the name hashes to this vgroup
	// Define returns once all vgroups of the database have applied a MergeStable.
	// It returns ErrTableExists if a table has the name.
	Define func(ctx context.Context, stable string, definition []byte) error
	// SaveConflicts, if set, receives the values that lost a conflict, before the delivery takes effect.
	// It may receive a row more than once.
	SaveConflicts func([]Conflict) error
	// Audit, if set, is called before the delivery drops tables, changes their definitions or deletes rows.
	// action is "drop", "define" or "delete from". New child tables, tags and rows are not reported.
	Audit func(action string, tables []string)
}

// changedTables collects the names of tables for DeliverOptions.Audit, by action.
type changedTables map[string][]string

// add records the step of a merge. redefines is true if a step other than a drop changes a schema.
func (c changedTables) add(name string, step mergeStep, redefines bool) {
	if step == stepDrop {
		c["drop"] = append(c["drop"], name)
	} else if redefines {
		c["define"] = append(c["define"], name)
	}
}

func (c changedTables) report(audit func(action string, tables []string)) {
	for _, action := range []string{"drop", "define", "delete from"} {
		if audit != nil && len(c[action]) > 0 {
			audit(action, c[action])
		}
	}
}

// Deliver applies a delivery. It must be called on the group's leader. It first merges any
// changed definitions, and then stores the rows together with the stream checkpoint. It is safe
// to retry. In addition to the errors of Write, it returns ErrStaleDelivery, ErrUndescribed,
// ErrAhead, ErrCatalogFull and *ConflictError.
func Deliver(ctx context.Context, v Leader, d Delivery, r DeliverOptions) (DeliveryResult, error) {
	if err := v.CheckLeader(); err != nil {
		return DeliveryResult{}, err
	}
	in := &deliveryState{v: v, Delivery: d, DeliverOptions: r, pipeBatch: &pipeBatch{}}
	if err := v.WithView(ctx, in.run); err != nil {
		return DeliveryResult{}, err
	}
	return in.done, nil
}

// deliveryState is the state of one call of Deliver.
type deliveryState struct {
	v     Leader
	state *View
	Delivery
	DeliverOptions
	*pipeBatch
	conflict error // a super table conflict; a drop in this delivery may resolve it
	done     DeliveryResult
}

// run performs the steps of the delivery in order.
func (in *deliveryState) run(ctx context.Context, view *View) error {
	in.state = view
	for _, step := range []func(context.Context) error{in.open, in.stables, in.mergeTables, in.bypassLocalDeletes, in.rows} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// open validates the delivery, and updates the group's pipe state for it.
func (in *deliveryState) open(ctx context.Context) (err error) {
	if in.v.Superseded() {
		return ErrStaleDelivery
	}
	if in.done.Checkpoint = in.state.StreamCheckpoint(in.Stream); in.done.Checkpoint.Count != in.Count {
		return ErrStaleDelivery
	}
	if len(in.Omitted) > MaxClusters {
		return unpack.Corruptf("too many omitted origins: %d", len(in.Omitted))
	}
	if len(in.Payload) > 0 {
		if in.pipeBatch, err = in.v.AdmitBatch(in.Payload, in.Owns); err != nil {
			return err
		}
	}
	if in.SourceLost && in.Piped {
		return in.propose(ctx, opSetPipes, []byte{pipesResync})
	}
	return in.v.ShareRemovals(ctx, in.Piped) // a DROP of a table that arrives now must be shared
}

// AdmitBatch decodes and validates the payload of a delivery. owns reports whether a table belongs
// to this vgroup. All later statements of this leader get larger HLC timestamps than the batch has,
// so AdmitBatch returns ErrAhead if those are too far in the future.
func (v *Vnode) AdmitBatch(payload []byte, owns func(table string) bool) (*pipeBatch, error) {
	d, x := unpack.Checked(payload), v.newValidator()
	defer x.release()
	in := x.pipeBatch(&d)
	if err := d.End(); err != nil {
		return nil, err
	}
	for i := range in.tables {
		if !owns(in.tables[i].name) {
			return nil, unpack.Corruptf("table %s belongs to another vgroup", in.tables[i].name)
		}
	}
	newest, now := in.newest(), v.now()
	if newest > v.Newest() && newest.Ahead(now.UnixNano()) > maxAhead {
		return nil, fmt.Errorf("%w: %s at the source, %s at the sink", ErrAhead, newest.Time().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	v.batcher.raiseFloor(newest)
	return in, nil
}

// stables asks the mnode to apply changed definitions of super tables in all vgroups.
func (in *deliveryState) stables(ctx context.Context) error {
	for _, f := range in.definitions {
		if f.name == "" {
			continue
		}
		p, err := in.state.planStable(f)
		if err == nil && p.step != stepNone {
			switch err = in.define(ctx, f, p); {
			case errors.Is(err, ErrTableExists): // in another vgroup
				err = kindConflict(f.identity(), "a table")
			case err != nil:
				return err
			default:
				_, err = in.state.planStable(f) // a later step may be a conflict
			}
		}
		in.conflict = cmp.Or(in.conflict, err)
	}
	return nil
}

// define reserves catalog memory for a super table in all vgroups, and asks the mnode to apply
// its definition.
func (in *deliveryState) define(ctx context.Context, f *definition, p stablePlan) error {
	release, err := in.v.ReserveCatalog(p.growth(f), true)
	if err != nil {
		return err
	}
	defer release()
	changed := changedTables{}
	changed.add(f.name, p.step, true)
	changed.report(in.Audit)
	return in.Define(ctx, f.name, f.append(nil))
}

// maxMergeRounds bounds how often the tables of a delivery are proposed. One round is enough unless
// the work exceeds maxMergeBytes, or a client changes a table meanwhile. After the last round the
// source sends the delivery again, and the tables that were merged need no more work.
const maxMergeRounds = 16

// mergeTables proposes the states of tables until they contain nothing new.
func (in *deliveryState) mergeTables(ctx context.Context) error {
	for range maxMergeRounds {
		changes, conflict, growth := &pipeBatchWriter{}, in.conflict, int64(0)
		changed := changedTables{}
		for i, work := 0, 0; i < len(in.tables) && work < maxMergeBytes; i++ {
			t := &in.tables[i]
			if !t.described {
				continue
			}
			p, err := in.plan(t)
			if _, conflicts := errors.AsType[*ConflictError](err); conflicts {
				conflict = cmp.Or(conflict, err)
			} else if err != nil {
				return err
			} else if p.step == stepDrop || p.step != stepNone && in.conflict == nil {
				changes.add(t)
				work, growth = work+p.work, growth+p.growth(t, in.state.catalog.stable(t.def.name))
				changed.add(t.name, p.step, t.def.name == "" && (p.step != stepMerge || p.next != nil))
				if p.tombstones != nil || p.step == stepCreate && t.tombstones != nil {
					changed["delete from"] = append(changed["delete from"], t.name)
				}
			}
		}
		if changes.tableCount() == 0 {
			return conflict
		}
		if err := in.proposeTables(ctx, changes, growth, changed); err != nil {
			return err
		}
	}
	return ErrStaleDelivery
}

// proposeTables reserves the growth of the catalog, and proposes the states of tables.
func (in *deliveryState) proposeTables(ctx context.Context, changes *pipeBatchWriter, growth int64, changed changedTables) error {
	release, err := in.v.ReserveCatalog(growth, false)
	if err != nil {
		return err
	}
	defer release()
	changed.report(in.Audit)
	return in.propose(ctx, opMergeTables, changes.append(appendGrace(nil, in.Grace)))
}

// plan returns the next step for a table.
func (in *deliveryState) plan(t *tableState) (tablePlan, error) {
	p, err := in.state.planTable(t)
	if p.step == stepCreate {
		err = in.v.CheckSpace(CreateTable{})
	}
	return p, err
}

func (in *deliveryState) propose(ctx context.Context, kind opKind, body []byte) error {
	_, err := in.v.Propose(ctx, kind, body)
	return err
}

// rows stores the rows and advances the stream checkpoint. This is atomic if the rows fit into one
// statement. Otherwise a failure may leave some rows stored, and the source sends them again.
func (in *deliveryState) rows(ctx context.Context) error {
	var x *translation
	err := in.v.WithRepair(ctx, func(ctx context.Context, view *View) (err error) {
		if view != in.state { // the earlier steps have read another state
			return ErrReplaced
		}
		x, err = in.translate(ctx)
		return err
	})
	if err == nil && x.Stored > 0 {
		err = in.v.CheckSpace(Insert{})
	}
	if err != nil {
		return err
	}
	in.done.RowCounts, in.done.Differ = x.RowCounts, x.differ
	for i, blocks := range x.statements {
		r := &in.done.Checkpoint
		if r.Count, r.LastDelivery = r.Count+1, hlc.At(in.v.Now()); i == len(x.statements)-1 {
			r.Position, r.Horizon, r.Omitted = in.Position, in.Horizon, in.Omitted
		}
		if err := in.propose(ctx, opDeliver, append(r.append(in.Stream.key()), blocks...)); err != nil {
			return err
		}
	}
	return nil
}

// The following code detects write conflicts. When two clusters write the same row, the older
// value loses on both. The cluster with the newer value detects and counts the conflict when the
// older value arrives (P9). Detection does not affect which value is stored.
//
// Detection requires a read. Table.written avoids that read unless this cluster has written to
// the table later than the other cluster.

// Conflict holds the values of a remote row that lost a conflict: they differ from newer local
// values, or a newer DELETE covers them.
type Conflict struct {
	Table   string
	Columns []string // the timestamp is the first
	Values  []sql.Value
	Written time.Time // by the clock of the origin cluster
}

// conflictBuffer buffers conflicts until they are passed to DeliverOptions.SaveConflicts.
type conflictBuffer struct {
	rows  []Conflict
	bytes int // approximate memory use
}

// maxConflictBufferBytes is the size at which a conflictBuffer is flushed.
const maxConflictBufferBytes = 1 << 20

// valueBytes is the memory of a value and its name, without text.
const valueBytes = 64

// noteWrite updates t.written for a row or range tombstone with the version v.
func (a *applier) noteWrite(t *Table, v version) {
	t.written = max(cmp.Or(t.written, max(a.at.hlcTime, a.version.hlcTime)), v.hlcTime)
}

// writtenUpTo initializes Table.written for all tables of a newly loaded catalog.
func (c catalogEditor) writtenUpTo(newest hlc.Timestamp) {
	for t := range c.storedLocked {
		t.written = newest
	}
}

// countConflicts counts the conflicts among the rows of a decoded block that x.take selects.
func (x *translation) countConflicts(ctx context.Context, c *cursor, to *destination) error {
	times, tombstones := c.rows.Timestamps, rangeTombstonesOf(x.records, to.table.series)
	next := 0 // the first row that has not been checked
	// checkUpTo checks the rows before end. If own is not nil, its row at has the same timestamp
	// as the last of them.
	checkUpTo := func(end int, own *cursor, at int) (err error) {
		for ; next < end && err == nil; next++ {
			switch {
			case !x.take[next]:
			case own != nil && next == end-1:
				err = x.checkConflict(c, next, to, tombstones, own, at)
			case len(tombstones) > 0:
				err = x.checkConflict(c, next, to, tombstones, nil, 0)
			}
		}
		return err
	}
	err := x.local.runs(ctx, to.frozen(), Range{c.header.first, c.header.last + 1}, func(r run) (err error) {
		for at := r.lo; at < r.hi && err == nil; at++ {
			if row, both := slices.BinarySearch(times, r.block.rows.Timestamps[at]); both {
				err = checkUpTo(row+1, r.block, at)
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, ErrDamaged) { // damaged local rows cause no conflict, and must not stop a pipe
		return err
	}
	return checkUpTo(len(times), nil, 0)
}

// checkConflict checks one row for a conflict. If own is not nil, its row at is the local row with the
// same timestamp.
func (x *translation) checkConflict(c *cursor, row int, to *destination, tombstones rangeTombstones, own *cursor, at int) error {
	ts := c.rows.Timestamps[row]
	deleted, lost := tombstones.overlapping(ts, ts).newest(), Conflict{Table: to.table.Name, Written: c.version(row).hlcTime.Time()}
	for j := range c.rows.Columns {
		v, winner := c.versions.cell(j, row), deleted
		if own != nil && own.versions.cell(j, at) != absent {
			if winner = own.versions.cell(j, at); own.value(j, at) == c.value(j, row) { // for example, a client retried its INSERT here
				continue
			}
		}
		if v != absent && winner.newerThan(v) && winner.origin != v.origin {
			lost.Columns, lost.Values = append(lost.Columns, c.rows.Columns[j].Name), append(lost.Values, c.rows.Columns[j].Value(row))
		}
	}
	if len(lost.Values) == 0 {
		return nil
	}
	if x.Conflicts++; x.SaveConflicts == nil {
		return nil
	}
	lost.Columns = slices.Insert(lost.Columns, 0, to.schema.Time.Name)
	lost.Values = slices.Insert(lost.Values, 0, sql.Value{Type: sql.TypeTimestamp, Int: ts})
	for _, v := range lost.Values {
		x.conflicts.bytes += valueBytes + len(v.Text)
	}
	if x.conflicts.rows = append(x.conflicts.rows, lost); x.conflicts.bytes < maxConflictBufferBytes {
		return nil
	}
	return x.flushConflicts()
}

func (x *translation) flushConflicts() error {
	rows := x.conflicts.rows
	if x.conflicts = (conflictBuffer{}); len(rows) == 0 {
		return nil
	}
	if err := x.v.CheckSpace(Insert{}); err != nil { // otherwise every refused retry would save them again
		return err
	}
	return x.SaveConflicts(rows)
}
