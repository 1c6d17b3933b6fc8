package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// Config is fixed after New.
type Config struct {
	DataDir     string        // holds the record, mnode/ and vnode/
	EnrolKey    peer.Secret   // proved to an arbitrator that does not know the cluster, and by it; zero: none
	EndPoint    string        // own, as others dial it: fqdn:serverPort
	URL         string        // own, as clients dial it: http://fqdn:httpPort
	FirstEP     string        // who is asked first; equal to EndPoint on the first host
	SecondEP    string        // who is asked next, empty for none
	Arbitrator  string        // end point, empty for none
	NumOfMnodes int           // wanted replicas of the metadata; default 3
	Interval    time.Duration // of status reports; default 1 s
	// OfflineThreshold is how long a host may be away before it is removed, if
	// its replicas have another place; zero: for ever.
	OfflineThreshold time.Duration
	JoinKey          peer.Secret // hosts that have the same one let each other in; zero: none
	NewCluster       bool        // bootstrap a cluster although the arbitrator is silent or knows one
	Version          string      // shown
	Cores            int         // shown
	// Copy says why a directory is refused as an old copy (R42); nil: it is not.
	// Lineages.Copy is one. Nil: nobody is.
	Copy func(u id.UUID) error
	// FillReport sets the fields of a report that describe the machine: its disk, Room,
	// Quota, Scrub and Findings. It must not block. If it is nil, they stay zero.
	FillReport func(r *mnode.Report)
	// Balance is what this host's configuration says of balancing.
	Balance mnode.BalanceConfig
	// Told is which alarms this host has told people of as the mnode master; nil: nobody
	// is ever told.
	Told  func() []alarm.Told
	Hints Hints // nil: there are none
	// Now is the time of stamps; nil: this host's wall clock.
	Now func() time.Time
	// Settings are the configuration keys that must be equal on all hosts.
	Settings map[string]string
}

// Check reports everything that is wrong with c.
func (c Config) Check() error {
	var errs []error
	if c.DataDir == "" {
		errs = append(errs, errors.New("host: no data directory"))
	}
	if c.EndPoint == "" || c.FirstEP == "" {
		errs = append(errs, errors.New("host: no end point, or no firstEp"))
	}
	if c.NumOfMnodes < 1 || c.NumOfMnodes > 3 {
		errs = append(errs, fmt.Errorf("host: numOfMnodes %d, want 1 to 3", c.NumOfMnodes))
	}
	if c.Interval <= 0 {
		errs = append(errs, fmt.Errorf("host: status interval %v, want more than 0", c.Interval))
	}
	return errors.Join(errs...)
}

// Net is what a host needs of the network. *peer.Net is one.
type Net interface {
	Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error)
	CallAddr(ctx context.Context, addr string, admission peer.Secret, method string, req []byte) ([]byte, error)
	Handle(method string, h peer.Handler)
	HandleAll(method string, h peer.OpenHandler)
	SetIdentity(self peer.Identity)
	SetPeers(peers []peer.Peer)
	Links() []peer.Link
}

// Groups is what a host needs of the replicated logs. *consensus.Host is one.
type Groups interface {
	Stored() ([]consensus.Stored, error)
	Attach(ctx context.Context, g id.Group, sm consensus.StateMachine) error
	Create(ctx context.Context, spec consensus.GroupSpec, sm consensus.StateMachine) error
	Form(ctx context.Context, g id.Group) error
	Drop(ctx context.Context, g id.Group) error
	Propose(ctx context.Context, g id.Group, data []byte) (any, error)
	Read(ctx context.Context, g id.Group) error
	ChangeMembers(ctx context.Context, g id.Group, c consensus.Change) error
	Transfer(ctx context.Context, g id.Group, to id.Replica) error
	Enroll(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error
	Retire(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error
	RollCall(ctx context.Context) (core.Roll, error)
	Status(g id.Group) (consensus.Status, bool)
	Statuses() []consensus.Status
	Changed() <-chan struct{}
	History() consensus.History
	DataHosts(n int)
}

// Shard is the state machine of one replica of a database's shard. A
// *vnode.Vnode is one.
type Shard interface {
	consensus.StateMachine
	// Run works for the replica until ctx ends or it is closed.
	Run(ctx context.Context) error
	// Counts returns how many tables and super tables it holds, cheaply.
	Counts() (tables, stables int)
	// Size returns the bytes that it stores, and those of all entries that it has applied.
	Size() (stored, applied uint64)
	// Abandon says that it is about to be removed: Close need not save anything.
	Abandon()
}

// Spec says which shard to open.
type Spec struct {
	Dir        string
	Group      id.Group
	Cluster    id.Cluster
	Options    mnode.Options
	Checkpoint id.Index // durable here as the log says; zero for a new one
}

// Host is this host's part in the cluster. Its exported methods may be called
// by any goroutine once Run has been started; those that only look never wait.
//
// Lock order: each lock alone; nothing foreign is called with one held.
type Host struct {
	cfg    Config
	record *Record
	net    Net
	groups Groups
	open   func(Spec) (Shard, error)
	log    *slog.Logger

	// What this host is.
	readiness readiness
	replicas  replicas
	done      atomic.Uint64                      // View.Index that the replicas are equal to
	meters    atomic.Pointer[map[id.Group]meter] // written by measure
	shipped   sync.Map                           // mnode.Shipped by id.Group

	// What it has heard last.
	view         atomic.Pointer[mnode.View]                    // the newest that this host has
	told         atomic.Pointer[told]                          // the master's last answer
	toldByOther  atomic.Pointer[told]                          // the last of these that was not its own
	asked        atomic.Pointer[error]                         // what came of asking the arbitrator, as a guest
	others       atomic.Pointer[[]string]                      // where the arbitrator has seen other members
	seeds        atomic.Pointer[[]peer.Peer]                   // the members at firstEp and secondEp; dialled while there is no View
	probed       atomic.Pointer[map[probeTarget]mnode.Unready] // why nobody reports from an end point
	unknownHosts recent[string, UnknownHost]                   // answers from firstEp and secondEp that named another cluster
	claims       recent[netip.Addr, netip.Addr]                // addresses of callers that claimed to be in another cluster

	// What it carries to masters, and does for others.
	sequence atomic.Uint64 // of this host's requests to the mnode
	handlers handlers
	flights  flights

	workers       *errgroup.Group // set by Run, which waits for them
	wakeReconcile loop.Bell
	wakeReport    loop.Bell
	started       chan struct{} // closed once this host is a member and its replicas run

	adopting    sync.Mutex // held to compare and replace view
	viewChanged loop.Signal
}

// told is what the mnode master last said, and when.
type told struct {
	answer mnode.Answer
	at     time.Time
}

// New makes a host and registers its calls with net, which must not run yet.
func New(cfg Config, record *Record, net Net, groups Groups, open func(Spec) (Shard, error), log *slog.Logger) (*Host, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	v, err := loadView(cfg.DataDir)
	if err != nil {
		log.Warn("cached view is unusable; it will be fetched from another member", "err", err)
	}
	h := &Host{
		cfg: cfg, record: record, net: net, groups: groups, open: open, log: log,
		wakeReconcile: loop.NewBell(), wakeReport: loop.NewBell(), started: make(chan struct{}),
	}
	h.view.Store(v)
	h.meters.Store(new(map[id.Group]meter))
	h.readiness.step(func(Readiness) Readiness { return h.firstReadiness() })
	h.handlers.init()
	h.flights.init()
	h.sequence.Store(0)
	h.registerCalls()
	return h, nil
}

// worker is something that runs as long as the host does.
type worker func(ctx context.Context) error

// Run makes this host a member, starts its replicas and keeps them as the mnode
// says until ctx ends. It returns early only if the host can't be what it is
// told to be. The network and the groups must be running.
func (h *Host) Run(ctx context.Context) error {
	h.applyPeers(h.View())
	if err := h.enter(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	h.workers, ctx = errgroup.WithContext(ctx)
	h.begin(ctx, h.serve)
	return h.workers.Wait()
}

// serve starts what this host holds and then follows the cluster's record.
func (h *Host) serve(ctx context.Context) error {
	if err := h.attachStored(ctx); err != nil {
		return err
	}
	workers := []worker{
		h.reconcileLoop,
		h.reportLoop,
		h.measure,
		h.findLeaders,
		h.locateLostMembers,
		h.watchUnknownHosts,
		h.probeAbsent,
		func(ctx context.Context) error { return h.flights.watch(ctx, h.groups) },
	}
	if h.record.Identity().Bootstrapping {
		workers = append(workers, h.finishBootstrap)
	} else {
		workers = append(workers, h.fetchView)
	}
	for _, w := range workers {
		h.begin(ctx, w)
	}
	h.readiness.step(func(r Readiness) Readiness { return r.runs().recorded(h.View()) })
	close(h.started)
	return nil
}

// begin starts a worker. The caller must be Run or another worker, so that Run cannot
// have returned, and ctx must be the context of the workers.
func (h *Host) begin(ctx context.Context, w worker) {
	h.workers.Go(func() error { return w(ctx) })
}

// follow adopts what this host's own replica of the metadata applies.
func (h *Host) follow(ctx context.Context, m *mnode.Mnode) error {
	for {
		changed := m.Watch()
		h.adopt(m.View())
		h.wakeReport.Ring()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// View returns the newest metadata that this host has. It costs nothing.
func (h *Host) View() *mnode.View { return h.view.Load() }

// adopt takes a View if it is newer than the one at hand.
func (h *Host) adopt(v *mnode.View) {
	h.adopting.Lock()
	newer := v != nil && v.After(h.view.Load())
	if newer {
		h.view.Store(v)
	}
	h.adopting.Unlock()
	if newer {
		h.viewChanged.Notify()
		h.readiness.step(func(r Readiness) Readiness { return r.recorded(v) })
		h.wakeReconcile.Ring()
	}
}

// Watch returns a channel that is closed at the next newer View.
func (h *Host) Watch() <-chan struct{} { return h.viewChanged.Watch() }

// Started is closed once this host is a member of a cluster and its replicas
// run.
func (h *Host) Started() <-chan struct{} { return h.started }

// Shard returns this host's replica of a group, if it runs.
func (h *Host) Shard(g id.Group) (Shard, bool) {
	r := h.replicas.get(g)
	return r.open.shard, r.state == stateRunning && r.open.shard != nil
}

// UpToDate reports whether this host's replica of a group has what was committed until
// about a second ago.
func (h *Host) UpToDate(g id.Group) bool {
	const underWay = 1024 // entries that are applied at once
	s, ok := h.groups.Status(g)
	return ok && (s.Role == consensus.RoleMaster || s.Role == consensus.RoleSlave) && s.Commit <= s.Applied+underWay
}

// Shards returns all replicas of vgroups that run on this host.
func (h *Host) Shards() map[id.Group]Shard {
	out := map[id.Group]Shard{}
	for _, r := range h.replicas.list() {
		if r.state == stateRunning && r.open.shard != nil {
			out[r.Group] = r.open.shard
		}
	}
	return out
}

// Boot is the number of this start, unique among all starts of all hosts.
func (h *Host) Boot() uint64 { return h.record.Boot() }

// Self is this host's directory.
func (h *Host) Self() id.UUID { return h.record.Identity().UUID }

// Dnode is this host's number, zero until it is a member.
func (h *Host) Dnode() id.Host { return h.record.Identity().Dnode }
