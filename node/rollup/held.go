package rollup

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file has the steps of a pass that only HELD_AVG and HELD_TOTAL need. Such a result depends on the previous value,
// and exists in windows without rows. That has four consequences. The example in doc.go shows the second and the third.
//
//   - The future stays marked, so each window is computed when it closes (pass.run).
//   - A change can affect all windows up to the next value. After a range of windows, a pass therefore
//     computes one more without writing it. If the target differs there, later windows are due (checkNext).
//   - The source may have lost the previous value, usually by expiry. The target stores the last value of
//     each window beside the mean, and the pass continues from there (continueLostValues).
//   - A table without rows must not expire while its value is held (Service.Expirable).

// A hold is a call of HELD_AVG or HELD_TOTAL in a projection. The comments name the columns for HELD_AVG(flow, 10d).
type hold struct {
	mean   int       // the index of flow, which has the result of the call
	last   int       // the index of flow__last
	counts []measure // those that protect the mean: _n_flow
	value  sql.Expr  // the first argument
	limit  int64     // the second argument, in the database's precision
	unit   int64     // that of HELD_TOTAL, in the same precision; zero for HELD_AVG

	extremes []extreme // flow__min and flow__max, if the stream has them
}

// measuresOf returns the counts that protect the stored results of h. As in judge, they include that of all rows.
func (p *projection) measuresOf(h hold) []measure {
	return append(slices.Clone(h.counts), measure{column: p.rowCount})
}

// earlier returns ts - d, or the first possible time. d must not be negative.
func earlier(ts, d int64) int64 { return max(ts, math.MinInt64+d) - d }

// heldBefore returns the windows before ts whose values may still be held at ts.
func (g grid) heldBefore(ts, limit int64) block.Range {
	const firstWindow = math.MinInt64 / 2 // its bounds cannot overflow
	return block.Range{From: g.window(max(earlier(ts, limit), firstWindow)).From, To: ts}
}

// continueLostValues completes the results in span for the series of which the source has no earlier value.
// The results must include the window before span. In the example of doc.go, it turns Wednesday's 26 into 37.
func (c *comparison) continueLostValues(ctx context.Context, span block.Range) error {
	// The result for the instant before span has a mean if, and only if, the source still has a held value.
	before := c.window(span.From - 1).From
	lacking := make([][]string, len(c.pr.holds)) // the tables, by hold
	for i, h := range c.pr.holds {
		lacking[i] = slices.DeleteFunc(slices.Clone(c.tables), func(name string) bool { return hasValue(c.results[name][before], h.mean) })
	}
	if !slices.ContainsFunc(lacking, func(tables []string) bool { return len(tables) > 0 }) {
		return nil
	}

	// Most of these series never had a value. One query finds the others.
	q := c.lastOfEach(c.tables, block.Range{From: c.heldBefore(span.From, c.layout.holdLimit).From, To: span.To})
	q.Items = []sql.Item{{Expr: &sql.Literal{Value: integer(0)}}}
	for _, h := range c.pr.holds {
		q.Items = append(q.Items, sql.Item{Expr: call("last", ref(c.pr.columns[h.last].name))})
	}
	q.Items = append(q.Items, sql.Item{Expr: tbname})
	summarized, err := c.collect(ctx, c.memory, q)
	if err != nil {
		return err
	}

	for i, h := range c.pr.holds {
		lastValue := 1 + i // after the constant, which stands for the window 0
		tables := slices.DeleteFunc(lacking[i], func(name string) bool { return !hasValue(summarized[c.childName(name)][0], lastValue) })
		if err := c.continueHold(ctx, h, tables, span); err != nil {
			return err
		}
	}
	return nil
}

// hasValue reports whether a row, which may be nil, has a value in a column.
func hasValue(row []col.Value, column int) bool { return row != nil && !row[column].IsNull() }

// lastOfEach returns a query without items for the results of each table in span.
func (c *comparison) lastOfEach(tables []string, span block.Range) *sql.Select {
	return &sql.Select{
		From:        &sql.Source{Table: c.Target},
		Where:       restrict(nil, c.childNames(tables), span),
		PartitionBy: []sql.Expr{tbname},
	}
}

// continueHold is continueLostValues for one hold. For each table, it carries the lost value through the windows of span.
// A window without values gets it as its mean. The first window with values gets it for the time before them.
func (c *comparison) continueHold(ctx context.Context, h hold, tables []string, span block.Range) error {
	if len(tables) == 0 {
		return nil
	}

	values := map[string]expr.Held{}
	if err := c.findLostValues(ctx, h, tables, c.heldBefore(span.From, h.limit), values); err != nil {
		return err
	}
	firstTimes := map[string]int64{} // of the values that the source has
	first := c.outermost("first", h.value, c.Query.Where, tables, span)
	if err := c.service.eachTime(ctx, c.session, first, func(table string, ts int64) { firstTimes[table] = ts }); err != nil {
		return err
	}

	for _, name := range tables {
		source, exists := c.sourceTable(name)
		if !exists {
			continue
		}

		held, found := values[name]
		if !found {
			held = expr.NotHeld
		}
		// The lost value is held up to the first window for which the source has a value of its own.
		for w := c.window(span.From); w.From < span.To; w = c.window(w.To) {
			end := min(w.To, c.precision.Of(c.service.Now()))
			if row := c.results[name][w.From]; hasValue(row, h.mean) {
				if first, ok := firstTimes[name]; ok {
					row[h.mean].Float = h.withLead(row[h.mean].Float, held, first, w.From, end)
					if w.From < min(first, held.Until) {
						h.extendExtremes(row, held.Value)
					}
				}
				break
			}
			stored := c.stored[c.childName(name)][w.From]
			isLost, err := source.hasLost(ctx, c.pr, h, stored, w)
			switch {
			case err != nil:
				return err
			case isLost: // the rule keeps this result
				held = expr.HeldFrom(stored[h.last], w.To-1, h.limit)
			case w.From < held.Until:
				row := c.results.row(c.memory, name, w.From, len(c.pr.columns))
				c.pr.setWindow(row, w)
				row[h.mean] = col.Value{Type: col.TypeDouble, Float: held.Value}
				if h.unit > 0 {
					row[h.mean].Float = h.withLead(0, held, end, w.From, end)
				}
				h.extendExtremes(row, held.Value)
			}
		}
	}
	return nil
}

// withLead returns the result in [from, to), given that in [first, to) and the value before first.
// For example, a mean of 26 for the last 18 hours of a day, and 70 before them, make 37.
func (h hold) withLead(result float64, held expr.Held, first, from, to int64) float64 {
	leadEnd := min(first, held.Until)
	if leadEnd <= from {
		return result
	}
	lead, rest := float64(leadEnd-from), float64(max(to-first, 0))
	if h.unit > 0 {
		return result + held.Value*lead/float64(h.unit)
	}
	return result + (held.Value-result)*lead/(lead+rest)
}

// findLostValues sets values to the last value in span that the target has and the source has lost, for each
// table that has one. The target knows only its window, so the value counts as that of the window's end.
func (c *comparison) findLostValues(
	ctx context.Context, h hold, tables []string, span block.Range, values map[string]expr.Held,
) error {
	const lastValue, firstCount = 1, 2 // the columns of q; the first is the start of the window with that value
	q := c.lastOfEach(tables, span)
	q.Items = []sql.Item{{Expr: rowTime}, {Expr: call("last", ref(c.pr.columns[h.last].name))}}
	for _, m := range c.pr.measuresOf(h) {
		q.Items = append(q.Items, sql.Item{Expr: ref(c.pr.columns[m.column].name)})
	}
	q.Items = append(q.Items, sql.Item{Expr: tbname})
	found, err := c.collect(ctx, c.memory, q)
	if err != nil {
		return err
	}

	stored := make([]col.Value, len(c.pr.columns))
	for _, name := range tables {
		source, exists := c.sourceTable(name)
		for start, row := range found[c.childName(name)] { // at most one
			if !exists || row[lastValue].IsNull() {
				continue
			}
			stored[h.last] = row[lastValue]
			for i, m := range c.pr.measuresOf(h) {
				stored[m.column] = row[firstCount+i]
			}

			w := c.window(start)
			isLost, err := source.hasLost(ctx, c.pr, h, stored, w)
			if isLost {
				values[name] = expr.HeldFrom(row[lastValue], w.To-1, h.limit)
			} else if err == nil { // the value was corrected, and a pass has yet to remove it from the target
				err = c.findBeforeCorrection(ctx, h, source, block.Range{From: span.From, To: w.To}, values)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// findBeforeCorrection is findLostValues without the last window of span. If a DELETE covers that window,
// it also skips the other windows of that DELETE, back to the first row that it has removed.
func (c *comparison) findBeforeCorrection(
	ctx context.Context, h hold, source sourceTable, span block.Range, values map[string]expr.Held,
) error {
	last := c.window(span.To - 1)
	removal, err := c.vnode.LastRemoval(source.table, last)
	if err != nil {
		return err
	}

	span.To = last.From
	if removal.UpTo != block.Absent && !removal.NoStart {
		unfrozen := max(removal.From, c.ceil(c.vnode.OldestWritable(0)))
		first, held, err := c.vnode.FirstUncorrected(ctx, source.table, block.Range{From: min(unfrozen, last.From), To: last.To})
		if err != nil {
			return err
		}
		if held {
			span.To = min(span.To, c.window(first).To)
		} else {
			span.To = min(span.To, c.window(unfrozen).From)
		}
	}
	return c.findLostValues(ctx, h, []string{source.table.Name}, span, values)
}

// hasLost reports whether a stored row, which may be nil, has a last value that the rule protects. The source
// must have no value of h in that window.
func (s sourceTable) hasLost(ctx context.Context, pr *projection, h hold, stored []col.Value, window block.Range) (bool, error) {
	if !hasValue(stored, h.last) {
		return false, nil
	}
	if window.From < s.vnode.OldestWritable(0) { // frozen
		return true, nil
	}

	empty := make([]col.Value, len(stored))
	for _, m := range pr.measuresOf(h) {
		if isLost, err := pr.isLost(ctx, m, empty, stored, window, s); isLost || err != nil {
			return isLost, err
		}
	}
	return false, nil
}

// checkNext compares the held means and their extremes in a window that the pass does not write. If one differs, it adds
// the window to p.stale. If the window has no value of its own, it also adds the following ones.
func (s sourceTable) checkNext(ctx context.Context, pr *projection, row, stored []col.Value, window block.Range) error {
	// A missing row counts as one of NULLs, so that a result that appears or vanishes is a difference.
	if row == nil {
		row = make([]col.Value, len(pr.columns))
	}
	if stored == nil {
		stored = make([]col.Value, len(pr.columns))
	} else if v, err := pr.judge(ctx, row, stored, window, s); v == keepAll || err != nil {
		return err
	}

	for _, h := range pr.holds {
		differs := func(e extreme) bool { return row[e.column] != stored[e.column] }
		if row[h.mean] == stored[h.mean] && !slices.ContainsFunc(h.extremes, differs) {
			continue
		}
		stale := window
		if row[h.last].IsNull() { // the check after these windows continues
			stale = s.firstWindows(block.Range{From: window.From, To: s.bounds.To}, s.size.windows)
		}
		s.stale = s.stale.Add(stale)
	}
	return nil
}

// Expirable returns those of tables that no rollup still needs. A rollup needs a table if its target has summarized
// a row of it within the limit of HELD_AVG. The tables belong to v. It is safe for concurrent use.
func (s *Service) Expirable(ctx context.Context, v *vnode.Vnode, tables []*catalog.Table) ([]*catalog.Table, error) {
	view := s.Host.View()
	for _, r := range view.Rollups() {
		if db, _ := view.Database(r.Source.Database); !slices.Contains(db.Groups, v.Group()) {
			continue
		}
		d, err := s.compileRecord(r, v.Precision())
		if err != nil {
			return nil, err
		}
		names := map[*catalog.Stable][]string{}
		for _, t := range tables {
			if t.Stable != nil && (d.wildcard || t.Stable.Name == d.source.Name) {
				names[t.Stable] = append(names[t.Stable], t.Name)
			}
		}
		for stable, children := range names {
			one := d.forStable(stable.Name)
			needed, err := s.neededChildren(ctx, one, stable.Schema(), children)
			if err != nil {
				return nil, err
			}
			tables = slices.DeleteFunc(tables, func(t *catalog.Table) bool { return t.Stable == stable && needed[one.childName(t.Name)] })
		}
	}
	return tables, nil
}

// neededChildren returns the names in the target of those tables that Expirable omits.
func (s *Service) neededChildren(ctx context.Context, d *definition, schema *catalog.Schema, tables []string) (map[string]bool, error) {
	limit := d.longestHold(schema.All(), schema.Tags())
	if limit == 0 {
		return nil, nil
	}
	recent := block.Range{From: d.heldBefore(d.precision.Of(s.Now()), limit).From, To: math.MaxInt64}
	q := d.outermost("last", rowTime, compare(ref(fit.RowCountColumn), sql.OpGt, 0), d.childNames(tables), recent)
	q.From = &sql.Source{Table: d.Target}
	needed := map[string]bool{}
	err := s.eachTime(ctx, d.session, q, func(child string, _ int64) { needed[child] = true })
	if outcome.HasCodeOf(err, fault.ErrNoTable) {
		return nil, nil
	}
	return needed, err
}
