package faults

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

func TestJoinRequiresProof(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	body, err := cl.Post(t.Context(), cl.OverSocket(rig.A), rig.A, "CREATE DNODE 'c.example.com:6030'")
	if rig.Succeeded(body) || !strings.Contains(body, "PROOF") {
		t.Errorf("CREATE DNODE without a proof: %s, %v", body, err)
	}
}
