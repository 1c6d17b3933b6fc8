package block

import "github.com/tarbitrator/tarbitrator/internal/col"

// This file decides where a writer ends one block and starts the next. It limits the raw size of a
// block, an estimate of its rows before compression. The code keeps no state.
//
// Invariant: Decoder.Measure accepts the resulting blocks. It counts only a lower bound of the raw
// size, and allows twice as much (MaxBytes).

// TargetBytes is the raw size at which Boundaries starts a new block. The encoded block is rarely
// larger.
const TargetBytes = MaxBytes / 2

// Boundaries returns the row indexes at which rows are divided into blocks. The first is 0 and the last
// is the number of rows: 10,000 narrow rows yield [0, 4096, 8192, 10000]. A block ends before the row
// that would take it beyond TargetRows, TargetBytes or maxSpan, but has at least one row. The rows
// must be sorted by time; maxSpan limits the difference between the timestamps in a block.
//
// columns is the number of columns of the table, which may be more than rows has. Missing columns
// count toward the size: they take little space in a block, but need memory once it is decoded.
func Boundaries(rows *col.Rows, columns int, maxSpan int64) []int {
	boundaries := make([]int, 1, 2)
	if rows.Len() == 0 {
		return boundaries
	}

	fixed := minRowBytes(columns - len(rows.Columns)) // the raw size of a row without its texts
	var texts []*col.Values
	for i := range rows.Columns {
		if c := &rows.Columns[i]; c.Type.Storage() == col.StoreBytes {
			texts = append(texts, c)
		} else {
			fixed += 9 // 8 bytes for the number, and 1 for its NULL flag
		}
	}

	if n := rows.Len(); len(texts) == 0 && n <= TargetRows && n*fixed <= TargetBytes &&
		rows.Timestamps[n-1]-rows.Timestamps[0] <= maxSpan {
		return append(boundaries, n) // the usual case: all rows fit into one block
	}

	start, size := 0, 0
	for i, ts := range rows.Timestamps {
		more := fixed
		for _, c := range texts {
			more += len(c.Bytes(i)) + 4 // the text, and 4 bytes for its length
		}
		if i > start && (i-start == TargetRows || ts-rows.Timestamps[start] > maxSpan || size+more > TargetBytes) {
			boundaries = append(boundaries, i)
			start, size = i, 0
		}
		size += more
	}
	return append(boundaries, rows.Len())
}
