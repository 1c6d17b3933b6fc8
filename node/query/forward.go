package query

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file sends requests from the coordinator to vgroup leaders, and registers the handlers that
// serve them. Engine.part tries the local replica, and forwards the request if another host leads
// the vgroup or the outcome is unknown. A request carries the SQL text, which the leader parses
// again.
//
// A write keeps its statement ID when it is resent, so it is applied at most once. If any attempt
// may have taken effect, the error must not report that the statement was not run (see forward and
// unknownIfPartial).

// The RPC methods between hosts.
const (
	MethodPart       = "query.part"    // a statement, restricted to one group
	MethodInsert     = "query.insert"  // rows for one group
	MethodSuperTable = "query.madeof"  // the super table of a table
	MethodNewest     = "query.newest"  // the latest HLC timestamp of a group
	MethodRelay      = "query.relay"   // a chunk of a group's backup
	MethodRestore    = "query.restore" // tables of a backup, for one group
	MethodAlign      = "query.align"   // a step in aligning the super tables of a group
	MethodSummary    = "query.summary" // a page of the summary of a group
)

// request is a statement to be run by the leader of one vgroup, on that vgroup's data only.
type request struct {
	group    id.Group
	id       vnode.StatementID // id of the first operation; further operations use the following ids
	database string
	moment   sql.TimeContext
	text     string
	grace    mnode.Grace // grace period for dropped tables
	piped    bool        // the database has an outgoing pipe in the coordinator's metadata

	after *scanPosition // position to resume from; nil for the first page
	slice slice         // subset of the data to aggregate
	share *memory.Share // local memory reservation; nil if the statement needs little

	// parsed is the statement, if it has been parsed on this host already.
	parsed sql.Statement
}

const requestVersion = 2

// encode returns the wire format of r:
//
//	version:1 boot:8 seq:8 database now:8 zone text dropped:8 until:8 slice flags:1 [position]
func (r *request) encode() []byte {
	b := make([]byte, 0, 64+len(r.text)+len(r.database))
	b = append(b, requestVersion)
	b = appendID(b, r.id)
	b = appendText(b, r.database)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.moment.Now.UnixNano()))
	b = appendText(b, r.moment.Zone.String())
	b = appendText(b, r.text)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.grace.Dropped))
	b = binary.LittleEndian.AppendUint64(b, uint64(r.grace.Until))
	b = appendRange(b, r.slice.span)
	b = append(b, r.slice.depth)
	b = binary.AppendUvarint(b, r.slice.number)
	if b = append(b, flag(r.after != nil, 1)|flag(r.piped, 2)); r.after != nil {
		b = r.after.append(b)
	}
	return b
}

func appendID(b []byte, i vnode.StatementID) []byte {
	b = binary.LittleEndian.AppendUint64(b, i.Boot)
	return binary.LittleEndian.AppendUint64(b, i.Seq)
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func (r *reader) id() vnode.StatementID { return vnode.StatementID{Boot: r.Uint64(), Seq: r.Uint64()} }

func decodeRequest(b []byte) (*request, error) {
	r := newReader(b, requestVersion)
	q := &request{id: r.id(), database: r.Text(maxNameBytes)}
	q.moment.Now = time.Unix(0, int64(r.Uint64()))
	zone := r.Text(maxNameBytes)
	q.text = r.Text(maxStatementBytes)
	q.grace = mnode.Grace{Dropped: int64(r.Uint64()), Until: int64(r.Uint64())}
	q.slice = slice{span: r.span(), depth: r.Byte(), number: r.UpTo(1<<maxDepth - 1)}
	flags := r.Byte()
	if q.piped = flags&2 != 0; flags&1 != 0 {
		q.after = r.position()
	}
	err := r.end()
	if err != nil {
		return nil, err
	}
	if q.moment.Zone, err = time.LoadLocation(zone); err != nil {
		return nil, fmt.Errorf("time zone of a forwarded statement: %w", err)
	}
	return q, nil
}

// senderZone interprets a zone that another host has sent by name. A host whose
// zone has no name sends "Local". That means the cluster's zone, which need not
// be the zone of this machine.
func (e *Engine) senderZone(zone *time.Location) *time.Location {
	if zone == time.Local {
		return e.config.Zone
	}
	return zone
}

// Handlers returns the handlers for RPCs from other hosts, by method name. Each call addresses
// a vgroup that this host leads.
func (e *Engine) Handlers() map[string]host.Handler {
	return map[string]host.Handler{
		MethodPart: partHandler(func(ctx context.Context, g id.Group, body []byte) (*part, error) {
			r, err := decodeRequest(body)
			if err != nil {
				return nil, err
			}
			r.group, r.moment.Zone = g, e.senderZone(r.moment.Zone)
			return e.runForwardedPart(ctx, r)
		}),
		MethodInsert:      partHandler(e.handleInsert),
		host.MethodDefine: partHandler(e.handleDefine),
		MethodSuperTable:  partHandler(e.handleSuperTable),
		MethodNewest:      partHandler(e.handleNewest),
		MethodRestore:     partHandler(e.handleRestore),
		MethodRelay:       e.handleRelay,
		MethodAlign:       e.handleAlign,
		MethodSummary:     e.handleSummary,
	}
}

// maxResponseBytes bounds a handler's response, leaving 1 KiB of the message for the forwarding layer.
const maxResponseBytes = peer.MaxBody - 1<<10

var errResponseTooLarge = &sql.Error{Code: sql.CodeInvalid, Text: "Invalid parameters: the result of one vgroup exceeds 32 MiB: " +
	"narrow the statement with LIKE or WHERE, or split the database with ALTER DATABASE ... VGROUPS"}

// partHandler adapts run to a host.Handler. It encodes the part, replaces an oversized aggregate
// with a request to split it, and gives rejections their client error codes.
func partHandler(run func(context.Context, id.Group, []byte) (*part, error)) host.Handler {
	return func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
		p, err := run(ctx, g, body)
		var response []byte
		if err == nil {
			if response = p.encode(); len(response) > maxResponseBytes && p.hasAggregates {
				response = p.splitRequest().encode()
			} else if len(response) > maxResponseBytes {
				return nil, errResponseTooLarge
			}
		}
		if err != nil && outcome.Of(err) == outcome.Refused {
			err = outcome.Coded(err)
		}
		return response, err
	}
}

// forwardedAccount holds the memory of all parts that run for other hosts, because a request
// does not name its user. No user's name has a colon.
const forwardedAccount = ":forwarded"

// runForwardedPart calls runPart for another host, with a separate memory reservation.
func (e *Engine) runForwardedPart(ctx context.Context, r *request) (*part, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var err error
	if r.share, err = e.memory.Begin(ctx, forwardedAccount, e.firstShare(len(r.text)), end); err != nil {
		return nil, err
	}
	defer r.share.Release()
	p, err := e.runPart(ctx, r)
	if abortErr := r.share.Aborted(); err != nil && abortErr != nil {
		return nil, abortErr
	}
	return p, err
}

// part runs r on the leader of its vgroup. It tries the local replica first.
func (e *Engine) part(ctx context.Context, r *request) (*part, error) {
	p, err := e.runPart(ctx, r)
	if err == nil || !forwardable(err) {
		return p, err
	}
	reservation := memory.Reservation{Share: r.share}
	defer reservation.Release()
	if err := reservation.Need(ctx, 2*int64(pageBytes+len(r.text))); err != nil { // twice: encoded and decoded
		return nil, err
	}
	if p, err = e.forward(ctx, r.group, MethodPart, r.encode(), err); err != nil {
		return nil, err
	}
	return p, retainPart(ctx, &reservation, p)
}

// retainPart transfers the memory of p from reservation to the statement's share, so that it
// stays reserved after reservation is released.
func retainPart(ctx context.Context, reservation *memory.Reservation, p *part) error {
	bytes := int64(p.bytes())
	if err := reservation.Need(ctx, bytes); err != nil {
		return err
	}
	reservation.Keep(bytes)
	return nil
}

// forward sends a request to the leader of g under its original id. first is the error of the
// local attempt, if any. If that attempt may have taken effect, a failure is reported as an
// unknown outcome, unless the vgroup is superseded and has thus resolved the outcome.
func (e *Engine) forward(ctx context.Context, g id.Group, method string, body []byte, first error) (*part, error) {
	response, err := e.cluster.Forward(ctx, g, method, body)
	if err == nil {
		return decodePart(response)
	}
	if outcome.MayBeDone(first) && !outcome.MayBeDone(err) && !isSuperseded(err) {
		err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil, err
}

// maxFanOut bounds the concurrent vgroup requests of one statement.
const maxFanOut = 16

// fanOut calls run for 0 to n-1, at most maxFanOut at a time, and waits for all calls.
func fanOut(n int, run func(i int)) {
	var all errgroup.Group
	all.SetLimit(maxFanOut)
	for i := range n {
		all.Go(func() error {
			run(i)
			return nil
		})
	}
	_ = all.Wait() // no call returns an error
}

// parts runs the same statement on several groups and returns their answers in
// order, or the first error.
func (e *Engine) parts(ctx context.Context, r *request, groups []id.Group) ([]*part, error) {
	responses := make([]*part, len(groups))
	errs := make([]error, len(groups))
	fanOut(len(groups), func(i int) {
		one := *r
		one.group = groups[i]
		responses[i], errs[i] = e.part(ctx, &one)
	})
	if err := firstError(errs); err != nil {
		return nil, partialWriteError(r, responses, err)
	}
	return responses, nil
}

// partialWriteError applies unknownIfPartial to err if r is a write that has succeeded in some vgroups.
func partialWriteError(r *request, responses []*part, err error) error {
	return unknownIfPartial(!r.id.IsZero() && slices.ContainsFunc(responses, func(p *part) bool { return p != nil }), err)
}

// unknownIfPartial turns an error that means "not executed" into an unknown outcome if done is true,
// that is, if part of the statement has taken effect. It returns other errors unchanged.
func unknownIfPartial(done bool, err error) error {
	if o := outcome.Of(err); err != nil && done && (o == outcome.Elsewhere || o == outcome.Later) {
		return fmt.Errorf("%w: only partly executed: %w", consensus.ErrUnknownOutcome, err)
	}
	return err
}

// runPart runs a request on this host's replica.
func (e *Engine) runPart(ctx context.Context, r *request) (*part, error) {
	v, ok := e.cluster.Vnode(r.group)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if r.parsed == nil {
		var err error
		if r.parsed, err = sql.Parse(r.text); err != nil {
			return nil, err
		}
	}
	switch q := r.parsed.(type) {
	case *sql.Select:
		return retryOnSchemaChange(func() (*part, error) { return e.selectPart(ctx, v, r, q) })
	case *sql.Describe:
		return e.describePart(ctx, v, q.Table.Name)
	case *sql.Show:
		return e.showPart(ctx, v, q, r.share)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return retryOnSchemaChange(func() (*part, error) { return e.tablesPart(ctx, v, r) })
	case sql.Change:
		return retryOnSchemaChange(func() (*part, error) { return changePart(ctx, v, q.Target(), r) })
	case *sql.UndropOrPurge:
		return e.untrashPart(ctx, v, r, *q)
	}
	return nil, sql.Unsupported("forwarding of " + r.text)
}

// shardOf returns the vgroup of a plain or child table. It hashes the case-folded name over
// the database's vgroups, in the mnode's order. The hash and that order are part of the data
// format: changing either makes existing tables unreachable.
func shardOf(table string, groups []id.Group) id.Group {
	return groups[mnode.Shard(table, len(groups))]
}
