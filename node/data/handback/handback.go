// Package handback returns the rows that a host has on its disk after a boot, if their leader has lost them (R61 in
// docs/internals/quorum.md).
//
// A replica stores the commit index of an entry with its next write, so the last entries of a log look uncommitted although
// they may have been acknowledged. If the other host's disk has lost them in a power cut, Raft overwrites the only copy. A host
// that has run ever since has lost nothing, so an entry that it lacks was never acknowledged, and is discarded. Otherwise
// nobody can tell, and the rows are stored again: a client whose master lost power was told success, or nothing.
//
// So the host saves those entries in a file before Raft starts. That protects them however the log loses them: to an append, to a
// snapshot, or with the whole replica. Each saved entry then takes one of two paths:
//
//	        the group commits it, or no other voter can have forgotten it
//	saved ──────────────────────────────────────────────────────────────────────▶ removed
//	  │                                                                              ▲
//	  │     the group commits others in its place,                the leaders have   │
//	  │     or the replica has left this host                     stored its rows    │
//	  └─────────────────────────────────────────────▶ extracted ─────────────────────┘
//
// Only inserts are repeated. Any other statement would take effect after those that have followed it, so it is only logged.
// A host that has diverged (R53) commits nothing in the place of its entries, and so hands nothing back.
package handback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Host is the interface that a Service needs from its host.
type Host interface {
	Started() <-chan struct{}
	Self() id.UUID
	View() *meta.View
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
	Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)
}

// Groups is the interface to the host's Raft groups. *consensus.Host implements it.
type Groups interface {
	Status(g id.Group) (consensus.Status, bool)
	Read(ctx context.Context, g id.Group) error
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	DataDir string
	Host    Host
	Groups  Groups
	Log     *slog.Logger
}

// A Service hands back the entries of its own host, and stores those of others.
type Service struct {
	Config

	// Owned by Run, and by SaveUncommitted before it.
	entries []*entry
	unsaved bool // entries differs from the file
	failing bool // the last attempt to write the file has failed

	// sources has a key for each group with entries. Its value is the last replica of that group that the host has opened, or nil.
	// The replica's catalog names the tables of the entries, even after the host has removed the replica.
	sources sync.Map
	// openedAt maps each of those groups to the last HLC timestamp in its state when this process first opened it.
	openedAt sync.Map
}

// An entry is a saved log entry.
type entry struct {
	group    id.Group
	index    id.Index
	term     id.Term
	database string // empty for the mnode, and while it is unknown

	extracted bool
	data      []byte          // until it is extracted; the mnode's entries have none
	rows      []op.LoggedRows // after that, those that no leader has confirmed yet
	omitted   []string        // and the descriptions of its other statements

	// Not saved:
	followsState bool // the log had no earlier entry, so the replica's state has the time for op.Backdate
	failures     int
	inTrash      bool // the last failure was errInTrash
	retryAt      time.Time
}

const (
	pollInterval = 250 * time.Millisecond
	callTimeout  = 30 * time.Second

	// The limits of one request. A leader may need a commit for each block, and must finish within callTimeout.
	maxRequestBlocks = 256
	maxRequestBytes  = 512 << 10
)

var backoff = rate.Backoff{Min: pollInterval, Max: 30 * time.Second}

// Opened must be called with each replica that the host opens. It is safe for concurrent use.
func (s *Service) Opened(g id.Group, v *vnode.Vnode) {
	if _, needed := s.sources.Load(g); needed {
		s.sources.Store(g, v)
		s.openedAt.LoadOrStore(g, v.AppliedHLCTime())
	}
}

// Run hands back the entries, and then waits until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	// Until the stored replicas are open, each of them would look as if it had left this host.
	select {
	case <-s.Host.Started():
	case <-ctx.Done():
		return nil
	}

	for (len(s.entries) > 0 || s.unsaved) && loop.Tick(ctx, pollInterval) == nil {
		s.step(ctx)
	}
	s.sources.Clear()

	<-ctx.Done()
	return nil
}

// step advances each entry as far as it can.
func (s *Service) step(ctx context.Context) {
	for _, e := range s.entries {
		if previous, known := s.openedAt.Load(e.group); known && e.followsState {
			e.data, e.followsState, s.unsaved = op.Backdate(e.data, previous.(hlc.Timestamp)), false, true
		}
	}

	// Save the extracted rows before the calls, which may take long. The next process may no longer have
	// the replica that names their tables.
	s.removeIf(s.settle)
	s.removeIf(func(e *entry) bool { return e.extracted && ctx.Err() == nil && s.trySend(ctx, e) })
}

// removeIf removes the entries for which isDone returns true, and updates the file.
func (s *Service) removeIf(isDone func(*entry) bool) {
	before := len(s.entries)
	s.entries = slices.DeleteFunc(s.entries, isDone)
	s.unsaved = s.unsaved || len(s.entries) < before
	s.save()
}

// settle extracts e once the local log shows that it may be lost. It reports whether e needs nothing more.
func (s *Service) settle(e *entry) (done bool) {
	view := s.Host.View()
	if e.extracted || !describes(view, e.group) {
		return false
	}
	group, _ := view.Group(e.group)
	e.database = cmp.Or(group.Database, e.database)

	status, runs := s.Groups.Status(e.group)
	if status.Terms.Reaches(e.term, e.index) {
		return true
	}

	// After a snapshot, the local history may show neither the entry nor a conflict. The leader then decides.
	conflicts := status.Terms.Compare(terms.History{{Term: e.term, First: e.index, Last: e.index}}) != nil
	// The successor of a stale directory (R62) has the catalog only once its new replica has caught up.
	own, isMember := group.MemberByUUID(s.Host.Self())
	passed := status.Applied >= e.index || conflicts && status.Applied >= status.Commit && isMember && !own.Joining
	hasLeft := !runs && (!slices.ContainsFunc(group.DataMembers(), s.isOwn(view)) || group.State == meta.Dropping)
	if !passed && !hasLeft {
		return false
	}

	s.extract(e)
	return false
}

// isOwn returns a function that reports whether a member is of this host, or of the directory that it has succeeded.
func (s *Service) isOwn(view *meta.View) func(meta.Member) bool {
	self, _ := view.DnodeOf(s.Host.Self())
	return func(m meta.Member) bool { return m.UUID == s.Host.Self() || m.Dnode == self.ID }
}

// describes reports whether view is recent enough to have known g.
func describes(view *meta.View, g id.Group) bool { return view.Cluster.ID != 0 && g < view.NextGroup }

// extract replaces the data of e with its rows.
func (s *Service) extract(e *entry) {
	source, _ := s.sources.Load(e.group)
	v, _ := source.(*vnode.Vnode)
	switch {
	case e.group == id.Mnode:
		e.omitted = []string{"change of the cluster's metadata"}
	case v == nil:
		e.omitted = []string{"entry of a replica that this host could not open"}
	default:
		var err error
		if e.rows, e.omitted, err = v.LoggedRows(e.data); err != nil {
			e.rows, e.omitted = nil, []string{"entry that cannot be decoded: " + err.Error()}
		}
	}
	e.extracted, e.data, s.unsaved = true, nil, true
}

// trySend calls send unless e is in its backoff, and reports whether e is done.
func (s *Service) trySend(ctx context.Context, e *entry) bool {
	if time.Now().Before(e.retryAt) {
		return false
	}

	log := s.Log.With("group", e.group, "index", e.index, "term", e.term, "database", e.database)
	err := s.send(ctx, e, log)
	if err == nil {
		return true
	}

	// This needs no operator. The leader may be changing.
	// The trash can delay it for a day, so that cause is logged even after another one.
	inTrash := errors.Is(err, errInTrash)
	if (e.failures == 0 || inTrash && !e.inTrash) && ctx.Err() == nil {
		log.Info("hand-back of a write from before the boot is delayed; it is kept and retried", "err", err)
	}
	e.inTrash = inTrash
	e.retryAt = time.Now().Add(backoff.Delay(e.failures))
	e.failures++
	return false
}

var errInTrash = errors.New("the database or the table is in the trash")

// send passes the rows of e to the leaders of their tables, and removes those that they confirm.
func (s *Service) send(ctx context.Context, e *entry, log *slog.Logger) error {
	view := s.Host.View()
	if view.InTrash(e.group) { // an UNDROP may follow
		return errInTrash
	}
	db, exists := view.Database(e.database)
	if !exists && e.group != id.Mnode {
		log.Info("write from before the boot discarded: its database was dropped")
		return nil
	}

	// Only the entry's own group can know that it was committed after all.
	if e.group == id.Mnode || slices.Contains(db.Groups, e.group) {
		r, err := s.call(ctx, e.group, request{Index: e.index, Term: e.term})
		if err != nil || r.Committed {
			return err
		}
		if forgotten, err := s.mayBeForgotten(ctx, view, e); err != nil {
			return err
		} else if !forgotten {
			log.Info("write from before the boot discarded: it was never acknowledged")
			return nil
		}
	}
	for _, statement := range e.omitted {
		log.Warn("statement from before the boot was overwritten, and is not repeated; run it again if it is still needed",
			"statement", statement)
	}
	e.omitted = nil

	// A split may have moved the tables to other vgroups.
	byGroup := map[id.Group][]op.LoggedRows{}
	for _, r := range e.rows {
		g := db.Groups[meta.Shard(r.Table, len(db.Groups))]
		byGroup[g] = append(byGroup[g], r)
	}

	e.rows = nil
	var errs []error
	for g, rows := range byGroup {
		rest, err := s.sendRows(ctx, g, e, rows, log)
		e.rows = append(e.rows, rest...)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// mayBeForgotten reports whether another data voter may have acknowledged e, and then lost it. It asks those voters and
// not the leader, which may be this host by now.
func (s *Service) mayBeForgotten(ctx context.Context, view *meta.View, e *entry) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	group, _ := view.Group(e.group)
	others := slices.DeleteFunc(group.DataMembers(), s.isOwn(view))
	if len(others) == 0 || slices.ContainsFunc(others, view.DirectoryLost) {
		return true, nil
	}

	var unanswered error
	for _, m := range others {
		remembers, err := MethodRemembers.Ask(ctx, s.Host.Ask, m.UUID, e.group, e.term)
		if err == nil && !remembers || errors.Is(err, peer.ErrNoMethod) {
			return true, nil
		}
		if err != nil {
			unanswered = fmt.Errorf("ask dnode %d whether it has restarted: %w", m.Dnode, err)
		}
	}
	return false, unanswered
}

// sendRows passes some rows of e to the leader of g. After an error, it returns those that are not confirmed.
func (s *Service) sendRows(ctx context.Context, g id.Group, e *entry, rows []op.LoggedRows, log *slog.Logger) ([]op.LoggedRows, error) {
	var q request
	if g == e.group {
		q.Index = e.index
	}

	var written int64
	var waiting []op.LoggedRows
	for len(rows) > 0 {
		n, bytes := 0, 0
		for n < min(len(rows), maxRequestBlocks) && bytes < maxRequestBytes {
			bytes += len(rows[n].Block)
			n++
		}

		q.Rows = op.AppendLoggedRows(nil, rows[:n])
		r, err := s.call(ctx, g, q)
		if err != nil {
			return append(waiting, rows...), err
		}
		for _, reason := range r.Refused {
			log.Warn("rows from before the boot were overwritten, and cannot be stored again", "reason", reason)
		}
		for i := range n {
			if slices.Contains(r.Waiting, i) {
				waiting = append(waiting, rows[i])
			}
		}
		written += r.Written
		rows = rows[n:]
	}

	if written > 0 || len(waiting) == 0 {
		log.Info("overwritten write from before the boot handed back", "rows", written)
	}
	if len(waiting) > 0 {
		return waiting, errInTrash
	}
	return nil, nil
}

func (s *Service) call(ctx context.Context, g id.Group, r request) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answer, err := Method.Call(ctx, s.Host.Forward, g, r)
	if err != nil {
		return answer, fmt.Errorf("call the master of group %d: %w", g, err)
	}
	return answer, nil
}
