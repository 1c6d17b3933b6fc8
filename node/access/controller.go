package access

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file defines the Controller and its admission control. A request waits at a gate
// (memory.Gate), which bounds the requests of one kind in progress and serves accounts fairly. A
// change also waits until its account is within the rate limit of the audit log. The Controller has
// no lock: each mutable field is atomic or synchronizes itself.
//
//	entry point    request                        gate           audit rate
//	AdmitChange    an audited SQL statement       changeGate     reserves the record's bytes
//	AdmitPipe      a request of a pipe            pipeGate       waits until within the rate
//	AdmitList      a list of users or databases   listGate       the same
//	EnterAudited   another audited request        the caller's   the same
//	Enter          any other request              the caller's   not checked
//
// auditLog.charge counts positive bytes against an account, refunds negative ones, and only checks
// for zero. It returns the time to wait, which is zero or less if the account is within its rate.

// Cluster provides the metadata, which holds the accounts and their grants. See route.Cluster.
type Cluster interface {
	View() *meta.View
	Refresh(ctx context.Context) (*meta.View, error)
}

// Controller authorizes, admits and audits the requests of clients. It is safe for concurrent use.
type Controller struct {
	cluster     Cluster
	router      *route.Router
	maxWait     time.Duration
	audit       auditLog
	lastRefresh atomic.Int64 // Unix nanoseconds of the last metadata refresh by recheckAfterRefresh

	// Each gate limits the number of concurrent requests of one kind.
	pipeGate   *memory.Gate // requests of pipes, each of which decodes to at most 32 MiB
	listGate   *memory.Gate // transfers of user or database lists
	changeGate *memory.Gate // audited statements, so that no account fills the mnode's queue of schema changes
}

// New returns a Controller that writes its audit records to log. maxWait bounds the wait in
// EnterAudited.
func New(cluster Cluster, router *route.Router, maxWait time.Duration, log *slog.Logger) *Controller {
	return &Controller{
		cluster: cluster, router: router, maxWait: maxWait, audit: auditLog{log: log, buckets: map[string]rate.Bucket{}},
		pipeGate: memory.NewGate(16), listGate: memory.NewGate(2), changeGate: memory.NewGate(64),
	}
}

// AdmitChange waits until the account may run q, if q is an audited change. Other statements, and
// those of root, do not wait. The caller must call done after AuditStatement.
func (c *Controller) AdmitChange(ctx context.Context, s Session, q sql.Statement) (done func(), err error) {
	if sql.PropertiesOf(q).Effect != sql.Audited || c.UserOf(s).IsRoot() {
		return func() {}, nil
	}
	leave, err := Enter(ctx, c.changeGate, s, 1, "schema changes or deletions")
	if err != nil {
		return nil, err
	}
	release, err := c.awaitAudit(ctx, s, auditBytes(q.String(), uniqueNames(objectsOf(s, q))))
	if err != nil {
		leave()
		return nil, err
	}
	return func() {
		release()
		leave()
	}, nil
}

// Enter waits until g admits a request of the session's account. The caller must call leave when it
// is done. A timeout becomes an error with errcode.Busy, which means that nothing was run and
// that the client may retry. description names the gate's work in that error, as in "queries". The
// text starts with "Sync write stall" even for a query, because that is TDengine's text for the
// code.
func Enter(ctx context.Context, g *memory.Gate, s Session, cost int64, description string) (leave func(), err error) {
	if leave, err = g.Enter(ctx, s.Account(), cost); errors.Is(err, outcome.ErrWaitTimeout) {
		err = &sql.Error{
			Code: errcode.Busy,
			Text: "Sync write stall: the host or the account has too many " + description + " in progress: try again",
		}
	}
	return leave, err
}

// WithGate calls run while it holds one unit of g. description is as for Enter.
func WithGate(ctx context.Context, g *memory.Gate, s Session, description string, run func() error) error {
	leave, err := Enter(ctx, g, s, 1, description)
	if err != nil {
		return err
	}
	defer leave()
	return run()
}

// awaitAudit waits until the account of s may add bytes to the audit log. Root never waits.
// The bytes stay reserved until release is called, so concurrent statements cannot exceed the rate.
func (c *Controller) awaitAudit(ctx context.Context, s Session, bytes int) (release func(), err error) {
	release = func() { c.audit.charge(s.User, -bytes) }
	wait := c.audit.charge(s.User, bytes)
	if wait <= 0 || c.UserOf(s).IsRoot() {
		return release, nil
	}
	select {
	case <-time.After(wait):
		return release, nil
	case <-ctx.Done():
		release()
		return nil, &sql.Error{
			Code: errcode.Busy,
			Text: "Sync write stall: the account makes changes faster than the audit log allows: try again later",
		}
	}
}

// EnterAudited enters a gate for a request whose audit records are counted only as it runs. It
// returns once the account is in the gate and within its audit rate, and never waits for the
// rate while it occupies the gate. It waits for at most the maxWait given to New.
func (c *Controller) EnterAudited(ctx context.Context, g *memory.Gate, s Session, description string) (leave func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, c.maxWait, outcome.ErrWaitTimeout)
	defer cancel()
	for {
		if leave, err = Enter(ctx, g, s, 1, description); err != nil || c.audit.charge(s.User, 0) <= 0 || c.UserOf(s).IsRoot() {
			return leave, err
		}
		leave()
		if _, err := c.awaitAudit(ctx, s, 0); err != nil {
			return nil, err
		}
	}
}

// AdmitPipe waits until a request of a pipe may be unpacked. The caller must call leave when it is done.
func (c *Controller) AdmitPipe(ctx context.Context, s Session) (leave func(), err error) {
	return c.EnterAudited(ctx, c.pipeGate, s, "pipe requests")
}

// AdmitList waits until a list of users or databases may be decoded, which can take 50 times its
// length in memory. The caller must call leave when it is done.
func (c *Controller) AdmitList(ctx context.Context, s Session) (leave func(), err error) {
	return c.EnterAudited(ctx, c.listGate, s, "transfers of user or database lists")
}
