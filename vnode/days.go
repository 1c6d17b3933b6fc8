package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"slices"
)

// Day is the rows of all tables whose timestamps lie in one day.
type Day struct {
	Number int64 // counts days of UTC from 1970
	Rows   uint64
	// Digest is of the timestamp and the version of each row, and of the identity, columns
	// and tags of its table. A version names one write, so the values need not be hashed. How
	// rows lie in blocks makes no difference: all replicas of a group agree.
	//
	// "Newer than the last backup" would be cheaper and wrong: restored rows and tables that
	// are brought back have old versions, and rows that are gone have none.
	Digest [sha256.Size]byte
}

// Days reads the time and version of every row, and gives the days that have rows, oldest
// first. It tells read about how many bytes each step has cost.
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

// survey carries one Days.
type survey struct {
	export *Export
	days   map[int64]*daySum
	buf    []byte

	// Of the table at hand:
	table   []byte // what a digest has of it
	span    *Range // of its days so far
	day     *daySum
	last    int64   // timestamp of the row before
	version version // likewise
}

type daySum struct {
	hash hash.Hash
	rows uint64
}

// begin turns to a table. In a digest it begins with a zero, as no row does.
func (s *survey) begin(t *Table, span *Range) {
	b := append(s.table[:0], 0)
	for _, n := range []uint64{uint64(s.export.local), uint64(s.export.group), uint64(t.id), uint64(t.Schema().Shape())} {
		b = binary.AppendUvarint(b, n)
	}
	s.table, s.span, s.day = appendDefinition(b, t, t.Schema()), span, nil
}

// add adds rows to the digests of their days: for each the step from the one before, and its
// version where that is another.
func (s *survey) add(r run) {
	for row := r.lo; row < r.hi; row++ {
		ts := r.block.rows.Timestamps[row]
		if s.day == nil || ts >= s.span.To {
			s.turn(ts)
		}
		step := uint64(ts-s.last) << 1
		if v := r.block.version(row); v == s.version {
			s.buf = binary.AppendUvarint(s.buf, step)
		} else {
			s.buf = binary.AppendUvarint(s.buf, step|1)
			s.buf = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(s.buf, uint64(v.stamp)), uint64(v.origin))
			s.version = v
		}
		s.buf = r.block.stamps.appendOlder(s.buf, row)
		s.last = ts
		s.day.rows++
	}
	s.flush()
}

func (s *survey) flush() {
	s.day.hash.Write(s.buf)
	s.buf = s.buf[:0]
}

// turn turns to the day of a timestamp.
func (s *survey) turn(ts int64) {
	number := ts / s.export.day
	if ts%s.export.day < 0 {
		number--
	}
	from := number * s.export.day
	if s.day == nil {
		s.span.From = from
	} else {
		s.flush()
	}
	if s.days[number] == nil {
		s.days[number] = &daySum{hash: sha256.New()}
	}
	s.day, s.span.To, s.last, s.version = s.days[number], from+s.export.day, from-1, version{}
	s.buf = binary.AppendVarint(append(s.buf, s.table...), number)
}
