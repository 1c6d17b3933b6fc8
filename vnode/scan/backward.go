package scan

import (
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file is the descending order of a Scanner (scan.go). Blocks can only be merged forwards, and a
// whole table may not fit in memory. So the scan reads short time windows, the last one first, and
// reverses each:
//
//	rows     1 2 3 │ 4 5 6 │ 7 8
//	yielded  8 7, then 6 5 4, then 3 2 1

// maxWindowBatches limits the rows in one window of a backward scan, in batches. A window with more
// rows is abandoned and a shorter one is tried, which bounds memory. After a window with less
// than a quarter of a batch, the next one is longer.
const maxWindowBatches = 4

// errWindowTooLarge ends a window of a backward scan that has too many rows.
var errWindowTooLarge = errors.New("too many rows in the window")

// scanBackward reads a table in descending time order. It works in windows from the end of the range,
// reading each forwards and reversing it. A window starts at or before the start of a block, so
// it is not empty, unless it had to be shortened.
func (s *Scanner) scanBackward(ctx context.Context) error {
	to := s.remaining.To
	// window is the length of time to try next. shrunk means that the last try had too many rows.
	window, shrunk := uint64(0), false
	for to > s.remaining.From {
		first, ok, err := s.reader.latest(block.Range{From: s.remaining.From, To: to})
		if err != nil || !ok {
			return err
		}
		from := s.remaining.From
		if window < uint64(to)-uint64(from) {
			from = to - int64(window)
		}
		if !shrunk {
			from = max(s.remaining.From, min(from, first))
		}
		err = s.readWindow(ctx, block.Range{From: from, To: to})
		if errors.Is(err, errWindowTooLarge) {
			window, shrunk = max(1, (uint64(to)-uint64(from))/16), true
			continue
		}
		if err != nil {
			return err
		}
		if s.windowRows.Len() < s.maxBatchRows/4 {
			window = min(max(window, uint64(to)-uint64(from))*2, 1<<62)
		}
		if err := s.emitReversed(&s.windowRows); err != nil {
			return err
		}
		to, shrunk = from, false
	}
	return nil
}

// readWindow replaces s.windowRows with the rows in a range, in order of time. It leaves it empty if
// the range holds a single block and the visitor accepts its summary.
func (s *Scanner) readWindow(ctx context.Context, span block.Range) error {
	s.windowRows.Reset()
	return s.reader.readRuns(ctx, span, func(r RowRun) error {
		if s.windowRows.Len() == 0 && s.reader.ahead == nil && len(s.reader.active) == 0 {
			if done, err := s.offer(r); done || err != nil {
				return err
			}
		}
		return s.reader.decodeValues(r, s.addToWindow)
	})
}

func (s *Scanner) addToWindow(r RowRun) error {
	s.windowRows.Append(r.Cursor.Values, r.Lo, r.Hi)
	if s.windowRows.Len() > maxWindowBatches*s.maxBatchRows {
		return errWindowTooLarge
	}
	return nil
}

// emitReversed delivers rows in reverse order.
func (s *Scanner) emitReversed(rows *sql.Rows) error {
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
func copyReversed(dst, src *sql.Rows, from, to int) {
	dst.Timestamps = append(dst.Timestamps, src.Timestamps[from:to]...)
	slices.Reverse(dst.Timestamps)
	for j := range dst.Columns {
		d, c := &dst.Columns[j], &src.Columns[j]
		if len(c.Nulls) > 0 || c.Type.Storage() == sql.StoreBytes {
			for i := to - 1; i >= from; i-- {
				d.Append(c, i, i+1)
			}
			continue
		}
		d.Append(c, from, to)
		slices.Reverse(d.Ints)
		slices.Reverse(d.Floats)
	}
}
