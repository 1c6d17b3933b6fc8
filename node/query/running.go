package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file tracks the queries that this host coordinates, for SHOW QUERIES, KILL QUERY, the query
// timeout and the slow query log. The timeout and the log count the time that the cluster works on a
// query, and not the time that its client takes to read the result.

var errKilled = &sql.Error{Code: errcode.Killed, Text: "Query killed: it was stopped by KILL QUERY"}

var errInternal = &sql.Error{
	Code: errcode.Internal,
	Text: "Internal error: the query failed because of a bug; please report it with the log of tnode",
}

var errColumnTooLong = &sql.Error{
	Code: errcode.Invalid,
	Text: "Invalid parameters: the query must hold more than 2 GiB of one column: narrow the time range or add a LIMIT",
}

// recoverQuery, when deferred, turns a panic into errInternal. A query only reads, so a bug in it
// need not stop the host.
func recoverQuery(log *slog.Logger, err *error) {
	if p := recover(); p != nil {
		log.Error("query panicked", "panic", p, "stack", string(debug.Stack()))
		*err = errInternal
	}
	if errors.Is(*err, alloc.ErrTooLong) {
		*err = errColumnTooLong
	}
}

// queryRegistry is the set of running queries. It is safe for concurrent use.
type queryRegistry struct {
	config *Config
	log    *slog.Logger

	mu      sync.Mutex
	last    uint64 // the number of the last query
	queries map[uint64]*runningQuery
}

// runningQuery is a query from its admission until its result is closed.
type runningQuery struct {
	registry  *queryRegistry
	number    uint64
	session   access.Session
	text      string // truncated
	textBytes int
	started   time.Time
	share     *memory.Share // nil for a DELETE, whose parts each have their own
	rowsRead  atomic.Int64
	pins      pins

	// ctx is that of the operators, which outlive each call of compute.
	ctx    context.Context
	cancel context.CancelCauseFunc

	unwatch []func() // stop watching the permits

	// The reader of the result owns these fields.
	busy time.Duration // the time spent in compute
	err  error         // of the last call of compute
}

// begin registers a query. w is nil if share is that of a Task. The caller must call end.
func (r *queryRegistry) begin(ctx context.Context, s access.Session, text string, w *memory.Work, share *memory.Share) *runningQuery {
	q := &runningQuery{
		registry:  r,
		session:   s,
		text:      printable.Truncate(text, show.MaxSQLBytes),
		textBytes: len(text),
		started:   time.Now(),
		share:     share,
	}
	if w != nil {
		q.ctx, q.cancel = w.Context()
	} else {
		q.ctx, q.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	}
	q.watch(s.Permit)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	q.number, r.queries[r.last] = r.last, q
	return q
}

// watch cancels the query when p ends.
func (q *runningQuery) watch(p *access.Permit) {
	q.unwatch = append(q.unwatch, p.Watch(q.ctx, q.cancel))
}

// compute calls step with the query's context. It cancels the query if ctx ends during the call, or
// if the query reaches its timeout.
func (q *runningQuery) compute(ctx context.Context, step func(context.Context) error) error {
	defer context.AfterFunc(ctx, func() { q.cancel(context.Cause(ctx)) })()
	defer q.startTimeout()()
	began := time.Now()
	func() {
		defer recoverQuery(q.registry.log, &q.err)
		defer cpu.Release(q.ctx)
		defer alloc.Recover(&q.err)
		q.err = step(q.ctx)
	}()
	q.busy += time.Since(began)
	return q.err
}

// startTimeout cancels the query when the rest of its time has passed, unless stop is called first.
func (q *runningQuery) startTimeout() (stop func()) {
	limit := q.registry.config.Timeout
	if limit <= 0 {
		return func() {}
	}
	timer := time.AfterFunc(limit-q.busy, func() {
		q.cancel(&sql.Error{
			Code: errcode.QueryTimeout,
			Text: fmt.Sprintf("Query timed out after %s: narrow the query, or raise queryTimeout", limit),
		})
	})
	return func() { timer.Stop() }
}

// track registers a statement that may write as a query while step runs. Unlike compute, it keeps
// the deadline of ctx and does not recover from panics.
func (r *queryRegistry) track(ctx context.Context, s access.Session, text string, step func(context.Context) error) error {
	q := r.begin(ctx, s, text, nil, nil)
	defer q.end()
	defer q.startTimeout()()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(q.ctx, func() { cancel(context.Cause(q.ctx)) })()
	err := step(ctx)
	if err == nil || q.ctx.Err() == nil {
		return err
	}
	cause := context.Cause(q.ctx)
	if outcome.MayHaveTakenEffect(err) { // the code of err would make clients retry
		return &sql.Error{Code: errcode.Killed, Text: outcome.Coded(cause).Text + "; the statement may have taken effect"}
	}
	return cause
}

// end cancels and unregisters the query, and logs it if it was slow.
func (q *runningQuery) end() {
	q.cancel(nil)
	cpu.Release(q.ctx)
	for _, stop := range q.unwatch {
		stop()
	}
	r := q.registry
	r.mu.Lock()
	delete(r.queries, q.number)
	r.mu.Unlock()
	if limit := r.config.SlowQuery; limit > 0 && q.busy >= limit {
		r.log.Warn("slow query", "user", q.session.User, "from", q.session.Address, "database", q.session.Database,
			"duration", q.busy.Round(time.Millisecond), "rows_read", q.rowsRead.Load(), "statement", q.text, "err", q.err)
	}
}

// methodQueries asks any host for the matching queries. The response is a route.Part.
const methodQueries rpc.JSON[queriesRequest, rpc.Raw] = "query.running"

// queriesRequest selects running queries of one host.
type queriesRequest struct {
	User string // empty selects those of all users
	Kill string // if set, only the query with this ID is selected, and it is cancelled
}

var queryColumns = []col.Column{
	varchar("kill_id", 40), varchar("user", 24), varchar("client", 64), varchar("db", sql.MaxDatabaseName),
	column("create_time", col.TypeTimestamp),
	bigint("exec_usec"), bigint("rows_read"), bigint("memory_bytes"), varchar("sql", show.MaxSQLBytes),
}

// maxShownQueries bounds the rows of SHOW QUERIES from each host. The oldest queries are shown.
const maxShownQueries = 1000

// serve returns the rows of SHOW QUERIES for this host.
func (r *queryRegistry) serve(request queriesRequest) *route.Part {
	r.mu.Lock()
	all := slices.Collect(maps.Values(r.queries))
	r.mu.Unlock()
	slices.SortFunc(all, func(a, b *runningQuery) int { return cmp.Compare(a.number, b.number) })
	p := route.NewPart(queryColumns...)
	for _, q := range all {
		// The boot ID keeps a stale KILL QUERY from matching a query of another host or of a later start.
		killID, s := fmt.Sprintf("%x:%d", r.config.Boot, q.number), q.session
		if request.User != "" && request.User != s.User || request.Kill != "" && request.Kill != killID || p.Rows == maxShownQueries {
			continue
		}
		if request.Kill != "" {
			q.cancel(errKilled)
		}
		var held col.Value
		if q.share != nil {
			held = integer(q.share.Held())
		}
		p.AddRow(text(killID), text(s.User), text(s.Address), text(s.Database), timeOrNull(q.started),
			integer(time.Since(q.started).Microseconds()), integer(q.rowsRead.Load()), held, text(q.text))
	}
	return p
}

// handle serves methodQueries.
func (r *queryRegistry) handle(_ context.Context, _ id.Group, body []byte) (*route.Part, error) {
	request, err := methodQueries.DecodeRequest(body)
	if err != nil {
		return nil, err
	}
	return r.serve(request), nil
}

// clusterQueries lists, or kills, the queries that the session may see: its own account's, or all for
// the superuser. unreachable reports the hosts that did not answer.
func (e *Engine) clusterQueries(ctx context.Context, s access.Session, kill string) (all *route.Part, unreachable error) {
	request := queriesRequest{Kill: kill}
	if !e.access.UserOf(s).Super {
		request.User = s.User
	}
	all = e.queries.serve(request)
	if kill != "" && all.Rows > 0 {
		return all, nil
	}

	ctx, cancel := context.WithTimeout(ctx, show.AskTimeout)
	defer cancel()
	hosts := slices.DeleteFunc(slices.Clone(e.cluster.View().Dnodes), func(d meta.Dnode) bool {
		return d.Dropped || d.UUID.IsZero() || d.UUID == e.cluster.Self()
	})
	parts, errs := make([]*route.Part, len(hosts)), make([]error, len(hosts))
	route.FanOut(len(hosts), func(i int) {
		parts[i], errs[i] = route.AskHost(ctx, e.cluster.Ask, hosts[i].UUID, methodQueries, request)
	})

	for i, p := range parts {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("dnode %d did not answer: %w", hosts[i].ID, errs[i])
			continue
		}
		for _, row := range p.AllRows() {
			all.AddRow(row...)
		}
	}
	return all, errors.Join(errs...)
}

// showQueries lists the queries of all reachable hosts.
func (e *Engine) showQueries(ctx context.Context, s access.Session) (result *Result, err error) {
	err = access.WithGate(ctx, e.describing, s, "SHOW QUERIES", func() error {
		all, unreachable := e.clusterQueries(ctx, s, "")
		result = ResultOf(all)
		if unreachable != nil {
			e.log.Debug("listing the queries of other hosts failed", "err", unreachable)
		}
		return nil
	})
	return result, err
}

// killQuery cancels a query on any host.
func (e *Engine) killQuery(ctx context.Context, s access.Session, q *sql.KillQuery) error {
	notFound := &sql.Error{
		Code: errcode.NoQuery,
		Text: "Invalid query id: no such query of yours is running; SHOW QUERIES lists each kill_id",
	}
	if q.ID == "" {
		return notFound
	}
	killed, unreachable := e.clusterQueries(ctx, s, q.ID)
	if killed.Rows > 0 {
		return nil
	}
	if unreachable != nil {
		notFound.Text += "; the query may be on a host that did not answer"
	}
	return notFound
}
