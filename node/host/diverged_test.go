package host

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestDivergedViewIsRejected sends a newer View from a log in which a later term began at entry 2.
func TestDivergedViewIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		encoded, err := b.EncodeView(b.View())
		if err != nil {
			t.Fatal(err)
		}
		v, err := meta.DecodeView(encoded)
		if err != nil || len(v.Terms) <= 1 {
			t.Fatalf("the View has no term history: %v", err)
		}
		v.Index += 100
		v.Terms = terms.History{{Term: v.Term + 1, First: 2, Last: v.Index}}.Encode()
		if encoded, err = meta.EncodeView(v); err != nil {
			t.Fatal(err)
		}
		_, pushErr := a.servePush(t.Context(), b.Self(), encoded)
		if err := a.adoptEncoded(encoded); err == nil || pushErr == nil || a.View().Index == v.Index {
			t.Errorf("the View was accepted: in a response %v, pushed %v", err, pushErr)
		}
	})
}

// TestDivergedReplicaIsKept lets a and b write with two copies of the arbitrator. Then b removes the
// replica of a. The metadata has not diverged, so a accepts that change when the hosts meet.
func TestDivergedReplicaIsKept(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		g := createDemo(t, a, 1).Groups[0]
		time.Sleep(time.Minute) // the arbitrator learns the committed positions
		clone := tc.cloneArbitrator()
		connect := func(arb *arbitrator.Machine, cut map[[2]string]bool) {
			tc.mu.Lock()
			defer tc.mu.Unlock()
			tc.arb.machine, tc.cut = arb, cut
		}

		a.losesMnodeFeeds.Store(true) // or it would commit an empty entry there (R44)
		connect(tc.arb.machine, map[[2]string]bool{{addrA, addrB}: true, {addrB, addrW}: true})
		write(t, a, g, "only on a")
		connect(clone, map[[2]string]bool{{addrA, addrB}: true, {addrA, addrW}: true})
		write(t, b, g, "only on b")
		time.Sleep(time.Minute) // b finds a offline
		if err := b.Exec(t.Context(), command.AlterReplica{Name: "demo", Replica: 1}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		connect(clone, map[[2]string]bool{{addrA, addrW}: true})
		time.Sleep(time.Minute)

		if got := rows(a, g); !slices.Contains(got, "only on a") {
			t.Fatalf("a has the rows %q, want its acknowledged row", got)
		}
		select {
		case e := <-a.Diverged():
			if e.Group != g || e.Leader != b.Self() {
				t.Errorf("got %+v, want a conflict with b in group %d", e, g)
			}
		case e := <-a.groups.Diverged():
			t.Errorf("the metadata has diverged too: %v", e)
		case <-time.After(time.Minute):
			t.Error("a has found no conflict")
		}
	})
}

// cloneArbitrator returns a machine that starts from the arbitrator's stored records.
func (tc *testCluster) cloneArbitrator() *arbitrator.Machine {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	records := map[arbitrator.Key]arbitrator.Record{}
	for _, w := range tc.arb.writes {
		for _, r := range w.Records {
			records[r.Key] = r
		}
	}
	return arbitrator.NewMachine(arbitrator.DefaultConfig(), tc.arb.uuid, tc.arb.machine.Generation(), slices.Collect(maps.Values(records)))
}
