package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

var _ consensus.StateMachine = (*Vnode)(nil)

// Replicator is what a replica needs of the consensus host.
type Replicator interface {
	// Propose appends data to the group's log and returns what Apply returned
	// for it on this host, once it is committed and applied here.
	Propose(ctx context.Context, group id.Group, data []byte) (any, error)
	// Read returns once this host has applied everything that was
	// acknowledged before the call.
	Read(ctx context.Context, group id.Group) error
}

// Config says what a replica is. It is fixed after Open.
type Config struct {
	Dir       string        // of this replica alone; dropping the replica is removing it
	Group     id.Group      // whose log it applies
	Cluster   id.Cluster    // its first origin
	Precision sql.Precision // unit of all timestamps; default milliseconds
	// Keep is how long rows are kept until the log says otherwise (SetKeep): older ones are
	// refused, and go away. It is the same for all replicas, for ever. Default 3650 days.
	Keep time.Duration
	// MaxFuture is how far ahead of the wall clock Write accepts timestamps. Zero means
	// no limit. It does not apply to rows that arrive through a pipe.
	MaxFuture time.Duration
	// QueueBytes bounds the statements that wait to be proposed; more are
	// refused with consensus.ErrBusy. Default 64 MiB.
	QueueBytes int
	// Room says why there is no room on the disk for more of a copy, nil if
	// there is. It is asked for every piece. Nil: there always is.
	Room func() error
	// RoomForRows says why the group is to take no rows and no new tables: an ErrNoRoom. It is
	// asked for each such statement, and must not wait. Nil: there always is room.
	RoomForRows func() error
	// ReserveCatalog reserves catalog memory on all replicas of this vgroup, or of all vgroups of
	// its database, until release is called. It fails with an ErrCatalogFull, and must not wait.
	// Nil means no limit.
	ReserveCatalog func(bytes int64, allGroups bool) (release func(), err error)
	// Disk is shared by the replicas of a host. Nil: one without an end.
	Disk *store.Disk
	// Peers is the other replicas, from which rows are fetched that the disk has lost. Nil: none.
	Peers func() []Peer
	// TrustedTime is the clock for HLC timestamps and KEEP, which must not follow an
	// unconfirmed jump ahead. Nil: the wall clock that is passed to Open.
	TrustedTime func() time.Time
	// ClockConfirmed, if set, reports whether the operator has just confirmed TrustedTime.
	ClockConfirmed func() bool
	// Origin is that of what is written here now. It must not wait. Nil: Cluster.
	Origin func() id.Cluster
}

// DefaultKeep is how long rows are kept unless the database says otherwise.
const DefaultKeep = 3650 * 24 * time.Hour

// Check joins everything that is wrong with c.
func (c Config) Check() error {
	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("no directory"))
	}
	if c.Group == 0 || c.Cluster == 0 {
		errs = append(errs, fmt.Errorf("group %d of cluster %d: both are needed", c.Group, c.Cluster))
	}
	if c.Precision > sql.Nanosecond {
		errs = append(errs, fmt.Errorf("bad precision %s", c.Precision))
	}
	if c.Keep < 0 || c.QueueBytes < 0 {
		errs = append(errs, fmt.Errorf("keep %s, queue of %d bytes: negative", c.Keep, c.QueueBytes))
	}
	return errors.Join(errs...)
}

// Vnode is one replica of one shard. Its owner calls Run beside the consensus
// host that applies its log, and Close (or lets the host do so) when that has
// stopped.
//
// What it holds is its state. A copy of another replica's (Receive, Install)
// takes the place of the old one as a whole: a reader goes on with the one that
// it began with until that ends, and fails then.
//
// Lock order: that of the store first; no other lock below it is held while another is taken.
type Vnode struct {
	cfg     Config
	rep     Replicator
	now     func() time.Time
	log     *slog.Logger
	batcher *batcher
	dirs    *stateDirs
	skips   map[id.Index]bool // entries that Apply skips; fixed after Open

	current      atomic.Pointer[state] // replaced by Install
	appliedBytes atomic.Uint64         // written by Apply

	leads      atomic.Uint64 // the term; zero: it does not
	shipments  atomic.Uint64 // counts those of all Shippers
	superseded atomic.Bool
	steady     steadyClock // owned by the caller of Age
	abandoned  atomic.Bool

	stop    context.CancelFunc // ends what runs for this replica
	stopped context.Context
	runs    sync.WaitGroup // Run, which Close waits for
	mu      struct {
		sync.Mutex
		closed bool
		// ended is the states that were replaced and are still open: Run closes
		// them once nobody uses them.
		ended []*state
	}
}

// Open opens the replica in cfg.Dir, making it if there is none. checkpointed
// is what the log of the group says is durable here (consensus.Stored.Checkpoint), zero for
// a new replica: it decides whether a copy that was finished just before the last
// stop has become the state. now is the wall clock of this host.
func Open(cfg Config, checkpointed id.Index, rep Replicator, now func() time.Time, log *slog.Logger) (*Vnode, error) {
	if err := cfg.Check(); err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	cfg.Keep = cmp.Or(cfg.Keep, DefaultKeep)
	cfg.QueueBytes = cmp.Or(cfg.QueueBytes, 64<<20)
	if cfg.Disk == nil {
		cfg.Disk = store.NewDisk(nil)
	}
	if cfg.Peers == nil {
		cfg.Peers = func() []Peer { return nil }
	}
	if cfg.Origin == nil {
		cfg.Origin = func() id.Cluster { return cfg.Cluster }
	}
	log = log.With("group", cfg.Group)
	dirs, start, err := openStateDirs(cfg.Dir, checkpointed)
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	v := &Vnode{cfg: cfg, rep: rep, now: now, log: log, dirs: dirs}
	if v.skips, err = loadSkips(cfg.Dir); err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	first, err := v.openState(dirs.state(start), start)
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	v.current.Store(first)
	v.stopped, v.stop = context.WithCancel(context.Background())
	v.batcher = newBatcher(v)
	return v, nil
}

func (v *Vnode) trustedTime() time.Time {
	if v.cfg.TrustedTime == nil {
		return v.now()
	}
	return v.cfg.TrustedTime()
}

// position is how far the log is applied.
func (v *Vnode) position() position { return v.current.Load().position() }

// Applied returns the index of the last entry that this replica has applied.
func (v *Vnode) Applied() id.Index { return v.position().index }

// Group is the group whose log this replica applies.
func (v *Vnode) Group() id.Group { return v.cfg.Group }

// Precision is the unit of the timestamps.
func (v *Vnode) Precision() sql.Precision { return v.cfg.Precision }

// Run proposes what Write is given and compacts the store, until ctx ends or the
// replica is closed.
func (v *Vnode) Run(ctx context.Context) error {
	v.mu.Lock()
	closed := v.mu.closed
	if !closed {
		v.runs.Add(1)
	}
	v.mu.Unlock()
	if closed {
		return ErrClosed
	}
	defer v.runs.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.stopped, cancel)()
	var workers sync.WaitGroup
	workers.Go(func() { v.batcher.run(ctx) })
	workers.Go(func() { v.runStore(ctx) })
	workers.Go(func() { v.sweepStates(ctx) })
	workers.Wait()
	return context.Cause(ctx)
}

// runStore flushes, compacts and repairs the current state, and the one after it when it is replaced.
func (v *Vnode) runStore(ctx context.Context) {
	for ctx.Err() == nil {
		s, err := v.enter()
		if err != nil {
			return
		}
		during, done := s.during(ctx)
		var beside sync.WaitGroup
		beside.Go(func() { s.runRepairs(during) })
		s.store.Run(during)
		beside.Wait()
		done()
		s.leave()
	}
}

// ReadOn is Read for who goes on with what a Read has begun: a seal does not stop it.
func (v *Vnode) ReadOn(ctx context.Context) error {
	if err := v.rep.Read(ctx, v.cfg.Group); err != nil {
		return fmt.Errorf("read group %d: %w", v.cfg.Group, err)
	}
	return nil
}

// Checkpoint implements consensus.StateMachine. It reports the last flush: the store knows best
// when one is due.
func (v *Vnode) Checkpoint(context.Context) (id.Index, error) {
	index, err := v.current.Load().store.Durable()
	if err == nil {
		err = v.overtake(index)
	}
	if err != nil {
		return 0, fmt.Errorf("checkpoint of group %d: %w", v.cfg.Group, err)
	}
	return index, nil
}

// FlushIf has the state flushed soon, if it needs too much of the log: all behind its last flush.
func (v *Vnode) FlushIf(tooMuch func(after id.Index) bool) {
	s := v.current.Load().store
	if index, err := s.Durable(); err == nil && tooMuch(index) { // Checkpoint reports the error
		s.FlushSoon()
	}
}

// overtake puts copies out of the way that a checkpoint at index has passed: once
// the log has that checkpoint a finished one could be taken for the state.
func (v *Vnode) overtake(index id.Index) error {
	err := v.dirs.overtake(index)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: %w", consensus.ErrDiskFull, err) // the next checkpoint tries again
	}
	return err
}

// LeaderChanged implements consensus.StateMachine.
func (v *Vnode) LeaderChanged(term id.Term, leader id.UUID, self bool) {
	if !self {
		term = 0
	}
	v.leads.Store(uint64(term))
	v.batcher.leaderChanged(leader, self)
}

// Close implements consensus.StateMachine: it stops Run and those who read, and
// closes the store. Close may be called twice.
func (v *Vnode) Close() error {
	v.mu.Lock()
	if v.mu.closed {
		v.mu.Unlock()
		return nil
	}
	v.mu.closed = true
	v.mu.Unlock()
	v.stop()
	v.LeaderChanged(0, id.UUID{}, false)
	last := v.current.Load()
	last.end(ErrClosed)
	v.runs.Wait()
	<-last.idle
	var err error
	if !v.abandoned.Load() { // so that the next start has nothing to replay
		if err = last.store.Flush(context.Background()); store.IsShortage(err) {
			err = nil // the log has it all
		}
	}
	last.close()
	for _, s := range v.mu.ended { // nobody else is left who touches it
		<-s.idle
		s.close()
	}
	return err
}

// Abandon says that the replica is about to be removed: Close flushes nothing.
func (v *Vnode) Abandon() { v.abandoned.Store(true) }

// kept is r without what is no longer kept.
func (c *Config) kept(at position, r Range) Range {
	r = r.whole()
	r.From = max(r.From, c.oldest(at))
	return r
}

// window is how much time a file covers. Files go as a whole, so the disk holds a sixteenth more
// than is kept; and a query over a year meets a few dozen windows.
func (c *Config) window(at position) int64 {
	return max(1, int64(min(c.retain(at)/16, 10*24*time.Hour)/c.Precision.Unit()))
}
