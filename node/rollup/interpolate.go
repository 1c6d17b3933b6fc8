package rollup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file has the steps of a pass that only TWA and ELAPSED need. Their results depend on the previous
// and the next value, which may be at any distance from the window:
//
//	      previous                              next
//	─────────●─────────┬─────────[─●──●──●─)──────●─────▶ time
//	       expired    edge         window
//
// The previous value can expire long before the window freezes, and the source keeps no trace of it.
// Each result is therefore stored with the time of that value, which backups and pipes copy with it.
//
// Invariant (U2): once that time is before the edge, the result is replaced only by one whose previous
// value is at least as recent. The other columns of the row still follow the source.

// previousColumn returns the place, in a row of results, of the previous time of d.interpolated[call].
func (d *definition) previousColumn(call int) int { return len(d.Query.Items) + call }

// namePreviousColumns names the previous times among the columns of the results. They follow the name of
// their item, such as flow_prev_ts, and flow_prev_ts2 for a second call in the same item.
func (d *definition) namePreviousColumns(columns []sql.Column) {
	calls := map[int]int{} // by item
	for i, call := range d.interpolated {
		calls[call.item]++
		name := columns[call.item].Name + "_prev_ts"
		if n := calls[call.item]; n > 1 {
			name += fmt.Sprint(n)
		}
		if maxBytes := fit.MaxDerivedBytes(columns[call.item].Name); len(name) > maxBytes {
			name = fit.HashedName(name, maxBytes)
		}
		columns[d.previousColumn(i)].Name = name
	}
}

// keepFrozen copies into row the stored items that were interpolated from a value before edge, if row
// lacks that value.
func (d *definition) keepFrozen(row, stored []sql.Value, edge int64) {
	var frozen sql.Bitmap // by item
	for i, call := range d.interpolated {
		before, now := stored[d.previousColumn(i)], row[d.previousColumn(i)]
		isExpired := !before.IsNull() && before.Int < edge
		isMissing := now.IsNull() || now.Int < before.Int
		if isExpired && isMissing {
			frozen.Set(call.item)
		}
	}
	for i, call := range d.interpolated {
		if frozen.Get(call.item) {
			row[call.item] = stored[call.item]
			row[d.previousColumn(i)] = stored[d.previousColumn(i)]
		}
	}
}

// storeFrozenInterpolations finds the results of page whose stored rows in span have a previous time
// before edge. It passes them to store after keepFrozen, and returns their numbers.
func (p *pass) storeFrozenInterpolations(ctx context.Context, page *query.Result, span block.Range, edge int64, store func(table string, row []sql.Value) error) (done sql.Bitmap, _ error) {
	if len(p.interpolated) == 0 {
		return nil, nil
	}
	lacksPrevious := func(previous sql.Value) bool { return previous.IsNull() || previous.Int < edge }
	numbers := map[resultKey]int{} // of the results that lack a previous value since edge
	var children []string
	for n, row := range rowsOf(page) {
		if slices.ContainsFunc(row[p.previousColumn(0):], lacksPrevious) {
			child := p.childName(tableOf(page, n))
			numbers[resultKey{child, row[0].Int}] = n
			children = append(children, child)
		}
	}
	if len(numbers) == 0 {
		return nil, nil
	}
	var isExpired sql.Expr
	for _, name := range p.target.columns[p.previousColumn(0):] {
		isExpired = or(isExpired, compare(&sql.Ref{Name: name}, sql.OpLt, edge))
	}
	slices.Sort(children)
	q := p.stored(p.target.columns, slices.Compact(children), span)
	q.Where = and(q.Where, isExpired)
	err := p.service.eachPage(ctx, p.session, q, func(storedPage *query.Result) error {
		for i, stored := range rowsOf(storedPage) {
			n, ok := numbers[resultKey{tableOf(storedPage, i), stored[0].Int}]
			if !ok {
				continue
			}
			row := appendRow(nil, page, n)
			p.keepFrozen(row, stored, edge)
			if err := store(tableOf(page, n), row); err != nil {
				return err
			}
			done.Set(n)
		}
		return p.target.flush(ctx)
	})
	return done, err
}

// computeAfterOldRows computes the results that may be interpolated from changed rows before p.bounds.
func (p *pass) computeAfterOldRows(ctx context.Context, changed block.Ranges) error {
	if len(changed) == 0 {
		return nil
	}
	old := block.Range{From: changed[0].From, To: p.bounds.From}
	noWindow := block.Range{From: p.bounds.From, To: p.bounds.From}
	for tables := range slices.Chunk(p.names, p.tables) {
		if err := p.computeInterpolated(ctx, tables, old, noWindow); err != nil {
			return err
		}
	}
	return nil
}

// computeInterpolated computes span for the tables that have rows in changed. It includes the windows of
// the previous and the next value, which in turn depend on the values beyond them.
func (p *pass) computeInterpolated(ctx context.Context, tables []string, changed, span block.Range) error {
	// The other tables have not changed, because a DELETE marks all time.
	var active []string
	err := p.eachTime(ctx, p.outermost("last", rowTime, nil, tables, changed), func(table string, _ int64) {
		active = append(active, strings.Clone(table))
	})
	if err != nil || len(active) == 0 {
		return err
	}
	return p.withNeighbors(ctx, active, span, func(tables []string, affected block.Range) error {
		return p.withNeighbors(ctx, tables, affected, func(tables []string, read block.Range) error {
			return p.compute(ctx, tables, read, affected)
		})
	})
}

// withNeighbors extends span, for each table, to the windows of its previous and next interpolated
// values. It calls visit once for each distinct result, with the tables that have it.
func (p *pass) withNeighbors(ctx context.Context, tables []string, span block.Range, visit func([]string, block.Range) error) error {
	extended := map[string]*block.Range{}
	for _, name := range tables {
		extended[name] = new(span)
	}
	extend := func(table string, ts int64) {
		r, w := extended[table], p.window(ts)
		r.From = min(r.From, w.From)
		r.To = max(r.To, w.To)
	}
	for _, call := range p.interpolated {
		previous := p.outermost("last", call.value, p.Query.Where, tables, block.Range{From: math.MinInt64, To: span.From})
		next := p.outermost("first", call.value, p.Query.Where, tables, block.Range{From: span.To, To: math.MaxInt64})
		for _, q := range []*sql.Select{previous, next} {
			if err := p.eachTime(ctx, q, extend); err != nil {
				return err
			}
		}
	}
	groups := map[block.Range][]string{}
	for _, name := range tables {
		groups[*extended[name]] = append(groups[*extended[name]], name)
	}
	for r, names := range groups {
		if err := visit(names, r); err != nil {
			return err
		}
	}
	return nil
}
