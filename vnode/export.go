package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Export is everything that a replica holds, as of one index of the log: what is written
// meanwhile is not in it. Its memory does not grow with the number of rows. It belongs to one
// goroutine.
type Export struct {
	Index   id.Index
	Stamp   hlc.Stamp // no row is newer
	Stables []*Stable // by name
	Tables  []*Table  // oldest first

	r     *reader
	local id.Cluster
	group id.Group
	day   int64     // its length, in the precision of the database
	span  Range     // what is kept
	spans []Range   // where each of Tables has rows, once Days has looked
	cut   hlc.Stamp // if set, runs may leave out blocks that are all newer
}

// Export calls read with an export, which is valid until it returns. Its ctx ends when the
// replica has to close: whoever waits there minds it. No other replica has the rows of that
// very moment, so one that meets damage fails: with a *store.DamageError if that is repaired
// by now, and the next one gets further.
func (v *Vnode) Export(ctx context.Context, read func(context.Context, *Export) error) error {
	return v.withState(ctx, func(ctx context.Context, on *state) error { return on.export(ctx, read) })
}

func (s *state) export(ctx context.Context, read func(context.Context, *Export) error) error {
	if err := s.despiteDamage(ctx, s.complete); err != nil {
		return err
	}
	view := s.view()
	defer view.Close()
	at, err := readPosition(view.Records)
	if err != nil {
		return err
	}
	// The tables of the view: those in memory may be altered or dropped by now.
	tables, err := loadCatalog(view.Records)
	if err != nil {
		return err
	}
	e := &Export{
		Index: at.index, Stamp: at.stamp, Tables: tables.all(),
		Stables: slices.SortedFunc(maps.Values(tables.stables), func(a, b *Stable) int { return cmp.Compare(a.Name, b.Name) }),
		r:       newReader(view), local: s.cfg.Cluster, group: s.cfg.Group, day: int64(24 * time.Hour / s.cfg.Precision.Unit()), span: s.cfg.kept(at, Range{}),
	}
	defer e.close()
	err = read(ctx, e)
	if met, ok := errors.AsType[*store.DamageError](err); ok { // a backup begins anew only a few times
		_, err = s.repaired(ctx, cmp.Or(s.store.Examine(ctx, met), err))
	}
	return err
}

func (e *Export) close() { e.r.close() }

// runs passes the rows of a table in a range to take, decoded and with all live columns.
func (e *Export) runs(ctx context.Context, t *Table, span Range, take func(run) error) error {
	e.r.wantAll(t.Schema())
	return e.r.readTable(ctx, t, span, func(r run) error {
		if r.whole && e.cut != 0 && r.block.Oldest > e.cut {
			return nil
		}
		return e.r.decodeRun(r, take)
	})
}

// VersionedRows is rows with when and where each was written.
type VersionedRows struct {
	Rows    *sql.Rows
	Stamps  []hlc.Stamp
	Origins []id.Cluster
}

// Rows gives the rows of a day that Days has found, table by table and in order of time. They
// are valid until take returns.
func (e *Export) Rows(ctx context.Context, day int64, take func(*Table, *VersionedRows) error) error {
	span := Range{From: max(day*e.day, e.span.From), To: (day + 1) * e.day}
	b := &exportBatch{take: take}
	for i, t := range e.Tables {
		if has := e.spans[i]; has.To <= span.From || has.From >= span.To {
			continue
		}
		b.begin(t)
		err := e.runs(ctx, t, span, b.add)
		if err == nil {
			err = b.flush()
		}
		if err != nil {
			return fmt.Errorf("export table %s: %w", t.Name, err)
		}
	}
	return nil
}

// exportBatch collects the rows that are handed over at once.
type exportBatch struct {
	VersionedRows
	table *Table
	most  int
	take  func(*Table, *VersionedRows) error
}

func (b *exportBatch) begin(t *Table) {
	if schema := t.Schema(); b.table == nil || schema != b.table.Schema() {
		b.Rows, b.most = sql.NewRows(schema.Live(), 0), batchRows(schema.Live())
	}
	b.table = t
}

func (b *exportBatch) add(r run) error {
	for r.lo < r.hi {
		if b.Rows.Len() == b.most {
			if err := b.flush(); err != nil {
				return err
			}
		}
		hi := min(r.hi, r.lo+b.most-b.Rows.Len())
		b.Rows.Append(r.block.rows, r.lo, hi)
		for ; r.lo < hi; r.lo++ {
			v := r.block.version(r.lo)
			b.Stamps, b.Origins = append(b.Stamps, v.stamp), append(b.Origins, v.origin)
		}
	}
	return nil
}

func (b *exportBatch) flush() error {
	if b.Rows.Len() == 0 {
		return nil
	}
	err := b.take(b.table, &b.VersionedRows)
	b.Rows.Reset()
	b.Stamps, b.Origins = b.Stamps[:0], b.Origins[:0]
	return err
}

// Newest is the largest stamp that this replica has applied. It tells two replicas
// apart where Applied does not: entries of elections have an index and no stamp.
func (v *Vnode) Newest() hlc.Stamp { return v.position().stamp }

// Day is the rows of all tables whose timestamps lie in one day.
type Day struct {
	Number int64 // counts days of UTC from 1970
	Rows   uint64
	// Digest covers the timestamps, versions and values of the rows (see summer), and the
	// identity, columns and tags of their tables. It does not depend on how rows are laid
	// out in blocks, so all replicas of a group agree.
	Digest [sha256.Size]byte
}

// Days reads every row and returns the days that have rows, oldest first. It calls read
// with the approximate cost in bytes of each step.
func (e *Export) Days(ctx context.Context, read func(bytes int) error) ([]Day, error) {
	s := &survey{export: e, days: map[int64]*daySum{}}
	e.spans = make([]Range, len(e.Tables))
	for i, t := range e.Tables {
		s.begin(t, &e.spans[i])
		err := e.runs(ctx, t, e.span, func(r run) error {
			s.add(r)
			return read(surveyCost(r))
		})
		if err != nil {
			return nil, fmt.Errorf("export table %s: %w", t.Name, err)
		}
		s.flush()
	}
	days := make([]Day, 0, len(s.days))
	for number, d := range s.days {
		days = append(days, Day{Number: number, Rows: d.rows, Digest: [sha256.Size]byte(d.hash.Sum(nil))})
	}
	slices.SortFunc(days, func(a, b Day) int { return cmp.Compare(a.Number, b.Number) })
	return days, nil
}

// surveyCost is a run's share of the bytes of its block. Rows that pack into next to nothing,
// and blocks of a single row, cost more than that.
func surveyCost(r run) int {
	const eachRun, eachRow = 64, 3
	rows := r.hi - r.lo
	return eachRun + max(eachRow*rows, r.block.Size*rows/r.block.Rows)
}

// survey is the state of one call of Days.
type survey struct {
	export *Export
	days   map[int64]*daySum

	// The current table:
	table []byte  // its identity and definition
	span  *Range  // the days in which it has rows, so far
	day   int64   // the day of its latest row
	sum   *summer // its rows in that day
}

type daySum struct {
	hash hash.Hash
	rows uint64
}

// begin starts the next table.
func (s *survey) begin(t *Table, span *Range) {
	b := s.table[:0]
	for _, n := range []uint64{uint64(s.export.local), uint64(s.export.group), uint64(t.id), uint64(t.Schema().Shape())} {
		b = binary.AppendUvarint(b, n)
	}
	s.table, s.span, s.sum = appendDefinition(b, t, t.Schema()), span, newSummer(t.Name, t.Schema(), allVersions)
}

// add splits a run at day boundaries and sums up each piece.
func (s *survey) add(r run) {
	times := r.block.rows.Timestamps[:r.hi]
	for r.lo < len(times) {
		if s.sum.rows == 0 || times[r.lo] >= s.span.To {
			s.startDay(times[r.lo])
		}
		n, _ := slices.BinarySearch(times[r.lo:], s.span.To)
		r.hi = r.lo + max(n, 1) // progress even if span.To has overflowed
		s.sum.add(r)
		r.lo = r.hi
	}
}

// startDay finishes the current day and starts the one that contains ts.
func (s *survey) startDay(ts int64) {
	first := s.sum.rows == 0
	s.flush()
	if s.day = ts / s.export.day; ts%s.export.day < 0 {
		s.day--
	}
	if first {
		s.span.From = s.day * s.export.day
	}
	s.span.To = (s.day + 1) * s.export.day
}

// flush adds the current table's rows in the current day to that day's digest.
func (s *survey) flush() {
	if s.sum.rows == 0 {
		return
	}
	d := s.days[s.day]
	if d == nil {
		d = &daySum{hash: sha256.New()}
		s.days[s.day] = d
	}
	d.hash.Write(s.sum.rowSum.append(binary.AppendVarint(s.table, s.day)))
	d.rows += s.sum.rows
	s.sum.rowSum = rowSum{}
}
