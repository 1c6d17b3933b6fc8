package exec

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file computes a Holding with a Division. It passes through the time of each table, and cuts it into pieces:
//
//	rows      ●     ●   ●          ●    ●     ●
//	HELD(k)   ├── A ────┼─ B ──╸   ├─ A ───────────    B lapses, so the key is NULL until the next row
//	INTERVAL  ├─────────────────────────────┼──────
//	pieces    ├─────────┼──────┼───┼────────┼──────
//	groups      A, 1      B, 1  NULL  A, 1    A, 2
//
// A piece ends wherever a key, the state, a gate or a clock changes, and with the window of INTERVAL. It is added to its
// group at once (divide_groups.go), so the memory follows the groups, and not the pieces.

// Division describes groups that divide the time of a table, and not its rows. The input must be rows in time order.
type Division struct {
	Keys []*Curve // they follow Aggregation.Keys in the output
	// State, if set, makes a window of each longest stretch of time with the same state and keys. The output then ends
	// with PartialColumn and the state.
	State       *Curve
	MinDuration int64 // shorter windows are omitted, unless they are partial

	// Clocks are the parts of all curves that read only the timestamp. Minute is the length of a minute.
	Clocks []*expr.Expr
	Minute int64
}

// divider is the state of a Holding with a Division.
type divider struct {
	*heldTables
	*dividedGroups
	clock *clock

	bounds   []*carrier // the keys, the state and the gates
	carriers []*carrier // for each held call; nil for INCREASE
	gates    []int      // for each held call, an index in bounds, or -1

	// The position in the current table:
	table     int
	isTail    bool // all rows have been added
	at        int64
	isEntered bool        // a piece that includes at is open
	values    []heldValue // of bounds, at that time
	pieces    int         // of all tables

	// The rows that are being added. They lie in one table, and between two changes of the clocks.
	boundValues []*col.Values
	marks       []uint8        // 1 for a row at which a piece may begin
	arguments   [][]col.Values // of each held call
}

func newDivider(h *heldTables, out *builder) *divider {
	plan, m := h.Holding.Division, h.memory
	d := &divider{heldTables: h, clock: newClock(m, plan.Clocks, plan.Minute), carriers: h.newCarriers(), table: -1}
	addBound := func(c *Curve) int {
		if c == nil {
			return -1
		}
		d.bounds = append(d.bounds, newCarrier(m, c))
		return len(d.bounds) - 1
	}
	for _, c := range append(slices.Clip(plan.Keys), plan.State) {
		addBound(c)
	}
	d.dividedGroups = newDividedGroups(h, len(d.bounds), out)
	for _, c := range h.Holding.Calls {
		d.gates = append(d.gates, addBound(c.Gate))
	}

	d.values, d.boundValues = alloc.Make[heldValue](m, len(d.bounds)), alloc.Make[*col.Values](m, len(d.bounds))
	d.arguments = alloc.Make[[]col.Values](m, len(d.carriers))
	return d
}

// eachCarrier visits the carriers of the bounds and of the calls.
func (d *divider) eachCarrier(visit func(*carrier)) {
	for _, list := range [...][]*carrier{d.bounds, d.carriers} {
		for _, c := range list {
			if c != nil {
				visit(c)
			}
		}
	}
}

// run emits the result for the rows of in.
func (d *divider) run(ctx context.Context, in *Node) error {
	d.chunkMemory = d.memory.Fork(ctx)
	defer d.chunkMemory.Release()
	d.beginChunk()

	tables, width := splitter{memory: d.memory, keys: d.Keys}, 0
	d.eachCarrier(func(c *carrier) { width += c.width() })
	err := runInSteps(ctx, d.memory, in, width, func(b *Batch) error {
		d.batch = b
		err := tables.split(b, func(from, to int, begins bool) error {
			if begins {
				if err := d.nextTable(ctx, d.tableOf(b, d.Keys, from), b.Columns[d.Time].Ints[from]); err != nil {
					return err
				}
			}
			return d.addRows(ctx, from, to)
		})
		return cmp.Or(err, d.flushRows(ctx))
	})
	if err == nil {
		err = d.nextTable(ctx, -1, 0)
	}
	if err != nil {
		return err
	}
	return d.emitChunk(ctx)
}

// nextTable ends the current table, and passes through the tables without rows up to next. Unless next is negative,
// it then begins that table, whose first row has the time first.
func (d *divider) nextTable(ctx context.Context, next int, first int64) error {
	if d.table >= 0 {
		if err := d.endTable(ctx); err != nil {
			return err
		}
	}
	err := d.eachWaiting(next, func(table int) error {
		d.beginTable(table, d.Holding.Span.To)
		return d.endTable(ctx)
	})
	if err == nil && next >= 0 {
		d.beginTable(next, first)
	}
	return err
}

// beginTable moves to the start of the time range, or to first if the range has no start.
func (d *divider) beginTable(table int, first int64) {
	d.table, d.isTail, d.at = table, false, d.Holding.Span.From
	if d.at == math.MinInt64 {
		d.at = first
	}
	d.beginGroups(d.heldTables, table)

	// A start at d.at needs the values of the instant before.
	d.setClocks(max(d.at, math.MinInt64+1) - 1)
	d.surround(table, d.carriers)
	for i, f := range d.followers {
		f.Start(&d.around[i])
	}

	d.setClocks(d.at)
	for i, c := range d.bounds {
		c.begin(d.heldTables, table)
		d.setValue(i, c.current)
	}
}

func (d *divider) setClocks(ts int64) {
	d.clock.seek(ts)
	d.eachCarrier(func(c *carrier) { c.setClocks(d.clock.day.values, d.clock.row) })
}

// setValue sets the value of a bound at d.at.
func (d *divider) setValue(bound int, get func() (col.Value, int64)) {
	value, until := get()
	if until <= d.at {
		value = col.Value{}
	}
	expr.Keep(d.memory, &d.values[bound].value, value)
	d.values[bound].until = until
}

// endTable passes through the time after the last row, and completes the groups of the table.
func (d *divider) endTable(ctx context.Context) error {
	d.isTail = true
	if err := d.passTo(ctx, d.Holding.Span.To); err != nil {
		return err
	}
	if d.isEntered { // at a row after now
		d.leave(d.at)
	}
	for _, f := range d.followers {
		f.End()
	}

	if d.required.Get(d.table) { // there are no windows and no held keys
		if err := d.findGroup(nil, d.at); err != nil {
			return err
		}
		d.isNeeded.Set(int(d.group))
	}
	if d.jumpsErr != nil {
		return d.jumpsErr
	}
	return d.endGroups(ctx)
}

// passTo passes through the time without rows from d.at to ts.
func (d *divider) passTo(ctx context.Context, ts int64) error {
	const piecesPerYield = 1024
	for d.at < ts {
		if !d.isEntered && d.mayKnow() {
			if err := d.enter(); err != nil {
				return err
			}
			if err := d.addClockChange(); err != nil {
				return err
			}
		}

		// If nothing is known, nothing can become known before the next row.
		end := ts
		if d.isEntered {
			end = min(end, d.windowEnd())
			if slices.ContainsFunc(d.bounds, d.followsClock) || slices.ContainsFunc(d.carriers, d.followsClock) {
				end = min(end, d.clock.end)
			}
			for _, v := range d.values {
				if v.until > d.at {
					end = min(end, v.until)
				}
			}
		}
		d.leave(end)

		d.pieces++
		if d.pieces%piecesPerYield == 0 {
			if err := cpu.Yield(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// followsClock reports whether the clock can change the value of c, which may be nil, after d.at.
func (d *divider) followsClock(c *carrier) bool {
	return c != nil && len(c.Clocks) > 0 && d.at < c.lapse()
}

// mayKnow reports whether the time from d.at to the next row may contribute to the result.
func (d *divider) mayKnow() bool {
	if d.at >= d.Holding.Span.To {
		return false
	}
	for i, f := range d.followers {
		if d.followsClock(d.carriers[i]) || f.MayKnow(d.at, d.isTail) {
			return true
		}
	}
	return d.Holding.Division.State != nil
}

// enter begins a piece at d.at.
func (d *divider) enter() error {
	if err := d.findGroup(d.values, d.at); err != nil {
		return err
	}
	for i, f := range d.followers {
		gate := col.Bool(true)
		if d.gates[i] >= 0 {
			gate = d.values[d.gates[i]].value
		}
		f.Enter(d.group, min(d.at, d.Holding.Span.To), gate)
	}
	d.isEntered = true
	return nil
}

// addClockChange gives the calls whose clocks have changed their new value at d.at, where the table has no row.
func (d *divider) addClockChange() error {
	for i, c := range d.carriers {
		if c == nil || !c.isStale {
			continue
		}
		c.fillLast()
		d.arguments[i] = append(d.arguments[i][:0], *c.X.Eval(c.filled), c.until)
		if err := d.followers[i].Add([]int64{d.at}, d.arguments[i], d.runOf(0, 1)); err != nil {
			return err
		}
	}
	return nil
}

// leave ends the open piece, if there is one, and moves to ts.
func (d *divider) leave(ts int64) {
	if d.isEntered {
		for _, f := range d.followers {
			f.Leave(min(ts, d.Holding.Span.To))
		}
		d.extendGroup(ts)
	}
	d.at, d.isEntered = ts, false

	if d.clock.end <= ts {
		d.setClocks(ts)
	}
	for i, c := range d.bounds {
		if c.isStale {
			d.setValue(i, c.current)
		} else if d.values[i].until <= ts {
			expr.Keep(d.memory, &d.values[i].value, col.Value{})
		}
	}
}

// addRows adds the rows [from, to) of d.batch, which belong to the current table.
func (d *divider) addRows(ctx context.Context, from, to int) error {
	times := d.batch.Columns[d.Time].Ints
	before := func(ts int64) int {
		n, _ := slices.BinarySearch(times[from:to], ts)
		return from + n
	}
	if d.Holding.Division.State != nil { // the windows end now
		to = before(d.Holding.Span.To)
	}

	for from < to {
		if err := d.passTo(ctx, times[from]); err != nil {
			return err
		}
		end := max(before(d.clock.end), from+1)
		d.evaluate(times, from, end)
		for row := from; row < end; {
			next, err := d.addPiece(ctx, times[from:end], from, row-from)
			if err != nil {
				return err
			}
			row = from + next
		}
		from = end
	}
	return nil
}

// evaluate sets d.boundValues, d.marks and d.arguments for the rows [from, to).
func (d *divider) evaluate(times []int64, from, to int) {
	d.marks = d.marks[:0]
	marks := alloc.Extend(d.memory, &d.marks, to-from)
	clear(marks)
	for i, c := range d.bounds {
		c.reset()
		c.fill(d.batch, times, from, to)
		d.boundValues[i] = c.X.Eval(c.filled)
		markChanges(marks, d.boundValues[i])
		markLapses(marks, times[from:to], c.until.Ints)
	}

	for i, held := range d.Holding.Calls {
		call, c, args := &d.Calls[held.Index], d.carriers[i], d.arguments[i][:0]
		for _, input := range call.Inputs {
			args = append(args, d.batch.Columns[input])
		}
		if call.IsCarried {
			c.reset()
			c.fillArgument(d.batch, times, from, to)
			args = append(args, *c.X.Eval(c.filled), c.until)
		}
		d.arguments[i] = args
	}
}

// markLapses marks each row at which a value becomes known or unknown, or before which it has lapsed.
func markLapses(marks []uint8, times, until []int64) {
	for i := 1; i < len(marks); i++ {
		wasKnown, isKnown := times[i-1] < until[i-1], times[i] < until[i]
		if wasKnown != isKnown || wasKnown && until[i-1] < times[i] {
			marks[i] = 1
		}
	}
}

// addPiece begins a piece at the row first, and adds the rows that belong to it. It returns the next row. Rows count
// from the first evaluated one, which is the row offset of d.batch. times are those of the evaluated rows.
func (d *divider) addPiece(ctx context.Context, times []int64, offset, first int) (next int, err error) {
	if err := d.passTo(ctx, times[first]); err != nil {
		return 0, err
	}
	for i, c := range d.bounds {
		d.setValue(i, func() (col.Value, int64) { return d.boundValues[i].Value(first), c.until.Ints[first] })
	}
	if err := d.enter(); err != nil {
		return 0, err
	}

	next = first + 1
	for end := d.windowEnd(); next < len(times) && d.marks[next] == 0 && times[next] < end; {
		next++
	}
	d.addRowsToGroup(offset+first, offset+next)
	for i, f := range d.followers {
		if d.Calls[d.Holding.Calls[i].Index].IsCarried {
			err = f.Add(times, d.arguments[i], d.runOf(first, next))
		} else {
			err = f.Add(d.batch.Columns[d.Time].Ints, d.arguments[i], d.runOf(offset+first, offset+next))
		}
		if err != nil {
			return 0, err
		}
	}

	d.at = times[next-1]
	for i, c := range d.bounds {
		d.values[i].until = c.until.Ints[next-1]
	}
	return next, nil
}
