package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reads a whole replica as of one log entry, for backups and digests. A backup calls Days
// to get a checksum for each day, and then Rows for the days that it needs. Pipes and splits build
// an Export on a view of their own, and use it only to read and checksum rows.

// Export is a consistent view of a replica's tables and rows at one log index. Later writes are
// not visible. Its memory use does not grow with the number of rows. It is not safe for
// concurrent use.
type Export struct {
	Index   id.Index
	HLCTime hlc.Timestamp // no row is newer
	Stables []*Stable     // by name
	Tables  []*Table      // oldest first

	r     *reader
	local id.Cluster
	group id.Group
	day   int64   // the length of a day, in the database's precision
	span  Range   // the time range within KEEP
	spans []Range // the time range with rows for each of Tables; set by Days
}

// Export calls read with an Export that is valid until read returns. The context passed to read is
// canceled when the replica closes, and read must honor it when it blocks.
//
// An export fails if it encounters damage, because no other replica has the rows at exactly that
// index. If the damage has been repaired by then, the error is a *store.DamageError and a new
// export will get past it.
func (v *Vnode) Export(ctx context.Context, read func(context.Context, *Export) error) error {
	return v.withState(ctx, func(ctx context.Context, st *state) error { return st.export(ctx, read) })
}

func (s *state) export(ctx context.Context, read func(context.Context, *Export) error) error {
	if err := s.retryAfterRepair(ctx, s.checkComplete); err != nil {
		return err
	}
	view := s.view()
	defer view.Close()
	e, err := newExport(view, s.cfg.Cluster, s.cfg.Group, s.cfg.retention())
	if err != nil {
		return err
	}
	defer e.close()
	err = read(ctx, e)
	if damage, ok := errors.AsType[*store.DamageError](err); ok { // repair now: a backup restarts only a few times
		_, err = s.tryRepair(ctx, cmp.Or(s.store.Examine(ctx, damage), err))
	}
	return err
}

// newExport returns an Export of a view that has all series of a replica. The caller closes both.
func newExport(view *store.View, cluster id.Cluster, group id.Group, keep retention) (*Export, error) {
	at, err := readPosition(view.Records)
	if err != nil {
		return nil, err
	}
	// Load the tables from the view. Those in memory may have been altered or dropped since.
	tables, err := loadCatalog(view.Records)
	if err != nil {
		return nil, err
	}
	return &Export{
		Index: at.index, HLCTime: at.hlcTime, Tables: tables.all(), Stables: tables.Stables(),
		r: newReader(view), local: cluster, group: group, day: int64(24 * time.Hour / keep.Precision.Unit()), span: keep.visibleRange(at, Range{}),
	}, nil
}

func (e *Export) close() { e.r.close() }

// runs passes the rows of a table in a range to take, decoded and with all live columns.
func (r *reader) runs(ctx context.Context, t *Table, span Range, take func(run) error) error {
	r.wantAll(t.Schema())
	return r.readTable(ctx, t, span, func(x run) error {
		if x.whole && r.cut != 0 && x.block.Oldest > r.cut {
			return nil
		}
		return r.decodeRun(x, take)
	})
}

// VersionedRows holds rows with the HLC timestamp and origin cluster of each.
type VersionedRows struct {
	Rows     *sql.Rows
	HLCTimes []hlc.Timestamp
	Origins  []id.Cluster
}

// Rows passes the rows of one day to take, table by table and in timestamp order. Days must be
// called first. The rows are valid until take returns.
func (e *Export) Rows(ctx context.Context, day int64, take func(*Table, *VersionedRows) error) error {
	span := Range{From: max(day*e.day, e.span.From), To: (day + 1) * e.day}
	b := &exportBatch{take: take}
	for i, t := range e.Tables {
		if has := e.spans[i]; has.To <= span.From || has.From >= span.To {
			continue
		}
		b.begin(t)
		err := e.r.runs(ctx, t, span, b.add)
		if err == nil {
			err = b.flush()
		}
		if err != nil {
			return fmt.Errorf("export table %s: %w", t.Name, err)
		}
	}
	return nil
}

// exportBatch collects rows for one call of take.
type exportBatch struct {
	VersionedRows
	table   *Table
	maxRows int
	take    func(*Table, *VersionedRows) error
}

func (b *exportBatch) begin(t *Table) {
	if schema := t.Schema(); b.table == nil || schema != b.table.Schema() {
		b.Rows, b.maxRows = sql.NewRows(schema.Live(), 0), batchRows(schema.Live())
	}
	b.table = t
}

func (b *exportBatch) add(r run) error {
	for r.lo < r.hi {
		if b.Rows.Len() == b.maxRows {
			if err := b.flush(); err != nil {
				return err
			}
		}
		hi := min(r.hi, r.lo+b.maxRows-b.Rows.Len())
		b.Rows.Append(r.block.rows, r.lo, hi)
		for ; r.lo < hi; r.lo++ {
			v := r.block.version(r.lo)
			b.HLCTimes, b.Origins = append(b.HLCTimes, v.hlcTime), append(b.Origins, v.origin)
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
	b.HLCTimes, b.Origins = b.HLCTimes[:0], b.Origins[:0]
	return err
}

// Newest returns the largest HLC timestamp that this replica has applied. Unlike Applied, it is
// not advanced by the empty entries of elections, so it shows which of two replicas has newer data.
func (v *Vnode) Newest() hlc.Timestamp { return v.position().hlcTime }

// Day summarizes the rows of all tables whose timestamps lie in one day.
type Day struct {
	Number int64 // days since 1970-01-01 UTC
	Rows   uint64
	// Digest covers the timestamps, versions and values of the rows (see rowHasher), and the
	// identity, columns and tags of their tables. It does not depend on how rows are laid
	// out in blocks, so all replicas of a group agree.
	Digest [sha256.Size]byte
}

// Days reads every row and returns the days that have rows, oldest first. It calls read
// with the approximate cost in bytes of each step.
func (e *Export) Days(ctx context.Context, read func(bytes int) error) ([]Day, error) {
	s := &dayScan{export: e, days: map[int64]*daySum{}}
	e.spans = make([]Range, len(e.Tables))
	for i, t := range e.Tables {
		s.begin(t, &e.spans[i])
		err := e.r.runs(ctx, t, e.span, func(r run) error {
			s.add(r)
			return read(readCost(r))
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

// readCost returns the approximate cost in bytes of reading a run. It is the run's share of the
// block's size, with a minimum per row for highly compressed rows and a fixed overhead per run
// for single-row blocks.
func readCost(r run) int {
	const eachRun, eachRow = 64, 3
	rows := r.hi - r.lo
	return eachRun + max(eachRow*rows, r.block.Size*rows/r.block.Rows)
}

// dayScan is the state of one call of Days.
type dayScan struct {
	export *Export
	days   map[int64]*daySum

	// The current table:
	table []byte     // its identity and definition
	span  *Range     // the days in which it has rows, so far
	day   int64      // the day of its latest row
	sum   *rowHasher // its rows in that day
}

type daySum struct {
	hash hash.Hash
	rows uint64
}

// begin starts the next table.
func (s *dayScan) begin(t *Table, span *Range) {
	b := s.table[:0]
	for _, n := range []uint64{uint64(s.export.local), uint64(s.export.group), uint64(t.id), uint64(t.Schema().Hash())} {
		b = binary.AppendUvarint(b, n)
	}
	s.table, s.span, s.sum = appendDefinition(b, t, t.Schema()), span, newRowHasher(t.Name, t.Schema(), allVersions)
}

// add splits a run at day boundaries and adds each part to the checksum of its day.
func (s *dayScan) add(r run) {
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
func (s *dayScan) startDay(ts int64) {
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
func (s *dayScan) flush() {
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
