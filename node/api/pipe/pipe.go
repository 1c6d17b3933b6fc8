// Package pipe serves the endpoints through which other clusters replicate into this one.
// It authenticates and authorizes requests, limits their resources, and creates missing
// databases and users. replication.Receiver does the rest.
package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This cluster is the sink, and the caller is the source. A stream of the source first sends a
// handshake, and then batches (deliver). The source may also offer its users (importUsers).
// The handler keeps no state, and authenticates and authorizes every request. See
// docs/internals/pipes.md.

// Host is the interface to the local host.
type Host interface {
	replication.Host
	Refresh(ctx context.Context) (*meta.View, error)
	Exec(ctx context.Context, c command.Command) error
	// URLs returns the value for HandshakeResponse.Hosts. RecordHandshake records a stream that has completed
	// the handshake or is waiting for a dropped database.
	URLs() map[id.Host]string
	RecordHandshake(account string, r replication.HandshakeRequest)
	// RecordDelivery records a delivery that has succeeded, and the size of its compressed body.
	RecordDelivery(r replication.DeliveryRequest, bytes int)
	// RecordRefusal records a request whose retries will also fail.
	RecordRefusal(user string, r pipes.Refusal)
}

// Rights admits and authorizes the requests of an account, and logs its changes. *access.Controller implements it.
type Rights interface {
	AdmitPipe(ctx context.Context, s access.Session) (release func(), err error)
	// AdmitList waits until a list of users may be decoded, which takes much memory.
	AdmitList(ctx context.Context, s access.Session) (release func(), err error)
	AuditChange(s access.Session, action string, objects ...string)
	Allow(ctx context.Context, s access.Session, description fmt.Stringer, needs ...sql.Permission) error
}

type handler struct {
	server  *api.Server
	auth    *api.Authenticator
	rights  Rights
	host    Host
	senders *senders.Table
	log     *slog.Logger
}

// Register registers the pipe endpoints on server.
func Register(server *api.Server, auth *api.Authenticator, rights Rights, host Host, table *senders.Table, log *slog.Logger) {
	h := &handler{server, auth, rights, host, table, log}
	server.Handle(pipes.PathHandshake, h.endpoint(h.handshake))
	server.Handle(pipes.PathDeliver, h.endpoint(h.deliver))
	server.Handle(pipes.PathUsers, h.endpoint(h.importUsers))
}

// method handles an authenticated, decompressed request and returns the response value. wireBytes is the
// size of the body before decompression.
type method func(ctx context.Context, s access.Session, body []byte, wireBytes int) (any, error)

func (h *handler) endpoint(run method) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			w.Header().Set("Allow", http.MethodPost)
			http.Error(w, "method not allowed: use POST", http.StatusMethodNotAllowed)
			return
		}
		response, err := replication.EncodeResponse(h.admit(r, run))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json; charset=utf-8")
		_, _ = w.Write(response) // on failure the source retries
	})
}

// admit authenticates r, reads its body within the host's limits, and calls run.
func (h *handler) admit(r *http.Request, run method) (any, error) {
	ctx := r.Context()
	s, err := h.auth.Authenticate(r)
	if api.IsPostponed(err) {
		return nil, &replication.Failure{Cause: replication.Unavailable, Text: err.Error()}
	}
	if err != nil {
		name, _, _ := r.BasicAuth()
		f := replication.FailureOf(fmt.Errorf("the sink cannot authenticate the pipe's account %.32q: %w", name, err))
		f.Login = true
		address, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for the Unix socket
		h.recordFailure(access.Session{User: name, Address: address}, f, pipes.Refusal{})
		return nil, f
	}

	h.server.AllowThinLink(r, replication.MaxRequestBytes, pipes.MinBytesPerSecond)
	compressed, err := h.server.ReadBodyUpTo(r, s.User, replication.MaxRequestBytes)
	if err != nil {
		return nil, &replication.Failure{Cause: replication.Unavailable, Text: err.Error()}
	}
	defer compressed.Release()

	release, err := h.rights.AdmitPipe(ctx, s)
	if err != nil {
		return nil, &replication.Failure{Cause: replication.Unavailable, Text: err.Error()}
	}
	defer release()

	body, err := replication.Decompress(compressed.Bytes())
	if err != nil {
		return nil, err
	}
	s.Pipe = true
	return run(outcome.WithBlockedWait(ctx, time.Second), s, body, len(compressed.Bytes())) // respond before the source times out
}

// recordFailure records the request that r describes, if err is a refusal.
func (h *handler) recordFailure(s access.Session, err error, r pipes.Refusal) {
	if err == nil {
		return
	}
	r.Address, r.Failure = s.Address, *replication.FailureOf(err)
	if r.Failure.Cause == replication.Refused || r.Failure.Cause == replication.ClockAhead {
		h.host.RecordRefusal(s.User, r)
	}
}

// pipeRequest is a database name that describes a pipe's request in a permission error.
type pipeRequest string

func (database pipeRequest) String() string { return "a pipe into " + string(database) }

// checkReplicate requires that the account has the REPLICATE right, or UPLOAD for a request without
// removals, and that the database does not have the option REPLICATE 0.
func (h *handler) checkReplicate(ctx context.Context, s access.Session, database string, noRemovals bool) error {
	need := sql.Permission{Right: sql.RightReplicate, On: sql.TableName{Database: database}}
	if noRemovals {
		need.Right = sql.RightUpload
	}
	if err := h.rights.Allow(ctx, s, pipeRequest(database), need); err != nil {
		account, _ := h.host.View().User(s.User)
		isSite := slices.ContainsFunc(account.Grants, func(g meta.Grant) bool { return g.Upload })
		if isSite && !noRemovals {
			return fmt.Errorf("user %s has only UPLOAD, and this pipe would also replicate DELETE and DROP into database %s: "+
				"remove it, and create it with tnode pipe start --as-site", s.User, database)
		}
		return err
	}
	if h.host.View().IsChangeLog(database) {
		return fmt.Errorf("database %s is the change log of the sink, which takes no rows from a pipe: "+
			"run ALTER DATABASE %[1]s REPLICATE 0 at the source", database)
	}
	if db, ok := h.host.View().Database(database); ok && db.NoReplicate {
		return fmt.Errorf("database %s has REPLICATE 0 at the sink. "+
			"To keep the two databases separate, also set REPLICATE 0 on the source's; "+
			"to merge them, run ALTER DATABASE %[1]s REPLICATE 1 at the sink", database)
	}
	return nil
}

// handshakeTimeout is shorter than the source's timeout, so that the source receives an error that
// names the vgroup without a leader.
const handshakeTimeout = 4 * time.Second

// handshake handles the handshake of a stream. It creates the database if it is missing.
func (h *handler) handshake(ctx context.Context, s access.Session, body []byte, _ int) (_ any, err error) {
	req, err := replication.DecodeHandshakeRequest(body)
	if err != nil {
		return nil, err
	}
	if !sql.IsPipeInterval(req.Interval) {
		req.Interval = sql.MaxPipeInterval
	}
	defer func() {
		h.recordFailure(s, err, pipes.Refusal{Database: req.Database, Stream: req.Stream, Site: req.NoRemovals, Interval: req.Interval})
	}()

	if err := h.checkClusterID(req.To); err != nil {
		return nil, err
	}
	if req.Stream.Source == h.host.Origin() {
		return nil, errors.New("the sink is the source itself, or was cloned from its disks: specify the hosts of another cluster")
	}

	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, outcome.ErrWaitTimeout)
	defer cancel()
	if _, ok := h.host.View().Database(req.Database); !ok {
		if err := h.createDatabase(ctx, s, &req); err != nil {
			return nil, err
		}
	}
	if err := h.checkReplicate(ctx, s, req.Database, req.NoRemovals); err != nil {
		return nil, err
	}

	resp, err := replication.Receiver{Host: h.host}.Handshake(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := h.admitSource(ctx, s, req, resp); err != nil {
		if !req.New || req.NoRemovals || replication.FailureOf(err).Cause != replication.Refused {
			return nil, err
		}
		return replication.HandshakeResponse{Cluster: resp.Cluster, Hosts: h.host.URLs(), Held: true, Reason: err.Error()}, nil
	}

	h.host.RecordHandshake(s.User, req)
	if !req.NoRemovals { // such a source drops and renames nothing here
		h.recordSchemaOwner(ctx, s, req.Database, req.SchemaOwner)
	}
	h.recordInterval(ctx, s.User, req)
	resp.Hosts = h.host.URLs()
	return resp, nil
}

const restoredAdvice = "database %[1]s holds data restored from a backup at %[2]s, which could replace newer data of the other cluster. " +
	"To keep one cluster's data, on the other one stop writes, and replace the database with an empty one as the help describes. " +
	"To merge both and let the restored values win, at %[2]s: ALTER DATABASE %[1]s REPLICATE 1. " +
	"See tnode help reference/pipes#restored-databases"

// restoredSiteAdvice never suggests dropping the sink's database, which has rows that the source lacks.
const restoredSiteAdvice = "database %[1]s holds data restored from a backup at the source, " +
	"which would replace values that the sink has received since that backup. " +
	"To accept that, run at the source: ALTER DATABASE %[1]s REPLICATE 1. " +
	"To keep those values, see tnode help reference/hub#refill-a-lost-site"

// restoredHubAdvice is its counterpart for a restored sink.
const restoredHubAdvice = "database %s is being restored at the sink. " +
	"If tnode restore has ended there, see tnode help reference/hub#restore-a-hub"

// checkRestored keeps rows from an old backup from replacing newer rows in the other cluster. A
// restored database carries a restore mark, and the handshake fails unless the marks of source and
// sink match. An empty, unmarked sink first inherits the source's mark. A marked one does not: a
// restore may be about to fill it.
func (h *handler) checkRestored(ctx context.Context, s access.Session, req replication.HandshakeRequest, empty bool) error {
	db, _ := h.host.View().Database(req.Database)
	if empty && !db.Restored && !db.Matches(req.Mark) {
		if err := h.host.Exec(ctx, command.InheritRestoreMark{Database: req.Database, RestoreID: req.Mark.RestoreID}); err != nil {
			return fmt.Errorf("inherit the restore mark: %w", err)
		}
		h.rights.AuditChange(s, "pipe: inherit the restore mark", req.Database)
		db, _ = h.host.View().Database(req.Database)
	}
	switch {
	case db.Matches(req.Mark):
		return nil
	case !db.Restored && req.NoRemovals:
		return fmt.Errorf(restoredSiteAdvice, req.SourceDatabase())
	case !db.Restored:
		return fmt.Errorf(restoredAdvice, req.Database, "the source")
	case req.NoRemovals:
		return fmt.Errorf(restoredHubAdvice, req.Database)
	case !req.Mark.Restored:
		return fmt.Errorf(restoredAdvice, req.Database, "the sink")
	}
	return fmt.Errorf(restoredAdvice, req.Database, "both the source and the sink")
}

// recordSchemaOwner records a newer schema owner, the cluster that may drop and rename columns.
// Replication must continue while the mnode has no leader, so a failure is only logged, and the
// next handshake retries.
func (h *handler) recordSchemaOwner(ctx context.Context, s access.Session, database string, owner meta.SchemaOwner) {
	if !owner.Supersedes(h.host.View().SchemaOwner(database)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout/2)
	defer cancel()
	if err := h.host.Exec(ctx, command.SetSchemaOwner{Database: database, Owner: owner}); err != nil {
		h.log.Debug("recording the schema owner failed", "database", database, "err", err)
		return
	}
	h.rights.AuditChange(s, fmt.Sprint("pipe: set schema owner to ", owner), database)
}

// checkClusterID rejects a request for another cluster, which previously had this address. The
// sender treats the error like an unreachable host.
func (h *handler) checkClusterID(to id.Cluster) error {
	if to != 0 && to != h.host.View().Cluster.ID {
		return &replication.Failure{Cause: replication.Unavailable, Text: "the address of a sink host now belongs to a different cluster"}
	}
	return nil
}

// createDatabase handles a handshake for a database that is missing from this host's metadata:
//
//  1. It gives an unauthorized account the same error as for an existing database, so that the
//     account cannot probe for names.
//  2. It refreshes the metadata, in case the database was just created through another host.
//  3. It refuses to recreate a database that was dropped in this cluster.
//  4. It creates the database with the source's options, which requires the CREATEDB right.
func (h *handler) createDatabase(ctx context.Context, s access.Session, req *replication.HandshakeRequest) error {
	name, o := req.Database, req.Options
	view := h.host.View()
	account, _ := view.User(s.User)
	dropped := slices.Contains(view.DroppedNames, name)
	// Only an account that could replicate the dropped database, or that may create a new one,
	// learns that the database is missing.
	if mayKnow := dropped && view.LostReplicate(s.User, name) || !dropped && account.CreateDB; !mayKnow {
		if err := h.checkReplicate(ctx, s, name, req.NoRemovals); err != nil {
			return err
		}
	}

	view, err := h.host.Refresh(ctx)
	if err != nil {
		return err
	}
	if _, ok := view.Database(name); ok {
		return nil
	}
	if slices.Contains(view.DroppedNames, name) {
		h.host.RecordHandshake(s.User, *req) // so that tnode restore can see the waiting stream
		return fmt.Errorf("database %s was dropped at the sink. To replicate it again, UNDROP it at the sink, "+
			"or CREATE it there and run tnode pipe start -i %s --merge %s at the source; "+
			"otherwise run ALTER DATABASE %[3]s REPLICATE 0 at the source", name, req.Pipe, req.SourceDatabase())
	}

	if err := h.rights.Allow(ctx, s, pipeRequest(name), sql.Permission{Right: sql.RightCreateDB}); err != nil {
		return err
	}
	if err := cmp.Or(sql.CheckDatabaseName(name), query.CheckOptions(o)); err != nil {
		return err
	}

	// Adapt the replica count: at least two with an arbitrator, but at most one for each data host. A
	// single replica is marked as implicit unless the source has explicitly chosen it.
	if view.Arbitrator.EndPoint != "" {
		o.Replica = max(o.Replica, 2)
	}
	if o.ImplicitReplica {
		o.Replica = max(o.Replica, view.DefaultReplica())
	}
	o.Replica, o.FirstKeepMinutes = min(o.Replica, view.DataHosts()), 0
	o.ImplicitReplica = o.Replica == 1 && (o.ImplicitReplica || req.Options.Replica > 1)
	if req.NoRemovals { // the source's KEEP would remove the history that this cluster is meant to keep
		o.KeepMinutes = max(o.KeepMinutes, meta.DefaultOptions().KeepMinutes)
	}

	create := command.CreateDatabase{Name: name, Options: o}
	if !account.MayReplicate(name) { // otherwise ownership would grant more rights than the account needs
		create.Owner = s.User
	}
	if view.Level.Has(level.Eighth) {
		create.Sources = lineage(*req)
	}
	switch err = h.host.Exec(ctx, create); {
	case err == nil:
		h.rights.AuditChange(s, "pipe: create database with "+o.String(), name)
	case errors.Is(err, &meta.Error{Code: errcode.DatabaseExists}),
		errors.Is(err, &meta.Error{Code: errcode.Creating}): // by another stream
		_, err = h.host.Refresh(ctx)
	}
	return err
}

// deliver authorizes one batch of a stream and applies it.
func (h *handler) deliver(ctx context.Context, s access.Session, body []byte, wireBytes int) (any, error) {
	ctx = rpc.WithWriter(ctx, h.host.View(), s.User, s.TokenID)
	r, err := replication.DecodeDeliveryRequest(body)
	if err == nil {
		err = h.checkReplicate(ctx, s, r.Database, r.NoRemovals)
	}
	if err != nil {
		return nil, err
	}
	r.Client = replication.Client{User: s.User, Address: s.Address}
	result, err := replication.Receiver{Host: h.host}.Deliver(ctx, r)
	if err != nil {
		h.recordFailure(s, err, pipes.Refusal{Database: r.Database, Stream: r.Stream, Site: r.NoRemovals, Rows: len(r.Payload) > 0})
		return result, err // the source keeps the rows, and raises its own alarm
	}
	h.host.RecordDelivery(r, wireBytes)
	key := s.Sender(r.Database)
	h.senders.Stored(key, result.Stored)
	h.senders.Discarded(key, result.TooOld, "pipe: the rows are older than KEEP of this cluster")
	h.senders.Discarded(key, result.Dropped, "pipe: the table of the rows was dropped")
	h.senders.Discarded(key, result.Partial, "pipe: the rows were stored without a column that was dropped in this cluster")
	return result, nil
}
