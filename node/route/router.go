package route

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file defines the Router: it finds the vgroup of a table, forwards a request to that vgroup's
// leader, and retries after a split has replaced the vgroup. Its only mutable state is an atomic
// counter of statement IDs.
//
// A write keeps its statement ID when it is resent, so it is applied at most once. During a split,
// the old vgroup is first sealed (it accepts no writes) and then superseded (new vgroups serve its
// tables). While it is sealed, Cluster.Forward retries a write there. That ends with either its
// original outcome or fault.ErrSuperseded. Only in the second case may the write be sent to a new
// vgroup (R46 in docs/internals/quorum.md).

// Cluster is a Router's interface to its host.
type Cluster interface {
	// View returns this host's latest metadata. It is cheap.
	View() *meta.View
	// Refresh returns up-to-date metadata, after contacting the mnode leader.
	Refresh(ctx context.Context) (*meta.View, error)
	// Vnode returns this host's replica of g, if it has one.
	Vnode(g id.Group) (*vnode.Vnode, bool)
	// UpToDate reports, without blocking, whether that replica has all entries that were
	// committed until about a second ago.
	UpToDate(g id.Group) bool
	// Forward calls a method on the leader of g. It waits for a leader until ctx is done.
	// The body carries its own id, so it may be resent when the outcome is unknown.
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
}

// Router reaches the leaders of vgroups on behalf of one host. It is safe for concurrent use.
type Router struct {
	cluster Cluster
	zone    *time.Location
	boot    uint64
	seq     atomic.Uint64 // number of statement IDs allocated
}

// New returns a Router. zone is the cluster's time zone. boot is the first half of every
// statement ID, and must differ from that of every other Router, including those of earlier runs.
func New(cluster Cluster, zone *time.Location, boot uint64) *Router {
	return &Router{cluster: cluster, zone: zone, boot: boot}
}

// MaxAttempts bounds the attempts of a statement whose tables are altered concurrently.
const MaxAttempts = 8

// AllocateIDs allocates n consecutive statement ids and returns the first.
func (r *Router) AllocateIDs(n int) op.StatementID {
	last := r.seq.Add(uint64(n))
	return op.StatementID{Boot: r.boot, Seq: last - uint64(n) + 1}
}

// ZoneRules returns the rules to send with the name of zone. It returns nil while another host could not read them.
func (r *Router) ZoneRules(zone *time.Location) timezone.Rules {
	if !r.cluster.View().Level.Has(level.Eighth) {
		return nil
	}
	return timezone.RulesOf(zone)
}

// SenderZone interprets a zone that another host has sent by name. A host whose
// zone has no name sends "Local". That means the cluster's zone, which need not
// be the zone of this machine.
func (r *Router) SenderZone(zone *time.Location) *time.Location {
	if zone == time.Local {
		return r.zone
	}
	return zone
}

// Database looks up a database. If it is unknown or not ready in the local metadata, it
// refreshes the metadata from the mnode leader before it reports an error.
func (r *Router) Database(ctx context.Context, name string) (meta.Database, error) {
	if name == "" {
		return meta.Database{}, &sql.Error{Code: errcode.DatabaseNotChosen, Text: "Database not specified"}
	}
	db, ok := r.cluster.View().Database(name)
	if ok && db.Ready {
		return db, nil
	}
	if v, err := r.cluster.Refresh(ctx); err == nil {
		db, ok = v.Database(name)
	} else if !ok {
		return meta.Database{}, err
	}
	switch {
	case !ok && sql.HasWildcard(name):
		return meta.Database{}, &meta.Error{Code: errcode.NoDatabase, Text: "Database not exist: " + name + ": " + sql.PatternRemedy}
	case !ok:
		return meta.Database{}, &meta.Error{Code: errcode.NoDatabase, Text: "Database not exist: " + name + r.suggestCase(name)}
	case len(db.Groups) == 0:
		return meta.Database{}, &meta.Error{Code: errcode.Creating, Text: "Database in creating status: " + name}
	}
	return db, nil
}

// suggestCase suggests a database whose name differs only in case. It ignores other similar names,
// which the account may not be allowed to see.
func (r *Router) suggestCase(name string) string {
	for _, db := range r.cluster.View().Databases {
		if strings.EqualFold(db.Name, name) {
			return sql.SuggestName(name, []string{db.Name})
		}
	}
	return ""
}

// ShardOf returns the vgroup of a plain or child table. It hashes the case-folded name over
// the database's vgroups, in the mnode's order. The hash and that order are part of the data
// format: changing either makes existing tables unreachable.
func ShardOf(table string, groups []id.Group) id.Group {
	return groups[meta.Shard(table, len(groups))]
}

// Siblings returns the list of db's vgroups that contains g. During a split there are two lists, the
// old and the new. The host that sent the request may have used either, because its metadata may be
// newer or older than this host's.
func Siblings(db meta.Database, g id.Group) ([]id.Group, error) {
	if groups := db.Siblings(g); groups != nil {
		return groups, nil
	}
	return nil, fmt.Errorf("%w: vgroup %d does not belong to database %s in this host's metadata", outcome.ErrNotRun, g, db.Name)
}

// UsableReplica returns this host's replica of a vgroup. It returns false if there is none, or
// if it may still be waiting for its first snapshot.
func (r *Router) UsableReplica(n id.Group) (*vnode.Vnode, bool) {
	v, ok := r.cluster.Vnode(n)
	g, _ := r.cluster.View().Group(n)
	joins := slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Joining && !m.Witness })
	return v, ok && (!joins || r.cluster.UpToDate(n))
}

// LocalFirst returns the result of local, which uses this host's replica, unless it fails in a way that
// the leader may not. It then returns the result of forward, which receives that error. Unknown
// outcomes are forwarded too, because the leader may be able to resolve them.
func LocalFirst[T any](local func() (T, error), forward func(localErr error) (T, error)) (T, error) {
	result, err := local()
	if err == nil {
		return result, nil
	}
	if o := outcome.Of(err); o == outcome.Elsewhere || o == outcome.Unknown {
		return forward(err)
	}
	return result, err
}

// Call combines LocalFirst and Forward. It calls encode only if it forwards the request.
func (r *Router) Call(ctx context.Context, g id.Group, method string, local func() (*Part, error), encode func() []byte) (*Part, error) {
	return LocalFirst(local, func(localErr error) (*Part, error) { return r.Forward(ctx, g, method, encode(), localErr) })
}

// Forward sends a request to the leader of g under its original id. first is the error of the
// local attempt, if any. If that attempt may have taken effect, a failure is reported as an
// unknown outcome, unless the vgroup is superseded and has thus resolved the outcome.
func (r *Router) Forward(ctx context.Context, g id.Group, method string, body []byte, first error) (*Part, error) {
	response, err := r.cluster.Forward(ctx, g, method, body)
	if err == nil {
		p, err := DecodePart(response)
		if err != nil { // the leader has run the request
			return nil, fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
		}
		return p, nil
	}
	if outcome.MayHaveTakenEffect(first) && !outcome.MayHaveTakenEffect(err) && !IsSuperseded(err) {
		err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil, err
}

// IsSuperseded reports whether err is fault.ErrSuperseded, from this host or another.
func IsSuperseded(err error) bool {
	return err != nil && outcome.Coded(err).Code == outcome.Coded(fault.ErrSuperseded).Code
}

// ShouldReroute reports whether an operation that was routed with view and failed with err
// should be retried. That is so if its vgroup is superseded or dropped and a newer View exists.
func (r *Router) ShouldReroute(ctx context.Context, view *meta.View, err error) bool {
	if !IsSuperseded(err) && (!errors.Is(err, outcome.ErrDropped) || outcome.MayHaveTakenEffect(err)) {
		return false
	}
	if IsSuperseded(err) && r.cluster.View().Index == view.Index {
		_, _ = r.cluster.Refresh(ctx) // on failure the caller returns err
	}
	return r.cluster.View().Index > view.Index && ctx.Err() == nil
}

// RetryOnReroute calls run, which must be safe to retry, until ShouldReroute returns false.
func (r *Router) RetryOnReroute(ctx context.Context, run func() error) error {
	for {
		view := r.cluster.View()
		if err := run(); !r.ShouldReroute(ctx, view, err) {
			return err
		}
	}
}
