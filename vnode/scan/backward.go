package scan

import (
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file is the descending order of a Scanner (scan.go). Blocks can only be merged forwards, and a
// whole table may not fit in memory. So the scan reads short time windows, the last one first, and
// reverses each:
//
//	rows     1 2 3 │ 4 5 6 │ 7 8
//	yielded  8 7, then 6 5 4, then 3 2 1

// maxWindowBatches limits the rows in one window of a backward scan, in batches. A window with more
// rows is abandoned and a shorter one is tried, which bounds memory.
const maxWindowBatches = 4

// errWindowTooLarge ends a window of a backward scan that has too many rows, or needs more columns.
var errWindowTooLarge = errors.New("too many rows in the window")

// scanBackward reads the current table in descending time order. It works in windows from the end of
// the range, reading each forwards and reversing it. A window starts at or before the start of a block,
// so it is not empty, unless it had to be shortened.
func (s *Scanner) scanBackward(ctx context.Context) error {
	// length is the length of time to try next. If exact, the window is not extended to a whole block.
	length, exact := uint64(0), false
	for wantOne := s.batchLimit == 1; s.remaining.From < s.remaining.To; wantOne = false {
		if err := s.skipLastRows(); err != nil || s.remaining.From == s.remaining.To {
			return err
		}

		window := s.remaining
		latest, ok, err := s.reader.latest(window)
		if err != nil || !ok {
			return err
		}
		window.From = window.To - int64(min(length, lengthOf(window)))
		if wantOne && latest.Last < window.To { // the last row of a block needs no decoding
			window.From = latest.Last
		} else if !exact {
			window.From = max(s.remaining.From, min(window.From, latest.First))
		}

		err = s.readWindow(ctx, window)
		exact = errors.Is(err, errWindowTooLarge)
		if exact {
			length = max(1, lengthOf(window)/16)
			continue
		}
		if err == nil {
			err = s.emitReversed(&s.windowRows)
		}
		if err != nil {
			return err
		}

		s.remaining.To, length = window.From, s.nextLength(length, window, latest)
	}
	return nil
}

// nextLength returns the minimum length of the window after the one that was just read with the given
// length. Separate blocks are read one at a time, so that each is decoded once or replaced by its summary.
// Over short or overlapping blocks, the length doubles until a window has a quarter of a batch.
func (s *Scanner) nextLength(length uint64, window block.Range, latest store.Extent) uint64 {
	switch {
	case !s.reader.merged && latest.Rows >= block.AggregateRows && latest.Rows <= maxWindowBatches*s.maxBatchRows:
		return 0
	case s.windowRows.Len() >= s.maxBatchRows/4:
		return length
	case latest.Last >= window.From && latest.Last < window.To: // the range may end long after the last row
		window.To = latest.Last + 1
	}
	return 2 * min(max(length, lengthOf(window)), 1<<61)
}

func lengthOf(r block.Range) uint64 { return uint64(r.To) - uint64(r.From) }

// readWindow replaces s.windowRows with the rows in a range, in order of time. It leaves it empty if
// the range holds a single block and the visitor accepts its summary.
func (s *Scanner) readWindow(ctx context.Context, span block.Range) error {
	s.windowRows.Reset()
	return s.read(ctx, span, func(r RowRun) error {
		if s.windowRows.Len() == 0 && s.reader.ahead == nil && s.reader.HeldBlocks() == 1 {
			if done, err := s.offer(r); done || err != nil {
				return err
			}
		}
		return s.decode(r, s.addToWindow)
	})
}

func (s *Scanner) addToWindow(r RowRun) error {
	s.windowRows.Append(r.Cursor.Values, r.Lo, r.Hi)
	if s.windowRows.Len() > s.maxBatchRows {
		s.reader.reportHeld(s.windowRows.Size())
	}
	if s.windowRows.Len() > maxWindowBatches*s.maxBatchRows {
		return errWindowTooLarge
	}
	return nil
}

// emitReversed delivers rows in reverse order.
func (s *Scanner) emitReversed(rows *col.Rows) error {
	if rows.Len() == 1 {
		return s.emit(rows)
	}
	for end := rows.Len(); end > 0; {
		n := min(end, s.batchLimit)
		copyReversed(&s.out, rows, end-n, end)
		end -= n
		if err := s.flush(); err != nil {
			return err
		}
	}
	return nil
}

// copyReversed fills dst, which is empty, with rows [from, to) of src in reverse order.
func copyReversed(dst, src *col.Rows, from, to int) {
	dst.Timestamps = append(dst.Timestamps, src.Timestamps[from:to]...)
	slices.Reverse(dst.Timestamps)
	for j := range dst.Columns {
		d, c := &dst.Columns[j], &src.Columns[j]
		if c.Type.Storage() == col.StoreBytes {
			for i := to - 1; i >= from; i-- {
				d.Append(c, i, i+1)
			}
			continue
		}
		d.Append(c, from, to)
		slices.Reverse(d.Ints)
		slices.Reverse(d.Floats)
		d.Nulls = d.Nulls[:0]
		for i := from; i < min(to, 64*len(c.Nulls)); i++ {
			if c.Nulls.Get(i) {
				d.Nulls.Set(to - 1 - i)
			}
		}
	}
}
