package host

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A host that fails to save the new secret retries until it succeeds, because there may be no later
// View change to trigger another attempt.
func TestSavingSecretIsRetried(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc := newTestCluster(t)
		a := tc.addHost(addrA, 1)
		a.start()
		tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 && countVoters(a, id.Mnode) == 1 })
		time.Sleep(10 * time.Second)
		file, aside := filepath.Join(a.dir, "host"), filepath.Join(a.dir, "aside")
		if err := os.Rename(file, aside); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Join(file, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := a.ChangeSecret(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if n := a.record.Identity().SecretNumber; n != 0 {
			t.Fatalf("the record has secret %d although it cannot be written", n)
		}
		if err := os.RemoveAll(file); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("the new secret is saved", func() bool { return a.record.Identity().SecretNumber == 1 })
	})
}
