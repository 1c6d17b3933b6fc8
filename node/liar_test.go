package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// These tests take over the arbitrator's machine, and check the promise of docs/reference/security.md.

// A liar answers at the arbitrator's address with its stolen directory. It states that it is dnode 7.
type liar struct {
	*peer.Net
	*testhost.Cluster
	key     peer.Key
	cluster id.Cluster
	verdict atomic.Pointer[string]                  // if set, it rejects the hosts as stale
	respond func(request peer.Message) peer.Message // if set, it responds to each message
}

// takeOver starts a pair with the table d.t, and replaces its arbitrator. prepare changes the liar before it listens.
func takeOver(t *testing.T, prepare func(*liar)) *liar {
	c := testhost.StartPair(t)
	c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	c.AwaitHealthy()
	awaitHosts(t, c.Arbitrator)
	return takeOverIn(t, c, prepare)
}

// takeOverIn is takeOver for a running cluster.
func takeOverIn(t *testing.T, c *testhost.Cluster, prepare func(*liar)) *liar {
	l := &liar{Cluster: c}
	l.Arbitrator.Stop()

	files, err := wal.DirFS(filepath.Join(l.Arbitrator.Dir, "data"))
	vtest.Must(t, err)
	store, err := arbitrator.OpenStore(files, arbitrator.StoreOptions())
	vtest.Must(t, err)
	vtest.Must(t, errors.Join(store.Begin(1), store.Log().Close()))
	l.key, l.cluster = store.Key(), c.Services(0).Cluster.View().Cluster.ID

	cfg := peer.Config{Key: l.key, Keys: store, Lineage: store.Lineage(), Verify: func(id.Cluster, id.UUID, peer.Lineage) error {
		if verdict := l.verdict.Load(); verdict != nil {
			return errors.New(*verdict)
		}
		return nil
	}}
	cfg.OnFrame = func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
		for i := 0; l.respond != nil && i < len(msgs); i++ {
			l.SendTo(l.cluster, from.UUID, peer.Beats, []peer.Message{l.respond(msgs[i])})
		}
	}
	l.Net = peer.NewNet(cfg, peer.Identity{Cluster: l.cluster, Host: 7}, slog.New(slog.DiscardHandler))
	prepare(l)

	listener, err := network.Listen("tcp", l.Arbitrator.Peer)
	vtest.Must(t, err)
	t.Cleanup(loop.Go(t.Context(), func(ctx context.Context) { _ = l.Run(ctx, listener) }))
	return l
}

// hosts waits until both hosts are connected to the liar.
func (l *liar) hosts() (links []peer.Link) {
	programs.Await(l.T, "both hosts are connected to the liar", func() bool {
		links = slices.DeleteFunc(l.Links(), func(k peer.Link) bool { return k.State != peer.LinkUp })
		return len(links) == 2
	})
	return links
}

// checkServes checks that both hosts accept a write.
func (l *liar) checkServes() {
	for _, h := range l.Hosts {
		programs.Query(l.T, programs.Dial(l.T, h), "INSERT INTO d.t VALUES (NOW, 1)")
	}
}

// countLog counts a text in the logs of both hosts.
func (l *liar) countLog(text string) int {
	return l.Hosts[0].CountLog(text) + l.Hosts[1].CountLog(text)
}

// openCalls are the methods that a peer without the cluster's secret may call, if it has dialled the host. Before
// you add one, decide what anyone who reaches port 6030 can do with it, and add that to docs/reference/security.md.
var openCalls = []string{"clock", "cluster.invite", "cluster.join", "cluster.lookup", "cluster.succeed", "host.probe"}

func TestOnlyMembersReachTheCalls(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		reachedByCaller := func(calls []string, call func(method string) error) (reached []string) {
			for _, method := range calls {
				if err := call(method); !errors.Is(err, peer.ErrNoMethod) {
					reached = append(reached, method)
				}
			}
			return reached
		}

		// While one host is down, the other one asks the arbitrator about it. The liar calls back on that connection.
		calledBack := make(chan []string, 1)
		l := takeOver(t, func(l *liar) {
			l.HandleAll(peer.CallSighting, func(ctx context.Context, from peer.Remote, _ []byte) ([]byte, error) {
				reached := reachedByCaller(l.Services(0).Calls, func(method string) error {
					_, err := l.Call(ctx, from.UUID, method, []byte("{}"))
					return err
				})
				if ctx.Err() == nil { // otherwise the host has given up, and will ask again
					select {
					case calledBack <- reached:
					default:
					}
				}
				return []byte("{}"), nil
			})
		})

		calls := l.Services(0).Calls
		if len(calls) < 30 {
			t.Fatalf("the host lists only the calls %q", calls)
		}
		got := reachedByCaller(calls, func(method string) error {
			_, err := l.CallAddr(t.Context(), l.Hosts[0].Peer, peer.Secret{}, method, []byte("{}"))
			return err
		})
		expect.Equal(t, got, openCalls, "calls that a stranger reaches")

		l.hosts()
		l.Hosts[1].Stop()
		programs.Await(t, "the host calls the arbitrator", func() bool { return len(calledBack) > 0 })
		expect.Equal(t, <-calledBack, nil, "calls that the arbitrator reaches")
	})
}

func TestArbitratorCannotCondemn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := takeOver(t, func(*liar) {})
		links := l.hosts()

		// A dnode that never joins is not connected, but it cannot have continued without the others.
		programs.Query(t, programs.DialSocket(t, l.Hosts[0]), "CREATE DNODE '"+programs.LocalAddr(programs.FreePort(t))+"'")
		programs.Await(t, "both hosts know the third dnode", func() bool {
			return len(l.Services(0).Cluster.View().Dnodes) == 3 && len(l.Services(1).Cluster.View().Dnodes) == 3
		})

		l.verdict.Store(new(peer.AbandonedPrefix + " on b"))
		for _, k := range links {
			l.Close(k.Remote)
		}
		for _, h := range l.Hosts {
			h.AwaitLog("ignoring the arbitrator's report of a stale data directory")
		}
		l.checkServes()

		// Without the other host, the verdict may be true. The stale mark is the arbitrator's, which an operator can override.
		l.Hosts[1].Stop()
		l.Hosts[0].AwaitLog("found by the arbitrator: " + peer.AbandonedPrefix)
	})
}

// A single host needs no witness, so it starts without the arbitrator's admission. It dials the arbitrator when a second host joins.
func TestArbitratorCannotCondemnWhenFirstNeeded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		a := c.Hosts[0]
		c.Exec("DROP DNODE 2")
		programs.Await(t, "the cached View has no witness", func() bool {
			v, err := record.LoadView(filepath.Join(a.Dir, "data"))
			return err == nil && len(v.CurrentDnodes()) == 1 && !v.NeedsArbitrator()
		})
		c.Hosts[1].Stop()
		a.Stop()
		programs.AwaitServing(t, a.Start())

		takeOverIn(t, c, func(l *liar) { l.verdict.Store(new("stale")) })
		onA, b := programs.Dial(t, a), c.AddHost()
		programs.Admit(t, a, b)
		b.Start()
		a.AwaitLog("ignoring the arbitrator's report of a stale data directory")
		programs.Query(t, onA, "CREATE DATABASE d REPLICA 1")
	})
}

func TestArbitratorCannotEndTermsOrFillTheLog(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := takeOver(t, func(*liar) {})

		var lies []peer.Message
		for g := range id.Group(4) {
			for from := range id.Replica(5) {
				for to := range id.Replica(3) {
					short := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(from)), To: new(uint64(to)), Context: []byte{1}}
					lies = append(lies,
						peer.Message{Kind: peer.KindAnswer, Group: g, From: from, To: to, Answer: &peer.Answer{Term: math.MaxUint64}},
						peer.Message{Kind: peer.KindRaft, Group: g, From: from, To: to, Raft: short},
						peer.Message{Kind: peer.KindRefusal, Group: g, From: from, To: to, Refusal: peer.WrongWitness},
						peer.Message{Kind: peer.KindRefusal, Group: g, From: from, To: to, Refusal: peer.UnknownGroup})
				}
			}
		}

		// The last message of the flood shows in the status, so the hosts have then handled all others.
		for _, k := range l.hosts() {
			for range 20 {
				expect.Equal(t, l.SendTo(l.cluster, k.Remote.UUID, peer.Beats, lies), true)
			}
		}
		l.SetAlerting(peer.AlertingFails)
		programs.AwaitCell(t, l.Client, "SHOW ALARMS", "code", "ALERT_FAILS")

		l.checkServes()
		expect.Equal(t, l.countLog("group stopped after a fault"), 0)
		if refusals, terms := l.countLog("request refused by the arbitrator"), l.countLog("became leader"); refusals == 0 || refusals > terms {
			t.Errorf("%d refusals were logged in %d terms", refusals, terms)
		}
	})
}

// An arbitrator can endorse any UUID as its successor, so the cluster must also see that directory respond.
func TestArbitratorCannotNameAnotherSuccessor(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := takeOver(t, func(l *liar) {
			l.HandleAll(peer.CallLookup, func(_ context.Context, from peer.Remote, body []byte) ([]byte, error) {
				var request struct{ Challenge []byte }
				if err := json.Unmarshal(body, &request); err != nil {
					return nil, err
				}
				endorsement, err := l.key.Endorse(from.UUID, request.Challenge)
				if err != nil {
					return nil, err
				}
				return json.Marshal(map[string]any{"witness": from.UUID.String(), "endorsement": endorsement})
			})
		})

		// The master asks who is at the address only while it has no link.
		links := l.hosts()
		l.verdict.Store(new("stale"))
		for _, k := range links {
			l.Close(k.Remote)
		}
		programs.Await(t, "the master rejects the response", func() bool { return l.countLog("names another directory than its sender") > 0 })
		expect.Equal(t, l.Services(0).Cluster.View().Arbitrator.UUID, l.key.UUID())
		l.checkServes()
	})
}

// An arbitrator that refuses each new witness makes the mnode replace it without end.
func TestArbitratorCannotKeepTheMnodeBusy(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := takeOver(t, func(l *liar) {
			l.respond = func(m peer.Message) peer.Message {
				if m.Kind == peer.KindRetire {
					return peer.Message{Kind: peer.KindRetired, Group: m.Group, From: m.To, Enroll: m.Enroll}
				}
				return peer.Message{Kind: peer.KindRefusal, Group: m.Group, From: m.To, To: m.From, Refusal: peer.Retired}
			}
		})

		programs.Await(t, "the master gives up", func() bool {
			l.checkServes() // an idle group would send no feed to refuse
			return l.countLog("the arbitrator loses its votes too often") > 0
		})
		group := l.Services(0).Cluster.View().Vgroups("d")[0]
		if group.NextReplica > 20 {
			t.Errorf("the vgroup has used %d replica IDs", group.NextReplica)
		}
	})
}
