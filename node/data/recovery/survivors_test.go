package recovery

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// testSite holds the directories of dnodes 1 and 2, which have lost dnode 3. Both have the metadata
// and vgroup 5, of which dnode 2 has one more entry.
type testSite struct {
	t       *testing.T
	configs [2]conf.Config
	view    *meta.View
}

func newTestSite(t *testing.T) *testSite {
	s := &testSite{t: t, view: &meta.View{Cluster: meta.Cluster{ID: 7, Secret: peer.Secret{1}}, NextDnode: 4, NextGroup: 6}}
	var members []meta.Member
	for i := range s.configs {
		l, err := network.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer l.Close()
		s.configs[i] = conf.Config{DataDir: t.TempDir(), FQDN: "127.0.0.1", ServerPort: uint16(l.Addr().(*net.TCPAddr).Port)}
		rec, err := record.Open(s.configs[i].DataDir)
		must(t, err)
		m := meta.Member{Replica: id.Replica(i + 1), Dnode: id.Host(i + 1), UUID: rec.Identity().UUID}
		must(t, rec.Join(m.Dnode, s.view), rec.Close())
		members = append(members, m)
		s.view.Dnodes = append(s.view.Dnodes, meta.Dnode{ID: m.Dnode, UUID: m.UUID, EndPoint: l.Addr().String()})
		s.open(i, func(h *StoppedHost) {
			for g, last := range map[id.Group]wal.Position{1: {Index: 9, Term: 3}, 5: {Index: id.Index(9 + i), Term: 3}} {
				op := consensus.RecoveryState{Group: g, Term: 3, Last: last}.ForceSingleMember(m.Replica, m.UUID)
				op.Start = &last
				must(t, h.wal.Append([]wal.Op{op}), h.wal.Flush(), h.wal.Sync(), h.record.PutReplicas(record.Entry{Group: g, Replica: m.Replica, Phase: record.PhaseCreated}))
			}
		})
	}
	s.view.Dnodes = append(s.view.Dnodes, meta.Dnode{ID: 3, UUID: id.UUID{3}, EndPoint: "127.0.0.1:1"})
	s.view.Groups = []meta.Group{{ID: 1, State: meta.Formed, NextReplica: 4, Members: members}}
	must(t, record.SaveView(s.configs[1].DataDir, s.view))
	s.view.Groups = append(s.view.Groups, meta.Group{ID: 5, State: meta.Formed, NextReplica: 4, Members: members})
	return s
}

func (s *testSite) open(i int, use func(*StoppedHost)) {
	h := &StoppedHost{config: s.configs[i], view: s.view, log: slog.New(slog.DiscardHandler)}
	defer h.Close()
	must(s.t, h.open())
	h.survivors = []survivor{{s.view.Dnodes[i], newInventory(h.record, h.groups)}}
	use(h)
}

// run starts the tool on dnode 1 and a paused dnode 2, calls use, and stops both.
func (s *testSite) run(use func(context.Context, *StoppedHost)) {
	listening := loop.NewWaker()
	defer loop.Go(s.t.Context(), func(ctx context.Context) {
		defer listening.Wake()
		for ctx.Err() == nil {
			if err := Participate(ctx, s.configs[1], listening.Wake, slog.New(slog.DiscardHandler)); err != nil {
				s.t.Error(err)
				return
			}
		}
	})()
	<-listening
	s.open(0, func(h *StoppedHost) {
		ctx, cancel := context.WithCancel(s.t.Context())
		defer cancel()
		done, err := h.Connect(ctx, nil)
		must(s.t, err)
		use(ctx, h)
		cancel()
		<-done
	})
}

// Both processes stop after each durable step. The next run completes the same plan.
func TestSiteRecoveryResumes(t *testing.T) {
	for steps, name := range []string{"planned", "saved on the other host", "its WAL is rewritten", "it has finished", "both WALs are rewritten"} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := newTestSite(t)
				var plan record.Recovery
				s.run(func(ctx context.Context, h *StoppedHost) {
					var err error
					plan, err = h.decide(ctx, time.Now())
					must(t, err)
				})
				s.open(1, func(h *StoppedHost) {
					if h.record.CheckRecovered() == nil {
						t.Error("the other host may run its replicas after the decision")
					}
					share := plan
					share.Self = 2
					for _, step := range []func(record.Recovery) error{h.record.BeginRecovery, h.rewriteLog, func(record.Recovery) error { return h.record.EndRecovery(false) }}[:min(steps, 3)] {
						must(t, step(share))
					}
				})
				if steps == 4 {
					s.open(0, func(h *StoppedHost) { must(t, h.rewriteLog(plan)) })
				}
				s.run(func(ctx context.Context, h *StoppedHost) { must(t, h.Rewrite(ctx, time.Now())) })
				for i := range s.configs { // host i keeps group i of the plan
					s.open(i, func(h *StoppedHost) {
						if h.record.History() != plan.History || h.record.CheckAbandoned(id.UUID{3}) == nil {
							t.Errorf("dnode %d has not completed the first plan", i+1)
						}
						if g := h.groups[i]; g.Replica != plan.Replicas[i].To || g.Last.Index != 14 {
							t.Errorf("dnode %d: got %+v, want a log that was rewritten once", i+1, g)
						}
						if entries := h.record.Replicas(); h.record.Superseded(entries[i]) || !h.record.Superseded(entries[1-i]) {
							t.Errorf("dnode %d would run the wrong replicas of %+v", i+1, entries)
						}
					})
				}
			})
		})
	}
}

func TestInterruptedRecoveryNeedsAllSurvivors(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := newTestSite(t)
		s.run(func(ctx context.Context, h *StoppedHost) {
			_, err := h.decide(ctx, time.Now())
			must(t, err)
		})
		s.open(0, func(h *StoppedHost) {
			h.net = peer.NewNet(peer.Config{Key: peer.NewKey()}, peer.Identity{}, h.log)
			if err := h.findSurvivors(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "--dnode-is-lost 2") {
				t.Errorf("without dnode 2: got %v", err)
			}
			must(t, h.findSurvivors(t.Context(), []id.Host{2}), h.Rewrite(t.Context(), time.Now()))
			if slices.ContainsFunc(h.record.Replicas(), h.record.Superseded) || h.record.CheckAbandoned(s.view.Dnodes[1].UUID) == nil {
				t.Error("the plan still depends on dnode 2")
			}
		})
	})
}

func FuzzDecodeRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Step":"execute","Plan":{"Replicas":[{"Group":1,"Dnode":2,"To":1004}]}}`))
	v := &meta.View{Dnodes: []meta.Dnode{{ID: 1, UUID: id.UUID{1}}, {ID: 2, UUID: id.UUID{2}, Dropped: true}}}
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, from := range []id.UUID{{1}, {2}, {3}} {
			if _, err := decodeRequest(&record.Record{}, v, from, body); err == nil && from != (id.UUID{1}) {
				t.Errorf("accepted a request from %v, which is not a member", from)
			}
		}
	})
}
