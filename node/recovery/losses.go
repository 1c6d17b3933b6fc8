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
	"github.com/tarbitrator/tarbitrator/mnode"
)

// Loss is what is known about one group.
type Loss struct {
	Group    id.Group
	Database string
	Dropped  bool     // the database is in the trash, as far as this host has heard
	Kept     id.Index // entries that this host has
	// Absent: this host has no replica of it. Unfinished: it was just getting one.
	Absent, Unfinished bool
	// Counted: the arbitrator has told how far it goes. Then Least and Most are
	// the entries that are lost for certain and at worst.
	Counted     bool
	Least, Most id.Index
	Why         string // why it could not be counted
}

// witnesses lists the arbitrators that vote in groups here, with their replicas.
func (r *StoppedHost) witnesses() map[id.UUID][]peer.Message {
	list := map[id.UUID][]peer.Message{}
	for _, g := range r.groups {
		for _, m := range g.Members {
			if m.Witness && !m.UUID.IsZero() {
				list[m.UUID] = append(list[m.UUID], peer.Message{Group: g.Group, To: m.Replica})
			}
		}
	}
	return list
}

// addressOf is where an arbitrator was last, empty if nobody knows.
func (r *StoppedHost) addressOf(u id.UUID) string {
	for _, a := range append([]mnode.Arbitrator{r.view.Arbitrator}, r.view.Former...) {
		if a.UUID == u {
			return a.EndPoint
		}
	}
	return ""
}

// witness names a replica of an arbitrator.
type witness struct {
	group   id.Group
	replica id.Replica
}

// ask sends one message of a kind for every replica of an arbitrator, and
// returns what it answers to each. An answer to an earlier question is none.
func (r *StoppedHost) ask(ctx context.Context, kind peer.Kind, answers func(peer.Message) bool) (map[witness]peer.Message, error) {
	got := map[witness]peer.Message{}
	want := 0
	ctx, cancel := context.WithTimeout(ctx, farWithin)
	defer cancel()
	again := time.NewTicker(askAgain)
	defer again.Stop()
	for u, replicas := range r.witnesses() {
		want += len(replicas)
		for len(got) < want {
			var open []peer.Message
			for _, m := range replicas {
				if _, done := got[witness{m.Group, m.To}]; !done {
					m.Kind, m.Enroll = kind, &peer.Enroll{Witness: u}
					open = append(open, m)
				}
			}
			r.net.Send(u, peer.Beats, open) // repeated below until it is answered
			select {
			case <-again.C:
			case f := <-r.frames:
				r.heard[f.from] = true
				for _, m := range f.messages {
					if answers(m) {
						got[witness{m.Group, m.From}] = m
					}
				}
			case <-ctx.Done():
				return got, fmt.Errorf("%w at %s%s", ErrNoArbitrator, r.addressOf(u), r.fault(u))
			}
		}
	}
	return got, nil
}

// Losses tells of every group what is kept and what may be lost. The error says
// why the arbitrator could not be asked.
func (r *StoppedHost) Losses(ctx context.Context) ([]Loss, error) {
	positions, err := r.ask(ctx, peer.KindPosition, func(m peer.Message) bool {
		return m.Kind == peer.KindPosition || m.Kind == peer.KindRefusal
	})
	var list []Loss
	for _, g := range r.groups {
		known, _ := r.view.Group(g.Group)
		l := Loss{Group: g.Group, Database: known.Database, Dropped: r.view.InTrash(g.Group), Kept: g.Last.Index}
		l.count(g, positions)
		list = append(list, l)
	}
	return withElsewhere(list, r.view, r.record.Identity().UUID), err
}

// withElsewhere adds what a cluster of more than two hosts has kept on the others.
func withElsewhere(list []Loss, v *mnode.View, self id.UUID) []Loss {
	for _, g := range v.Groups {
		m, mine := g.On(self)
		i := slices.IndexFunc(list, func(l Loss) bool { return l.Group == g.ID })
		db, _ := v.Database(g.Database)
		if g.State != mnode.Formed || slices.Contains(db.Split.Groups, g.ID) {
			continue
		}
		if i < 0 {
			i, mine = len(list), false
			list = append(list, Loss{Group: g.ID, Database: g.Database, Dropped: v.InTrash(g.ID)})
		}
		list[i].Absent, list[i].Unfinished = !mine || m.Leaving, m.Joining
		if db.Split.Filling() {
			list[i].Counted, list[i].Why = false, "it was getting more vgroups; if those took over unknown to this host, all that was written since"
		}
	}
	return list
}

// count fills in what the arbitrator has told. While its replica is being
// replaced there are two, and both know the truth or less.
func (l *Loss) count(g consensus.Remains, positions map[witness]peer.Message) {
	l.Why = "the arbitrator has no part in it"
	for _, w := range g.Members {
		if !w.Witness {
			continue
		}
		switch m, told := positions[witness{g.Group, w.Replica}]; {
		case told && m.Kind == peer.KindPosition:
			least, most := g.Missing(wal.Position{Index: m.Index, Term: m.Term})
			l.Counted, l.Least, l.Most = true, max(l.Least, least), max(l.Most, most)
		case told:
			l.Why = "the arbitrator refuses: " + m.Refusal.String()
		default:
			l.Why = "the arbitrator does not answer"
		}
	}
}
