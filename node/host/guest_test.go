package host

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// knock asks a member to let in the host that is at endPoint, as the host h. keyed says
// that it has proved the joinKey.
func (h *testHost) knock(t *testing.T, at *testHost, endPoint string, keyed bool) (a joinAnswer, err error) {
	t.Helper()
	body, err := json.Marshal(joinRequest{endPoint, level.Newest})
	if err != nil {
		t.Fatal(err)
	}
	reply, err := h.call(t.Context(), at, callJoin, body, peer.Remote{Keyed: keyed})
	if err == nil {
		err = json.Unmarshal(reply, &a)
	}
	return a, err
}

// The end point of a member is no secret: it must not open the door to that of the
// cluster.
func TestSecretIsNotForUnknownHosts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := pair(t)
		stranger := tc.addHost(addrC, 9)
		stranger.uuid = id.UUID{9}
		for _, member := range []*testHost{a, b} {
			if answer, err := stranger.knock(t, a, member.addr, true); err == nil || !strings.Contains(err.Error(), "set fqdn here") {
				t.Errorf("a stranger that calls itself %s was let in: %v, dnode %d", member.addr, err, answer.Dnode)
			}
		}
	})
}

// A host that was let in and did not hear the answer, because it or the other
// one died, knocks again and is let in again.
func TestKnocksAgain(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := pair(t)
		c := tc.addHost(addrC, 9)
		c.uuid = id.UUID{9}
		n, err := a.CreateDnode(t.Context(), addrC, "")
		if err != nil {
			t.Fatal(err)
		}
		secret, err := a.View().Cluster.Secret.MarshalText()
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			answer, err := c.knock(t, a, addrC, true)
			if err != nil || answer.Dnode != n || !strings.Contains(string(answer.View), string(secret)) {
				t.Errorf("got dnode %d, %v, want %d and the secret", answer.Dnode, err, n)
			}
		}
	})
}

// Only the directory whose proof was typed is let in, whoever knocks first.
func TestProofOpensToOneDirectory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := pair(t)
		stranger, c := tc.addHost(addrC, 9), tc.addHost(addrC, 10)
		stranger.uuid, c.uuid = id.UUID{9}, id.UUID{10}
		if _, err := c.knock(t, a, addrC, false); err == nil || !strings.Contains(err.Error(), "CREATE DNODE '"+addrC+"' PROOF '"+mnode.Proof(c.uuid)+"'") {
			t.Errorf("who knocks before anything was typed is told %v", err)
		}
		n, err := a.CreateDnode(t.Context(), addrC, mnode.Proof(c.uuid))
		if err != nil {
			t.Fatal(err)
		}
		for _, keyed := range []bool{false, true} {
			if answer, err := stranger.knock(t, a, addrC, keyed); err == nil {
				t.Errorf("a stranger became dnode %d", answer.Dnode)
			}
		}
		if answer, err := c.knock(t, a, addrC, false); err != nil || answer.Dnode != n {
			t.Errorf("the host that was meant: dnode %d, %v", answer.Dnode, err)
		}
	})
}

// A dropped host still knows the secret. It may change nothing, and is not told the next
// one.
func TestDroppedHostMayAskNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, _ := pair(t)
		c := tc.addHost(addrC, 9)
		c.start()
		if _, err := a.CreateDnode(t.Context(), addrC, ""); err != nil {
			t.Fatal(err)
		}
		tc.until("it is in", func() bool { return c.Dnode() == 3 })
		ask := func(method string) error {
			reply, err := c.call(t.Context(), a, callPrefix+method, make([]byte, 12), peer.Remote{Cluster: 1})
			if err == nil {
				_, err = outcome.Decode(id.Mnode, reply)
			}
			return err
		}
		tc.until("it is heard", func() bool { return ask(methodView) == nil })
		if err := a.DropDnode(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		tc.until("it is out", func() bool { d, _ := a.View().Dnode(3); return d.Dropped })
		for _, method := range []string{methodView, methodExec} {
			if err := ask(method); err == nil || !strings.Contains(err.Error(), "was dropped") {
				t.Errorf("%s of a dropped host: %v", method, err)
			}
		}
		v := *a.View()
		v.Index += 1 << 20
		forged, err := mnode.EncodeView(&v)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.call(t.Context(), a, callPush, forged, peer.Remote{Cluster: 1}); err == nil || a.View().Index == v.Index {
			t.Errorf("a dropped host says what the metadata are: %v", err)
		}
	})
}
