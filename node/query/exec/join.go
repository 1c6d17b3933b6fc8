package exec

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/node/cpu"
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
			group: NewBatch(m, right.Columns), pair: NewBatch(m, columns), out: newBuilder(m, columns, emit)}
		err := j.nextGroup(ctx)
		if err != nil {
			return err
		}
		err = left.Run(ctx, m, func(b *Batch) error {
			for row := range b.Rows {
				if err := j.joinRow(ctx, rowRef{b, row}); err != nil {
					return err
				}
			}
			return nil
		})
		for err == nil && right.Outer && j.group.Rows > 0 {
			err = j.nextGroup(ctx)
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

	group   *Batch   // the right rows with the current timestamp; empty at the end
	keys    []string // the encoded keys of each row of group
	byKey   []int32  // the rows of group that can have a partner, sorted by key
	matched []bool

	key  []byte
	pair *Batch // one pair of rows, on which condition is tested
	out  *builder
}

// nextGroup finishes the current group of right rows, and reads the next one.
func (j *joiner) nextGroup(ctx context.Context) (err error) {
	for row, matched := range j.matched {
		if j.right.Outer && !matched {
			if err := j.emit(rowRef{}, rowRef{j.group, row}); err != nil {
				return err
			}
		}
	}
	Reset(j.group)
	for _, key := range j.keys {
		j.memory.Free(int64(len(key)))
	}
	clear(j.keys)
	j.keys, j.byKey, j.matched = j.keys[:0], j.byKey[:0], j.matched[:0]
	for j.input != nil {
		if j.row == j.input.Rows {
			if j.input, err = j.next(); err != nil {
				return err
			}
			j.row = 0
			continue
		}
		if j.group.Rows > 0 && compareRows([]SortKey{{Column: j.right.Time}}, j.input, j.row, j.group, 0) != 0 {
			break
		}
		if j.encodeKey(&j.right, rowRef{j.input, j.row}) {
			j.byKey = alloc.Append(j.memory, j.byKey, int32(j.group.Rows))
		}
		j.keys = alloc.Append(j.memory, j.keys, alloc.String(j.memory, j.key))
		j.matched = alloc.Append(j.memory, j.matched, false)
		Append(j.group, j.input, j.row, j.row+1)
		j.row++
	}
	expr.Sort(j.byKey, CancelCheck(ctx), func(a, b int32) int { return cmp.Or(j.compareKey(a, j.keys[b]), int(a-b)) })
	return nil
}

func (j *joiner) compareKey(row int32, key string) int { return strings.Compare(j.keys[row], key) }

// encodeKey sets j.key to the keys of a row. It returns false if a NULL rules out any partner.
func (j *joiner) encodeKey(side *JoinInput, r rowRef) bool {
	j.key = appendKey(j.memory, j.key[:0], r.Batch, side.Keys, r.row)
	isNull := func(column int) bool { return r.Columns[column].Nulls.Get(r.row) }
	return !isNull(side.Time) && !slices.ContainsFunc(side.Keys, isNull)
}

// candidates returns the rows of j.group with the time and keys of a left row. It first advances the
// right side to that time.
func (j *joiner) candidates(ctx context.Context, left rowRef) ([]int32, error) {
	if left.Columns[j.left.Time].Nulls.Get(left.row) {
		return nil, nil
	}
	ts, times := left.Columns[j.left.Time].Ints[left.row], &j.group.Columns[j.right.Time]
	for j.group.Rows > 0 && (times.Nulls.Get(0) || times.Ints[0] < ts) {
		if err := j.nextGroup(ctx); err != nil {
			return nil, err
		}
	}
	if j.group.Rows == 0 || times.Ints[0] != ts || !j.encodeKey(&j.left, left) {
		return nil, nil
	}
	key := string(j.key)
	from, _ := slices.BinarySearchFunc(j.byKey, key, j.compareKey)
	to := from
	for to < len(j.byKey) && j.keys[j.byKey[to]] == key {
		to++
	}
	return j.byKey[from:to], nil
}

// joinRow emits the output for one left row.
func (j *joiner) joinRow(ctx context.Context, left rowRef) error {
	rows, err := j.candidates(ctx, left)
	if err != nil {
		return err
	}
	found := false
	for _, row := range rows {
		right := rowRef{j.group, int(row)}
		if ctx.Err() != nil || !j.accepts(left, right) {
			continue
		}
		found, j.matched[row] = true, true
		if err := j.emit(left, right); err != nil {
			return err
		}
	}
	if !found && j.left.Outer {
		return j.emit(left, rowRef{})
	}
	return cpu.Yield(ctx)
}

func (j *joiner) accepts(left, right rowRef) bool {
	if j.condition == nil {
		return true
	}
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
