package query

import (
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file runs a non-aggregate SELECT on the coordinator, the host that received the statement.
// It starts at Engine.selectRows, and fetches pages of rows from the vgroups' leaders (rows.go). A
// pageStream is used by one goroutine at a time. At most one other goroutine prefetches the next
// page and delivers it over a channel; Result.Close waits for it.

// pageStream streams the rows of a query, one vgroup after another. It prefetches the next page
// while the current one is written. Each request carries the position at which the previous
// page ended, so a new leader can resume the scan.
type pageStream struct {
	engine   *Engine
	request  *route.Request
	work     *memory.Work  // the query's reserved memory and its prefetching goroutine
	layout   *route.Part   // the columns of every page, without rows
	groups   []id.Group    // unfinished vgroups; the current one is first
	parts    []*route.Part // next page of each vgroup; nil while it is being fetched
	prefetch chan page     // prefetched page of groups[0]; nil if no fetch is pending
	skip     uint64        // remaining OFFSET
	left     uint64        // remaining LIMIT
}

// page is the result of a prefetch.
type page struct {
	part *route.Part
	err  error
}

// pageShare is the memory of a query with more than one page. It covers the current and the
// prefetched page, each in encoded and decoded form.
const pageShare = 4 * pageBytes

// openPages fetches the first page from each vgroup that holds the table.
func (e *Engine) openPages(ctx context.Context, w *memory.Work, q *sql.Select, r *route.Request, groups []id.Group) (*pageStream, error) {
	found, parts, err := e.firstParts(ctx, r, groups)
	if err != nil {
		return nil, err
	}
	s := &pageStream{engine: e, request: r, work: w, groups: found, parts: parts, layout: parts[0].EmptyClone(), left: math.MaxUint64}
	if q.Limit != nil {
		s.skip, s.left = q.Limit.Offset, q.Limit.Count
	}
	if slices.ContainsFunc(parts, func(p *route.Part) bool { return p.More != nil }) {
		err = w.Share.Grow(ctx, pageShare)
	}
	return s, err
}

// firstParts runs r on r.Group and, if it names a super table, on all other groups. It returns the
// groups that it queried and their parts, or errAltered if the parts have different columns. A part
// with SplitAt set is not compared: it only says that an aggregate result was too large to send.
func (e *Engine) firstParts(ctx context.Context, r *route.Request, groups []id.Group) ([]id.Group, []*route.Part, error) {
	p, err := e.fetchPart(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	queried, parts := []id.Group{r.Group}, []*route.Part{p}
	if !p.Super {
		return queried, parts, nil
	}
	others := slices.DeleteFunc(slices.Clone(groups), func(g id.Group) bool { return g == r.Group })
	more, err := e.fetchParts(ctx, r, others)
	if err != nil {
		return nil, nil, err
	}
	for _, other := range more {
		if p.SplitAt == nil && other.SplitAt == nil && !sameLayout(p, other) {
			return nil, nil, errAltered
		}
	}
	return append(queried, others...), append(parts, more...), nil
}

// sameLayout reports whether two parts have the same columns. It compares names as well as types:
// a vgroup that was offline may still have an old super table that has since been recreated
// with a different column order.
func sameLayout(a, b *route.Part) bool {
	return slices.EqualFunc(a.Columns, b.Columns, func(a, b sql.Values) bool { return a.Type == b.Type && a.Name == b.Name }) && a.SortKeys == b.SortKeys
}

// readPage returns the next page, ignoring limits, or nil after the last. ctx is also used to
// prefetch the following page, and must stay valid until that has arrived.
func (s *pageStream) readPage(ctx context.Context) (*route.Part, error) {
	if len(s.groups) == 0 {
		return nil, nil
	}
	if s.prefetch != nil {
		var p page
		select {
		case p = <-s.prefetch:
			s.prefetch = nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if p.err != nil {
			return nil, p.err
		}
		s.parts[0] = p.part
	}
	p := s.parts[0]
	s.parts[0] = nil
	if p.More == nil {
		s.groups, s.parts = s.groups[1:], s.parts[1:]
		return p, nil
	}
	next := *s.request
	next.Group, next.After = s.groups[0], p.More
	next.Share = nil // its memory is part of pageShare
	prefetch := make(chan page, 1)
	s.prefetch = prefetch
	s.work.Go(func() { prefetch <- s.fetch(ctx, &next) })
	return p, nil
}

// fetch requests a page other than the first.
func (s *pageStream) fetch(ctx context.Context, r *route.Request) page {
	ctx, cancel := context.WithTimeoutCause(ctx, s.engine.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	ctx, done := s.work.ChildContext(ctx)
	defer done()
	p, err := s.engine.fetchPart(ctx, r)
	if err == nil && !sameLayout(s.layout, p) {
		err = errAltered
	}
	return page{p, s.work.AbortCause(err)}
}

// next returns the next non-empty page after applying OFFSET and LIMIT, or nil after the last.
func (s *pageStream) next(ctx context.Context) (*route.Part, error) {
	for s.left > 0 {
		p, err := s.readPage(ctx)
		if p == nil || err != nil {
			return nil, err
		}
		from := min(s.skip, uint64(p.Rows))
		s.skip -= from
		count := min(s.left, uint64(p.Rows)-from)
		s.left -= count
		if count < uint64(p.Rows) {
			sliceRows(p, int(from), int(from+count))
		}
		if p.Rows > 0 {
			return p, nil
		}
	}
	return nil, nil
}

// collect reads all pages into a collection and returns its final result.
func (s *pageStream) collect(ctx context.Context, q *sql.Select) (*Result, error) {
	c, err := newCollection(q, s.layout, s.work.Share)
	if err != nil {
		return nil, err
	}
	for {
		p, err := s.readPage(ctx)
		if err != nil {
			return nil, err
		}
		if p == nil {
			break
		}
		if err := c.add(ctx, p); err != nil {
			return nil, err
		}
	}
	return resultOf(c.finish()), nil
}

// selectRows runs a non-aggregate query. Rows in storage order are streamed page by page. Rows that
// need sorting, deduplication or per-partition limits are collected first.
func (e *Engine) selectRows(ctx context.Context, w *memory.Work, q *sql.Select, r *route.Request, groups []id.Group) (*Result, error) {
	s, err := e.openPages(ctx, w, q, r, groups)
	if err != nil {
		return nil, err
	}
	if q.Distinct || s.layout.SortKeys > 0 || hasPartitionColumns(q) {
		return s.collect(ctx, q)
	}
	// Later pages must not be bound by the deadline of this call.
	p, err := s.next(context.WithoutCancel(ctx))
	if err != nil {
		return nil, err
	}
	result := &Result{Columns: s.layout.Columns, Precision: s.layout.Precision}
	if p != nil {
		result.Columns, result.Rows, result.rest = p.Columns, p.Rows, s
	}
	return result, nil
}
