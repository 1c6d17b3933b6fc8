package recovery

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// stoppedHost is the directory of a host with the metadata and one vgroup.
type stoppedHost struct {
	t   *testing.T
	dir string
}

func newStoppedHost(t *testing.T) *stoppedHost {
	s := &stoppedHost{t: t, dir: t.TempDir()}
	s.open(func(r *StoppedHost) {
		var ops []wal.Op
		for _, g := range []id.Group{1, 5} {
			op := consensus.RecoveryState{Group: g, Term: 3, Last: wal.Position{Index: 9, Term: 3}}.ForceSingleMember(2, r.record.Identity().UUID, []byte("x"), []byte("y"))
			op.Start = &wal.Position{Index: 9, Term: 3}
			ops = append(ops, op)
			must(t, r.record.PutReplicas(record.Entry{Group: g, Replica: 2, Phase: record.PhaseCreated}))
		}
		s.write(r, ops)
	})
	return s
}

// open simulates one run of the tool: it reads the directory, calls use, and closes it.
func (s *stoppedHost) open(use func(*StoppedHost)) {
	s.t.Helper()
	r := &StoppedHost{config: conf.Config{}}
	defer func() {
		if err := r.Close(); err != nil {
			s.t.Fatal(err)
		}
	}()
	var err error
	if r.record, err = record.Open(s.dir); err != nil {
		s.t.Fatal(err)
	}
	fs, err := wal.DirFS(filepath.Join(s.dir, "wal"))
	if err != nil {
		s.t.Fatal(err)
	}
	if r.wal, err = wal.Open(fs, wal.Options{SegmentBytes: 64 << 10}); err != nil {
		s.t.Fatal(err)
	}
	if r.groups, err = consensus.ReadRecoveryStates(r.wal); err != nil {
		s.t.Fatal(err)
	}
	me, lost := r.record.Identity().UUID, id.UUID{0xa}
	group := func(g id.Group) meta.Group {
		return meta.Group{ID: g, State: meta.Formed, NextReplica: 4, Members: []meta.Member{{Replica: 1, Dnode: 1, UUID: lost}, {Replica: 2, Dnode: 2, UUID: me}}}
	}
	r.view = &meta.View{Dnodes: []meta.Dnode{{ID: 1, UUID: lost}, {ID: 2, UUID: me}}, Groups: []meta.Group{group(1), group(5)}}
	r.survivors = []survivor{{r.view.Dnodes[1], newInventory(r.record, r.groups)}}
	use(r)
}

func (s *stoppedHost) write(r *StoppedHost, ops []wal.Op) {
	s.t.Helper()
	if err := r.wal.Append(ops); err != nil {
		s.t.Fatal(err)
	}
	if err := r.wal.Flush(); err != nil {
		s.t.Fatal(err)
	}
	if err := r.wal.Sync(); err != nil {
		s.t.Fatal(err)
	}
}

// The next run completes a recovery that crashed at any point. A crash may leave all, none or a
// prefix of one WAL write.
func TestRecoveryResumesAfterCrash(t *testing.T) {
	for name, groupsDone := range map[string]int{"before the log": 0, "in the log": 1, "after the log": 2} {
		t.Run(name, func(t *testing.T) {
			s := newStoppedHost(t)
			var plan record.Recovery
			s.open(func(r *StoppedHost) {
				var err error
				plan, err = r.decide(t.Context(), time.Now())
				must(t, err)
				part := plan
				part.Replicas = plan.Replicas[:groupsDone]
				if err := r.rewriteLog(part); err != nil {
					t.Fatal(err)
				}
			})
			s.open(func(r *StoppedHost) {
				if err := r.record.CheckRecovered(); err == nil {
					t.Error("the host can start after an interrupted recovery")
				}
				if err := r.Rewrite(t.Context(), time.Now()); err != nil {
					t.Fatal(err)
				}
			})
			s.open(func(r *StoppedHost) {
				if err := r.record.CheckRecovered(); err != nil {
					t.Error(err)
				}
				for i, g := range r.groups {
					last := id.Index(15) // 9 entries, then the first membership change, x, y, and the second change
					if g.Group == id.Mnode {
						last = 16 // the Recover command is appended once, not once per run
					}
					if len(g.Members) != 1 || g.Replica != plan.Replicas[i].To || g.Last.Index != last || g.Commit != last || !g.Formed {
						t.Errorf("group %d: %+v, want replica %d alone with %d entries", g.Group, g, plan.Replicas[i].To, last)
					}
				}
			})
		})
	}
}

// The WAL and the Record get the same new origin.
func TestRecoveryBeginsAHistory(t *testing.T) {
	newStoppedHost(t).open(func(r *StoppedHost) {
		if err := r.Rewrite(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
		last, err := r.wal.Entries(id.Mnode, 16, 17, 0)
		if err != nil {
			t.Fatal(err)
		}
		e, err := command.DecodeEnvelope(last[0].Data)
		if err != nil {
			t.Fatal(err)
		}
		plan, _ := r.record.Recovery()
		if got := e.Command.(command.Recover).History; got != plan.History || got.Number != 1 || int64(got.Origin) <= 0 {
			t.Errorf("the log has %+v, the record %+v, want number 1 and an origin", got, plan.History)
		}
	})
}

// recordingMachine records the indexes of the entries that it applies.
type recordingMachine struct {
	consensus.StateMachine
	applied []id.Index
}

func (m *recordingMachine) Apply(entries []consensus.Entry) ([]any, error) {
	for _, e := range entries {
		m.applied = append(m.applied, e.Index)
	}
	return make([]any, len(entries)), nil
}

// A state machine cannot decode the entries that Raft writes for itself.
func TestReplayAppliesOnlyCommands(t *testing.T) {
	var m recordingMachine
	must(t, applyStored(&m, []wal.Entry{
		{Index: 1}, // the first entry of a term
		{Index: 2, Data: []byte("x")},
		{Index: 3, Type: 2, Data: []byte("a membership change")},
		{Index: 4, Data: []byte("a command")},
	}))
	if want := []id.Index{2, 4}; !slices.Equal(m.applied, want) {
		t.Errorf("applied the entries %v, want %v", m.applied, want)
	}
}
