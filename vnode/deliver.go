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
)

// Delivery is one parcel of a stream on its way into a vgroup of the sink.
type Delivery struct {
	Stream StreamID
	// Receipt is that which the vgroup has, as far as the source knows, with the position and the
	// omissions that it is to get.
	Receipt
	// Cut is set in a comparison: only versions up to this stamp count, and only rows that are
	// lacking are stored.
	Cut hlc.Stamp `json:",omitzero"`
	// Again is set in the later passes of a comparison. The first pass has counted the conflicts.
	Again bool `json:",omitzero"`
	// SourceLost reports that the source may have lost rows which it has delivered. In a ring
	// their origin may have lost them too, and only this vgroup's streams can bring them back.
	SourceLost bool   `json:",omitzero"`
	Parcel     []byte `json:"-"` // empty: the receipt alone changes
}

// Delivered is the result of a delivery.
type Delivered struct {
	Receipt Receipt
	Tally
	Differ []int `json:",omitempty"` // those of the parcel's stretches that are not so here
}

// Tally counts rows that have reached a sink (P9).
type Tally struct {
	Stored  int64 `json:",omitzero"`
	TooOld  int64 `json:",omitzero"` // for its KEEP
	Dropped int64 `json:",omitzero"` // their table was
	Partial int64 `json:",omitzero"` // stored without a column that was dropped here but not at the source
	// Overruled ones have found a newer value or DELETE of another cluster. Shipped ones count as stored, too.
	Overruled int64 `json:",omitzero"`
}

// Add adds another.
func (t *Tally) Add(o Tally) {
	t.Stored, t.TooOld, t.Dropped = t.Stored+o.Stored, t.TooOld+o.TooOld, t.Dropped+o.Dropped
	t.Overruled, t.Partial = t.Overruled+o.Overruled, t.Partial+o.Partial
}

// Reception connects Deliver to the cluster of the receiving vgroup.
type Reception struct {
	Piped bool                    // a pipe leaves the database
	Grace Grace                   // of tables that are dropped now
	Owns  func(table string) bool // the name hashes to this vgroup
	// Define returns once all vgroups of the database have carried out a UniteStable.
	// It returns ErrTableExists if a table has the name.
	Define func(ctx context.Context, stable string, definition []byte) error
	// Keep, if set, is given what is overruled, before the delivery has effect. It may get a row twice.
	Keep func([]Overruled) error
	// Audit, if set, is called before the delivery drops tables, changes their definitions or deletes rows.
	// action is "drop", "define" or "delete from". New child tables, tags and rows are not reported.
	Audit func(action string, tables []string)
}

// changedTables collects the names of tables for Reception.Audit, by action.
type changedTables map[string][]string

// add notes the step of a merge. redefines reports whether any other step than a drop changes a schema.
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

// Deliver takes a delivery in, on the host that leads the group: first the definitions, if they say
// anything new, then the rows with the receipt. It may be repeated. Beside the errors of Write it
// returns ErrStaleDelivery, ErrUndescribed, ErrAhead, ErrCatalogFull and *ConflictError.
func (v *Vnode) Deliver(ctx context.Context, d Delivery, r Reception) (Delivered, error) {
	if err := v.batcher.notLeader(); err != nil {
		return Delivered{}, err
	}
	s, err := v.enter()
	if err != nil {
		return Delivered{}, err
	}
	defer s.leave()
	ctx, done := s.during(ctx)
	defer done()
	in := &intake{v: v, state: s, Delivery: d, Reception: r, parcel: &parcel{}}
	for _, step := range []func(context.Context) error{in.open, in.stables, in.uniteTables, in.bypassLocalDeletes, in.rows} {
		if err := step(ctx); err != nil {
			return Delivered{}, err
		}
	}
	return in.done, nil
}

// intake is the state of one call of Deliver.
type intake struct {
	v     *Vnode
	state *state
	Delivery
	Reception
	*parcel
	conflict error // of a super table: a table that the parcel drops may end it
	done     Delivered
}

// open checks a delivery, and makes the group ready for it.
func (in *intake) open(ctx context.Context) error {
	if in.v.superseded.Load() {
		return ErrStaleDelivery
	}
	if in.done.Receipt = in.v.Receipt(in.Stream); in.done.Receipt.Count != in.Count {
		return ErrStaleDelivery
	}
	if len(in.Omitted) > MaxClusters {
		return corruptf("%d origins are omitted", len(in.Omitted))
	}
	if len(in.Parcel) > 0 {
		if err := in.unpack(); err != nil {
			return err
		}
	}
	if in.SourceLost && in.Piped {
		return in.propose(ctx, opSetPipes, []byte{pipesResync})
	}
	return in.v.ShareRemovals(ctx, in.Piped) // a DROP of a table that arrives now must be shared
}

func (in *intake) unpack() error {
	d, x := newDecoder(in.Parcel), in.v.newValidator()
	defer x.release()
	if in.parcel = x.parcel(&d); d.end() != nil {
		return d.err()
	}
	for i := range in.tables {
		if !in.Owns(in.tables[i].name) {
			return corruptf("table %s is of another vgroup", in.tables[i].name)
		}
	}
	newest, now := in.newest(), in.v.now()
	if newest > in.v.Newest() && newest.Ahead(now.UnixNano()) > maxAhead {
		return fmt.Errorf("%w: %s there, %s here", ErrAhead, newest.Time().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	in.v.batcher.lift(newest)
	return nil
}

// stables has the mnode apply changed definitions of super tables in all vgroups.
func (in *intake) stables(ctx context.Context) error {
	for _, f := range in.definitions {
		if f.name == "" {
			continue
		}
		p, err := in.planStable(f)
		if err == nil && p.step != stepNone {
			switch err = in.define(ctx, f, p); {
			case errors.Is(err, ErrTableExists): // in another vgroup
				err = kindConflict(f.identity(), "a table")
			case err != nil:
				return err
			default:
				_, err = in.planStable(f) // a later step may be a conflict
			}
		}
		in.conflict = cmp.Or(in.conflict, err)
	}
	return nil
}

// define reserves the growth of a super table in all vgroups, and has the mnode apply it.
func (in *intake) define(ctx context.Context, f *definition, p stablePlan) error {
	release, err := in.v.reserve(p.growth(f), true)
	if err != nil {
		return err
	}
	defer release()
	changed := changedTables{}
	changed.add(f.name, p.step, true)
	changed.report(in.Audit)
	return in.Define(ctx, f.name, f.append(nil))
}

func (in *intake) planStable(f *definition) (stablePlan, error) {
	in.state.store.Lock()
	defer in.state.store.Unlock()
	return in.state.planStableLocked(f)
}

// uniteRounds bounds how often the tables of a delivery are proposed. One round is enough unless
// the work exceeds maxMergeBytes, or a client changes a table meanwhile. After the last round the
// source sends the delivery again, and the tables that were merged need no more work.
const uniteRounds = 16

// uniteTables proposes the states of tables until they contain nothing new.
func (in *intake) uniteTables(ctx context.Context) error {
	for range uniteRounds {
		news, conflict, growth := &parcelWriter{}, in.conflict, int64(0)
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
				news.add(t)
				work, growth = work+p.work, growth+p.growth(t, in.state.catalog.stable(t.def.name))
				changed.add(t.name, p.step, t.def.name == "" && (p.step != stepUnite || p.next != nil))
				if p.erased != nil || p.step == stepCreate && t.erased != nil {
					changed["delete from"] = append(changed["delete from"], t.name)
				}
			}
		}
		if news.tables.count == 0 {
			return conflict
		}
		if err := in.proposeTables(ctx, news, growth, changed); err != nil {
			return err
		}
	}
	return ErrStaleDelivery
}

// proposeTables reserves the growth of the catalog, and proposes the states of tables.
func (in *intake) proposeTables(ctx context.Context, news *parcelWriter, growth int64, changed changedTables) error {
	release, err := in.v.reserve(growth, false)
	if err != nil {
		return err
	}
	defer release()
	changed.report(in.Audit)
	return in.propose(ctx, opUniteTables, news.append(appendGrace(nil, in.Grace)))
}

// plan returns the next step for a table.
func (in *intake) plan(t *tableState) (tablePlan, error) {
	in.state.store.Lock()
	p, err := in.state.planTableLocked(t, in.state.position())
	in.state.store.Unlock()
	if p.step == stepCreate {
		err = in.v.roomFor(CreateTable{})
	}
	return p, err
}

func (in *intake) propose(ctx context.Context, kind opKind, body []byte) error {
	_, err := in.v.propose(ctx, kind, body)
	return err
}

// rows stores the rows, and moves the receipt. Only if they are too many for one statement can a
// failure leave some that come again.
func (in *intake) rows(ctx context.Context) error {
	var x *translation
	err := in.state.despiteDamage(ctx, func() (err error) {
		x, err = in.translate(ctx)
		return err
	})
	if err == nil && x.Stored > 0 {
		err = in.v.roomFor(Insert{})
	}
	if err != nil {
		return err
	}
	in.done.Tally, in.done.Differ = x.Tally, x.differ
	for i, blocks := range x.statements {
		r := &in.done.Receipt
		if r.Count, r.Heard = r.Count+1, hlc.At(in.v.now()); i == len(x.statements)-1 {
			r.Position, r.Horizon, r.Omitted = in.Position, in.Horizon, in.Omitted
		}
		if err := in.propose(ctx, opDeliver, append(r.append(in.Stream.key()), blocks...)); err != nil {
			return err
		}
	}
	return nil
}

// When two clusters write one row, the older value loses on both. The cluster of the newer one sees that
// when the older arrives, and counts it (P9). Nothing here decides what is stored.
//
// To see it takes a read, which Table.written spares unless this cluster has written to the table
// later than the other.

// Overruled is what a row of another cluster has lost: the values that differ from newer ones here,
// or that a newer DELETE has erased.
type Overruled struct {
	Table   string
	Columns []string // the timestamp is the first
	Values  []sql.Value
	Written time.Time // by the clock of its cluster
}

// losers is those that Reception.Keep has yet to get.
type losers struct {
	rows  []Overruled
	bytes int // about
}

const (
	// keepBytes of them are kept at a time.
	keepBytes = 1 << 20
	// valueBytes is the memory of a value and its name, without text.
	valueBytes = 64
)

// raise says that a table has got a row or an erasure of a version.
func (a *applier) raise(t *Table, v version) {
	t.written = max(cmp.Or(t.written, max(a.at.stamp, a.me.stamp)), v.stamp)
}

// writtenUpTo says so of all tables of a catalog that was just loaded.
func (c *catalog) writtenUpTo(newest hlc.Stamp) {
	for t := range c.storedLocked {
		t.written = newest
	}
}

// countLosers counts those of the taken rows of a decoded block that are overruled.
func (x *translation) countLosers(ctx context.Context, c *cursor, to *destination) error {
	times, erased := c.rows.Timestamps, erasuresOf(x.own.r.view.Records, to.table.series)
	next := 0 // the first row that is not judged
	// The last of them meets row at of own, unless that is nil.
	judgeUpTo := func(end int, own *cursor, at int) (err error) {
		for ; next < end && err == nil; next++ {
			switch {
			case !x.take[next]:
			case own != nil && next == end-1:
				err = x.judge(c, next, to, erased, own, at)
			case len(erased) > 0:
				err = x.judge(c, next, to, erased, nil, 0)
			}
		}
		return err
	}
	err := x.own.runs(ctx, to.frozen(), Range{c.head.first, c.head.last + 1}, func(r run) (err error) {
		for at := r.lo; at < r.hi && err == nil; at++ {
			if row, both := slices.BinarySearch(times, r.block.rows.Timestamps[at]); both {
				err = judgeUpTo(row+1, r.block, at)
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, ErrDamaged) { // rows that a disk has lost overrule nothing, and must not stop a pipe
		return err
	}
	return judgeUpTo(len(times), nil, 0)
}

// judge looks at one row. own, unless it is nil, has a row of that time at.
func (x *translation) judge(c *cursor, row int, to *destination, erased erasures, own *cursor, at int) error {
	ts := c.rows.Timestamps[row]
	deleted, lost := erased.within(ts, ts).newest(), Overruled{Table: to.table.Name, Written: c.version(row).stamp.Time()}
	for j := range c.rows.Columns {
		v, winner := c.stamps.cell(j, row), deleted
		if own != nil && own.stamps.cell(j, at) != absent {
			if winner = own.stamps.cell(j, at); own.value(j, at) == c.value(j, row) { // as when a client repeats an INSERT here
				continue
			}
		}
		if v != absent && winner.above(v) && winner.origin != v.origin {
			lost.Columns, lost.Values = append(lost.Columns, c.rows.Columns[j].Name), append(lost.Values, c.rows.Columns[j].Value(row))
		}
	}
	if len(lost.Values) == 0 {
		return nil
	}
	if x.Overruled++; x.Keep == nil {
		return nil
	}
	lost.Columns = slices.Insert(lost.Columns, 0, to.schema.Time.Name)
	lost.Values = slices.Insert(lost.Values, 0, sql.Value{Type: sql.TypeTimestamp, Int: ts})
	for _, v := range lost.Values {
		x.losers.bytes += valueBytes + len(v.Text)
	}
	if x.losers.rows = append(x.losers.rows, lost); x.losers.bytes < keepBytes {
		return nil
	}
	return x.keepLosers()
}

func (x *translation) keepLosers() error {
	rows := x.losers.rows
	if x.losers = (losers{}); len(rows) == 0 {
		return nil
	}
	if err := x.v.roomFor(Insert{}); err != nil { // or each of the tries that are refused would keep them
		return err
	}
	return x.Keep(rows)
}
