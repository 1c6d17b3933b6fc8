package faults

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestHostsWithAJoinKey gives all hosts the same joinKey, as scripts do. CREATE DNODE then needs no
// proof. Otherwise it needs one unless the hosts are on the same machine.
func TestHostsWithAJoinKey(t *testing.T) {
	key := filepath.Join(t.TempDir(), "join.key")
	if err := keyfile.Create(key); err != nil {
		t.Fatal(err)
	}
	newCluster(t, rig.Options{Config: []string{"joinKey " + key}}).write(rig.B)
}

func TestJoinRequiresProof(t *testing.T) {
	cl := newCluster(t, rig.Options{})
	if _, err := cl.clientFor(rig.A).Query(t.Context(), "CREATE DNODE 'c.example.com:6030'"); err == nil || !strings.Contains(err.Error(), "PROOF") {
		t.Errorf("CREATE DNODE without a proof: %v", err)
	}
}
