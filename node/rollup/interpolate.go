package rollup

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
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
// Like a count, that time must not fall (rule.go).

// computeAfterOldRows computes the results that may be interpolated from changed rows before p.bounds.
func (p *pass) computeAfterOldRows(ctx context.Context, changed block.Ranges) error {
	if len(changed) == 0 || len(p.interpolated) == 0 {
		return nil
	}
	old := block.Range{From: changed[0].From, To: p.bounds.From}
	noWindow := block.Range{From: p.bounds.From, To: p.bounds.From}
	for tables := range slices.Chunk(p.names, p.size.tables) {
		if err := p.computeInterpolated(ctx, tables, old, noWindow); err != nil {
			return err
		}
	}
	return nil
}

// computeInterpolated computes span. For the tables that have rows in changed, it includes the windows of
// the previous and the next value, which in turn depend on the values beyond them.
func (p *pass) computeInterpolated(ctx context.Context, tables []string, changed, span block.Range) error {
	hasRows := map[string]bool{}
	err := p.service.eachTime(ctx, p.session, p.outermost("last", rowTime, nil, tables, changed),
		func(table string, _ int64) { hasRows[table] = true })
	if err != nil {
		return err
	}

	// A DELETE marks all time, so the tables without rows only need their emptied windows removed.
	empty := slices.DeleteFunc(slices.Clone(tables), func(name string) bool { return hasRows[name] })
	if len(empty) > 0 && span.From < span.To {
		err = p.compute(ctx, empty, span, span)
	}
	if err != nil || len(hasRows) == 0 {
		return err
	}

	active := slices.Sorted(maps.Keys(hasRows))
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

	for _, in := range p.interpolated {
		previous := p.outermost("last", in.value, p.Query.Where, tables, block.Range{From: math.MinInt64, To: span.From})
		next := p.outermost("first", in.value, p.Query.Where, tables, block.Range{From: span.To, To: math.MaxInt64})
		for _, q := range []*sql.Select{previous, next} {
			if err := p.service.eachTime(ctx, p.session, q, extend); err != nil {
				return err
			}
		}
	}

	// Tables with the same range share their queries.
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
