package exec

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// JoinInput is one side of a join. Its rows must be sorted by the column Time.
type JoinInput struct {
	*Node
	Time int
	Keys []int // further columns that must equal those of the other side
	// Outer returns the rows that have no partner too, with NULL for the other side.
	Outer bool
}

// Join returns the pairs of rows that have equal times and keys, and for which condition is true. A
// nil condition accepts all. The output has the columns of left and then of right, in time order.
//
// It is a merge join, which holds only the rows of the right side that share one timestamp.
func Join(left, right JoinInput, condition *expr.Expr) *Node {
	columns := slices.Concat(left.Columns, right.Columns)
	return NewNode("Merge join", columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		next, stop := Pull(ctx, m, right.Node)
		defer stop()
		j := &joiner{left: left, right: right, condition: condition, memory: m, next: next, input: &Batch{},
			group: NewBatch(m, right.Columns), keys: newKeyTable(m, m, pick(right.Columns, right.Keys)),
			pair: NewBatch(m, columns), out: newBuilder(m, columns, emit)}
		err := j.nextGroup()
		if err != nil {
			return err
		}
		runs, time := runFinder{memory: m}, []int{left.Time}
		err = left.Run(ctx, m, func(b *Batch) error {
			bounds := runs.find(b, time)
			for i, to := range bounds[1:] {
				if err := j.joinRows(ctx, b, int(bounds[i]), int(to)); err != nil {
					return err
				}
			}
			return nil
		})
		for err == nil && right.Outer && j.group.Rows > 0 {
			err = j.nextGroup()
		}
		if err != nil {
			return err
		}
		return j.out.flush()
	}, left.Node, right.Node)
}

var errStopped = errors.New("the consumer needs no more rows")

// Pull runs n as a coroutine. next returns a batch that is valid until the following call, or nil
// after the last one. The caller must call stop.
func Pull(ctx context.Context, m *alloc.Allocator, n *Node) (next func() (*Batch, error), stop func()) {
	var err error
	pull, stop := iter.Pull(func(yield func(*Batch) bool) {
		growStack()
		err = n.Run(ctx, m, func(b *Batch) error {
			if !yield(b) {
				return errStopped
			}
			return nil
		})
	})
	return func() (*Batch, error) {
		b, _ := pull()
		return b, err
	}, stop
}

// joiner is the state of a running Join.
type joiner struct {
	left, right JoinInput
	condition   *expr.Expr
	memory      *alloc.Allocator

	next  func() (*Batch, error) // reads the right side
	input *Batch                 // its current batch; nil at its end
	row   int                    // the next row of input

	group   *Batch    // the right rows with the current timestamp; empty at the end
	keys    *keyTable // their keys
	first   []int32   // for each key, its first row in group that can have a partner, or noRow
	sameKey []int32   // for each row, the next such row with the same key, or noRow
	matched []bool    // for each row

	rows                []int32 // buffer
	leftRows, rightRows []int32 // the pairs that have not been added to out yet
	pair                *Batch  // one pair of rows, on which condition is tested
	out                 *builder
}

const noRow = -1

// nextGroup finishes the current group of right rows, and reads the next one.
func (j *joiner) nextGroup() (err error) {
	for row, matched := range j.matched {
		if j.right.Outer && !matched {
			if err := j.emit(rowRef{}, rowRef{j.group, row}); err != nil {
				return err
			}
		}
	}

	Reset(j.group)
	j.keys.reset()
	j.first, j.sameKey, j.matched = j.first[:0], j.sameKey[:0], j.matched[:0]

	// The rows of one timestamp may span several batches of the input.
	for j.input != nil {
		if j.row == j.input.Rows {
			if j.input, err = j.next(); err != nil {
				return err
			}
			j.row = 0
			continue
		}

		times := &j.input.Columns[j.right.Time]
		if j.group.Rows > 0 && !equalValues(times, j.row, &j.group.Columns[j.right.Time], 0) {
			break
		}
		from := j.row
		j.row = gallop(from+1, j.input.Rows, func(row int) bool { return !equalValues(times, row, times, from) })
		Append(j.group, j.input, from, j.row)
		for _, key := range j.keys.add(j.input, j.right.Keys, j.rowRange(from, j.row)) {
			j.sameKey = alloc.Append(j.memory, j.sameKey, key) // until linkRows
		}
	}

	j.linkRows()
	return nil
}

// linkRows completes a new group. On entry, j.sameKey has the key of each row.
func (j *joiner) linkRows() {
	clear(alloc.Extend(j.memory, &j.matched, j.group.Rows))
	for key := range alloc.Extend(j.memory, &j.first, j.keys.keys.Rows) {
		j.first[key] = noRow
	}
	for row, key := range slices.Backward(j.sameKey) {
		if !hasNull(j.group, j.right.Keys, row) {
			j.sameKey[row], j.first[key] = j.first[key], int32(row)
		}
	}
}

// rowRange returns the numbers [from, to). The result is valid until the next call.
func (j *joiner) rowRange(from, to int) []int32 {
	j.rows = alloc.Grow(j.memory, j.rows[:0], to-from)
	for row := from; row < to; row++ {
		j.rows = append(j.rows, int32(row))
	}
	return j.rows
}

// seek advances the right side to the time of a left row, and reports whether it has that time.
func (j *joiner) seek(b *Batch, row int) (bool, error) {
	if b.Columns[j.left.Time].Nulls.Get(row) {
		return false, nil
	}
	ts, times := b.Columns[j.left.Time].Ints[row], &j.group.Columns[j.right.Time]
	for j.group.Rows > 0 && (times.Nulls.Get(0) || times.Ints[0] < ts) {
		if err := j.nextGroup(); err != nil {
			return false, err
		}
	}
	return j.group.Rows > 0 && times.Ints[0] == ts, nil
}

// joinRows emits the output for the left rows [from, to) of b, which have the same time.
func (j *joiner) joinRows(ctx context.Context, b *Batch, from, to int) error {
	hasTime, err := j.seek(b, from)
	if err != nil {
		return err
	}
	var keys []int32
	if hasTime {
		keys = j.keys.find(b, j.left.Keys, j.rowRange(from, to))
	}
	for row := from; row < to; row++ {
		partner := int32(noRow)
		if hasTime && keys[row-from] >= 0 {
			partner = j.first[keys[row-from]]
		}
		if err := j.joinRow(ctx, rowRef{b, row}, partner); err != nil {
			return err
		}
	}
	return j.emitPairs(b)
}

// joinRow pairs a left row with the rows of j.group that have its key, of which partner is the first.
func (j *joiner) joinRow(ctx context.Context, left rowRef, partner int32) error {
	found := false
	for ; partner != noRow; partner = j.sameKey[partner] {
		if j.condition != nil {
			if err := cpu.Yield(ctx); err != nil {
				return err
			}
			if !j.accepts(left, rowRef{j.group, int(partner)}) {
				continue
			}
		}

		found, j.matched[partner] = true, true
		j.leftRows = alloc.Append(j.memory, j.leftRows, int32(left.row))
		j.rightRows = alloc.Append(j.memory, j.rightRows, partner)
		if j.out.Rows+len(j.leftRows) >= j.out.maxRows {
			if err := j.emitPairs(left.Batch); err != nil {
				return err
			}
		}
	}

	if found || !j.left.Outer {
		return nil
	}
	if err := j.emitPairs(left.Batch); err != nil {
		return err
	}
	return j.emit(left, rowRef{})
}

// emitPairs adds the pending pairs to the output.
func (j *joiner) emitPairs(left *Batch) error {
	n, split := len(j.leftRows), len(j.left.Columns)
	if n == 0 {
		return nil
	}
	appendRows(&Batch{Columns: j.out.Columns[:split]}, left, j.leftRows)
	appendRows(&Batch{Columns: j.out.Columns[split:]}, j.group, j.rightRows)
	j.leftRows, j.rightRows = j.leftRows[:0], j.rightRows[:0]
	return j.out.added(n)
}

func (j *joiner) accepts(left, right rowRef) bool {
	Reset(j.pair)
	j.appendPair(j.pair, left, right)
	return j.condition.Eval(j.pair).Value(0).Int != 0
}

func (j *joiner) emit(left, right rowRef) error {
	j.appendPair(j.out.Batch, left, right)
	return j.out.added(0)
}

func (j *joiner) appendPair(dst *Batch, left, right rowRef) {
	for i := range dst.Columns {
		r, column := left, i
		if n := len(j.left.Columns); i >= n {
			r, column = right, i-n
		}
		if r.exists() {
			dst.Columns[i].Append(&r.Columns[column], r.row, r.row+1)
		} else {
			dst.Columns[i].AppendNull()
		}
	}
	dst.Rows++
}
