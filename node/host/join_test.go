package host

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// requestJoin sends a join request for endPoint from h to the member at. vouched is whether h
// counts as running on the same machine.
func (h *testHost) requestJoin(t *testing.T, at *testHost, endPoint string, vouched bool) (a joinResponse, err error) {
	t.Helper()
	body, err := json.Marshal(joinRequest{endPoint, level.Newest})
	if err != nil {
		t.Fatal(err)
	}
	method := callJoin
	if vouched {
		method = callVouchedJoin
	}
	reply, err := h.call(t.Context(), at, method, body, peer.Remote{Local: true})
	if err == nil {
		err = json.Unmarshal(reply, &a)
	}
	return a, err
}

// A member's endpoint is public, so claiming it must not give a caller the cluster secret.
func TestJoinWithMemberEndPointIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		stranger := tc.addHost(addrC, 9)
		stranger.uuid = id.UUID{9}
		for _, member := range []*testHost{a, b} {
			if answer, err := stranger.requestJoin(t, a, member.addr, true); err == nil || !strings.Contains(err.Error(), "set fqdn here") {
				t.Errorf("an unknown host that claims to be %s was admitted: %v, dnode %d", member.addr, err, answer.Dnode)
			}
		}
	})
}

// An admitted host may miss the response if either side crashes. A repeated request must succeed.
func TestJoinIsIdempotent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := startPair(t)
		c := tc.addHost(addrC, 9)
		c.uuid = id.UUID{9}
		n, err := a.CreateDnode(t.Context(), addrC, "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.requestJoin(t, a, addrC, false); err == nil {
			t.Error("a host without a loopback endpoint was admitted without a proof")
		}
		secret, err := a.View().Cluster.Secret.MarshalText()
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			answer, err := c.requestJoin(t, a, addrC, true)
			if err != nil || answer.Dnode != n || !strings.Contains(string(answer.View), string(secret)) {
				t.Errorf("got dnode %d, %v, want %d and the secret", answer.Dnode, err, n)
			}
		}
	})
}

// Only the directory whose proof the operator entered is admitted, even if another asks first.
func TestProofAdmitsOneDirectory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := startPair(t)
		stranger, c := tc.addHost(addrC, 9), tc.addHost(addrC, 10)
		stranger.uuid, c.uuid = id.UUID{9}, id.UUID{10}
		if _, err := c.requestJoin(t, a, addrC, false); err == nil || !strings.Contains(err.Error(), "has no host "+addrC) {
			t.Errorf("join before CREATE DNODE: got %v", err)
		}
		if _, err := a.Host.CreateDnode(t.Context(), addrC, ""); err == nil || !strings.Contains(err.Error(), "PROOF") {
			t.Errorf("CREATE DNODE without a proof: got %v", err)
		}
		n, err := a.Host.CreateDnode(t.Context(), addrC, meta.Proof(c.uuid))
		if err != nil {
			t.Fatal(err)
		}
		for _, vouched := range []bool{false, true} {
			if answer, err := stranger.requestJoin(t, a, addrC, vouched); err == nil {
				t.Errorf("an unknown host became dnode %d", answer.Dnode)
			}
		}
		if answer, err := c.requestJoin(t, a, addrC, false); err != nil || answer.Dnode != n {
			t.Errorf("the host with the proof: dnode %d, %v", answer.Dnode, err)
		}
	})
}

// A dropped host still has the cluster secret. It must not be able to change anything, or to learn
// the next secret.
func TestDroppedHostCallsAreRejected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := startPair(t)
		c := tc.addHost(addrC, 9)
		c.start()
		if _, err := a.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the host has joined", func() bool { return c.Dnode() == 3 })
		ask := func(method string) error {
			reply, err := c.call(t.Context(), a, callPrefix+method, make([]byte, 12), peer.Remote{Cluster: 1})
			if err == nil {
				_, err = outcome.Decode(id.Mnode, reply)
			}
			return err
		}
		tc.waitFor("its calls are accepted", func() bool { return ask(methodView) == nil })
		if err := a.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the host is dropped", func() bool { d, _ := a.View().Dnode(3); return d.Dropped })
		for _, method := range []string{methodView, methodExec} {
			if err := ask(method); err == nil || !strings.Contains(err.Error(), "was dropped") {
				t.Errorf("%s of a dropped host: %v", method, err)
			}
		}
		v := *a.View()
		v.Index += 1 << 20
		forged, err := meta.EncodeView(&v)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.call(t.Context(), a, callPush, forged, peer.Remote{Cluster: 1}); err == nil || a.View().Index == v.Index {
			t.Errorf("a View pushed by a dropped host was accepted: %v", err)
		}
	})
}

// A host also looks up spare and new arbitrators. The status must not blame the current one for their errors.
func TestOnlyTheCurrentArbitratorsErrorIsKept(t *testing.T) {
	view := &meta.View{}
	view.Arbitrator.EndPoint = "w:6042"
	h := &Host{}
	h.view.Store(view)

	h.recordArbitratorLookup("w:6042", peer.ErrNeedsKey)
	h.recordArbitratorLookup("spare:6042", peer.ErrOtherCluster)
	if got := h.arbitratorErr.Load(); got == nil || !errors.Is(*got, peer.ErrNeedsKey) {
		t.Error("the error of the current arbitrator was not kept")
	}
}
