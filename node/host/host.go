package host

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/reread"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host/inflight"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/host/watermark"
)

// This file defines the Host, its dependencies and its startup. Run first makes the host a member
// (bootstrap.go, join.go), then opens the stored replicas and starts the workers. One worker,
// reconcileLoop, creates and removes replicas.
//
// A View is an immutable copy of the metadata, which the Raft group called mnode replicates. view.go
// keeps it current. R42 is a rule of docs/internals/quorum.md.

// Config configures a Host. It must not change after New.
type Config struct {
	DataDir    string        // contains the Record, mnode/ and vnode/
	EnrolKey   peer.Secret   // authenticates this cluster and a new arbitrator to each other, unless the View has a key; zero if none
	EndPoint   string        // address that peers dial: fqdn:serverPort
	URL        string        // address that clients dial: http://fqdn:httpPort
	FirstEP    string        // first host to contact; equal to EndPoint on the first host
	SecondEP   string        // second host to contact; may be empty
	Arbitrator string        // endpoints of the arbitrator and its spare (conf.Arbitrators); may be empty
	Interval   time.Duration // interval between status reports; default 1 s
	// NoRootPassword makes a cluster that this host bootstraps start without the default password.
	NoRootPassword bool
	AwaitsRebuild  bool   // see conf.Config.AwaitsRebuild
	NewCluster     bool   // bootstrap even if the arbitrator is unreachable or has a cluster with EndPoint
	Version        string // for display only
	Cores          int    // for display only
	// Stale returns why a directory is rejected as stale (R42), or nil if it is not. It is usually
	// record.Lineages.Stale. If the field is nil, no directory counts as stale.
	Stale func(u id.UUID) error
	// ClockSkew, if not nil, returns the clock of another host minus this host's. See clock.Clock.Skew.
	ClockSkew func(id.Host) time.Duration
	// FillReport sets the fields of a report that describe the machine: its disk, DiskPressure,
	// Quota, Scrub, Findings and the last fields of Health. It must not block. If it is nil, they stay zero.
	FillReport func(r *plan.Report)
	// OnView, if not nil, receives the cached View and each newer one, possibly in several goroutines at once. It must not block.
	OnView func(v *meta.View)
	// Balance holds this host's load balancing settings.
	Balance plan.BalanceConfig
	// ClusterName is the name of a cluster that this host bootstraps. It may be empty.
	ClusterName string
	// Labels is the location of this host according to its configuration.
	Labels meta.Labels
	// Notified returns the alarms for which notifications were sent, for the mnode leader's responses
	// to reports. It may be nil.
	Notified func() []alarm.Notified
	Hints    Hints // unreliable information about other hosts, such as gossip; may be nil
	// Now returns the time for HLC timestamps. If it is nil, the wall clock is used.
	Now func() hlc.Timestamp
	// Settings returns the current values. It must not block.
	Settings func() mnode.Settings
	// File holds the cluster settings in the configuration file, for a cluster that this host bootstraps.
	// If it is nil, a new host serves without waiting for the mnode leader to check its settings.
	File map[string]string
	// Retention returns the least time for which the files of a replaced replica are kept, and whether disk space is too short for that.
	Retention func() (grace time.Duration, diskIsShort bool)
	// ReplaceStaleAfter returns how long a stale directory waits for its successor. Zero means that it gets none.
	ReplaceStaleAfter func() time.Duration
	// Retrier repeats the opening of a replica at the start after a read error. It may be nil.
	Retrier *reread.Retrier
}

// Check returns an error that lists all invalid fields of c, or nil.
func (c Config) Check() error {
	var errs []error
	if c.DataDir == "" {
		errs = append(errs, errors.New("host: no data directory"))
	}
	if c.EndPoint == "" || c.FirstEP == "" {
		errs = append(errs, errors.New("host: endpoint or firstEp is not set"))
	}
	if c.Interval <= 0 {
		errs = append(errs, fmt.Errorf("host: status interval %v, want more than 0", c.Interval))
	}
	return errors.Join(errs...)
}

// Net is the network interface that a Host needs. *peer.Net implements it.
type Net interface {
	Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error)
	CallPinned(ctx context.Context, addr string, pin id.UUID, admission peer.Secret, method string, req []byte) ([]byte, error)
	Lookup(ctx context.Context, addr string, admission peer.Secret, req []byte) (body []byte, by id.UUID, err error)
	CallArbitrator(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error)
	Handle(method string, h peer.Handler)
	HandleAll(method string, h peer.OpenHandler)
	SetIdentity(self peer.Identity)
	SetPeers(peers []peer.Peer)
	Links() []peer.Link
}

// Groups is the interface to the Raft groups that a Host needs. *consensus.Host implements it.
type Groups interface {
	Stored() ([]consensus.Stored, error)
	StoredTerms(g id.Group) (terms.History, error)
	CopyLog(g id.Group, dir string) error
	Attach(ctx context.Context, g id.Group, sm consensus.StateMachine) error
	Detach(ctx context.Context, g id.Group) error
	Create(ctx context.Context, spec consensus.GroupSpec, sm consensus.StateMachine) error
	Form(ctx context.Context, g id.Group) error
	Drop(ctx context.Context, g id.Group) error
	Propose(ctx context.Context, g id.Group, data []byte) (any, error)
	CommitEmpty(ctx context.Context, g id.Group) error
	Read(ctx context.Context, g id.Group) error
	ChangeMembers(ctx context.Context, g id.Group, c consensus.Change) error
	Transfer(ctx context.Context, g id.Group, to id.Replica) error
	Enroll(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error
	Retire(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error
	CheckHealth(ctx context.Context) (core.HealthReport, error)
	Health() core.HostHealth
	Status(g id.Group) (consensus.Status, bool)
	Statuses() []consensus.Status
	Changed() <-chan struct{}
	History() consensus.History
	Place(p consensus.Placement)
	AwaitsPeers() bool
	EndPeerWait(g id.Group)
	Losses() <-chan core.WritesLost
	ThrottleWork(ctx context.Context, workBytes, sentBytes int) error
}

// A Shard is the state machine of one vgroup replica. *vnode.Vnode implements it.
type Shard interface {
	consensus.StateMachine
	// Run does the replica's background work until ctx ends or the replica is closed.
	Run(ctx context.Context) error
	// Counts returns the number of tables and super tables. It must be cheap.
	Counts() (tables, stables int)
	// Size returns the stored bytes, and the total bytes of the applied entries.
	Size() (stored, applied uint64)
	// CommitNoOp commits a log entry that changes no table. It fails unless this host leads.
	CommitNoOp(ctx context.Context) error
	// IsDamaged reports whether one of its files awaits a repair.
	IsDamaged() bool
	// CheckCopy returns an error if the replica is too damaged to be copied. Call it only for a replica that needs the copy.
	CheckCopy() error
	// Scrub reads its files, all of them if from is zero. IsDamaged reports the damage that it finds.
	Scrub(ctx context.Context, from uint64, throttle func(ctx context.Context, file uint64, bytes int) error) error
	// Abandon marks the replica as about to be removed or reopened, so Close need not save anything.
	Abandon()
}

// A Spec describes a shard to open.
type Spec struct {
	Dir        string
	Group      id.Group
	Cluster    id.Cluster
	Options    meta.Options
	Checkpoint id.Index // index up to which the WAL records the state as durable; zero if new
}

// A Host manages this process's cluster membership and replicas. Once Run has started, its
// exported methods are safe for concurrent use, and those that only read local state do not block.
//
// serve starts these workers. Any goroutine may read the fields that they write.
//
//	worker                        task                              writes
//	reconcileLoop                 creates and removes replicas      replicas, reconciledIndex
//	replaceLoop                   gives up stopped replicas         stopped, replaced
//	oldFilesLoop                  removes replaced replicas' files  keptFiles
//	reportLoop                    reports to the mnode leader       lastReply, lastRemoteReply, fetchedReports
//	measure                       samples the replicas' sizes       meters
//	locateHosts                   finds hosts that have moved       memberEndPoints
//	watchForeignHosts             polls firstEp and secondEp        foreignHosts, seeds, successor
//	probeDisconnected             finds why a dnode is offline      probed
//	watchCutLink                  asks the arbitrator about a host  sighting
//	watchClientPorts              probes the others' client ports   closedPorts
//	collectWatermarks             dates the replicas' contents      watermarks
//	findLeaders, watchLeaders     cancel calls to former leaders    inflight, as do the calls themselves
//	finishBootstrap               proposes the first command        record, as does reconcileLoop
//	watchLosses                   saves losses of committed entries record
//	fetchView                     replaces a missing View           view
//
// Several goroutines write view (through adopt), readiness, splits, claims and arbitratorErr.
//
// Lock order: no two locks are held at once, and no external code is called under a lock.
type Host struct {
	cfg    Config
	self   id.UUID        // the UUID of the data directory, which never changes
	record *record.Record // the durable identity and list of replicas
	net    Net
	groups Groups
	open   func(Spec) (Shard, error) // opens the state machine of a vgroup replica
	log    *slog.Logger

	// Local state.
	readiness       readiness // whether this host may serve clients
	replicas        replicas
	reconciledIndex atomic.Uint64                      // View.Index of the last complete reconciliation
	failingSince    atomic.Pointer[time.Time]          // since when creating replicas fails, or nil; written by reconcile
	meters          atomic.Pointer[map[id.Group]meter] // size and write rate of each replica; written by measure
	watermarks      *watermark.Table                   // until when each replica is complete
	splits          sync.Map                           // progress of splits: id.Group to plan.SplitProgress

	stopped  atomic.Pointer[map[replicaKey]stoppedReplica] // the replicas that need to be replaced
	replaced atomic.Pointer[error]                         // the last replacement, until RepairFiles reports it

	keptFiles atomic.Pointer[[]alarm.Finding] // see OldFileFindings

	// The latest information from other machines.
	view            atomic.Pointer[meta.View]                    // the newest View that this host has
	lastReply       atomic.Pointer[reportReply]                  // the mnode leader's last response to a report
	lastRemoteReply atomic.Pointer[reportReply]                  // the last such response from another host
	fetchedReports  atomic.Pointer[[]plan.ReceivedReport]        // the last result of fetchReports
	arbitratorErr   atomic.Pointer[error]                        // result of the last lookup call to the arbitrator
	memberEndPoints atomic.Pointer[[]string]                     // endpoints of other members, from the arbitrator
	seeds           atomic.Pointer[[]peer.Peer]                  // the members at firstEp and secondEp; dialled while there is no View
	successions     sync.Map                                     // id.Host to successionAnswer
	quietUntil      atomic.Pointer[time.Time]                    // see leavesAlertToMaster
	probed          atomic.Pointer[map[probeTarget]plan.Unready] // probe results for disconnected dnodes
	sighting        atomic.Pointer[peer.Sighting]                // the arbitrator's news of the other host of a pair, or nil
	closedPorts     atomic.Pointer[map[id.UUID]string]           // for core.HostHealth.ClosedPorts
	successor       atomic.Pointer[string]                       // the endpoint of a cluster that has replaced this one, or nil
	foreignHosts    ttlMap[string, status.ForeignHost]           // answers from firstEp and secondEp that named another cluster
	claims          ttlMap[netip.Addr, netip.Addr]               // addresses of callers that claimed to be in another cluster

	// Request forwarding.
	sequence atomic.Uint64 // numbers this host's requests to the mnode
	handlers handlers
	inflight inflight.Tracker

	writeCalls sync.Map // the id.UUID of a host to the *rate.Pool of the writes forwarded to it

	workers       *errgroup.Group // set by Run, which waits for them
	wakeReconcile loop.Waker
	wakeReport    loop.Waker
	diverged      chan *consensus.DivergedError // capacity 1; further errors are dropped
	started       chan struct{}                 // closed once this host is a member and its replicas run

	viewMu      sync.Mutex // held to compare and replace view
	viewChanged loop.Signal
}

// New returns a Host and registers its handlers with net, which must not be running yet.
func New(cfg Config, rec *record.Record, net Net, groups Groups, open func(Spec) (Shard, error), log *slog.Logger) (*Host, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	v, err := record.LoadView(cfg.DataDir)
	if err != nil {
		log.Warn("cached view is unusable; it will be fetched from another member", "err", err)
	}
	h := &Host{
		cfg: cfg, self: rec.Identity().UUID, record: rec, net: net, groups: groups, open: open, log: log,
		wakeReconcile: loop.NewWaker(), wakeReport: loop.NewWaker(), started: make(chan struct{}),
		diverged: make(chan *consensus.DivergedError, 1), watermarks: watermark.Open(cfg.DataDir, log),
	}
	h.view.Store(v)
	h.announceView(v)
	h.meters.Store(new(map[id.Group]meter))
	h.readiness.step(func(Readiness) Readiness { return h.initialReadiness() })
	h.handlers.init()
	h.registerCalls()
	return h, nil
}

// worker is a background task of a Host.
type worker func(ctx context.Context) error

// Run bootstraps or joins a cluster if necessary, starts the local replicas and reconciles them
// with the metadata until ctx ends. It returns early only on a fatal error, such as an
// inconsistent configuration. The network and the groups must be running.
func (h *Host) Run(ctx context.Context) error {
	h.applyPeers(h.View())
	if err := h.ensureMember(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	h.workers, ctx = errgroup.WithContext(ctx)
	h.startWorker(ctx, h.serve)
	return h.workers.Wait()
}

// serve opens the stored replicas and starts the background workers.
func (h *Host) serve(ctx context.Context) error {
	if err := h.attachStored(ctx); err != nil {
		return err
	}

	workers := []worker{
		h.reconcileLoop,
		h.replaceLoop,
		h.oldFilesLoop,
		h.reportLoop,
		h.measure,
		h.collectWatermarks,
		h.findLeaders,
		h.locateHosts,
		h.watchForeignHosts,
		h.probeDisconnected,
		h.watchCutLink,
		h.watchClientPorts,
		h.watchLeaders,
		h.endNeedlessWaits,
		h.watchLosses,
	}
	if h.record.Identity().Bootstrapping {
		workers = append(workers, h.finishBootstrap)
	} else {
		workers = append(workers, h.fetchView)
	}
	for _, w := range workers {
		h.startWorker(ctx, w)
	}

	h.readiness.step(Readiness.replicasStarted)
	h.serveWith(h.View())
	close(h.started)
	return nil
}

// startWorker starts a worker. The caller must be Run or another worker, so that Run cannot
// have returned, and ctx must be the context of the workers.
func (h *Host) startWorker(ctx context.Context, w worker) {
	h.workers.Go(func() error { return w(ctx) })
}

// Started returns a channel that is closed once this host is a cluster member and its replicas
// are running.
func (h *Host) Started() <-chan struct{} { return h.started }

// Shard returns this host's replica of vgroup g, and whether it is running.
func (h *Host) Shard(g id.Group) (Shard, bool) {
	r := h.replicas.get(g)
	return r.open.shard, r.state == stateRunning && r.open.shard != nil
}

// UpToDate reports whether this host's replica of g has the entries that were committed up to
// about a second ago.
func (h *Host) UpToDate(g id.Group) bool {
	const maxApplyLag = 1024 // allowance for entries that are about to be applied
	s, ok := h.groups.Status(g)
	return ok && (s.Role == consensus.RoleMaster || s.Role == consensus.RoleSlave) && s.Commit <= s.Applied+maxApplyLag
}

// Shards iterates over the replicas of vgroups that run on this host, in the order of their groups.
func (h *Host) Shards() iter.Seq2[id.Group, Shard] {
	return func(yield func(id.Group, Shard) bool) {
		for _, r := range h.replicas.list() {
			if r.state == stateRunning && r.open.shard != nil && !yield(r.Group, r.open.shard) {
				return
			}
		}
	}
}

// now returns the time of Config.Now.
func (h *Host) now() hlc.Timestamp {
	if h.cfg.Now == nil {
		return hlc.At(time.Now())
	}
	return h.cfg.Now()
}

// Boot returns a random number that identifies this start among all starts of all hosts.
func (h *Host) Boot() uint64 { return h.record.Nonce() }

// Self returns the UUID of this host's data directory.
func (h *Host) Self() id.UUID { return h.self }

// Dnode returns this host's dnode ID, or zero if it is not a member yet.
func (h *Host) Dnode() id.Host { return h.record.Identity().Dnode }
