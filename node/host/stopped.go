package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file replaces the local replicas that have stopped (R23 in docs/internals/quorum.md):
//
//  1. replaceLoop has the leader confirm its copy, and runs command.AbandonReplica.
//  2. The member now counts as one whose directory is lost. reconcile has the leader confirm its copy
//     again, and sets the replica's directory aside with the end of its log (setaside.go).
//  3. The mnode adds a member with a new ID on this host, as after the replacement of a host (R23).
//
// Invariant: a replica is given up only while another host has every acknowledged row of its group.
// confirmOtherCopy proves that. After this replica has stopped, a majority confirms another host as the
// leader. A leader has every committed entry (I3), and this one has applied them and knows of no damage.
// The stopped replica is not in that majority. It never votes or acknowledges again under its ID, so what it
// has forgotten cannot matter (R40). I3 does not hold after two masters, so the term histories must agree (R53).

const (
	// replaceCheckInterval is the period of replaceLoop.
	replaceCheckInterval = time.Second
	// replaceDelay is how long a replica must have been stopped. It exceeds reopenCheckInterval, because
	// reopening is cheaper.
	replaceDelay = 5 * time.Second
	// replaceTimeout limits one attempt.
	replaceTimeout = 5 * time.Second
)

// A stoppedReplica is the state of replaceLoop for one replica.
type stoppedReplica struct {
	since    time.Time
	obstacle error // why the last attempt to replace it failed, or nil
}

// replicaKey distinguishes a replica from its successor.
type replicaKey struct {
	group   id.Group
	replica id.Replica
}

func (r *replica) key() replicaKey { return replicaKey{r.Group, r.Replica} }

// replaceLoop replaces the replicas that stay stopped.
func (h *Host) replaceLoop(ctx context.Context) error {
	stopped := map[replicaKey]stoppedReplica{}
	for loop.Tick(ctx, replaceCheckInterval) == nil {
		next := map[replicaKey]stoppedReplica{}
		for _, r := range h.replicas.list() {
			if !h.needsReplacement(r) {
				continue
			}
			s, known := stopped[r.key()]
			if !known {
				s.since = time.Now()
			}
			if time.Since(s.since) >= replaceDelay {
				s.obstacle = h.abandon(ctx, r)
			}
			next[r.key()] = s
		}
		stopped = next
		h.stopped.Store(&next)
	}
	return nil
}

// replacementObstacle returns why r has not been replaced although it is due, or nil.
func (h *Host) replacementObstacle(r *replica) error {
	if stopped := h.stopped.Load(); stopped != nil {
		return (*stopped)[r.key()].obstacle
	}
	return nil
}

// stopCause returns why r has stopped or has failed to open, or nil if it has not.
func (h *Host) stopCause(r *replica) error {
	switch {
	case r.state == stateFaulty && r.openErr != nil:
		return r.openErr
	case r.state == stateFaulty:
		return errors.New(r.fault)
	case r.state == stateRunning:
		s, _ := h.groups.Status(r.Group)
		return s.Faulty
	}
	return nil
}

// needsReplacement reports whether r has stopped for a reason that a new replica would not share.
func (h *Host) needsReplacement(r *replica) bool {
	cause := h.stopCause(r)
	if cause == nil || r.Phase != record.PhaseCreated || h.record.Superseded(r.Entry) {
		return false
	}
	if errno, is := errors.AsType[syscall.Errno](cause); is {
		// Other errors, such as a full disk or a wrong owner, concern the host. reopen.go waits for their end.
		return slices.Contains([]syscall.Errno{syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.EIO, syscall.EBADMSG}, errno)
	}
	_, diverged := errors.AsType[*consensus.DivergedError](cause)
	return !diverged
}

// abandon records in the metadata that r is lost, unless it may have the only copy of a row.
func (h *Host) abandon(ctx context.Context, r *replica) error {
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	v, cause := h.View(), h.stopCause(r)
	if cause == nil || r.isAbandoned(v) { // it has just been reopened, or reconcile is about to remove it
		return nil
	}
	c := command.AbandonReplica{Group: r.Group, Replica: r.Replica, UUID: h.Self()}
	if err := c.Check(v, time.Now()); err != nil { // a rejected command would cost a log entry every second
		return err
	}
	g, _ := v.Group(r.Group)
	if err := h.confirmOtherCopy(ctx, g); err != nil {
		return err
	}
	if err := h.Exec(ctx, c); err != nil {
		return err
	}
	h.log.Warn("replacing stopped replica", "group", r.Group, "replica", r.Replica, "cause", cause)
	h.replaced.Store(new(fmt.Errorf("its replica of vgroup %d is being copied from the master again: %w", r.Group, cause)))
	return nil
}

// isAbandoned reports whether v lists r as a member whose directory is lost.
func (r *replica) isAbandoned(v *meta.View) bool {
	g, _ := v.Group(r.Group)
	return slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Replica == r.Replica && v.DirectoryLost(m) })
}

// confirmOtherCopy returns nil if another host leads g and has every acknowledged row.
func (h *Host) confirmOtherCopy(ctx context.Context, g meta.Group) error {
	leader, theirs, err := h.leaderTerms(ctx, g, h.Self(), methodIntact)
	if err != nil {
		return err
	}
	return h.compareTerms(g.ID, leader, theirs)
}

// serveIntact succeeds if a majority confirms that this host leads g, and its replica has applied all
// committed entries and has no known damage. It returns the encoded term history.
func (h *Host) serveIntact(ctx context.Context, from id.UUID, g id.Group, _ []byte) ([]byte, error) {
	if err := h.groups.Read(ctx, g); err != nil {
		return nil, err
	}
	if shard, ok := h.Shard(g); ok {
		if err := shard.CheckCopy(); err != nil {
			return nil, err
		}
	}

	// The status is up to a tick old. A divergence shows only once it includes the start of this term.
	if s, _ := h.groups.Status(g); !s.Terms.Reaches(s.Term, 1) {
		return nil, &consensus.NotLeaderError{Group: g}
	}
	return h.serveLeads(ctx, from, g, nil)
}

// ownTerms returns the term history of the local replica of g, even if that is not running. It is empty
// if the WAL does not have the replica.
func (h *Host) ownTerms(g id.Group) (terms.History, error) {
	if s, _ := h.groups.Status(g); len(s.Terms) > 0 {
		return s.Terms, nil
	}
	return h.groups.StoredTerms(g)
}
