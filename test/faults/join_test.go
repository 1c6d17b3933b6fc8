package faults

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

func TestJoinRequiresProof(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	if _, err := cl.clientFor(rig.A).Query(t.Context(), "CREATE DNODE 'c.example.com:6030'"); err == nil || !strings.Contains(err.Error(), "PROOF") {
		t.Errorf("CREATE DNODE without a proof: %v", err)
	}
}
