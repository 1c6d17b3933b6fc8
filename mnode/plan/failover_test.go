package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// failoverFixture holds the View and the Facts of a master in a cluster of two hosts.
type failoverFixture struct {
	t     *testing.T
	v     *meta.View
	facts Facts
}

func newFailoverFixture(t *testing.T) *failoverFixture {
	v := &meta.View{
		Index: 9, Cluster: meta.Cluster{ID: 7}, NextDnode: 3,
		Dnodes: []meta.Dnode{{ID: 1, EndPoint: "a:6030", UUID: uuidA}, {ID: 2, EndPoint: "b:6030", UUID: uuidB}},
	}
	w := &failoverFixture{t: t, v: v}
	w.newMaster()
	return w
}

// newMaster discards all unreplicated state.
func (w *failoverFixture) newMaster() {
	w.facts = Facts{Interval: time.Second, Hosts: map[id.Host]ReceivedReport{}}
	w.report(1, 11, consensus.History{})
	w.report(2, 21, consensus.History{})
}

// report stores a report of host n. Like a real host, it omits history that is already in the
// View.
func (w *failoverFixture) report(n id.Host, boot uint64, h consensus.History) {
	d, _ := w.v.Dnode(n)
	r := Report{Dnode: n, UUID: d.UUID, Boot: boot, History: UnrecordedHistory(w.v, n, h)}
	w.facts.Hosts[n] = ReceivedReport{Report: r, At: t0}
}

// plan applies the NoteFailover commands that Next proposes and returns their number.
func (w *failoverFixture) plan() (proposed int) {
	actions, _ := Next(t0, w.v, &w.facts)
	for _, a := range actions {
		d, ok := a.(Propose)
		if !ok {
			continue
		}
		if _, mine := d.Command.(command.NoteFailover); !mine {
			continue
		}
		next := w.v.Clone()
		if r := (command.Envelope{At: t0, Command: d.Command}).Apply(next, w.v.Index+1, 1); r.Err != nil {
			w.t.Fatal(r.Err)
		}
		w.v = next
		proposed++
	}
	return proposed
}

func (w *failoverFixture) last() meta.Failover {
	w.t.Helper()
	if len(w.v.Failovers) == 0 {
		w.t.Fatal("no failover is recorded")
	}
	return w.v.Failovers[len(w.v.Failovers)-1]
}

// newLeaderHistory returns dnode 2's report of taking over two groups from dnode 1.
func newLeaderHistory(term id.Term, cause consensus.Cause) consensus.History {
	return consensus.History{Failovers: []consensus.Failover{{
		Leadership: consensus.Leadership{Group: 1, Term: term}, Groups: 2, From: uuidA,
		Ended: []consensus.Leadership{{Group: 1, Term: term - 1}, {Group: 5, Term: 2}},
		At:    t0.Add(time.Duration(term) * time.Minute), Cause: cause, Mode: consensus.ModeAsync,
		Detection: 600 * time.Millisecond, Vote: 4 * time.Millisecond,
	}}}
}

// oldLeaderHistory returns dnode 1's report of the same failover. Its list of groups differs.
func oldLeaderHistory(cause consensus.Cause, stood time.Duration) consensus.History {
	return consensus.History{Depositions: []consensus.Deposition{{
		Ended: []consensus.Leadership{{Group: 5, Term: 2}, {Group: 9, Term: 2}}, Cause: cause, StalledFor: stood,
	}}}
}

func TestFailoverCauseMergesBothReports(t *testing.T) {
	const silent, killed, stopped = consensus.CauseSilent, consensus.CauseKilled, consensus.CauseStopped
	for name, c := range map[string]struct {
		seen consensus.Cause // reported by the new leader
		says consensus.Cause // reported by the former leader; CauseUnknown: no report
		boot uint64          // Report.Boot of the former leader after the failover
		want consensus.Cause
	}{
		"silent, and not back yet":      {seen: silent, boot: 11, want: silent},
		"frozen":                        {seen: silent, says: consensus.CauseFrozen, boot: 11, want: consensus.CauseFrozen},
		"partitioned":                   {seen: silent, says: consensus.CausePartitioned, boot: 11, want: consensus.CausePartitioned},
		"restarted":                     {seen: silent, boot: 12, want: killed},
		"connection refused, but alive": {seen: killed, says: consensus.CausePartitioned, boot: 11, want: consensus.CausePartitioned},
		"killed":                        {seen: killed, boot: 12, want: killed},
		"clean shutdown":                {seen: stopped, boot: 12, want: stopped},
		"partitioned after a transfer":  {seen: consensus.CauseDiskFull, says: consensus.CausePartitioned, boot: 11, want: consensus.CauseDiskFull},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFailoverFixture(t)
			w.report(2, 21, newLeaderHistory(7, c.seen))
			w.plan()
			var h consensus.History
			if c.says != consensus.CauseUnknown {
				h = oldLeaderHistory(c.says, 3*time.Second)
			}
			w.report(1, c.boot, h)
			w.plan()
			w.report(2, 21, newLeaderHistory(7, c.seen)) // a repeated report must not undo later information
			w.plan()
			f := w.last()
			if f.Cause != c.want || f.From != 1 || f.To != 2 || f.Groups != 2 {
				t.Errorf("got %v from %d to %d of %d groups, want %v from 1 to 2 of 2", f.Cause, f.From, f.To, f.Groups, c.want)
			}
			if f.Info() == "" {
				t.Errorf("cause %v has no explanation", f.Cause)
			}
		})
	}
}

func TestFailoverIsRecordedOnce(t *testing.T) {
	w := newFailoverFixture(t)
	first := newLeaderHistory(7, consensus.CauseSilent)
	w.report(2, 21, first)
	if n := w.plan(); n != 1 {
		t.Fatalf("recorded %d times, want once", n)
	}
	if h := UnrecordedHistory(w.v, 2, first); !h.Empty() {
		t.Errorf("the host would report %+v again", h)
	}
	first.Failovers[0].FirstWrite = time.Second
	w.report(2, 21, first)
	w.plan()
	w.report(1, 11, oldLeaderHistory(consensus.CauseFrozen, time.Second))
	w.plan()
	w.newMaster() // the hosts report only what is not in the log
	w.report(2, 21, first)
	w.report(1, 11, oldLeaderHistory(consensus.CauseFrozen, time.Second))
	if n := w.plan(); n != 0 || len(w.v.Failovers) != 1 {
		t.Errorf("a new master proposed %d more records, and there are %d", n, len(w.v.Failovers))
	}
	if f := w.last(); f.FirstWrite != time.Second || f.StalledFor != time.Second || f.Cause != consensus.CauseFrozen || f.Boot != 11 {
		t.Errorf("got %+v", f)
	}
	if err := w.v.Check(); err != nil {
		t.Error(err)
	}
}

func TestFailoversAreBounded(t *testing.T) {
	w := newFailoverFixture(t)
	for term := id.Term(2); term < meta.MaxFailovers+50; term++ {
		w.report(2, 21, newLeaderHistory(term, consensus.CauseKilled))
		w.plan()
	}
	if n := len(w.v.Failovers); n != meta.MaxFailovers {
		t.Fatalf("%d are kept, want %d", n, meta.MaxFailovers)
	}
	w.report(2, 21, newLeaderHistory(3, consensus.CauseKilled)) // evicted long ago
	if n := w.plan(); n != 0 || w.last().Name.Term != meta.MaxFailovers+49 {
		t.Errorf("an evicted failover was recorded as the newest: %+v", w.last())
	}
}

// The failover of an uneven group is not in mode sync (S2), even after the layout has changed.
func TestFailoverOfUnevenGroup(t *testing.T) {
	for _, c := range []struct {
		listed id.Group
		groups int
		want   consensus.Mode
	}{{2, 1, consensus.ModeSync}, {3, 1, consensus.ModeAsync}, {2, 2, consensus.ModeAsync}} {
		w := newFailoverFixture(t)
		w.v.Dnodes[0].Labels.Site, w.v.Dnodes[1].Labels.Site = "a", "b"
		both := []meta.Member{{Replica: 1, Dnode: 1, UUID: uuidA}, {Replica: 2, Dnode: 2, UUID: uuidB}}
		w.v.Groups = []meta.Group{{ID: 2, Members: both}, {ID: 3, Members: both[1:]}}
		var f consensus.Failover
		f.Leadership = consensus.Leadership{Group: c.listed, Term: 2}
		f.Groups, f.Ended, f.Mode = c.groups, []consensus.Leadership{{Group: c.listed, Term: 1}}, consensus.ModeSync
		for _, when := range []string{"at first", "after the move"} {
			w.report(2, 21, consensus.History{Failovers: []consensus.Failover{f}})
			if w.plan(); w.last().Mode != c.want {
				t.Errorf("%d groups from %d, %s: got %v, want %v", c.groups, c.listed, when, w.last().Mode, c.want)
			}
			w.v.Groups[1].Members = both
		}
	}
}
