package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file finds the stored values that a write would replace, and has a ChangeLog record them before the write is proposed.
// It runs on the leader, in the writer's goroutine, during the write's turn (turns.go).
//
// Invariant: a value is recorded before it is replaced. A record may therefore exist twice, or belong to a write that has failed.

// A Change is a value that a write replaces by a different one.
type Change struct {
	Table, Stable string // Stable is empty for a plain table
	Time          int64  // of the row, unless IsTag
	IsTag         bool
	Column        string
	Old, New      col.Value // Old is not NULL, because nothing is lost when a NULL is filled
}

// A ChangeLog records the changes of one replica. It must be safe for concurrent use.
type ChangeLog interface {
	// Covers returns a function that reports whether the changes of a table are now recorded. It must not block.
	Covers() func(table, stable string) bool
	// Record calls find, and durably stores what find passes to add. If Record fails, the write is not proposed.
	// ctx is that of the write.
	Record(ctx context.Context, isDelivery bool, find func(add func(Change) error) error) error
}

// A footprint is what one or more statements write.
type footprint struct {
	claims  []claim
	pooled  *[]claim // the memory of claims, if it is from claimPool
	columns uint64   // see turn.columns
	id      op.StatementID

	body       []byte   // has the blocks of the claims
	isDelivery bool     // they come from a pipe
	merged     []Change // values that a later row of the statement replaces, in the order of the claims
	tags       []op.SetTags
}

// claimPool reuses the claims of inserts, which have one for each table.
var claimPool = sync.Pool{New: func() any { return new([]claim) }}

// release frees the memory of f, which must not be used again.
func (f *footprint) release() {
	if f.pooled != nil {
		clear(f.claims)
		*f.pooled = f.claims[:0]
		claimPool.Put(f.pooled)
	}
	*f = footprint{}
}

// addColumns adds the columns with these indexes in s.Live, or all if indexes is nil.
func (f *footprint) addColumns(s *catalog.Schema, indexes []int) {
	if indexes == nil {
		f.columns = allColumns
	}
	for _, i := range indexes {
		f.columns |= 1 << (s.LiveIDs()[i] % 64)
	}
}

// addTags adds a change of tags.
func (f *footprint) addTags(set op.SetTags) {
	f.claims = append(f.claims, claim{name: set.Table, first: tagTime, last: tagTime})
	f.columns, f.tags = allColumns, append(f.tags, set)
}

// deliveryFootprint returns the footprint of the body of an op.KindDeliver, which has been validated.
func (v *Vnode) deliveryFootprint(body []byte) footprint {
	f := footprint{columns: allColumns, body: body, isDelivery: true}
	tables, d := v.current.Load().Catalog(), unpack.Checked(body)
	op.DecodeDeliveryHeader(&d)
	var prefix [binary.MaxVarintLen64]byte
	for b := (op.PipedBlock{}); op.DecodePipedBlock(&d, &b); {
		if t := tables.TableByID(b.Table); t != nil { // otherwise Apply refuses the statement
			offset := len(body) - len(d.Rest()) - len(b.Block) - binary.PutUvarint(prefix[:], uint64(len(b.Block)))
			f.claims = append(f.claims, claim{
				table: t, name: t.Name, first: b.Header.First, last: b.Header.Last, offset: int32(offset), blocks: 1, version: b.Newest,
			})
		}
	}
	return f
}

// recordChanges takes a turn for f, and records the values that f replaces. It returns nil if f needs no turn.
// Otherwise the caller must release the turn once it has the outcome of the statements.
func (v *Vnode) recordChanges(ctx context.Context, f *footprint) (*turn, error) {
	if v.cfg.ChangeLog == nil || len(f.claims) == 0 {
		return nil, nil
	}
	t, late, err := v.takeTurn(ctx, f.claims, f.columns)
	if f.isDelivery && errors.Is(err, fault.ErrNoTable) {
		return nil, fault.ErrStaleDelivery // as Apply would
	}
	if _, isStream := f.id.Token(); err != nil || len(late) == 0 || isStream { // a stream revises its own results all the time
		return t, err
	}

	s := &changeSearch{v: v, footprint: f, term: t.term, covers: v.cfg.ChangeLog.Covers()}
	s.late = slices.DeleteFunc(late, func(c claim) bool { return c.table != nil && !s.isCovered(c.table) })
	if len(s.late) == 0 {
		return t, nil
	}

	err = v.turns.await(ctx, t, s.late)
	if _, repeated := v.Outcome(f.id); err == nil && !repeated { // Apply skips a repeated statement
		err = v.cfg.ChangeLog.Record(ctx, f.isDelivery, func(add func(Change) error) error { return s.run(ctx, add) })
	}
	if err != nil {
		v.turns.release(t)
		return nil, notProposedError(ctx, err)
	}
	return t, nil
}

// A changeSearch compares the late claims of one turn with the stored values.
type changeSearch struct {
	*footprint
	v      *Vnode
	term   id.Term
	covers func(table, stable string) bool
	late   []claim // those that remain
	add    func(Change) error

	// pending has the indexes in merged of the values that are not reported yet.
	pending map[cell][]int
}

// A cell is the place of a value.
type cell struct {
	table, column string
	time          int64
}

func stableOf(t *catalog.Table) string {
	if t.Stable == nil {
		return ""
	}
	return t.Stable.Name
}

// isCovered reports whether the changes of t need records. A pipe also delivers each revision of a stream's results.
func (s *changeSearch) isCovered(t *catalog.Table) bool {
	return s.covers(t.Name, stableOf(t)) && (!s.isDelivery || !fit.IsSummary(t.Schema().All()))
}

// repairWait is how long a write waits for the repair of damaged rows that it may replace.
const repairWait = time.Second

// run passes all changes to add.
func (s *changeSearch) run(ctx context.Context, add func(Change) error) error {
	s.add = add
	if len(s.tags) > 0 {
		return s.compareTags()
	}

	s.pending = make(map[cell][]int, len(s.merged))
	for i, c := range s.merged {
		at := cell{c.Table, c.Column, c.Time}
		s.pending[at] = append(s.pending[at], i)
	}

	err := s.v.withState(ctx, func(ctx context.Context, st *state) error {
		err := s.compareRows(ctx, st, false)
		if !errors.Is(err, fault.ErrDamaged) {
			return err
		}
		// Rows that no host can read have no value to record, and must not keep a restore from replacing them.
		repairCtx, cancel := context.WithTimeout(ctx, repairWait)
		defer cancel()
		repaired, _ := st.tryRepair(repairCtx, err) // the next attempt reports damage that it cannot skip
		return s.compareRows(ctx, st, !repaired)
	})

	for i := 0; i < len(s.merged) && err == nil; i++ {
		c := &s.merged[i]
		err = s.addMerged(cell{c.Table, c.Column, c.Time})
	}
	return err
}

// addMerged reports the values that the statement itself replaces in a cell, unless that has been done.
func (s *changeSearch) addMerged(at cell) error {
	for _, i := range s.pending[at] {
		if c := s.merged[i]; s.covers(c.Table, c.Stable) {
			if err := s.add(c); err != nil {
				return err
			}
		}
	}
	delete(s.pending, at)
	return nil
}

func (s *changeSearch) compareTags() error {
	earlier := map[cell]col.Value{} // the statements of one WriteMany may set a tag more than once
	for _, set := range s.tags {
		t := s.v.Table(set.Table)
		if t == nil || !s.isCovered(t) {
			continue
		}
		schema := t.Schema()
		for i, name := range set.Names {
			at := catalog.IndexOf(schema.Tags(), name)
			if at < 0 { // Apply refuses the statement
				continue
			}
			c := Change{Table: t.Name, Stable: stableOf(t), IsTag: true, Column: name, Old: schema.Tag(t, at), New: set.Tags[i]}
			tag := cell{t.Name, name, tagTime}
			if value, ok := earlier[tag]; ok {
				c.Old = value
			}
			earlier[tag] = c.New

			if c.Old.IsNull() || c.Old == c.New {
				continue
			}
			if err := s.add(c); err != nil {
				return err
			}
		}
	}
	return nil
}

// currentTable returns the table whose rows the claim may replace, or nil. Since the turn was taken, an earlier one may have
// created the table, or a clone may have got a newer schema.
func (c *claim) currentTable(tables *catalog.Catalog) *catalog.Table {
	if c.stable == 0 {
		return cmp.Or(tables.Refresh(c.table), c.table)
	}
	t := tables.Table(c.name)
	if t == nil || t.StableID() != c.stable { // the blocks do not fit another table, and Apply refuses them
		return nil
	}
	return t
}

// compareRows compares the rows of s.late, and removes each claim that it has finished.
func (s *changeSearch) compareRows(ctx context.Context, st *state, skipDamage bool) error {
	tables, from := make([]*catalog.Table, 0, len(s.late)), int64(math.MaxInt64)
	for i := range s.late {
		c := &s.late[i]
		if t := c.currentTable(st.Catalog()); t != c.table { // the turn has not claimed t, so a later one must bound it
			c.table, c.unbounded = t, false
		}
		if c.table != nil {
			tables, from = append(tables, c.table), min(from, c.first)
		}
	}
	if len(tables) == 0 {
		return nil
	}

	view := st.OpenRows(tables, block.Range{From: from, To: math.MaxInt64})
	defer view.Close()
	if skipDamage {
		view.SkipDamage()
	}
	comparer := scan.NewComparer(view)
	defer comparer.Close()

	for ; len(s.late) > 0; s.late = s.late[1:] {
		c := &s.late[0]
		if c.table == nil {
			continue
		}
		if c.unbounded && !skipDamage {
			newest, err := comparer.Newest(c.table, c.first)
			if err != nil {
				return err
			}
			s.v.turns.bound(c.table, s.term, newest)
			if newest < c.first {
				continue
			}
		}
		if err := s.compareBlocks(ctx, st, comparer, c); err != nil {
			return err
		}
	}
	return nil
}

// maxOverlaps is the number of versions of a row that a write compares before it merges them. Otherwise each write of a
// device with a stuck clock would read all its earlier ones.
const maxOverlaps = 8

func (s *changeSearch) compareBlocks(ctx context.Context, st *state, comparer *scan.Comparer, c *claim) error {
	overlaps := 0
	found := func(m scan.Match) error { return s.addMatch(c.table, m) }
	d := unpack.Checked(s.body[c.offset:])
	for range c.blocks {
		w := scan.Write{Table: c.table, Block: d.Prefixed(), Version: c.version, WithEqual: c.merges}
		if err := comparer.Compare(ctx, w, found); err != nil {
			return err
		}
		overlaps = max(overlaps, comparer.Overlaps())
	}
	if overlaps < maxOverlaps {
		return nil
	}

	// The comparer's view may be newer than the table's schema, and a merge would then omit the new columns.
	q := scan.Query{Name: c.table.Name, Tables: []*catalog.Table{c.table}, Range: block.Range{From: c.first, To: c.last + 1}}
	in, err := st.OpenQuery(&q)
	if errors.Is(err, fault.ErrNoTable) {
		return nil
	} else if err != nil {
		return err
	}
	defer in.View.Close()
	return in.MergeHead()
}

// addMatch reports what is lost where a sent value meets a stored one.
func (s *changeSearch) addMatch(t *catalog.Table, m scan.Match) error {
	at := cell{t.Name, m.Column, m.Time}
	if m.Equal { // a statement that is sent again has lost its own values the first time
		delete(s.pending, at)
		return nil
	}
	// The record of the stored value comes last, so that REVERT, which goes backwards, restores that value.
	if err := s.addMerged(at); err != nil {
		return err
	}

	change := Change{Table: t.Name, Stable: stableOf(t), Time: m.Time, Column: m.Column, Old: m.Stored, New: m.Sent}
	if m.Loses {
		// A row that is handed back was acknowledged here, and this is its only trace. A pipe's source keeps its own.
		if s.isDelivery {
			return nil
		}
		change.Old, change.New = m.Sent, m.Stored
	}
	if change.Old.IsNull() || !s.isCovered(t) {
		return nil
	}
	return s.add(change)
}
