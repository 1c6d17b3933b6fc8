package exec

import (
	"cmp"
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file computes aggregates. The rows with equal keys are a partition. A group is one window of
// one partition, or the whole partition if there are no windows.
//
// If all functions have a state that can be merged, each leader aggregates its own rows and the
// coordinator merges their states. Otherwise the coordinator receives the rows. Both sides use a
// groupTable.

// Aggregation describes an aggregate query in terms of the columns of its input.
type Aggregation struct {
	Keys  []int
	Time  int // the timestamp, or for partial states the start of their pane (see Grid)
	Calls []AggregateCall

	// The windows: those of INTERVAL, those that depend on the rows, or neither.
	Grid     *Grid
	Sequence *Sequence

	// Partial means that the input has the states of the calls, and not their arguments.
	Partial bool
	// Required, if set, returns the keys of groups that exist even without rows. It excludes windows.
	Required *Node
	// OmitNull returns no row if all calls yield NULL. It requires that there is at most one group.
	OmitNull bool
	// Holding is set if a call has expr.Function.Holds, or if a key or the state is held. It excludes Sequence and overlapping windows.
	Holding *Holding
}

// AggregateCall is an aggregate function with the input columns of its arguments or state.
type AggregateCall struct {
	*expr.Aggregate
	Inputs []int
}

// WindowColumns follow the keys in the output of Aggregate. They are zero without windows.
var WindowColumns = []col.Column{
	{Name: "_wstart", Type: col.TypeTimestamp, Length: 8},
	{Name: "_wend", Type: col.TypeTimestamp, Length: 8},
	{Name: "_wduration", Type: col.TypeBigInt, Length: 8},
}

// appendWindow appends a row to the WindowColumns at the start of columns.
func appendWindow(columns []col.Values, start, end int64) {
	for i, v := range [...]int64{start, end, end - start} {
		columns[i].AppendInt(v)
	}
}

// Aggregate returns a row for each group, or several for a function such as TOP. Its columns are the
// keys, WindowColumns and the results of the calls. Rows are sorted by key and then by window. With a Holding,
// only the keys of its Order count.
func Aggregate(in *Node, a *Aggregation) *Node {
	keys, division := pick(in.Columns, a.Keys), &Division{}
	inputs := withKeys(in, a.Required)
	if a.Holding != nil {
		division = cmp.Or(a.Holding.Division, division)
		inputs = append(inputs, a.Holding.inputs()...)
	}

	columns := slices.Concat(keys, division.keyColumns(), WindowColumns)
	for _, c := range a.Calls {
		columns = append(columns, c.Column)
	}
	if division.State != nil {
		columns = append(columns, PartialColumn, division.State.X.Column)
	}
	name := "Aggregate"
	if a.Partial {
		name = "Merge aggregates"
	}

	return NewNode(name, columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		if a.OmitNull {
			emit = omitNull(emit, len(keys)+len(WindowColumns))
		}
		out := newBuilder(m, columns, emit)
		if a.Holding != nil {
			return runHolding(ctx, a, in, m, out)
		}

		t := newGroupTable(a, keys, m, m)
		if err := in.Run(ctx, m, func(b *Batch) error { return t.add(ctx, b) }); err != nil {
			return err
		}
		if a.Required != nil {
			if err := a.Required.Run(ctx, m, t.addKeys); err != nil {
				return err
			}
		}
		return t.emitResults(ctx, out)
	}, inputs...)
}

// runHolding is the body of Aggregate for an aggregation with a Holding.
func runHolding(ctx context.Context, a *Aggregation, in *Node, m *alloc.Allocator, out *builder) error {
	tables, err := readHeldTables(ctx, a, pick(in.Columns, a.Keys), m)
	switch {
	case err != nil:
		return err
	case a.Holding.Division != nil:
		return newDivider(tables, out).run(ctx, in)
	}
	return (&holder{heldTables: tables, out: out}).run(ctx, in)
}

// withKeys returns the inputs that EXPLAIN shows for an operator with an optional input of keys.
func withKeys(in, keys *Node) []*Node {
	if keys == nil || len(keys.Columns) == 0 {
		return []*Node{in}
	}
	return []*Node{in, keys}
}

// omitNull drops the batches that have only NULL from column first on.
func omitNull(emit Emit, first int) Emit {
	return func(b *Batch) error {
		for i := first; i < len(b.Columns); i++ {
			if hasValue(&b.Columns[i]) {
				return emit(b)
			}
		}
		return nil
	}
}

// groupID identifies a group. The windows of a partition sort by their numbers.
type groupID struct {
	partition, window int64
}

type group struct {
	groupID
	start, end int64
}

// groupTable holds the groups of an aggregation and their aggregates.
//
// Rows are added in two steps. First, ranges of rows are assigned to groups, as runs. Then flush
// passes the runs to one accumulator after another, so that each works in a tight loop.
type groupTable struct {
	*Aggregation
	memory  *alloc.Allocator // for the groups and their aggregates
	scratch *alloc.Allocator // for buffers that do not grow with the groups
	byPane  bool             // group by the panes of Grid, and not by its windows

	partitions *keyTable
	// windowKeyBytes is the size of the keys in a page, which repeats the key for each window.
	windowKeyBytes int64

	groups       []group           // empty without windows; see group
	byID         map[groupID]int32 // indexes groups; findGroup brings it up to date before using it
	latest       []int32           // with Grid, the group with the highest window in each partition, or -1
	lastGroup    int32             // the last result of groupOf
	pane         pane              // the last pane used
	sequence     sequenceState
	accumulators []expr.Accumulator

	runs    []expr.Run
	maxRuns int // bounds runs
	keyRuns runFinder
	key     []byte
	rows    []int32
	inputs  []col.Values
}

func newGroupTable(a *Aggregation, keys []col.Column, m, scratch *alloc.Allocator) *groupTable {
	t := &groupTable{
		Aggregation: a, memory: m, scratch: scratch, keyRuns: runFinder{memory: scratch},
		partitions: newKeyTable(m, scratch, keys), byID: map[groupID]int32{},
	}
	width := 0
	for _, c := range a.Calls {
		t.accumulators = alloc.Append(scratch, t.accumulators, c.New(m))
		width += expr.Width(c.Column) + RowWidth(c.State)
	}
	t.maxRuns = batchRows(width)
	return t
}

func (t *groupTable) hasWindows() bool { return t.Grid != nil || t.Sequence != nil }

// groupCount returns the number of groups.
func (t *groupTable) groupCount() int {
	if t.hasWindows() {
		return len(t.groups)
	}
	return t.partitions.keys.Rows
}

// group returns the group with an index. Without windows, that is the number of its partition.
func (t *groupTable) group(index int32) group {
	if t.hasWindows() {
		return t.groups[index]
	}
	return group{groupID: groupID{partition: int64(index)}}
}

// partitionsOf returns the partition of each of the rows, whose keys are in the given columns. It
// creates the missing partitions. The result is valid until the next call.
func (t *groupTable) partitionsOf(b *Batch, columns []int, rows []int32) []int32 {
	partitions := t.partitions.add(b, columns, rows)
	for t.Grid != nil && len(t.latest) < t.partitions.keys.Rows {
		t.latest = alloc.Append(t.memory, t.latest, -1)
	}
	return partitions
}

// groupOf returns the index of a group of the Grid, and creates the group if necessary. It returns -1
// for an overlapping window that the Grid omits.
func (t *groupTable) groupOf(id groupID) int32 {
	// The tables of a partition usually visit the same windows in the same order.
	t.lastGroup++
	if int(t.lastGroup) < len(t.groups) && t.groups[t.lastGroup].groupID == id {
		return t.lastGroup
	}
	index, ok := t.findGroup(id)
	if !ok {
		g := group{groupID: id, start: t.pane.start, end: t.pane.end}
		if !t.byPane && t.Grid.Overlaps() {
			if t.Grid.omits(id.window) {
				return -1
			}
			g.start, g.end = t.Grid.start(id.window), t.Grid.end(id.window)
		}
		index = int32(len(t.groups))
		t.windowKeyBytes += rowBytes(t.partitions.keys, int(id.partition))
		t.groups = alloc.Append(t.memory, t.groups, g)
		if latest := &t.latest[id.partition]; *latest < 0 || id.window > t.groups[*latest].window {
			*latest = index
		}
	}
	t.lastGroup = index
	return index
}

// findGroup looks up a group. Rows that arrive in time order never need the map.
func (t *groupTable) findGroup(id groupID) (index int32, ok bool) {
	latest := t.latest[id.partition]
	if latest < 0 || id.window > t.groups[latest].window {
		return 0, false
	}
	if id.window == t.groups[latest].window {
		return latest, true
	}
	if last := len(t.groups) - 1; t.groups[last].groupID == id {
		return int32(last), true
	}
	for i := len(t.byID); i < len(t.groups); i++ {
		alloc.Put(t.memory, t.byID, t.groups[i].groupID, int32(i))
	}
	index, ok = t.byID[id]
	return index, ok
}

// add adds the rows of b to the partitions of their keys.
func (t *groupTable) add(ctx context.Context, b *Batch) error {
	bounds := t.keyRuns.find(b, t.Keys)
	partitions := t.partitionsOf(b, t.Keys, bounds[:len(bounds)-1])
	if !t.hasWindows() { // each partition is one group
		runs := alloc.Extend(t.scratch, &t.runs, len(partitions))
		for i, partition := range partitions {
			runs[i] = expr.Run{Group: partition, From: bounds[i], To: bounds[i+1]}
		}
		return t.flush(ctx, b)
	}
	for i, partition := range partitions {
		if t.Sequence != nil && partition != t.sequence.partition {
			t.sequence = sequenceState{partition: partition, firstGroup: len(t.groups), state: t.sequence.state[:0]}
		}
		if err := t.assign(ctx, int64(partition), b, int(bounds[i]), int(bounds[i+1])); err != nil {
			return err
		}
	}
	return t.flush(ctx, b)
}

// addKeys creates an empty group for each row of keys that has no group yet.
func (t *groupTable) addKeys(keys *Batch) error {
	rows := rowNumbers(t.scratch, keys.Rows)
	defer alloc.Drop(t.scratch, rows)
	t.partitionsOf(keys, Indexes(0, len(keys.Columns)), rows)
	return nil
}

// assign creates runs for the rows [from, to) of one partition. The caller must flush afterwards.
func (t *groupTable) assign(ctx context.Context, partition int64, b *Batch, from, to int) (err error) {
	for from < to && err == nil {
		switch {
		case t.Grid != nil:
			from, err = t.assignPane(partition, b.Columns[t.Time].Ints[:to], from)
		case t.Sequence != nil:
			t.assignInSequence(partition, b, from)
			from = t.extendState(b, from+1, to)
		default:
			t.addRun(int32(partition), from, to)
			from = to
		}
		if err == nil && len(t.runs) >= t.maxRuns {
			err = t.flush(ctx, b)
		}
	}
	return err
}

// assignPane assigns row from, and the adjacent rows in the same pane. It returns the next row.
func (t *groupTable) assignPane(partition int64, times []int64, from int) (to int, err error) {
	if err := t.seekPane(times[from]); err != nil {
		return 0, err
	}
	p := t.pane
	for to = from + 1; to < len(times) && p.contains(times[to]); {
		to++
	}
	if t.byPane {
		t.addRun(t.groupOf(groupID{partition, p.start}), from, to)
		return to, nil
	}
	for window := p.first; window <= p.last; window++ {
		if group := t.groupOf(groupID{partition, window}); group >= 0 {
			t.addRun(group, from, to)
		}
	}
	return to, nil
}

// seekPane sets t.pane to the pane that contains ts.
func (t *groupTable) seekPane(ts int64) (err error) {
	if !t.pane.contains(ts) && !t.Grid.advance(&t.pane, ts) {
		t.pane, err = t.Grid.paneOf(ts)
	}
	return err
}

func (t *groupTable) addRun(group int32, from, to int) {
	if n := len(t.runs) - 1; n >= 0 && t.runs[n].Group == group && int(t.runs[n].To) == from {
		t.runs[n].To = int32(to)
		return
	}
	t.runs = alloc.Append(t.scratch, t.runs, expr.Run{Group: group, From: int32(from), To: int32(to)})
}

// flush adds the pending runs, which refer to b, to the accumulators.
func (t *groupTable) flush(ctx context.Context, b *Batch) error {
	runs := t.runs
	t.runs = t.runs[:0]
	// Overlapping windows repeat their rows. Add about one batch of rows between two yields.
	first, rows := 0, 0
	for i, run := range runs {
		if rows > max(b.Rows, t.maxRuns) {
			if err := t.accumulate(ctx, b, runs[first:i]); err != nil {
				return err
			}
			first, rows = i, 0
		}
		rows += int(run.To - run.From)
	}
	return t.accumulate(ctx, b, runs[first:])
}

// minYieldRows is the size of a batch above which it is worth yielding after each accumulator.
const minYieldRows = 64

// accumulate adds runs to the accumulators.
func (t *groupTable) accumulate(ctx context.Context, b *Batch, runs []expr.Run) error {
	for i, acc := range t.accumulators {
		t.inputs = t.inputs[:0]
		for _, c := range t.Calls[i].Inputs {
			t.inputs = append(t.inputs, b.Columns[c])
		}
		acc.Grow(t.groupCount())
		if t.Partial {
			acc.(expr.Merger).Merge(t.inputs, runs)
		} else if err := acc.Add(b.Columns[t.Time].Ints, t.inputs, runs); err != nil {
			return err
		}
		if b.Rows > minYieldRows {
			if err := cpu.Yield(ctx); err != nil {
				return err
			}
		}
	}
	return cpu.Yield(ctx)
}

// growAccumulators gives each group an empty state, if it has none yet.
func (t *groupTable) growAccumulators() {
	for _, acc := range t.accumulators {
		acc.Grow(t.groupCount())
	}
}

// appendStates appends a row for each group to out: its keys, its start and the states of the calls.
func (t *groupTable) appendStates(out *Batch) {
	keys := len(t.partitions.keys.Columns)
	partitions := alloc.Make[int32](t.scratch, t.groupCount())
	starts := alloc.Extend(out.Columns[keys].Memory, &out.Columns[keys].Ints, t.groupCount())
	for i := range partitions {
		g := t.group(int32(i))
		partitions[i], starts[i] = int32(g.partition), g.start
	}
	appendRows(&Batch{Columns: out.Columns[:keys]}, t.partitions.keys, partitions)
	out.Rows = t.groupCount()
	states := out.Columns[keys+1:]
	for i, acc := range t.accumulators {
		n := len(t.Calls[i].State)
		acc.(expr.Merger).AppendState(states[:n])
		states = states[n:]
	}
}

// sortedGroups returns the indexes of the groups that are in the result, by key and window.
func (t *groupTable) sortedGroups(ctx context.Context) []int32 {
	keys := t.partitions.keys
	byKey := make([]SortKey, len(keys.Columns))
	for i := range byKey {
		byKey[i].Column = i
	}
	partitions := SortedRows(ctx, t.scratch, keys, byKey)
	if !t.hasWindows() {
		return partitions
	}

	// A counting sort by partition leaves the windows of each in the order of their creation, which
	// is usually the right one.
	order, next := alloc.Make[int32](t.scratch, len(t.groups)), alloc.Make[int32](t.scratch, keys.Rows)
	for i := range t.groups {
		next[t.groups[i].partition]++
	}
	total := int32(0)
	for _, p := range partitions {
		next[p], total = total, total+next[p]
	}
	for i := range t.groups {
		at := &next[t.groups[i].partition]
		order[*at] = int32(i)
		*at++
	}

	// Now next[p] is the end of the groups of partition p.
	from, cancelled := int32(0), CancelCheck(ctx)
	for _, p := range partitions {
		if cancelled() {
			break
		}
		expr.Sort(order[from:next[p]], cancelled, func(i, j int32) int { return cmp.Compare(t.groups[i].window, t.groups[j].window) })
		from = next[p]
	}

	if t.Sequence != nil {
		order = slices.DeleteFunc(order, func(i int32) bool { return !t.Sequence.complete(&t.groups[i]) })
	}
	return order
}

// emitResults emits the output of Aggregate.
func (t *groupTable) emitResults(ctx context.Context, out *builder) error {
	order := t.sortedGroups(ctx)
	t.complete(order)
	if t.Calls[0].Function.MultiRow {
		return t.emitRowsOfGroups(order, out)
	}

	for groups := range slices.Chunk(order, out.maxRows) {
		if err := t.appendResults(out.Batch, t.accumulators, groups); err != nil {
			return err
		}
		if err := out.flush(); err != nil {
			return err
		}
	}
	return nil
}

// appendResults appends the keys, the WindowColumns and the result of each accumulator for some groups.
func (t *groupTable) appendResults(out *Batch, accumulators []expr.Accumulator, groups []int32) error {
	t.appendGroups(out, groups)
	results := out.Columns[len(t.partitions.keys.Columns)+len(WindowColumns):]
	for i, acc := range accumulators {
		for _, index := range groups {
			if err := acc.AppendResult(&results[i], index); err != nil {
				return err
			}
		}
	}
	out.Rows += len(groups)
	return nil
}

// complete follows the last row. sorted lists the groups by partition and window.
func (t *groupTable) complete(sorted []int32) {
	t.growAccumulators()
	for _, acc := range t.accumulators {
		if e, ok := acc.(expr.Extender); ok && t.Grid != nil {
			t.extend(e, sorted)
		}
	}
}

// emitRowsOfGroups is emitResults for a function such as TOP. The rows of one group, each with its keys,
// may not fit in a batch.
func (t *groupTable) emitRowsOfGroups(order []int32, out *builder) error {
	outResults := &Batch{Columns: out.Columns[len(t.partitions.keys.Columns)+len(WindowColumns):]}
	results := NewBatch(t.scratch, route.Declarations(outResults.Columns))
	for at, index := range order {
		Reset(results)
		for i, acc := range t.accumulators {
			if err := acc.AppendResult(&results.Columns[i], index); err != nil {
				return err
			}
		}
		for row := range results.Columns[0].Len() {
			t.appendGroups(out.Batch, order[at:at+1])
			Append(outResults, results, row, row+1)
			if err := out.added(1); err != nil {
				return err
			}
		}
	}
	return out.flush()
}

// appendGroups appends the keys and the WindowColumns of some groups to the first columns of out.
func (t *groupTable) appendGroups(out *Batch, groups []int32) {
	keys := t.partitions.keys
	t.rows = alloc.Grow(t.scratch, t.rows[:0], len(groups))
	for _, index := range groups {
		g := t.group(index)
		t.rows = append(t.rows, int32(g.partition))
		appendWindow(out.Columns[len(keys.Columns):], g.start, g.end)
	}
	appendRows(&Batch{Columns: out.Columns[:len(keys.Columns)]}, keys, t.rows)
}

// extend passes the neighbors of each window to a function that interpolates, such as TWA.
func (t *groupTable) extend(e expr.Extender, sorted []int32) {
	order := alloc.Make[int32](t.scratch, len(sorted))
	defer alloc.Drop(t.scratch, order)
	copy(order, sorted)
	order = slices.DeleteFunc(order, e.Empty)
	for i, index := range order {
		g := &t.groups[index]
		neighbor := func(j int) int32 {
			if j < 0 || j == len(order) || t.groups[order[j]].partition != g.partition {
				return -1
			}
			return order[j]
		}
		e.Extend(index, neighbor(i-1), neighbor(i+1), g.start, g.end)
	}
}
