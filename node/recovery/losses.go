package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file estimates how many log entries a recovery loses, so that the operator can decide before
// confirming it. The arbitrator has a replica, or witness, in each group that it votes in, which
// records a log position. Comparing that position with this host's WAL bounds the loss.
// The code runs in the goroutine that owns the StoppedHost.

// A Loss describes which entries of one group a recovery keeps and which it may lose.
type Loss struct {
	Group    id.Group
	Database string
	Dropped  bool     // the database is in the trash, according to this host's metadata
	Kept     id.Index // index of this host's last entry
	// Absent means that this host has no replica of the group, and Unfinished that its replica was
	// still being added.
	Absent, Unfinished bool
	// Counted means that the arbitrator has reported its log position. MinLost and MaxLost then bound
	// the number of lost entries.
	Counted          bool
	MinLost, MaxLost id.Index
	Reason           string // why the loss could not be counted
}

// witnesses lists the witnesses of this host's groups, by the UUID of their arbitrator. Each is a
// message with only Group and To set, which queryWitnesses completes and sends. There can be
// several arbitrators while one is replacing another.
func (h *StoppedHost) witnesses() map[id.UUID][]peer.Message {
	list := map[id.UUID][]peer.Message{}
	for _, g := range h.groups {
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
	for _, a := range append([]meta.Arbitrator{h.view.Arbitrator}, h.view.Former...) {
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
func (h *StoppedHost) queryWitnesses(ctx context.Context, kind peer.Kind, accept func(peer.Message) bool) (map[witness]peer.Message, error) {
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
				return got, fmt.Errorf("%w at %s%s", ErrNoArbitrator, h.addressOf(u), h.linkError(u))
			}
		}
	}
	return got, nil
}

// Losses returns a Loss for every group. If an arbitrator does not respond, it returns the list
// together with an error.
func (h *StoppedHost) Losses(ctx context.Context) ([]Loss, error) {
	positions, err := h.queryWitnesses(ctx, peer.KindPosition, func(m peer.Message) bool {
		return m.Kind == peer.KindPosition || m.Kind == peer.KindRefusal
	})
	var list []Loss
	for _, g := range h.groups {
		known, _ := h.view.Group(g.Group)
		l := Loss{Group: g.Group, Database: known.Database, Dropped: h.view.InTrash(g.Group), Kept: g.Last.Index}
		l.count(g, positions)
		list = append(list, l)
	}
	return addRemoteGroups(list, h.view, h.record.Identity().UUID), err
}

// addRemoteGroups adds and marks the groups that have no complete replica on this host, as happens
// with more than two hosts. It also marks the loss of a database that was being split as unknown.
func addRemoteGroups(list []Loss, v *meta.View, self id.UUID) []Loss {
	for _, g := range v.Groups {
		m, mine := g.On(self)
		i := slices.IndexFunc(list, func(l Loss) bool { return l.Group == g.ID })
		db, _ := v.Database(g.Database)
		if g.State != meta.Formed || slices.Contains(db.Split.Groups, g.ID) {
			continue
		}
		if i < 0 {
			i, mine = len(list), false
			list = append(list, Loss{Group: g.ID, Database: g.Database, Dropped: v.InTrash(g.ID)})
		}
		list[i].Absent, list[i].Unfinished = !mine || m.Leaving, m.Joining
		if db.Split.Filling() {
			list[i].Counted, list[i].Reason = false, "it was being split; if the new vgroups took over without this host, all writes since then"
		}
	}
	return list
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
