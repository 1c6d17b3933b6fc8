package ingest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines the Writer, and stores batches: the rows of one request for one vgroup. Each
// batch gets one statement ID, which it keeps when it is forwarded or resent, so the leader applies
// it at most once. Batches succeed or fail independently. The Writer has no lock: its pool and its
// cache synchronize themselves.

// Cluster is a Writer's interface to its host. See route.Cluster.
type Cluster interface {
	View() *meta.View
	Vnode(g id.Group) (*vnode.Vnode, bool)
}

// Config holds the components that a Writer shares with the rest of its host. All are required.
type Config struct {
	Cluster Cluster
	Router  *route.Router
	Access  *access.Controller
	Memory  *memory.Budget
	Senders *senders.Table
	Now     func() time.Time // the cluster's time, which one wrong clock does not move
	// MaxFuture returns maxFutureTime, and whether that is the default. Zero means no limit.
	MaxFuture func(*meta.View) (limit time.Duration, isDefault bool)
	// ClockInDoubt reports whether this host's clock may be wrong.
	ClockInDoubt func() bool

	Statements *memory.Gate  // admission control by size, shared by Write and SQL statements
	MaxWait    time.Duration // timeout of Writer.Write
}

// Writer writes rows. It is safe for concurrent use.
type Writer struct {
	cluster      Cluster
	router       *route.Router
	access       *access.Controller
	memory       *memory.Budget
	senders      *senders.Table
	statements   *memory.Gate
	maxWait      time.Duration
	now          func() time.Time
	maxFuture    func(*meta.View) (time.Duration, bool)
	clockInDoubt func() bool

	inserts insertionPool
	schemas schemaCache
}

// New returns a Writer. The caller must serve MethodInsert with its HandleInsert.
func New(c Config) *Writer {
	return &Writer{
		cluster:      c.Cluster,
		router:       c.Router,
		access:       c.Access,
		memory:       c.Memory,
		senders:      c.Senders,
		statements:   c.Statements,
		maxWait:      c.MaxWait,
		now:          c.Now,
		maxFuture:    c.MaxFuture,
		clockInDoubt: c.ClockInDoubt,
	}
}

// MethodInsert is the RPC method that carries the rows for one vgroup to its leader.
const MethodInsert = "query.insert"

// writeBatch stores one vgroup's batch, locally if this host is the leader and otherwise by
// forwarding it. It retries under the same id until the outcome is known or ctx is done.
func (w *Writer) writeBatch(ctx context.Context, b *batch) (int64, error) {
	stmtID := w.idOf(ctx, b)
	local := func() (*route.Part, error) { return w.writeLocal(ctx, b.group, stmtID, b) }
	p, err := w.router.Call(ctx, b.group, MethodInsert, local, func() []byte { return encodeInsert(stmtID, b) })
	if err != nil {
		return 0, err
	}

	if len(p.Columns) == len(changedColumns) && p.Rows == 1 {
		b.changed = rpc.Changed{Values: p.Columns[0].Value(0).Int, First: p.Columns[1].Value(0).Int, Last: p.Columns[2].Value(0).Int}
		rpc.AddChanged(ctx, b.changed)
	}
	return p.Affected, nil
}

// changedColumns holds the rpc.Changed of a batch in its response, if it has replaced any value.
var changedColumns = slices.Repeat([]col.Column{{Type: col.TypeBigInt, Length: col.TypeBigInt.Width()}}, 3)

// HandleInsert stores forwarded rows on this host, which must lead their group.
func (w *Writer) HandleInsert(ctx context.Context, g id.Group, body []byte) (*route.Part, error) {
	stmtID, b, err := decodeInsert(body)
	if err != nil {
		return nil, err
	}
	return w.writeLocal(ctx, g, stmtID, b)
}

// writeLocal stores b in this host's replica of g.
func (w *Writer) writeLocal(ctx context.Context, g id.Group, stmtID op.StatementID, b *batch) (*route.Part, error) {
	v, ok := w.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	ctx, tally := rpc.WithTally(ctx)
	result, err := v.Write(ctx, op.Statement{ID: stmtID, Op: op.Insert{Tables: b.tables}})
	if err != nil {
		return nil, err
	}

	p := &route.Part{}
	if c := tally.Sum(); c.Values > 0 {
		number := func(n int64) col.Value { return col.Value{Type: col.TypeBigInt, Int: n} }
		p = route.NewPart(changedColumns...)
		p.AddRow(number(c.Values), number(c.First), number(c.Last))
	}
	p.Affected = result.Rows
	return p, nil
}

// writeAll stores all batches. If every failure is due to a stale schema or route, it marks
// the tables of the failed batches as leaderRejected, so that refreshSchemas fetches their schemas.
func (w *Writer) writeAll(ctx context.Context, work *insertion) error {
	if len(work.batches) == 1 {
		b := &work.batches[0]
		b.storedRows, b.err = w.writeBatch(ctx, b)
	} else {
		route.FanOut(len(work.batches), func(i int) {
			b := &work.batches[i]
			b.storedRows, b.err = w.writeBatch(ctx, b)
		})
	}

	retryable := true
	for i := range work.batches {
		err := work.batches[i].err
		retryable = retryable && (err == nil || isStaleError(err))
	}

	var worst error
	for i := range work.batches {
		b := &work.batches[i]
		worst = route.MoreSevere(worst, b.err)
		for _, n := range b.refIndexes {
			work.tableRefs[n].stored = b.err == nil
			if b.err != nil && retryable {
				work.tableRefs[n].stale = leaderRejected
			}
		}
		work.storedRows += b.storedRows
	}
	return worst
}

// recordStored records the rows that writeAll has stored in each database.
func (w *Writer) recordStored(s access.Session, work *insertion) {
	for i := range work.destinations {
		dest := &work.destinations[i]
		var rows, changed int64
		for n := range dest.db.Groups {
			if r := &work.routes[dest.firstRoute+n]; r.group != 0 && r.batch != noBatch {
				rows += work.batches[r.batch].storedRows
				changed += work.batches[r.batch].changed.Values
			}
		}
		if !s.Internal {
			w.senders.Stored(s.Sender(dest.db.Name), rows)
			w.senders.Changed(s.Sender(dest.db.Name), changed)
		}
	}
}

// PartialError reports that an INSERT was stored in only some of its vgroups.
type PartialError struct {
	Tables []string // tables whose rows were stored
	Rows   int64
	Err    error // error for the other tables
}

// maxListedTables bounds the number of tables listed in the error text.
const maxListedTables = 20

// Error returns the text of Err, followed by Stored.
func (p *PartialError) Error() string { return p.Err.Error() + "; " + p.Stored() }

// Stored describes the stored rows. Every error text sent to a client includes it.
func (p *PartialError) Stored() string {
	names, more := p.Tables, ""
	if len(names) > maxListedTables {
		names, more = names[:maxListedTables], fmt.Sprintf(" and %d more", len(p.Tables)-maxListedTables)
	}
	return fmt.Sprintf("%d rows of this statement were stored, in %s%s", p.Rows, strings.Join(names, ", "), more)
}

// Unwrap returns Err.
func (p *PartialError) Unwrap() error { return p.Err }
