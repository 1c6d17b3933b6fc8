package exec

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file finds rows with equal keys, for GROUP BY, PARTITION BY, DISTINCT and joins. A key is the
// values of some columns in one row. Keys are equal if appendKey encodes them alike: NULL equals NULL,
// NaN equals NaN, and -0 equals 0.
//
// Rows of sensors often repeat the key of the row before. So a runFinder first divides a batch into runs
// of equal keys, and a keyTable then looks up only the first row of each. Both work on one column at a time.

// equalValues reports whether row i of x and row j of y, which have the same type, are equal as keys.
func equalValues(x *col.Values, i int, y *col.Values, j int) bool {
	switch xNull, yNull := x.Nulls.Get(i), y.Nulls.Get(j); {
	case xNull || yNull:
		return xNull == yNull
	case len(x.Ints) > 0:
		return x.Ints[i] == y.Ints[j]
	}
	return compareValues(x, i, y, j) == 0
}

// runFinder finds the runs of adjacent rows with equal keys. It reuses its buffers.
type runFinder struct {
	memory *alloc.Allocator
	marks  []uint8 // 1 for a row that begins a run
	bounds []int32
}

// find returns the first row of each run in b, followed by b.Rows. The result is valid until the next call.
func (f *runFinder) find(b *Batch, columns []int) []int32 {
	if len(columns) == 0 && b.Rows > 0 {
		f.bounds = append(alloc.Grow(f.memory, f.bounds[:0], 2), 0, int32(b.Rows))
		return f.bounds
	}
	f.marks, f.bounds = f.marks[:0], f.bounds[:0]
	marks, bounds := alloc.Extend(f.memory, &f.marks, b.Rows+1), alloc.Extend(f.memory, &f.bounds, b.Rows+1)
	clear(marks)
	marks[0], marks[b.Rows] = 1, 1
	for _, c := range columns {
		markChanges(marks[:b.Rows], &b.Columns[c])
	}
	n := 0
	for row := 0; row < len(marks); {
		for row+8 <= len(marks) && binary.LittleEndian.Uint64(marks[row:]) == 0 {
			row += 8
		}
		for end := min(row+32, len(marks)); row < end; row++ {
			bounds[n] = int32(row)
			n += int(marks[row])
		}
	}
	return bounds[:n]
}

// markChanges marks the rows of v that differ from the row before.
func markChanges(marks []uint8, v *col.Values) {
	switch {
	case v.HasCodes():
		for i := col.EqualPrefix(v.Codes()); i < len(marks); i += col.EqualPrefix(v.Codes()[i:]) {
			if !equalValues(v, i, v, i-1) {
				marks[i] = 1
			}
		}
	case len(v.Nulls) > 0, v.Type == col.TypeJSON:
		markEachChange(marks, v, 1, len(marks))
	case v.Type.Storage() == col.StoreInts:
		markNumberChanges(marks, v.Ints)
	case v.Type.Storage() == col.StoreFloats:
		markNumberChanges(marks, v.Floats)
	default:
		const step = 64 // a tag or table name repeats for far longer
		for from := 1; from < len(marks); from += step {
			if to := min(from+step, len(marks)); !repeatsText(v, from, to) {
				markEachChange(marks, v, from, to)
			}
		}
	}
}

func markEachChange(marks []uint8, v *col.Values, from, to int) {
	for i := from; i < to; i++ {
		if !equalValues(v, i, v, i-1) {
			marks[i] = 1
		}
	}
}

func markNumberChanges[T int64 | float64](marks []uint8, values []T) {
	values = values[:len(marks)]
	for i := 1; i < len(values); i++ {
		a, b := values[i-1], values[i]
		var changed uint8
		if a != b {
			changed = 1
		}
		if a != a && b != b { // both are NaN
			changed = 0
		}
		marks[i] |= changed
	}
}

// repeatsText reports whether the texts [from, to) of v, which has no codes, all equal the one before them. If their lengths
// are equal, one comparison of the data with itself, shifted by that length, decides it.
func repeatsText(v *col.Values, from, to int) bool {
	ends, data := v.Texts()
	start := ends[from-1]
	length, end := uint32(len(v.Bytes(from-1))), start
	for _, next := range ends[from:to] {
		end += length
		if next != end {
			return false
		}
	}
	return bytes.Equal(data[start:end], data[start-length:end-length])
}

// splitter finds the places where the key changes in a stream of batches.
type splitter struct {
	memory     *alloc.Allocator
	keys       []int
	runs       runFinder
	started    bool
	last, next []byte // encoded keys: of the last row so far, and a buffer
}

// split calls visit for each range of rows with equal keys. begins is false if the range continues
// the last one of the previous batch.
func (s *splitter) split(b *Batch, visit func(from, to int, begins bool) error) error {
	if b.Rows == 0 {
		return nil
	}
	s.next = appendKey(s.memory, s.next[:0], b, s.keys, 0)
	continues := s.started && bytes.Equal(s.next, s.last)
	s.last = appendKey(s.memory, s.last[:0], b, s.keys, b.Rows-1)
	s.started, s.runs.memory = true, s.memory
	bounds := s.runs.find(b, s.keys)
	for i, to := range bounds[1:] {
		if err := visit(int(bounds[i]), int(to), i > 0 || !continues); err != nil {
			return err
		}
	}
	return nil
}

// The seeds are secret, so that a client cannot choose keys that collide.
var (
	textSeed   = maphash.MakeSeed()
	numberSeed = rand.Uint64()
)

// mix adds a word to a hash. It multiplies and folds twice, because once leaves patterns in the hashes
// of regular timestamps.
func mix(hash, word uint64) uint64 {
	const odd = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	high, low := bits.Mul64(hash^word, odd)
	high, low = bits.Mul64(high^low, odd)
	return high ^ low
}

// keyTable is a hash table that numbers distinct keys in the order in which they are added. It uses open
// addressing with linear probing, and is at most half full.
type keyTable struct {
	memory  *alloc.Allocator // for keys and slots
	scratch *alloc.Allocator // for the other buffers
	keys    *Batch           // a row for each key
	slots   []keySlot        // the length is zero or a power of two

	hashes  []uint64
	numbers []int32
	encoded []byte
}

type keySlot struct {
	hash uint32
	next int32 // one more than the number of the key; zero if the slot is free
}

func newKeyTable(m, scratch *alloc.Allocator, columns []col.Column) *keyTable {
	return &keyTable{memory: m, scratch: scratch, keys: NewBatch(m, columns)}
}

// reset removes all keys. It keeps the memory, but its time does not depend on the size of that.
func (t *keyTable) reset() {
	size := min(len(t.slots), slotsFor(t.keys.Rows))
	t.slots = t.slots[:size]
	clear(t.slots)
	Reset(t.keys)
}

func slotsFor(keys int) int { return 4 << bits.Len(uint(keys)) / 2 }

// add returns the number of the key in each of the given rows, and adds the keys that are new. The result
// is valid until the next call of add or find.
func (t *keyTable) add(b *Batch, columns []int, rows []int32) []int32 {
	numbers := t.hash(b, columns, rows)
	if len(columns) == 1 && isPlainInts(&b.Columns[columns[0]]) && len(t.keys.Columns[0].Nulls) == 0 {
		t.addInts(b.Columns[columns[0]].Ints, rows, numbers)
		return numbers
	}
	for i, row := range rows {
		if 2*t.keys.Rows >= len(t.slots) {
			t.grow()
		}
		hash := uint32(t.hashes[i])
		slot := t.probe(hash, b, columns, int(row))
		if slot.next == 0 {
			for k, c := range columns {
				t.keys.Columns[k].Append(&b.Columns[c], int(row), int(row)+1)
			}
			t.keys.Rows++
			*slot = keySlot{hash, int32(t.keys.Rows)}
		}
		numbers[i] = slot.next - 1
	}
	return numbers
}

func isPlainInts(v *col.Values) bool { return len(v.Ints) > 0 && len(v.Nulls) == 0 }

// addInts is the loop of add for the most common key, one integer that is not NULL.
func (t *keyTable) addInts(values []int64, rows, numbers []int32) {
	keys, next := &t.keys.Columns[0], int32(0)
	for i, row := range rows {
		v := values[row]
		// One table after another often has the same keys in the same order, such as its timestamps.
		if int(next) < len(keys.Ints) && keys.Ints[next] == v {
			numbers[i] = next
			next++
			continue
		}
		if 2*t.keys.Rows >= len(t.slots) {
			t.grow()
		}
		hash, mask := uint32(t.hashes[i]), uint32(len(t.slots)-1)
		slot := &t.slots[hash&mask]
		for at := hash + 1; slot.next != 0 && (slot.hash != hash || keys.Ints[slot.next-1] != v); at++ {
			slot = &t.slots[at&mask]
		}
		if slot.next == 0 {
			keys.AppendInt(v)
			t.keys.Rows++
			*slot = keySlot{hash, int32(t.keys.Rows)}
		}
		numbers[i], next = slot.next-1, slot.next
	}
}

// find is like add, but returns -1 for a new key. The table must not be empty.
func (t *keyTable) find(b *Batch, columns []int, rows []int32) []int32 {
	numbers := t.hash(b, columns, rows)
	for i, row := range rows {
		numbers[i] = t.probe(uint32(t.hashes[i]), b, columns, int(row)).next - 1
	}
	return numbers
}

// probe returns the slot of a row's key, or the free slot that it would take.
func (t *keyTable) probe(hash uint32, b *Batch, columns []int, row int) *keySlot {
	mask := uint32(len(t.slots) - 1)
	for at := hash; ; at++ {
		slot := &t.slots[at&mask]
		if slot.next == 0 {
			return slot
		}
		equal := slot.hash == hash
		for k := 0; equal && k < len(columns); k++ {
			equal = equalValues(&t.keys.Columns[k], int(slot.next-1), &b.Columns[columns[k]], row)
		}
		if equal {
			return slot
		}
	}
}

func (t *keyTable) grow() {
	old := t.slots
	t.slots = alloc.Make[keySlot](t.memory, max(4, 2*len(old)))
	mask := uint32(len(t.slots) - 1)
	for _, slot := range old {
		if slot.next == 0 {
			continue
		}
		at := slot.hash
		for t.slots[at&mask].next != 0 {
			at++
		}
		t.slots[at&mask] = slot
	}
	alloc.Drop(t.memory, old)
}

// hash sets t.hashes to the hashes of the keys in rows. It returns a buffer for their numbers.
func (t *keyTable) hash(b *Batch, columns []int, rows []int32) (numbers []int32) {
	t.hashes, t.numbers = t.hashes[:0], t.numbers[:0]
	hashes := alloc.Extend(t.scratch, &t.hashes, len(rows))
	for i := range hashes {
		hashes[i] = numberSeed
	}
	for _, c := range columns {
		v := &b.Columns[c]
		if isPlainInts(v) {
			for i, row := range rows {
				hashes[i] = mix(hashes[i], uint64(v.Ints[row]))
			}
			continue
		}
		for i, row := range rows {
			hashes[i] = mix(hashes[i], t.wordOf(v, int(row)))
		}
	}
	return alloc.Extend(t.scratch, &t.numbers, len(rows))
}

// wordOf returns a word that is the same for equal values.
func (t *keyTable) wordOf(v *col.Values, row int) uint64 {
	switch {
	case v.Nulls.Get(row):
		return math.MaxUint64 - numberSeed
	case len(v.Ints) > 0:
		return uint64(v.Ints[row])
	case len(v.Floats) > 0:
		return uint64(expr.FloatKey(v.Floats[row]))
	case v.Type == col.TypeJSON:
		t.encoded = expr.AppendKey(t.scratch, t.encoded[:0], v, row)
		return maphash.Bytes(textSeed, t.encoded)
	}
	return maphash.Bytes(textSeed, v.Bytes(row))
}

// hasNull reports whether one of the columns is NULL in a row.
func hasNull(b *Batch, columns []int, row int) bool {
	return slices.ContainsFunc(columns, func(c int) bool { return b.Columns[c].Nulls.Get(row) })
}
