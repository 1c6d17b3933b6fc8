package vnode

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// machineConfig holds the settings that Apply depends on. They must be equal on all replicas of a group.
type machineConfig struct {
	Group   id.Group
	Cluster id.Cluster // the origin of tables that record no other
	retention
}

// machine is the replicated state machine of a vgroup: a View, and the means to change it. One
// goroutine at a time may call Apply, which owns the fields below.
type machine struct {
	View
	log      *slog.Logger
	editor   catalogEditor
	executed []executed
	owners   seriesOwners
	openedAt id.Index // last entry that the store held when it was opened; Apply skips entries up to it

	// Scratch memory:
	tails  packer
	sizer  blockDecoder
	single []singleRow
}

// loadMachine returns the State that a newly opened store holds. start is the index of the snapshot that
// the store was created from, or zero. The caller runs and closes the store.
func loadMachine(cfg machineConfig, from *store.Store, start id.Index, log *slog.Logger) (*machine, error) {
	s := &machine{View: View{cfg: cfg, store: from, dedup: newDedupWindow()}, log: log}
	if err := s.load(from.Records(), start); err != nil {
		return nil, err
	}
	return s, nil
}

// View is read-only access to a State. It is safe for concurrent use, also during Apply.
//
// A View follows the log, so two calls may see different entries. Each call that returns rows, or
// combines tables with records, holds the store's lock and sees exactly one entry.
type View struct {
	cfg   machineConfig
	store *store.Store

	// Written by Apply, and safe to read without the store's lock:
	catalog        *catalog
	catalogChanges atomic.Uint64 // counts the calls of Apply that have changed the catalog
	dedup          *dedupWindow
	split          atomic.Pointer[splitState]
	applied        atomic.Pointer[position]
	pipesView      atomic.Pointer[pipeStateView]

	// Guarded by the store's lock:
	changes changes
	pipes   pipeState
}

// Config returns the settings that the state was loaded with.
func (s *View) Config() machineConfig { return s.cfg }

// Catalog returns the tables. Apply changes them concurrently.
func (s *View) Catalog() *catalog { return s.catalog }

// dedupFrom returns the first entry whose statement IDs have not expired at the time now.
func (s *View) dedupFrom(now hlc.Timestamp) id.Index { return s.dedup.From(now) }

// DedupLen returns the number of statement IDs in memory.
func (s *View) DedupLen() int { return s.dedup.Len() }

// Pipes returns the state of the outgoing pipes. It never blocks. The caller must not modify the result.
func (s *View) Pipes() *pipeStateView { return s.pipesView.Load() }

// canShip reports whether a pipe has a retention pin and needs no resync after the given entry. It also
// returns the last entry that may have data for a pipe. Unlike Pipes, it waits for a running Apply,
// so the answer covers every change that the caller has seen in the catalog.
func (s *View) canShip(pipe uint64, after id.Index) (last id.Index, ok bool) {
	s.store.Lock()
	defer s.store.Unlock()
	return s.pipes.changed, after >= s.pipes.resyncBefore && s.pipes.pinOf(pipe) != nil
}

// tableTombstone returns the shared drops of an identity.
func (s *View) tableTombstone(ident identity) tableTombstone {
	s.store.Lock()
	defer s.store.Unlock()
	return s.tableTombstoneLocked(ident)
}

// sharedDropsOf returns the wanted records of the shared drops of a name. wanted must not call the View.
func (s *View) sharedDropsOf(name string, wanted func(dropRecord) bool) []dropRecord {
	s.store.Lock()
	defer s.store.Unlock()
	return s.pipes.sharedDrops(s.store.Records(), dropsOf(name), wanted)
}

// openTables opens all rows of the visible tables among ids. The caller closes the store.View.
func (s *View) openTables(ids []objectID) (map[objectID]*Table, *store.View) {
	s.store.Lock()
	defer s.store.Unlock()
	return s.openTablesLocked(ids, store.Always)
}

func (s *View) openTablesLocked(ids []objectID, span store.Span) (map[objectID]*Table, *store.View) {
	tables := map[objectID]*Table{}
	for _, of := range ids {
		if t := s.catalog.tableOf(of); t != nil {
			tables[of] = t
		}
	}
	return tables, s.store.View(seriesOf(s.store.Records(), slices.Collect(maps.Values(tables))), span)
}

// Page is a part of the catalog with its rows, as of one log entry.
type Page struct {
	IDs    []objectID          // of tables and super tables, live or in the trash; ascending
	Tables map[objectID]*Table // the visible tables among them
	Span   Range               // the requested range, without expired timestamps
	Rows   *store.View         // the caller closes it
}

// openPage opens up to limit objects from the ID first on, leaving out those created after the entry upTo.
func (s *View) openPage(first objectID, limit int, upTo id.Index, span Range) (p Page) {
	s.store.Lock()
	defer s.store.Unlock()
	_ = s.store.Records().WalkFrom(objectKey(keyObject, first), []byte{keyObject}, func(key, _ []byte) error { // the only error is errStop
		d := unpack.Checked(key[1:])
		of := objectID(d.BigUint64())
		if len(p.IDs) == limit || dedup.Position(of).Index() > upTo {
			return errStop
		}
		p.IDs = append(p.IDs, of)
		return nil
	})
	p.Span = s.cfg.visibleRange(s.position(), span)
	p.Tables, p.Rows = s.openTablesLocked(p.IDs, store.Span(p.Span))
	return p
}

// planStable returns the next step for merging a delivered super table, or a *ConflictError.
func (s *View) planStable(in *definition) (stablePlan, error) {
	s.store.Lock()
	defer s.store.Unlock()
	return s.planStableLocked(in)
}

// planTable returns the next step for merging a delivered table. It fails with a *ConflictError or ErrTooLarge.
func (s *View) planTable(in *tableState) (tablePlan, error) {
	s.store.Lock()
	defer s.store.Unlock()
	return s.planTableLocked(in, s.position())
}

// stopTracking ends the tracking of changes that SplitSnapshot has started.
func (s *View) stopTracking() {
	s.store.Lock()
	defer s.store.Unlock()
	s.changes = nil
}

// items lists all tables and super tables, live or in the trash, in no particular order.
func (s *View) items() []item {
	s.store.Lock()
	defer s.store.Unlock()
	return s.catalog.items()
}

// admitsSplitBatch reports whether this successor would now accept a batch with the fencing token t.
func (s *View) admitsSplitBatch(t fencingToken) bool { return s.split.Load().admits(t) }

// View returns read-only access to the current state, and keeps the state open until release is
// called. It returns ErrClosed after Close. Long reads must use WithView.
func (v *Vnode) View() (view *View, release func(), err error) {
	s, err := v.enter()
	if err != nil {
		return nil, nil, err
	}
	return &s.View, s.leave, nil
}

// WithView calls use with read-only access to the current state. The context that it passes also ends
// when the state is replaced (ErrReplaced) or closed (ErrClosed).
func (v *Vnode) WithView(ctx context.Context, use func(context.Context, *View) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error { return use(ctx, &s.View) })
}

// Superseded reports whether Supersede was called.
func (v *Vnode) Superseded() bool { return v.superseded.Load() }

// NextSplitSequence returns the sequence number for the next batch of a split. It increases across
// all Shippers of this replica.
func (v *Vnode) NextSplitSequence() uint64 { return v.splitSequence.Add(1) }

// CheckLeader returns a *consensus.NotLeaderError unless this host is the leader.
func (v *Vnode) CheckLeader() error { return v.batcher.notLeader() }

// Now returns the wall clock of this host.
func (v *Vnode) Now() time.Time { return v.now() }

// Source is the replica that a pipe reads. *vnode.Vnode implements it, and documents the methods.
type Source interface {
	View() (view *View, release func(), err error)
	WithRepair(ctx context.Context, read func(context.Context, *View) error) error
}

// Leader is the replica that receives a delivery. *vnode.Vnode implements it, and documents the methods.
type Leader interface {
	WithView(ctx context.Context, use func(context.Context, *View) error) error
	WithRepair(ctx context.Context, read func(context.Context, *View) error) error

	// These propose statements.
	Propose(ctx context.Context, kind opKind, body []byte) (outcome, error)
	ShareRemovals(ctx context.Context, piped bool) error

	// These decide whether the leader admits a write. They do not change the replicated state.
	CheckLeader() error
	Superseded() bool
	AdmitBatch(payload []byte, owns func(table string) bool) (*pipeBatch, error)
	CheckSpace(op Op) error
	ReserveCatalog(bytes int64, allGroups bool) (release func(), err error)
	Oldest(in time.Duration) int64
	Now() time.Time
}

// splitSource is the replica that a Shipper copies. *vnode.Vnode implements it, and documents the methods.
type splitSource interface {
	View() (view *View, release func(), err error)
	WithView(ctx context.Context, use func(context.Context, *View) error) error
	ReadIgnoringSeal(ctx context.Context) error
	Group() id.Group
	LeaderTerm() id.Term
	NextSplitSequence() uint64
}

// splitTarget is the leader of a successor. *vnode.Vnode implements it, and documents the methods.
type splitTarget interface {
	View() (view *View, release func(), err error)
	Propose(ctx context.Context, kind opKind, body []byte) (outcome, error)
	ReadIgnoringSeal(ctx context.Context) error
	CheckLeader() error
}
