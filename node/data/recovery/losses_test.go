package recovery

import (
	"log/slog"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/host/watermark"
)

func TestLossesChooseTheNewestLog(t *testing.T) {
	short, long, laterTerm := wal.Position{Index: 8, Term: 2}, wal.Position{Index: 9, Term: 2}, wal.Position{Index: 7, Term: 3}
	for _, c := range []struct {
		members string         // by dnode: voter, joining, learner, witness or none
		logs    []wal.Position // of the survivors, which are the first dnodes
		dnode   id.Host
		copy    Survival
	}{
		{"vvvvw", []wal.Position{short, long}, 2, Synchronous},
		{"vvvvw", []wal.Position{long, short}, 1, Synchronous},
		{"vvvvw", []wal.Position{long, laterTerm}, 2, Synchronous},
		{"vvvvw", []wal.Position{long}, 1, Minority},
		{"vvv", []wal.Position{long}, 1, Minority},
		{"vvv", []wal.Position{long, long}, 1, Majority},
		{"lvvw", []wal.Position{long, long}, 2, Synchronous},
		{"lvvw", []wal.Position{long, short}, 1, Synchronous},
		{"lvvw", []wal.Position{long}, 1, Learner},
		{"jv", []wal.Position{long}, 1, Unfinished},
		{"-v", []wal.Position{{}}, 0, Absent},
	} {
		g, state := meta.Group{ID: 2, State: meta.Formed}, consensus.RecoveryState{}
		for i, kind := range c.members {
			if kind != '-' {
				m := meta.Member{Replica: id.Replica(i + 1), UUID: id.UUID{byte(i + 1)}, Joining: kind == 'j' || kind == 'l', Witness: kind == 'w'}
				g.Members = append(g.Members, m)
				state.Members = append(state.Members, consensus.Member{Replica: m.Replica, Learner: m.Joining, Witness: m.Witness})
			}
		}
		h := &StoppedHost{record: &record.Record{}, view: &meta.View{Groups: []meta.Group{g}}}
		for i, last := range c.logs {
			s := survivor{Dnode: meta.Dnode{ID: id.Host(i + 1), UUID: id.UUID{byte(i + 1)}, Learner: c.members[i] == 'l'}}
			if state.Replica, state.Last = id.Replica(i+1), last; c.members[i] != '-' {
				s.Replicas = map[id.Group]replica{2: {RecoveryState: state}}
			}
			h.survivors = append(h.survivors, s)
		}
		if got := h.losses(nil)[0]; got.Dnode != c.dnode || got.Survival != c.copy || got.Counted != (c.copy == Majority) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// Another leader may have replaced the entries after the commit index, so their marks prove nothing.
func TestHorizonSkipsUncommittedEntries(t *testing.T) {
	marks := watermark.Open(t.TempDir(), slog.New(slog.DiscardHandler))
	for _, m := range []watermark.Mark{{Group: 2, Index: 7, Time: 100}, {Group: 2, Index: 9, Time: 200}, {Group: id.Mnode, Index: 3, Time: 300}} {
		marks.Add(m, m.Index)
	}
	view := &meta.View{
		Groups:    []meta.Group{{ID: 2, Database: "d", State: meta.Formed}},
		Databases: []meta.Database{{Name: "d", Groups: []id.Group{2}}},
	}

	for commit, want := range map[id.Index]hlc.Timestamp{8: 100, 9: 200} {
		state := consensus.RecoveryState{Commit: commit, Last: wal.Position{Index: 9, Term: 1}}
		self := survivor{inventory: inventory{Replicas: map[id.Group]replica{2: {RecoveryState: state}}}}
		h := &StoppedHost{record: &record.Record{}, view: view, survivors: []survivor{self}}
		if got := h.completeUntil(marks, 2, 3); got != want {
			t.Errorf("committed up to %d: got %d, want %d", commit, got, want)
		}
	}
}

// After a divergence, the other host has acknowledged writes that this one lacks, whatever the marks say.
func TestNoHorizonAfterDivergence(t *testing.T) {
	marks := watermark.Open(t.TempDir(), slog.New(slog.DiscardHandler))
	for _, m := range []watermark.Mark{{Group: 2, Index: 7, Time: 100}, {Group: id.Mnode, Index: 3, Time: 300}} {
		marks.Add(m, m.Index)
	}
	member, replaced := id.UUID{0xa}, id.UUID{0xb}
	view := &meta.View{
		Dnodes:    []meta.Dnode{{ID: 2, UUID: member}},
		Groups:    []meta.Group{{ID: 2, Database: "d", State: meta.Formed}},
		Databases: []meta.Database{{Name: "d", Groups: []id.Group{2}}},
	}
	self := survivor{inventory: inventory{Replicas: map[id.Group]replica{2: {RecoveryState: consensus.RecoveryState{Commit: 7}}}}}

	for _, c := range []struct {
		name string
		note func(*record.Record) error
		want hlc.Timestamp
	}{
		{"a member has detected it", func(r *record.Record) error { return r.SaveDivergedPeer(member) }, 0},
		{"this host has detected it", func(r *record.Record) error { return r.MarkDiverged("test", replaced) }, 0},
		{"the diverged directory was replaced", func(r *record.Record) error { return r.SaveDivergedPeer(replaced) }, 100},
	} {
		r, err := record.Open(t.TempDir())
		must(t, err)
		must(t, c.note(r))
		h := &StoppedHost{record: r, view: view, survivors: []survivor{self}}
		if got := h.completeUntil(marks, 2, 3); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
		must(t, r.Close())
	}
}
