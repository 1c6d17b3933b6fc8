package host

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/outcome"
)

func TestBootstrapAndJoin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a, b := tc.addHost(addrA, 1), tc.addHost(addrB, 2)
		b.start() // no host is running to admit it yet
		a.start()
		tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
		time.Sleep(5*time.Second + 300*time.Millisecond) // just after a tick of the leader
		if got := b.Dnode(); got != 0 {
			t.Fatalf("b is dnode %d before CREATE DNODE", got)
		}
		if n, err := a.CreateDnode(t.Context(), addrB, ""); err != nil || n != 2 {
			t.Fatalf("create dnode: got %d, %v, want 2", n, err)
		}
		if took := tc.waitFor("b has joined", func() bool { return b.Dnode() == 2 }); took > time.Second {
			t.Errorf("b was admitted after %v, want at most 1s", took)
		}
		took := tc.waitFor("both hosts and the arbitrator vote in the mnode", func() bool { return countVoters(b, id.Mnode) == 3 })
		if took > 600*time.Millisecond {
			t.Errorf("the mnode had three voters %v after b joined, want well under 1s", took)
		}
		tc.waitFor("the View shows three voters", func() bool {
			g, _ := b.View().Group(id.Mnode)
			return len(g.Members) == 3 && !g.Members[1].Joining && !g.Members[2].Joining
		})
		o := b.Overview()
		if len(o.Mnodes) != 2 || o.Arbitrator == nil {
			t.Errorf("b shows mnodes %+v, arbitrator %+v", o.Mnodes, o.Arbitrator)
		}
		tc.waitFor("b shows all machines as ready", func() bool {
			o := b.Overview()
			return o.Dnodes[0].Status == status.DnodeReady && o.Dnodes[1].Status == status.DnodeReady && o.Arbitrator.Status == status.DnodeReady &&
				o.Mnodes[0].Role == consensus.RoleMaster && o.Mnodes[1].Role == consensus.RoleSlave && o.Alive == 1
		})
	})
}

func TestCreateAndDropDatabase(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		createDemo(t, b, 2)
		if err := a.CreateDatabase(t.Context(), "demo", twoReplicas(2), ""); !errors.Is(err, &meta.Error{Code: errcode.DatabaseExists}) {
			t.Errorf("created twice: got %v", err)
		}
		db, ok := b.View().Database("demo")
		if !ok || !db.Ready {
			t.Fatalf("b's own view has %+v", db)
		}
		for _, g := range db.Groups {
			for _, h := range []*testHost{a, b} {
				if _, ok := h.Shard(g); !ok {
					t.Errorf("%s has no replica of %d", h.addr, g)
				}
			}
		}
		write(t, b, db.Groups[0], "one")
		write(t, a, db.Groups[0], "two")
		tc.waitFor("both have the rows", func() bool {
			return strings.Join(rows(a, db.Groups[0]), " ") == "one two" && strings.Join(rows(b, db.Groups[0]), " ") == "one two"
		})
		if err := b.Exec(t.Context(), command.DropDatabase{Name: "demo"}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("nothing is left", func() bool {
			return len(a.View().Groups) == 1 && len(a.record.Replicas()) == 1 && len(b.record.Replicas()) == 1
		})
		for _, h := range []*testHost{a, b} {
			if left, _ := os.ReadDir(h.dir + "/vnode"); len(left) > 0 {
				t.Errorf("%s still has %v", h.addr, left)
			}
		}
	})
}

// A script runs CREATE DATABASE immediately after CREATE DNODE.
func TestDatabaseWaitsForANewDnode(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a, b := tc.addHost(addrA, 1), tc.addHost(addrB, 2)
		a.start()
		tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
		outOfDnodes := &meta.Error{Code: errcode.OutOfDnodes}
		start := time.Now()
		if err := a.CreateDatabase(t.Context(), "demo", twoReplicas(2), ""); !errors.Is(err, outOfDnodes) || time.Since(start) > time.Second {
			t.Fatalf("with no pending dnode: got %v after %v", err, time.Since(start))
		}
		if _, err := a.CreateDnode(t.Context(), addrB, ""); err != nil {
			t.Fatal(err)
		}
		err := a.CreateDatabase(t.Context(), "demo", twoReplicas(2), "")
		if !errors.Is(err, outOfDnodes) || !strings.Contains(err.Error(), "dnode 2 (b:6030)") {
			t.Fatalf("before b starts: got %v, want an error that names dnode 2", err)
		}
		b.start()
		if err := a.CreateDatabase(t.Context(), "demo", twoReplicas(2), ""); err != nil {
			t.Fatalf("as soon as b has been started: %v", err)
		}
	})
}

// CREATE DATABASE does not wait for an offline machine. The database starts on the reachable ones,
// reports reduced safety, and adds the missing members automatically.
func TestCreateDatabaseWithOfflineMachine(t *testing.T) {
	for _, offline := range []string{"the other host", "the arbitrator"} {
		t.Run(offline, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				tc, a, b := startPair(t)
				arbitrator := func(up bool) {
					tc.mu.Lock()
					defer tc.mu.Unlock()
					tc.arb.up = up
				}
				if offline == "the arbitrator" {
					arbitrator(false)
				} else {
					b.kill()
				}
				start := time.Now()
				if err := a.CreateDatabase(t.Context(), "demo", twoReplicas(1), ""); err != nil || time.Since(start) > 8*time.Second {
					t.Fatalf("got %v after %v", err, time.Since(start))
				}
				db, _ := a.View().Database("demo")
				write(t, a, db.Groups[0], "one")
				if offline == "the other host" {
					tc.waitFor("a replica is shown as missing", func() bool {
						o := a.Overview()
						return len(o.Groups) > 0 && o.Groups[len(o.Groups)-1].Missing == 1 && o.WorstMode() == consensus.ModeAsync
					})
					b.start()
				} else {
					arbitrator(true)
				}
				tc.waitFor("all three vote", func() bool {
					g, _ := a.View().Group(db.Groups[0])
					_, arbitrated := g.Witness()
					return arbitrated && countVoters(a, g.ID) == 3 && strings.Join(rows(b, g.ID), " ") == "one"
				})
			})
		})
	}
}

// A request to a group of a dropped database fails promptly. A host may still refer to such a group
// after the database was dropped and perhaps recreated.
func TestForwardToADroppedGroup(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		db := createDemo(t, a, 1)
		write(t, b, db.Groups[0], "one")
		if err := a.Exec(t.Context(), command.DropDatabase{Name: "demo"}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		start := time.Now()
		if _, err := b.Forward(ctx, db.Groups[0], "toy.write", []byte("two")); !errors.Is(err, consensus.ErrNoGroup) || time.Since(start) > 3*time.Second {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}

// registerWriteHandler registers a method on h that writes to a fakeShard, as node/query does.
func registerWriteHandler(h *testHost) {
	h.Host.Handle("toy.write", func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
		answer, err := h.groups.Propose(ctx, g, body)
		if err != nil {
			return nil, err
		}
		return []byte(answer.(string)), nil
	})
}

func write(t *testing.T, h *testHost, g id.Group, text string) {
	t.Helper()
	for _, x := range h.cluster.all {
		registerWriteHandler(x)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if _, err := h.Forward(ctx, g, "toy.write", []byte(text)); err != nil {
		t.Fatalf("write %q at %s: %v", text, h.addr, err)
	}
}

func rows(h *testHost, g id.Group) []string {
	s, ok := h.Shard(g)
	if !ok {
		return nil
	}
	return s.(*fakeShard).list()
}

func TestFailover(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		db := createDemo(t, a, 1)
		write(t, a, db.Groups[0], "before")
		a.kill()
		write(t, b, db.Groups[0], "after")
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("b shows that a is gone", func() bool {
			o := b.Overview()
			return o.Dnodes[0].Status == status.DnodeOffline && o.Master == 2 && o.Mnodes[0].Role == consensus.RoleOffline && o.Alive == 2
		})
		a.start()
		tc.waitFor("a has caught up", func() bool {
			_, ok := a.View().DnodeAt(addrC)
			return ok && strings.Join(rows(a, db.Groups[0]), " ") == "before after"
		})
		tc.waitFor("the cluster is healthy", func() bool {
			o := a.Overview()
			return o.Dnodes[0].Status == status.DnodeReady && o.Dnodes[1].Status == status.DnodeReady && len(o.Groups) == 1 && o.Groups[0].Onlines == 2
		})
	})
}

func TestCutOffHostReportsStatus(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		a.kill()
		tc.mu.Lock()
		tc.arb.up = false
		tc.mu.Unlock()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var none *outcome.NoMasterError
		if _, err := b.CreateDnode(ctx, addrC, ""); !errors.As(err, &none) || !none.CutOff {
			t.Errorf("got %v, want a NoMasterError with CutOff", err)
		}
		tc.waitFor("b shows the outage", func() bool {
			o := b.Overview()
			return o.Alive == 0 && o.Master == 0 && o.Dnodes[0].Status == status.DnodeOffline && o.Dnodes[1].Status == status.DnodeReady
		})
	})
}

func TestCreateDatabaseSurvivesLeaderCrash(t *testing.T) {
	for n := range 12 {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			done := make(chan error, 1)
			go func() { done <- b.CreateDatabase(context.Background(), "demo", twoReplicas(3), "") }()
			time.Sleep(time.Duration(n) * 700 * time.Microsecond)
			a.kill()
			tc.waitFor("b leads", func() bool { return b.Overview().Master == 2 })
			a.start()
			if err := <-done; err != nil {
				t.Errorf("killed after %d steps: %v", n, err)
			}
			tc.waitFor("all groups are on both hosts", func() bool {
				o := a.Overview()
				ok := len(o.Groups) == 3
				for _, g := range o.Groups {
					ok = ok && g.Onlines == 2
				}
				return ok
			})
		})
	}
}

// A replica whose WAL is lost is not recreated under its ID, because it would vote without its history (R40).
func TestLostReplicaIsNotRecreated(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		vgroup := createDemo(t, a, 1).Groups[0]
		write(t, a, vgroup, "one")
		lost := b.record.Replicas()
		b.kill()
		b.disk = waltest.NewDisk(99)
		b.start()
		tc.waitFor("b reports the lost replica", func() bool {
			for _, g := range a.Overview().Groups {
				if len(g.Members) == 2 && strings.Contains(g.Members[0].Fault+g.Members[1].Fault, "its log is lost") {
					return true
				}
			}
			return false
		})
		b.awaitTwoCopies(vgroup, "one")
		stored, err := b.groups.Stored()
		if err != nil || len(stored) != len(lost) {
			t.Fatalf("b has %+v, %v", stored, err)
		}
		for i, s := range stored {
			if s.Replica <= lost[i].Replica {
				t.Errorf("b has recreated %+v", s)
			}
		}
	})
}

func TestWipedArbitratorIsReplaced(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		createDemo(t, a, 1)
		tc.mu.Lock()
		tc.buildArbitrator(id.UUID{0xef})
		tc.mu.Unlock()
		if err := b.Exec(t.Context(), command.SetArbitrator{EndPoint: addrW, UUID: id.UUID{0xef}}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("every group has the new one", func() bool {
			for _, g := range b.View().Groups {
				m, ok := g.Witness()
				if !ok || m.UUID != (id.UUID{0xef}) || m.Joining || len(g.Members) != 3 {
					return false
				}
			}
			return countVoters(a, 2) == 3
		})
		db, _ := a.View().Database("demo")
		a.kill()
		write(t, b, db.Groups[0], "still")
	})
}

// A host with other settings does not serve clients until it leads the mnode.
func TestDifferentSettingsAreShown(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		b.kill()
		b.edit = func(c *Config) {
			editSettings(c).Shared = map[string]string{"arbitrator": addrW, "electionTimeout": "600"}
		}
		b.start()
		tc.waitFor("reason is shown", func() bool {
			d := a.Overview().Dnodes[1]
			return d.Status == status.DnodeOffline && d.Reason == "cfg parameters inconsistent: electionTimeout '600' (master: '500')"
		})
		tc.waitFor("it is refused", func() bool { return b.Readiness().State == Refused })
		// Its replicas still serve and vote, and both hosts show that.
		safe := func(h *testHost) bool {
			o := h.Overview()
			return o.WorstMode() == consensus.ModeSync && o.Metadata.Onlines == 2 && len(o.Verdicts()) > 1 &&
				!slices.ContainsFunc(o.Verdicts(), func(v status.Verdict) bool { return len(v.Stops) > 0 })
		}
		tc.waitFor("nothing stops if one machine fails", func() bool { return safe(a) && safe(b) })
		for _, h := range []*testHost{a, b} {
			for _, f := range h.Overview().Findings() {
				if f.Code != alarm.SettingsDiffer && f.Code != alarm.DefaultPassword {
					t.Errorf("%s: %+v", h.addr, f)
				}
			}
		}
		b.kill()
		tc.waitFor("the host is shown as offline despite its settings", func() bool { return hasFinding(a, alarm.HostOffline, addrB) })
		b.start()
		tc.waitFor("nothing stops if one machine fails", func() bool { return safe(b) && b.Readiness().State == Refused })
		a.kill()
		tc.waitFor("it serves alone", func() bool { return b.Readiness().State == Serving })
	})
}

// The metadata alone does not let a host serve whose settings the cluster has never accepted.
func TestNewHostWaitsForSettingsCheck(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, _, b := startPair(t)
		b.kill()
		b.edit = func(c *Config) { c.File = map[string]string{} }
		b.start()
		tc.waitFor("its report is accepted", func() bool { return b.Readiness().State == Serving })
		synctest.Wait()
		v := b.View().Clone()
		for _, want := range []ReadyState{Bootstrapping, Serving} {
			b.readiness.step(func(Readiness) Readiness { return Readiness{State: Bootstrapping} })
			b.serveWith(v)
			if got := b.Readiness().State; got != want {
				t.Errorf("with the files %v: got %v, want %v", v.Files, got, want)
			}
			v.Files = map[id.UUID]map[string]string{b.Self(): {}}
		}
	})
}

// After a partition, one host keeps serving. The other rejects statements in time, and a statement
// that it could not forward is not run later.
func TestCutBetweenHosts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		db := createDemo(t, a, 1)
		for _, link := range [][2]string{{addrA, addrB}, {addrB, addrW}} {
			tc.mu.Lock()
			tc.cut[link] = true
			tc.mu.Unlock()
		}
		write(t, a, db.Groups[0], "kept")
		registerWriteHandler(b)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var none *outcome.NoMasterError
		if _, err := b.Forward(ctx, db.Groups[0], "toy.write", []byte("refused")); !errors.As(err, &none) || !none.CutOff {
			t.Errorf("got %v, want a NoMasterError with CutOff", err)
		} else if errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("got %v, want an error with a known outcome", err)
		}
		tc.waitFor("b shows a as offline", func() bool {
			o := b.Overview()
			return o.Dnodes[0].Status == status.DnodeOffline && o.Alive == 0
		})
		tc.mu.Lock()
		clear(tc.cut)
		tc.mu.Unlock()
		tc.waitFor("b has the acknowledged write", func() bool { return strings.Join(rows(b, db.Groups[0]), " ") == "kept" })
		time.Sleep(5 * time.Second)
		if got := rows(a, db.Groups[0]); len(got) != 1 {
			t.Errorf("a has %v: a refused statement was run later", got)
		}
	})
}

// A host that moves to another address stays the same member, because its directory identifies it.
func TestMemberMoves(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		b.kill()
		tc.mu.Lock()
		delete(tc.all, addrB)
		b.addr = addrC
		tc.all[addrC] = b
		tc.mu.Unlock()
		b.start()
		tc.waitFor("a knows the new address", func() bool {
			d, ok := a.View().DnodeAt(addrC)
			return ok && d.ID == 2 && a.Overview().Dnodes[1].Status == status.DnodeReady
		})
	})
}

// A dropped dnode cannot rejoin with its old directory.
func TestDroppedDnodeStaysOut(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		if err := a.DropDnode(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("metadata on a alone", func() bool {
			d, _ := a.View().Dnode(2)
			return d.Dropped && countVoters(a, id.Mnode) == 1
		})
		b.kill()
		b.start()
		time.Sleep(10 * time.Second)
		if o := a.Overview(); len(o.Dnodes) != 1 {
			t.Errorf("a shows %+v", o.Dnodes)
		}
		if _, err := a.CreateDnode(t.Context(), addrB, ""); err != nil {
			t.Fatal(err)
		}
		b.kill()
		b.dir, b.disk = t.TempDir(), waltest.NewDisk(9)
		b.start()
		tc.waitFor("b is dnode 3", func() bool { return b.Dnode() == 3 && countVoters(b, id.Mnode) == 3 })
	})
}

// With three hosts, each has a replica of the metadata and the arbitrator has no vote in it. A host
// forwards requests for groups of which it has no replica.
func TestThreeHosts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 3)
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		c.start()
		tc.waitFor("metadata on all three", func() bool {
			g, _ := c.View().Group(id.Mnode)
			_, witness := g.Witness()
			return len(g.Members) == 3 && !witness && countVoters(c, id.Mnode) == 3
		})
		three := twoReplicas(1)
		three.Replica = 3
		one := twoReplicas(1)
		one.Replica = 1
		for name, o := range map[string]meta.Options{"three": three, "two": twoReplicas(1), "one": one} {
			if err := c.CreateDatabase(t.Context(), name, o, ""); err != nil {
				t.Fatalf("create %s: %v", name, err)
			}
		}
		for _, name := range []string{"three", "two", "one"} {
			db, _ := c.View().Database(name)
			g, _ := c.View().Group(db.Groups[0])
			if _, has := g.Witness(); has != (name == "two") {
				t.Errorf("%s: members %+v", name, g.Members)
			}
			for _, h := range []*testHost{a, b, c} {
				write(t, h, g.ID, name)
			}
		}
		a.kill()
		db, _ := c.View().Database("three")
		write(t, c, db.Groups[0], "after")
		write(t, b, db.Groups[0], "after")
	})
}

// A forwarded call is redirected as soon as another host is known to lead (R46). It does not wait
// for the frozen leader.
func TestForwardLeavesAFormerLeader(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		db := createDemo(t, a, 1)
		g := db.Groups[0]
		write(t, a, g, "warm")
		leader, other := a, b
		if s, _ := a.groups.Status(g); s.Leader == b.Self() {
			leader, other = b, a
		}
		frozen := make(chan struct{})
		defer close(frozen)
		leader.Host.Handle("toy.write", func(ctx context.Context, _ id.UUID, _ id.Group, _ []byte) ([]byte, error) {
			select { // accept the request and never respond
			case <-frozen:
			case <-ctx.Done():
			}
			return nil, ctx.Err()
		})
		done := make(chan error, 1)
		go func() {
			_, err := other.Forward(context.Background(), g, "toy.write", []byte("moved"))
			done <- err
		}()
		time.Sleep(time.Second)
		for _, link := range [][2]string{{addrA, addrB}, {leader.addr, addrW}} {
			tc.mu.Lock()
			tc.cut[link] = true
			tc.mu.Unlock()
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(rows(other, g), " "); got != "warm moved" {
			t.Errorf("the new leader has %q, want warm moved", got)
		}
	})
}

// Expiry, repair, quotas and watermarks find the local replicas through Shards.
func TestShardsYieldsTheRunningReplicas(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := startPair(t)
		db := createDemo(t, a, 3)
		groups := func() (list []id.Group) {
			for g, shard := range a.Shards() {
				if own, _ := a.Shard(g); shard == nil || shard != own {
					t.Errorf("group %d: got the shard %v, want %v", g, shard, own)
				}
				list = append(list, g)
			}
			return list
		}
		tc.waitFor("exactly the vgroups are listed, in order", func() bool { return slices.Equal(groups(), db.Groups) })

		for range a.Shards() {
			break // the runtime panics if the iteration continues
		}
	})
}
