package rollup

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file runs one pass; doc.go lists its steps. A pass names its tables in each query. That confines
// the query to the pass's vgroup, and bounds its memory.

// keptRanges bounds each of the three parts of the ranges that a pass leaves: too old, due and future.
const keptRanges = op.MaxRollupRanges / 4

// A pass belongs to the goroutine of its job.
type pass struct {
	*part
	target   *target
	admitted time.Time       // when it stopped waiting for other passes
	bounds   block.Range     // the windows that it may write
	stable   *catalog.Stable // the source
	names    []string        // of its tables in this vgroup, in ascending order
	skipped  block.Ranges    // windows outside bounds that its changes affect through interpolation
	stale    block.Ranges    // windows that checkNext has found out of date
	kept     int64           // the results that U2 has protected

	settledBefore int64 // checkHiddenRows has found the earlier rows summarized
}

// run computes the newest changed windows that end at or before to. backlog reports that more are due.
func (p *pass) run(ctx context.Context, now time.Time, to int64) (backlog bool, err error) {
	if p.target, err = p.service.openTarget(ctx, p.definition, p.session); err != nil {
		return false, err
	}

	number, err := p.propose(ctx, op.RollupStep{Action: op.RollupBegin})
	if err != nil {
		return false, err
	}
	if err := p.target.fence(ctx, fenceRequest{p.job.shard, p.zoneClaim(to)}); err != nil {
		return false, err
	}

	// The semaphores are taken only after the fence, or the rollups of an unavailable target would block all others.
	for _, semaphore := range []chan struct{}{p.job.share, p.service.passes} {
		select {
		case semaphore <- struct{}{}:
			defer func() { <-semaphore }()
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
	p.admitted = time.Now()

	state, err := p.confirmedState(ctx)
	if err != nil {
		return false, err
	}
	tables, err := p.listTables(ctx)
	if err != nil {
		return false, err
	}

	p.bounds = block.Range{From: min(p.job.closedWindows(state, now).From, to), To: to}
	from := p.job.relevantFrom(state, p.bounds.From)
	taken := state.Taken.Rows
	due := p.align(taken.Within(p.bounds.From, to))
	oldRows := taken.Within(from, p.bounds.From)
	if p.layout.holdLimit > 0 && len(oldRows) > 0 { // their last value may be held in the first window
		due = due.Add(p.firstWindows(p.bounds, 1))
	}

	due, err = p.computeNewest(ctx, due)
	if err != nil {
		return false, err
	}
	if err := p.computeAfterOldRows(ctx, oldRows); err != nil {
		return false, err
	}
	due = due.Union(p.stale)

	// Unless a tag has changed, only the tables that are newer than the last pass need their tags copied: a new
	// table may replace a dropped one with other tags.
	if !state.Taken.Tags {
		tables = slices.DeleteFunc(tables, func(t *catalog.Table) bool { return dedup.Position(t.ID).Index() < p.lastPass })
	}
	if err := p.target.setTags(ctx, tables); err != nil {
		return false, err
	}
	p.lastPass = number

	// Whatever is not in the ranges that the pass leaves counts as done. A held value has results without a write,
	// so with HELD_AVG the whole future stays marked.
	taken = taken.Union(p.skipped)
	future := block.Ranges{{From: p.job.closedBefore(now), To: math.MaxInt64}}
	if p.layout.holdLimit == 0 {
		if future, err = p.trimFuture(ctx, taken.Within(to, math.MaxInt64)); err != nil {
			return false, err
		}
	}

	// A longer KEEP of either database, or a corrected clock, may still bring back windows that are too old.
	oldest := max(state.applied.StoredRange().From, state.applied.Expiry.OldestRow)
	// A longer KEEP will mark the summarized rows again.
	if p.settledBefore != math.MinInt64 && p.ceil(state.applied.Expiry.VisibleFrom) >= p.settledBefore {
		oldest = max(oldest, p.settledBefore)
	}
	tooOld := taken.Within(oldest, p.bounds.From).Union(p.skipped.Within(oldest, to))
	rest := tooOld.Limit(keptRanges).Union(due.Limit(keptRanges)).Union(future.Limit(keptRanges))

	if _, err := p.propose(ctx, op.RollupStep{Action: op.RollupFinish, Pass: number, Rest: rest}); err != nil {
		return false, err
	}

	p.job.finished.Store(p.source.Name, number)
	p.job.updateStats(func(s *stats) {
		s.Rows += p.target.written
		s.Kept += p.kept
		s.LastPass = time.Now()
	})
	return len(due) > 0, nil
}

// confirmedState returns a state that is at least as new as every query that has returned.
func (p *pass) confirmedState(ctx context.Context) (sourceState, error) {
	ctx, cancel := p.service.withMaxWait(ctx)
	defer cancel()
	if err := p.vnode.Read(ctx); err != nil {
		return sourceState{}, err
	}
	return p.job.state(p.source.Name)
}

// listTables returns the tables of the source, and gives the target the tags and columns that it lacks.
func (p *pass) listTables(ctx context.Context) (tables []*catalog.Table, err error) {
	p.stable = p.vnode.Stable(p.source.Name)
	if p.stable == nil {
		return nil, fault.ErrNoStable
	}
	schema := p.stable.Schema()
	if err := p.target.checkDeliveredWindows(ctx, schema.All()); err != nil {
		return nil, err
	}

	if schema != p.prepared {
		if p.layout, err = p.target.prepare(ctx, schema.All(), schema.Tags()); err != nil {
			return nil, err
		}
		p.prepared = schema
	}

	p.target.sourceSchema, p.target.tagNames = schema, namesOf(schema.Tags())
	tables = p.vnode.Children(p.stable)
	p.names = make([]string, len(tables))
	for i, t := range tables {
		p.names[i] = t.Name
	}
	return tables, nil
}

// computeNewest computes up to p.size.windows of the due windows, newest first, and returns the others.
func (p *pass) computeNewest(ctx context.Context, due block.Ranges) (block.Ranges, error) {
	for budget := p.size.windows; budget > 0 && len(due) > 0; {
		newest := due[len(due)-1]
		part, n := p.lastWindows(newest, budget)
		if part != newest { // skip the windows without rows or results at its end
			limit := p.layout.holdLimit
			last, found, err := p.outermostRow(ctx, "last", block.Range{From: earlier(newest.From, limit), To: newest.To})
			if err != nil {
				return nil, err
			}
			if !found {
				due = due[:len(due)-1]
				continue
			}
			// The last result can be up to one limit after the last row. The min keeps the sum within the range.
			newest.To = p.window(min(last, earlier(newest.To-1, limit)) + limit).To
			part, n = p.lastWindows(newest, budget)
		}

		for tables := range slices.Chunk(p.names, p.size.tables) {
			if err := p.computeTables(ctx, tables, part); err != nil {
				return nil, err
			}
		}
		budget -= n
		due = due.Within(math.MinInt64, part.From).Union(p.stale)
		p.stale = nil
	}
	return due, nil
}

// trimFuture shrinks a long range that includes the open window to the rows that it has. A mark of all
// time would otherwise cause a pass for every future window.
func (p *pass) trimFuture(ctx context.Context, future block.Ranges) (block.Ranges, error) {
	openEnd := p.window(p.bounds.To).To
	if len(future) == 0 || future[0].From >= openEnd || future[0].To <= p.window(openEnd).To {
		return future, nil
	}

	first, found, err := p.outermostRow(ctx, "first", future[0])
	if err != nil || !found {
		return future[1:], err
	}
	last, found, err := p.outermostRow(ctx, "last", future[0])
	if err != nil || !found {
		return future[1:], err
	}
	return future[1:].Add(block.Range{From: first, To: last + 1}), nil
}

// outermostRow returns the time of the first or last row or result of the vgroup in span; see definition.outermost.
func (p *pass) outermostRow(ctx context.Context, function string, span block.Range) (ts int64, found bool, err error) {
	note := func(_ string, at int64) {
		if !found || (at < ts) == (function == "first") {
			ts, found = at, true
		}
	}

	for tables := range slices.Chunk(p.names, p.size.tables) {
		results := p.outermost(function, rowTime, nil, p.childNames(tables), span)
		results.From = &sql.Source{Table: p.Target}
		for _, q := range []*sql.Select{p.outermost(function, rowTime, nil, tables, span), results} {
			if err := p.service.eachTime(ctx, p.session, q, note); err != nil {
				return 0, false, err
			}
		}
	}
	return ts, found, nil
}

// eachTime runs a query of definition.outermost, and calls visit for each table that has a value.
func (s *Service) eachTime(ctx context.Context, session access.Session, q *sql.Select, visit func(table string, ts int64)) error {
	return s.eachPage(ctx, session, q, func(page *query.Result) error {
		for row := range page.Rows {
			if !page.Columns[1].Value(row).IsNull() {
				visit(page.Columns[2].Value(row).Text, page.Columns[0].Value(row).Int)
			}
		}
		return nil
	})
}

// computeTables computes the windows of some tables that a change in span can affect.
func (p *pass) computeTables(ctx context.Context, tables []string, span block.Range) error {
	if len(p.interpolated) > 0 {
		return p.computeInterpolated(ctx, tables, span, span)
	}
	return p.compute(ctx, tables, span, span)
}
