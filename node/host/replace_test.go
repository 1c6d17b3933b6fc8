package host

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// wipe restarts a host with an empty directory on a new disk.
func (h *testHost) wipe(seed uint64) {
	if h.alive() {
		h.kill()
	}
	h.dir, h.disk = h.cluster.t.TempDir(), waltest.NewDisk(seed)
	h.start()
}

// settled reports whether, in h's View, all groups are formed and no member is joining or leaving.
func settled(h *testHost) bool {
	return !slices.ContainsFunc(h.View().Groups, func(g meta.Group) bool {
		return g.State != meta.Formed || slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Joining || m.Leaving })
	})
}

// dnodes returns the data members of g in h's View, sorted.
func dnodes(h *testHost, g id.Group) []id.Host {
	var list []id.Host
	rec, _ := h.View().Group(g)
	for _, m := range rec.DataMembers() {
		list = append(list, m.Dnode)
	}
	slices.Sort(list)
	return list
}

// A wiped host gets its dnode ID back, and every replica gets a new ID.
func TestRestoredHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		db := createDemo(t, a, 1)
		g := db.Groups[0]
		write(t, a, g, "one")
		refused := &meta.Error{Code: errcode.Conflict}
		if err := a.RestoreDnode(t.Context(), 2, ""); !errors.Is(err, refused) {
			t.Errorf("restore of a running host: got %v, want 0x%04X", err, refused.Code)
		}
		was := b.Self()
		b.wipe(77)
		tc.waitFor("a detects the new directory", func() bool {
			d := a.Overview().Dnodes[1]
			return d.Status == status.DnodeOffline && d.Cause == plan.NewDirectory
		})
		if err := a.DropDnode(t.Context(), 2); !errors.Is(err, &meta.Error{Code: errcode.OutOfDnodes}) || !strings.Contains(err.Error(), "tnode join --replace") {
			t.Errorf("drop of the only other host: got %v, want 0x0334 and RESTORE", err)
		}
		write(t, a, g, "two")
		if err := a.RestoreDnode(t.Context(), 2, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("every replica is restored", func() bool {
			return b.Dnode() == 2 && b.Self() != was && settled(a) && countVoters(a, g) == 3 && countVoters(b, id.Mnode) == 3
		})
		tc.waitFor("b has all rows", func() bool { return strings.Join(rows(b, g), " ") == "one two" })
		rec, _ := a.View().Group(g)
		if m, _ := rec.MemberByUUID(b.Self()); m.Replica != 4 {
			t.Errorf("its replica has id %d, want 4, never used before", m.Replica)
		}
		a.kill()
		write(t, b, g, "three")
		tc.waitFor("ready alone", func() bool { return b.Overview().Groups[0].Onlines == 1 })
	})
}

// RESTORE DNODE does not silently discard the only replica of a vgroup. Its database must be
// dropped first.
func TestRestoreRefusesToLoseOnlyReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		one := meta.DefaultOptions()
		one.Vgroups = 4
		if err := a.CreateDatabase(t.Context(), "single", one, ""); err != nil {
			t.Fatal(err)
		}
		b.wipe(78)
		tc.waitFor("a knows that b is empty", func() bool { return a.Overview().Dnodes[1].Cause == plan.NewDirectory })
		if err := a.RestoreDnode(t.Context(), 2, ""); err == nil || !strings.Contains(err.Error(), "only copy of a part of database single") {
			t.Errorf("got %v, want an error that names the data at risk", err)
		}
		if err := a.Exec(t.Context(), command.DropDatabase{Name: "single"}); err != nil {
			t.Fatal(err)
		}
		if err := a.RestoreDnode(t.Context(), 2, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("it is back", func() bool { return b.Dnode() == 2 && settled(a) && len(a.View().Databases) == 0 })
	})
}

// The metadata can have a leader while the dead host has the only copy of a vgroup's newest rows.
func TestRestoreRefusesToLoseNewestRows(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		write(t, a, g, "one")
		tc.waitFor("b has the metadata", func() bool { return settled(b) && countVoters(b, g) == 3 })
		b.kill()
		write(t, a, g, "two")
		a.kill()
		b.start()
		tc.waitFor("b leads the metadata", func() bool { return b.Exec(t.Context(), command.SetClusterName{Name: "b"}) == nil })
		if err := b.RestoreDnode(t.Context(), 1, ""); err == nil || !strings.Contains(err.Error(), "only copy of acknowledged rows") {
			t.Fatalf("got %v, want an error that names the rows at risk", err)
		}
		a.start()
		tc.waitFor("b has all rows", func() bool { return strings.Join(rows(b, g), " ") == "one two" })
	})
}

// A restore resumes after a crash of the restored host, the survivor or the arbitrator at any time.
func TestRestoreResumesAfterCrashes(t *testing.T) {
	for n := range 10 {
		bubble(t, func(t *testing.T) {
			tc, a, b := startPair(t)
			db := createDemo(t, a, 2)
			write(t, a, db.Groups[0], "one")
			b.wipe(77)
			tc.waitFor("a is alone", func() bool { return a.Overview().Dnodes[1].Status == status.DnodeOffline })
			if err := a.RestoreDnode(t.Context(), 2, ""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Duration(n) * 60 * time.Millisecond)
			switch n % 3 {
			case 0:
				a.kill()
				a.start()
			case 1:
				b.kill()
				b.start()
			default:
				tc.mu.Lock()
				tc.arb.up = false
				tc.mu.Unlock()
				time.Sleep(2 * time.Second)
				tc.mu.Lock()
				tc.arb.up = true
				tc.mu.Unlock()
			}
			tc.waitFor("every replica is restored", func() bool {
				return b.Dnode() == 2 && settled(a) && countVoters(a, db.Groups[1]) == 3 && strings.Join(rows(b, db.Groups[0]), " ") == "one"
			})
		})
	}
}

// A replaced directory that reappears is no longer a member.
func TestReplacedDirectoryStaysOut(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		dir, disk := b.dir, b.disk
		b.wipe(77)
		if err := a.RestoreDnode(t.Context(), 2, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("restored", func() bool { return b.Dnode() == 2 && settled(a) && countVoters(a, id.Mnode) == 3 })
		now := b.Self()
		b.kill()
		b.dir, b.disk = dir, disk
		b.start()
		time.Sleep(10 * time.Second)
		if d, _ := a.View().Dnode(2); d.UUID != now {
			t.Errorf("dnode 2 is %v, want %v", d.UUID, now)
		}
		if o := a.Overview(); o.Dnodes[1].Status != status.DnodeOffline {
			t.Errorf("the old directory counts as %+v", o.Dnodes[1])
		}
	})
}

// The number of replicas changes among one, two and three, regardless of which host leads. No write
// is lost.
func TestAlterReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 3)
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		c.start()
		tc.waitFor("metadata on all three", func() bool { return countVoters(c, id.Mnode) == 3 && settled(a) && c.Dnode() == 3 })
		db := createDemo(t, c, 3)
		written := ""
		for i, n := range []int{3, 2, 1, 2, 3, 1} {
			for _, g := range db.Groups {
				write(t, a, g, string(rune('a'+i)))
			}
			written = strings.TrimSpace(written + " " + string(rune('a'+i)))
			if err := c.Exec(t.Context(), command.AlterReplica{Name: "demo", Replica: n}); err != nil {
				t.Fatal(err)
			}
			tc.waitFor("every group has the requested replicas", func() bool {
				ok := settled(a) && settled(b) && settled(c)
				for _, g := range db.Groups {
					rec, _ := a.View().Group(g)
					_, witness := rec.Witness()
					ok = ok && len(dnodes(a, g)) == n && witness == (n == 2)
				}
				return ok
			})
			for _, g := range db.Groups {
				tc.waitFor("every replica has everything", func() bool {
					have := 0
					for _, h := range []*testHost{a, b, c} {
						if strings.Join(rows(h, g), " ") == written {
							have++
						} else if slices.ContainsFunc(h.record.Replicas(), func(x record.Entry) bool { return x.Group == g }) {
							return false
						}
					}
					return have == n
				})
			}
			if db, _ := b.View().Database("demo"); db.Options.Replica != n {
				t.Errorf("shown: REPLICA %d, want %d", db.Options.Replica, n)
			}
		}
		held := map[id.Host]int{}
		for _, g := range db.Groups {
			held[dnodes(a, g)[0]]++
		}
		if len(held) != 3 {
			t.Errorf("three single replicas are on %v, want one on each host", held)
		}
	})
}

// The replicas of a dropped dnode are moved to other hosts first.
func TestDropMovesReplicas(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		c := tc.addHost(addrC, 3)
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		c.start()
		tc.waitFor("metadata on all three", func() bool { return countVoters(c, id.Mnode) == 3 && settled(a) })
		one := twoReplicas(3)
		one.Replica = 1
		for name, o := range map[string]meta.Options{"two": twoReplicas(2), "one": one} {
			if err := a.CreateDatabase(t.Context(), name, o, ""); err != nil {
				t.Fatal(err)
			}
			db, _ := a.View().Database(name)
			for _, g := range db.Groups {
				write(t, a, g, name)
			}
		}
		master := a.Overview().Master
		if err := a.DropDnode(t.Context(), master); !errors.Is(err, &meta.Error{Code: errcode.MnodeMaster}) {
			t.Errorf("drop of the mnode master: got %v, want 0x0333", err)
		}
		gone := id.Host(2)
		if master == 2 {
			gone = 3
		}
		if err := a.DropDnode(t.Context(), gone); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the dnode is dropped", func() bool { d, _ := a.View().Dnode(gone); return d.Dropped && settled(a) })
		for _, g := range a.View().Vgroups("") {
			if slices.Contains(dnodes(a, g.ID), gone) {
				t.Errorf("group %d is still on dnode %d", g.ID, gone)
			}
			write(t, a, g.ID, "after")
		}
	})
}

// ALTER CLUSTER SET arbitrator fails unless an arbitrator responds. An empty endpoint removes it.
func TestArbitratorIsSet(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		if err := b.Exec(t.Context(), command.SetArbitrator{EndPoint: "nobody:6042"}); err == nil || !strings.Contains(err.Error(), "no arbitrator responds at nobody:6042") {
			t.Errorf("got %v, want an error that no arbitrator responds", err)
		}
		if got := a.View().Arbitrator.EndPoint; got != addrW {
			t.Fatalf("arbitrator is %q, want %q", got, addrW)
		}
		if err := b.Exec(t.Context(), command.SetArbitrator{EndPoint: ""}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("none is left", func() bool { return countVoters(a, id.Mnode) == 2 && settled(a) && len(a.View().Former) == 0 })
		if err := b.Exec(t.Context(), command.SetArbitrator{EndPoint: addrW}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("it votes again", func() bool { return countVoters(a, id.Mnode) == 3 && settled(a) })
	})
}

// With exactly two hosts, a long outage removes no host, and the status explains why. With three,
// the offline host is removed.
func TestLongAbsence(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		for _, h := range []*testHost{a, b} {
			h.kill()
			h.edit = func(c *Config) { editSettings(c).OfflineThreshold = 20 * time.Second }
			h.start()
		}
		tc.waitFor("the cluster is healthy", func() bool { return a.Overview().Alive == 1 })
		b.kill()
		tc.waitFor("the removal is shown as blocked", func() bool { return a.Overview().Dnodes[1].Cause == plan.RemovalBlocked })
		time.Sleep(time.Minute)
		if d, _ := a.View().Dnode(2); d.Dropped || d.Dropping || !strings.HasPrefix(a.Overview().Dnodes[1].Reason, "cannot be removed") {
			t.Errorf("dnode 2 is %+v, %+v", d, a.Overview().Dnodes[1])
		}
		b.start()
		tc.waitFor("the offline time is cleared", func() bool { d, _ := a.View().Dnode(2); return d.OfflineSince.IsZero() })

		c := tc.addHost(addrC, 3)
		c.edit = a.edit
		if _, err := b.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		c.start()
		tc.waitFor("metadata on all three", func() bool { return countVoters(c, id.Mnode) == 3 && settled(a) })
		createDemo(t, a, 3)
		c.kill()
		tc.waitFor("it is removed, and its replicas are elsewhere", func() bool {
			d, _ := a.View().Dnode(3)
			return d.Dropped && settled(a)
		})
		for _, g := range a.View().Vgroups("demo") {
			if got := dnodes(a, g.ID); !slices.Equal(got, []id.Host{1, 2}) {
				t.Errorf("group %d is on %v, want 1 and 2", g.ID, got)
			}
		}
		c.start()
		time.Sleep(10 * time.Second)
		if o := a.Overview(); len(o.Dnodes) != 2 {
			t.Errorf("the removed host rejoined: %+v", o.Dnodes)
		}
	})
}
