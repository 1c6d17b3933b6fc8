package exec

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// SortKey is one column of a sort order. NULL is the smallest value, unless NullsLargest is set.
type SortKey struct {
	Column       int
	Desc         bool
	NullsLargest bool
}

// Sort returns its input in the order of keys. Equal rows keep their order. If limit is positive,
// Sort returns only that many rows, and holds about twice as many.
func Sort(in *Node, keys []SortKey, limit int) *Node {
	return NewNode("Sort", in.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		all, trimmed := NewBatch(m, in.Columns), false
		candidates := newSelection(m, in.Columns)
		err := in.Run(ctx, m, func(b *Batch) error {
			if trimmed { // only a row before the last one kept can be in the result
				candidates.reset(b)
				candidates.rows = appendRowsBefore(candidates.rows, keys, b, all, limit-1)
				b = candidates.of(b)
			}
			if Append(all, b, 0, b.Rows); limit > 0 && all.Rows/2 > limit {
				order := SortedRows(ctx, m, all, keys)
				keepRows(all, order[:limit])
				alloc.Drop(m, order)
				trimmed = true
			}
			return nil
		})
		if err != nil {
			return err
		}
		order := SortedRows(ctx, m, all, keys)
		if limit > 0 {
			order = order[:min(limit, len(order))]
		}
		out := newBuilder(m, in.Columns, emit)
		for rows := range slices.Chunk(order, out.maxRows) {
			appendRows(out.Batch, all, rows)
			if err := out.flush(); err != nil {
				return err
			}
		}
		return nil
	}, in)
}

// appendRowsBefore appends to dst the rows of b that sort before a row of other.
func appendRowsBefore(dst []int32, keys []SortKey, b, other *Batch, row int) []int32 {
	first := keys[0]
	x, y := &b.Columns[first.Column], &other.Columns[first.Column]
	typed := len(x.Nulls) == 0 && !y.Nulls.Get(row) && x.Type != col.TypeUBigInt
	for i := 0; i < b.Rows; i++ {
		if typed && len(x.Ints) > 0 {
			i += countAfter(x.Ints[i:b.Rows], y.Ints[row], first.Desc)
		} else if typed && len(x.Floats) > 0 {
			i += countAfter(x.Floats[i:b.Rows], y.Floats[row], first.Desc)
		}
		if i < b.Rows && compareRows(keys, b, i, other, row) < 0 {
			dst = append(dst, int32(i))
		}
	}
	return dst
}

// countAfter returns the number of leading values that sort after bound. It stops at a NaN.
func countAfter[T int64 | float64](values []T, bound T, desc bool) (n int) {
	if desc {
		for n < len(values) && values[n] < bound {
			n++
		}
		return n
	}
	for n < len(values) && values[n] > bound {
		n++
	}
	return n
}

// Merge returns the rows of both inputs in the order of keys. It streams sorted, which must be in that
// order, and holds all rows of extra in memory.
func Merge(sorted, extra *Node, keys []SortKey) *Node {
	return NewNode("Merge", sorted.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		held, out := NewBatch(m, extra.Columns), newBuilder(m, sorted.Columns, emit)
		err := extra.Run(ctx, m, func(b *Batch) error {
			Append(held, b, 0, b.Rows)
			return nil
		})
		if err != nil {
			return err
		}

		pending := SortedRows(ctx, m, held, keys)
		emitPending := func() error {
			appendRows(out.Batch, held, pending[:1])
			pending = pending[1:]
			return out.added(0)
		}

		err = sorted.Run(ctx, m, func(b *Batch) error {
			afterPending := func(row int) bool { return len(pending) > 0 && compareRows(keys, b, row, held, int(pending[0])) > 0 }
			for from := 0; ; {
				to := max(from, sort.Search(b.Rows, afterPending))
				Append(out.Batch, b, from, to)
				from = to
				if to == b.Rows {
					return out.added(0)
				}
				if err := emitPending(); err != nil {
					return err
				}
			}
		})

		for err == nil && len(pending) > 0 {
			err = emitPending()
		}
		if err != nil {
			return err
		}
		return out.flush()
	}, sorted, extra)
}

// SortedRows returns the row numbers of b in a stable order by keys. If ctx ends, it returns early
// with an arbitrary order.
func SortedRows(ctx context.Context, m *alloc.Allocator, b *Batch, keys []SortKey) []int32 {
	order, cancelled := rowNumbers(m, b.Rows), CancelCheck(ctx)
	hasText := slices.ContainsFunc(keys, func(k SortKey) bool { return !isFixedSize(&b.Columns[k.Column]) })
	if hasText || b.Rows < minRadixRows {
		order, prefixes := sortByPrefix(m, order, b, keys, cancelled)
		defer alloc.Drop(m, prefixes)
		for from := 0; from < len(order); {
			to := from + 1
			for to < len(order) && (prefixes == nil || prefixes[order[to]] == prefixes[order[from]]) {
				to++
			}
			if to-from > 1 {
				expr.Sort(order[from:to], cancelled, func(i, j int32) int {
					return cmp.Or(compareRows(keys, b, int(i), b, int(j)), int(i-j))
				})
			}
			from = to
		}
		return order
	}

	values := alloc.Make[int64](m, b.Rows)
	defer alloc.Drop(m, values)
	for _, k := range slices.Backward(keys) { // each sort is stable, so the first key is sorted last
		v := &b.Columns[k.Column]
		for row := range values {
			values[row] = 0
			if !v.Nulls.Get(row) {
				values[row] = sortValue(v, row, k.Desc)
			}
		}
		order = radixSort(m, order, values, cancelled)
		if len(v.Nulls) == 0 {
			continue
		}

		// No number can stand for NULL, because a value may have any. A second sort therefore moves the NULLs to
		// one end.
		nullsLast := k.NullsLargest != k.Desc
		for row := range values {
			values[row] = 0
			if v.Nulls.Get(row) == nullsLast {
				values[row] = 1
			}
		}
		order = radixSort(m, order, values, cancelled)
	}
	return order
}

// sortByPrefix sorts order by eight bytes of the first key, those after the start that all its texts share. Only rows
// with equal prefixes must then be compared. prefixes is nil if the key is no plain text, and order is then unchanged.
func sortByPrefix(m *alloc.Allocator, order []int32, b *Batch, keys []SortKey, cancelled func() bool) (_ []int32, prefixes []int64) {
	if b.Rows < minRadixRows {
		return order, nil
	}
	v := &b.Columns[keys[0].Column]
	if v.Type.Storage() != col.StoreBytes || v.Type == col.TypeJSON || len(v.Nulls) > 0 {
		return order, nil
	}
	common := v.Bytes(0)
	for row := 1; row < b.Rows; row++ {
		for text := v.Bytes(row); !bytes.HasPrefix(text, common); {
			n := 0
			for n < len(text) && text[n] == common[n] {
				n++
			}
			common = common[:n]
		}
	}
	prefixes = alloc.Make[int64](m, b.Rows)
	for row := range prefixes {
		var word [8]byte
		copy(word[:], v.Bytes(row)[len(common):])
		prefixes[row] = int64(binary.BigEndian.Uint64(word[:])) ^ math.MinInt64
		if keys[0].Desc {
			prefixes[row] = ^prefixes[row]
		}
	}
	return radixSort(m, order, prefixes, cancelled), prefixes
}

// minRadixRows is the number of rows from which a radix sort is faster than comparisons.
const minRadixRows = 128

func isFixedSize(v *col.Values) bool {
	return v.Type.Storage() == col.StoreInts || v.Type.Storage() == col.StoreFloats
}

// sortValue returns an integer that sorts like a value of a fixed size that is not NULL.
func sortValue(v *col.Values, row int, desc bool) (n int64) {
	switch {
	case len(v.Floats) > 0:
		n = expr.FloatKey(v.Floats[row])
	case v.Type == col.TypeUBigInt:
		n = v.Ints[row] ^ math.MinInt64
	default:
		n = v.Ints[row]
	}
	if desc {
		return ^n
	}
	return n
}

func rowNumbers(m *alloc.Allocator, n int) []int32 {
	rows := alloc.Make[int32](m, n)
	for i := range rows {
		rows[i] = int32(i)
	}
	return rows
}

// compareRows compares row i of a with row j of b.
func compareRows(keys []SortKey, a *Batch, i int, b *Batch, j int) int {
	for _, k := range keys {
		x, y, order := &a.Columns[k.Column], &b.Columns[k.Column], 0
		switch xNull, yNull := x.Nulls.Get(i), y.Nulls.Get(j); {
		case !xNull && !yNull:
			order = compareValues(x, i, y, j)
		case xNull == yNull:
		case xNull == k.NullsLargest:
			order = 1
		default:
			order = -1
		}
		if k.Desc {
			order = -order
		}
		if order != 0 {
			return order
		}
	}
	return 0
}

// compareValues compares two values of one type that are not NULL, in the order of expr.AppendKey.
func compareValues(x *col.Values, i int, y *col.Values, j int) int {
	switch {
	case x.Type == col.TypeUBigInt:
		return cmp.Compare(uint64(x.Ints[i]), uint64(y.Ints[j]))
	case x.Type.Storage() == col.StoreInts:
		return cmp.Compare(x.Ints[i], y.Ints[j])
	case x.Type.Storage() == col.StoreFloats:
		return cmp.Compare(x.Floats[i], y.Floats[j])
	case x.Type == col.TypeJSON:
		return bytes.Compare(expr.AppendKey(nil, nil, x, i), expr.AppendKey(nil, nil, y, j))
	}
	return bytes.Compare(x.Bytes(i), y.Bytes(j))
}

// rowsPerCancelCheck is about 0.2 ms of a radix sort.
const rowsPerCancelCheck = 1 << 15

// radixSort returns order, which has each index of values once, sorted by those values. Equal values keep
// their order. It makes one pass for each byte of the distance between the smallest and the largest value.
// order must come from m, and is consumed. If cancelled returns true, the order is arbitrary.
func radixSort(m *alloc.Allocator, order []int32, values []int64, cancelled func() bool) []int32 {
	if slices.IsSortedFunc(order, func(i, j int32) int { return cmp.Compare(values[i], values[j]) }) {
		return order
	}

	next, low := alloc.Make[int32](m, len(values)), slices.Min(values)
	defer alloc.Drop(m, next)
	for shift, spread := 0, uint64(slices.Max(values)-low); spread>>shift != 0; shift += 8 {
		var starts [256]int32
		for _, v := range values {
			starts[byte((v-low)>>shift)]++
		}
		total := int32(0)
		for digit, count := range starts {
			starts[digit], total = total, total+count
		}

		for rows := range slices.Chunk(order, rowsPerCancelCheck) {
			if cancelled() {
				return order
			}
			for _, i := range rows {
				digit := byte((values[i] - low) >> shift)
				next[starts[digit]] = i
				starts[digit]++
			}
		}
		order, next = next, order
	}
	return order
}
