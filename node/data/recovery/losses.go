package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file estimates how many log entries a recovery loses, so that the operator can decide before
// confirming it. The arbitrator has a replica, or witness, in each group that it votes in, which
// records a log position. Comparing that position with the newest surviving log bounds the loss.
// For example, if that log ends at entry 90 and the witness has entry 100 of the same term, 10 entries
// are lost. The survivors are the hosts that continue after the recovery.
//
// The entry point is Losses. It changes no log and no row, and runs in the goroutine that owns the
// StoppedHost.

// A Loss describes which entries of one group a recovery keeps and which it may lose.
type Loss struct {
	Group         id.Group
	Database      string
	Dropped       bool          // the database is in the trash, according to this host's metadata
	Degrade       bool          // the database has the option DEGRADE, so a single replica may refuse writes
	Dnode         id.Host       // the survivor with the newest log
	CompleteUntil hlc.Timestamp // this host has all writes until then; zero if unknown
	Survival      Survival      // which of the group's replicas survive
	// Counted means that MinLost and MaxLost bound the number of lost entries.
	Counted          bool
	MinLost, MaxLost id.Index
	Reason           string // why the loss could not be counted
}

// Survival classifies what the survivors have of a group.
type Survival uint8

// The values of Survival, from the safest to the least safe.
const (
	Majority    Survival = iota // a majority of the voters, so every committed entry
	Synchronous                 // enough voters that the lost hosts could commit only with the arbitrator
	Minority                    // so few voters that the lost hosts could commit on their own
	Learner                     // only learners, which may lag by any amount
	Unfinished                  // only replicas that were being added or removed
	Absent                      // no replica
	Unlisted                    // a replica of a group whose creation the surviving metadata lacks
)

// witnesses maps each arbitrator that is a member of a surviving group to one addressed message for
// each of its replicas.
func (h *StoppedHost) witnesses() map[id.UUID][]peer.Message {
	list := map[id.UUID][]peer.Message{}
	for _, known := range h.view.Groups {
		g, _, _ := h.newestReplica(known)
		for _, m := range g.Members {
			if m.Witness && !m.UUID.IsZero() {
				list[m.UUID] = append(list[m.UUID], peer.Message{Group: g.Group, To: m.Replica})
			}
		}
	}
	return list
}

// addressOf returns the last known endpoint of arbitrator u, or "".
func (h *StoppedHost) addressOf(u id.UUID) string {
	spare := meta.Arbitrator{EndPoint: h.view.Spare.EndPoint, UUID: h.view.Spare.UUID}
	for _, a := range append([]meta.Arbitrator{h.view.Arbitrator, spare}, h.view.Former...) {
		if a.UUID == u {
			return a.EndPoint
		}
	}
	return ""
}

// witness identifies a replica on an arbitrator.
type witness struct {
	group   id.Group
	replica id.Replica
}

// queryWitnesses sends a message of the given kind to every arbitrator replica and returns the
// responses. The accept function selects them, so that responses to earlier requests are ignored.
// On timeout, it returns the responses so far and ErrNoArbitrator.
func (h *StoppedHost) queryWitnesses(
	ctx context.Context, kind peer.Kind, accept func(peer.Message) bool,
) (map[witness]peer.Message, error) {
	got := map[witness]peer.Message{}
	want := 0
	ctx, cancel := context.WithTimeout(ctx, arbitratorTimeout)
	defer cancel()
	retry := time.NewTicker(retryInterval)
	defer retry.Stop()

	for u, replicas := range h.witnesses() {
		want += len(replicas)
		for len(got) < want {
			var pending []peer.Message
			for _, m := range replicas {
				if _, done := got[witness{m.Group, m.To}]; !done {
					m.Kind, m.Enroll = kind, &peer.Enroll{Witness: u}
					pending = append(pending, m)
				}
			}
			h.net.Send(u, peer.Beats, pending) // resent until it is answered

			select {
			case <-retry.C:
			case f := <-h.frames:
				h.responded[f.from] = true
				for _, m := range f.messages {
					if accept(m) {
						got[witness{m.Group, m.From}] = m
					}
				}
			case <-ctx.Done():
				if err := h.checkNotRefused(u); err != nil {
					return got, err
				}
				return got, fmt.Errorf("%w at %s%s", ErrNoArbitrator, h.addressOf(u), h.linkError(u))
			}
		}
	}
	return got, nil
}

// Losses returns a Loss for every group. If an arbitrator does not respond, it returns the list
// together with ErrNoArbitrator. It fails if several survivors can serve without a recovery.
// Call Connect first.
func (h *StoppedHost) Losses(ctx context.Context) ([]Loss, error) {
	positions, err := h.queryWitnesses(ctx, peer.KindPosition, func(m peer.Message) bool {
		return m.Kind == peer.KindPosition || m.Kind == peer.KindRefusal
	})
	// A group that still serves may have grown since Connect, which would look like a loss.
	if err := h.callOthers(ctx, request{Step: stepInspect}); err != nil {
		return nil, err
	}
	list := h.losses(positions)
	if _, interrupted := h.record.PendingRecovery(); len(h.others()) > 0 && !interrupted && !slices.ContainsFunc(list, Loss.needsRecovery) {
		return nil, errors.New("the reachable hosts can serve without a recovery: start this host, and run tnode status")
	}
	h.addHorizons(list)
	return list, err
}

// MayLose reports whether acknowledged entries may be lost.
func (l Loss) MayLose() bool { return !l.Counted || l.MaxLost > 0 }

// needsRecovery reports whether the survivors have a replica of the group but cannot elect a leader.
func (l Loss) needsRecovery() bool {
	return l.Survival > Majority && l.Survival < Absent && l.MayLose()
}

// losses compares the survivors' logs with the arbitrator's positions.
func (h *StoppedHost) losses(positions map[witness]peer.Message) (list []Loss) {
	for _, g := range h.view.Groups {
		db, _ := h.view.DatabaseOf(g)
		if g.State != meta.Formed || slices.Contains(db.Split.Groups, g.ID) {
			continue
		}
		l := Loss{Group: g.ID, Database: g.Database, Dropped: h.view.InTrash(g.ID), Degrade: db.DegradeAfter != 0, Survival: Absent}
		r, on, found := h.newestReplica(g)
		if found {
			l.Dnode, l.Survival = on.ID, h.classify(g, r, on)
		}
		switch _, interrupted := h.record.PendingRecovery(); {
		case l.Survival > Synchronous: // the arbitrator's position does not bound the loss
		case db.Split.BeforeSwitch():
			l.Reason = "it was being split; if the new vgroups took over without the survivors, all writes since then"
		case l.Survival == Synchronous:
			l.count(r.RecoveryState, positions)
		case interrupted: // the majority may be the result of that run
			l.Reason = "see the output of the interrupted run"
		default: // a majority survives, so nothing is lost
			l.Counted = true
		}
		list = append(list, l)
	}
	return append(list, h.unlistedGroups()...)
}

// unlistedGroups returns a Loss for each group that has a surviving replica, but whose creation the
// surviving metadata lacks.
func (h *StoppedHost) unlistedGroups() (list []Loss) {
	unlisted := map[id.Group]bool{}
	for _, s := range h.survivors {
		for n, r := range s.Replicas {
			g, known := h.view.Group(n)
			stillCreating := known && g.State == meta.Creating
			if r.Formed && (n >= h.view.NextGroup || stillCreating) {
				unlisted[n] = true
			}
		}
	}
	for _, n := range slices.Sorted(maps.Keys(unlisted)) {
		list = append(list, Loss{Group: n, Database: "(unknown)", Survival: Unlisted})
	}
	return list
}

// classify returns what the survivors have of g. r is their newest replica, and on is its host.
func (h *StoppedHost) classify(g meta.Group, r replica, on meta.Dnode) Survival {
	if !slices.ContainsFunc(h.survivors, func(s survivor) bool { return votes(g, s.UUID) }) {
		// A learner has its first copy once it has applied its own addition.
		if on.Learner && slices.ContainsFunc(r.Members, func(m consensus.Member) bool { return m.Replica == r.Replica }) {
			return Learner
		}
		return Unfinished
	}
	var voters, surviving, lost int
	for _, m := range r.Members {
		if m.Learner {
			continue
		}
		voters++
		if slices.ContainsFunc(h.survivors, func(s survivor) bool { return s.Replicas[g.ID].Replica == m.Replica }) {
			surviving++
		} else if !m.Witness {
			lost++
		}
	}
	switch {
	case 2*surviving > voters:
		return Majority
	case 2*lost > voters:
		return Minority
	}
	return Synchronous
}

// count computes the loss from the arbitrator's log positions. While the arbitrator's replica is
// being replaced there are two. Neither is ahead of the real log, so count takes the maximum.
func (l *Loss) count(g consensus.RecoveryState, positions map[witness]peer.Message) {
	l.Reason = "the arbitrator is not a member of this group"
	for _, w := range g.Members {
		if !w.Witness {
			continue
		}
		switch m, responded := positions[witness{g.Group, w.Replica}]; {
		case responded && m.Kind == peer.KindPosition:
			least, most := g.Missing(wal.Position{Index: m.Index, Term: m.Term})
			l.Counted, l.MinLost, l.MaxLost = true, max(l.MinLost, least), max(l.MaxLost, most)
		case responded:
			l.Reason = "the arbitrator refused the request: " + m.Refusal.String()
		default:
			l.Reason = "the arbitrator is unreachable"
		}
	}
}
