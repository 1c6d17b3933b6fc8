package exec

import (
	"context"
	"slices"
	"sort"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file combines the pages of several leaders into one stream.

// Fetch returns a page of about pageBytes from one leader. after is nil for the first page. Fetch
// allocates the page from m. It returns a refused allocation as an error.
type Fetch func(ctx context.Context, m *alloc.Allocator, after *route.Position, pageBytes int) (*route.Page, error)

// ErrAltered reports that the pages of a query do not have the columns that it was planned with.
var ErrAltered = &sql.Error{Code: errcode.Invalid, Text: "the table was altered while the query ran; retry the query"}

const (
	// PageBytes is the usual size of a page.
	PageBytes = 1 << 20
	// A leader visits every table for each page in time order, and repeats groups on each page of
	// partial aggregates. So these pages are larger. All leaders together send sharedPageBytes.
	sharedPageBytes = 8 << 20
	minPageBytes    = 64 << 10
	// maxFetches bounds the concurrent requests of one Gather.
	maxFetches = 16
)

// Gather returns the rows of leaf from several leaders, which it queries in parallel. If the leaf
// returns its rows in order, so does Gather. The partial states of a leaf are in the order of its tables, and
// byTable may name the columns that give that order.
func Gather(leaf *Leaf, sources []Fetch, byTable ...SortKey) *Node {
	order := slices.Concat(leaf.Order, byTable)
	return NewNode("Scan", leaf.Columns, func(ctx context.Context, m *alloc.Allocator, emit Emit) error {
		g := &gather{columns: leaf.Columns, memory: m, pageBytes: PageBytes, slots: make(chan struct{}, maxFetches)}
		streams := make([]*stream, len(sources))
		for i, fetch := range sources {
			streams[i] = &stream{fetch: fetch, index: i}
		}
		ctx, cancel := context.WithCancel(ctx)
		defer g.finish(ctx, slices.Clone(streams))
		defer cancel()
		merges := len(order) > 0 && len(streams) > 1
		if merges || leaf.MergesTables || leaf.Aggregation != nil {
			g.pageBytes = min(max(minPageBytes, sharedPageBytes/max(1, len(streams))), route.MaxPageBytes)
		}
		if merges {
			return g.merge(ctx, streams, order, emit)
		}
		// Plain rows keep one order, so that LIMIT with OFFSET can page through them.
		return g.concatenate(ctx, streams, leaf.Aggregation != nil || leaf.Reducer != nil || len(leaf.TopBy) > 0, emit)
	})
}

// gather is the state of a running Gather.
type gather struct {
	columns   []col.Column
	memory    *alloc.Allocator
	pageBytes int
	slots     chan struct{} // has an element for each request in progress
	fetching  sync.WaitGroup
}

// stream is the sequence of pages from one leader. The next page is fetched while the current one
// is consumed.
type stream struct {
	fetch   Fetch
	index   int
	current fetched
	row     int          // the next row of current, during a merge
	pending chan fetched // delivers the next page; nil if none was requested
	ended   bool         // current is the last page
}

// fetched is a page with its memory, or an error.
type fetched struct {
	Batch
	next   *route.Position
	memory *alloc.Allocator
	err    error
}

// finish waits for the cancelled requests, and releases all pages.
func (g *gather) finish(ctx context.Context, streams []*stream) {
	for _, s := range streams {
		s.current.memory.Release()
		if s.pending != nil {
			cpu.Release(ctx)
			(<-s.pending).memory.Release()
		}
	}
	g.fetching.Wait()
}

// request fetches and checks one page.
func (g *gather) request(ctx context.Context, fetch Fetch, after *route.Position) fetched {
	g.slots <- struct{}{} // the holders return when ctx ends
	defer func() { <-g.slots }()
	m, size := g.memory.Fork(ctx), g.pageBytes
	if after == nil { // most results are small, and should reserve little
		size = min(size, PageBytes)
	}
	p, err := fetch(ctx, m, after, size)
	if err != nil {
		return fetched{memory: m, err: err}
	}
	// Operators size their batches by the declared lengths, so these must not have grown.
	fits := func(v col.Values, c col.Column) bool {
		return v.Type == c.Type && v.DisplayLength() <= c.DisplayLength()
	}
	if !slices.EqualFunc(p.Columns, g.columns, fits) {
		return fetched{memory: m, err: ErrAltered}
	}
	page := Batch{Columns: p.Columns, Rows: p.Rows}
	return fetched{Batch: page, next: p.Next, memory: m}
}

// prefetch requests the next page of s in the background, unless it was requested or does not exist.
func (g *gather) prefetch(ctx context.Context, s *stream) {
	if s.pending == nil && !s.ended {
		pending, after := make(chan fetched, 1), s.current.next
		s.pending = pending
		g.fetching.Go(func() {
			growStack()
			ctx := cpu.Fork(ctx)
			defer cpu.Release(ctx)
			pending <- g.request(ctx, s.fetch, after)
		})
	}
}

// advance moves s to its next page, which may be empty. It returns false after the last page.
func (g *gather) advance(ctx context.Context, s *stream) (bool, error) {
	s.current.memory.Release()
	s.current, s.row = fetched{}, 0
	if !s.ended && len(s.pending) == 0 {
		cpu.Release(ctx)
	}
	switch {
	case s.ended:
		return false, nil
	case s.pending == nil: // the first page of the first stream needs no goroutine
		s.current = g.request(ctx, s.fetch, nil)
	default:
		s.current, s.pending = <-s.pending, nil
	}
	if s.current.err != nil {
		return false, s.current.err
	}
	s.ended = s.current.next == nil
	g.prefetch(ctx, s)
	return true, nil
}

// concatenate emits all pages of one stream after another. With rotate, it instead takes one page
// of each stream in turn, which keeps all leaders busy.
func (g *gather) concatenate(ctx context.Context, streams []*stream, rotate bool, emit Emit) error {
	for len(streams) > 0 {
		s, active := streams[0], streams[:min(len(streams), maxFetches)]
		for _, other := range active[1:] {
			g.prefetch(ctx, other)
		}
		ok, err := g.advance(ctx, s)
		if ok {
			err = emit(&s.current.Batch)
		}
		switch {
		case err != nil:
			return err
		case !ok:
			streams = streams[1:]
		case rotate:
			copy(active, active[1:])
			active[len(active)-1] = s
		}
	}
	return nil
}

// merge emits the rows of sorted streams in order. Of equal rows, that of the earlier stream is first.
func (g *gather) merge(ctx context.Context, streams []*stream, keys []SortKey, emit Emit) error {
	before := func(a *stream, row int, b *stream) bool {
		order := compareRows(keys, &a.current.Batch, row, &b.current.Batch, b.row)
		return order < 0 || order == 0 && a.index < b.index
	}

	var queue []*stream // the streams that have rows; the one with the first row is last
	enqueue := func(s *stream) error {
		for s.row == s.current.Rows {
			if ok, err := g.advance(ctx, s); !ok {
				return err
			}
		}
		queue = slices.Insert(queue, sort.Search(len(queue), func(i int) bool { return before(queue[i], queue[i].row, s) }), s)
		return nil
	}

	// enqueue waits for the first page of a stream. Without prefetching, the streams would fetch their first pages
	// one after another.
	for _, s := range streams[1:] {
		g.prefetch(ctx, s)
	}
	for _, s := range streams {
		if err := enqueue(s); err != nil {
			return err
		}
	}

	out := newBuilder(g.memory, g.columns, emit)
	for len(queue) > 0 {
		s := queue[len(queue)-1]
		queue = queue[:len(queue)-1]

		// Take the rows of s that precede the first row of the next stream, so that they are copied in one piece.
		from, end := s.row, min(s.current.Rows, s.row+out.maxRows-out.Rows)
		s.row = end
		if len(queue) > 0 {
			s.row = gallop(from+1, end, func(row int) bool { return !before(s, row, queue[len(queue)-1]) })
		}

		Append(out.Batch, &s.current.Batch, from, s.row)
		if err := out.added(0); err != nil {
			return err
		}
		if err := enqueue(s); err != nil {
			return err
		}
	}
	return out.flush()
}

// gallop is like sort.Search for the range [from, to). Its cost is the logarithm of the distance between
// from and the result, so it suits short runs as well as long ones.
func gallop(from, to int, found func(int) bool) int {
	for step := 1; from < to; step *= 2 {
		last := min(from+step, to) - 1
		if found(last) {
			return from + sort.Search(last-from, func(i int) bool { return found(from + i) })
		}
		from = last + 1
	}
	return to
}
