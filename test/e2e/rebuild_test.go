package e2e

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Both data hosts are lost, and the arbitrator survives.
func TestRebuildBesideTheOldArbitrator(t *testing.T) {
	t.Parallel()
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer).Start()
	b := newHost(t, a.Peer, arb.Peer, "maxRetryWaitTime 1000").Start()
	c := joinHosts(t, a, b)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	programs.InsertRows(t, c, 0, 10)
	awaitInSync(t, c)
	var toldOfRebuild atomic.Bool
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		alert, _ := io.ReadAll(r.Body) // a partial alert does not match
		if bytes.Contains(alert, []byte("TWO_CLUSTERS")) && bytes.Contains(alert, []byte("an-old-host-returns")) {
			toldOfRebuild.Store(true)
		}
	}))
	defer webhook.Close()
	mustRunTnode(t, "alerts", "add", webhook.URL, "-c", a.Conf)

	nas, keyFile := filepath.Join(t.TempDir(), "nas"), filepath.Join(t.TempDir(), "key")
	schedule := func(more ...string) (key string) {
		out := mustRunTnode(t, append([]string{"backup", "schedule", nas, "--local-disk", "--keep", "1", "-c", a.Conf}, more...)...)
		return recoveryKey.FindString(out)
	}
	first, again, key := schedule(), schedule(), schedule("--new-key")
	if first == "" || again != "" || key == "" || key == first {
		t.Fatalf("the printed keys are %q, %q and %q", first, again, key)
	}
	vtest.Must(t, os.WriteFile(keyFile, []byte(key), 0o600))
	await(t, "the second host's first backup", func() bool {
		found, _ := filepath.Glob(filepath.Join(nas, "*-dnode-2/0*"))
		return len(found) > 0
	})
	b.StopWith(syscall.SIGKILL)
	others, _ := filepath.Glob(filepath.Join(nas, "*-dnode-2"))
	vtest.Must(t, os.RemoveAll(others[0])) // its backup may have the first key
	a.StopWith(syscall.SIGKILL)
	programs.Wipe(t, a)
	old, _ := filepath.Glob(filepath.Join(nas, "*-dnode-1/0*"))

	a.Start()
	a.AwaitLog("on the arbitrator, and then tnode init --from")
	a.Stop()
	command := []string{"init", "-c", a.Conf, "--from", nas, "--recovery-key", keyFile, "--set", "fqdn=127.0.0.1"}
	_, out := runTnode(t, command...)
	forget := regexp.MustCompile(`(?m)^  tarbitrator (forget .*)`).FindStringSubmatch(out)
	if forget == nil {
		t.Fatalf("the command for the arbitrator is missing:\n%s", out)
	}
	if code, out := programs.Run(t, "", "tarbitrator", slices.Concat([]string{"forget", "--http", arb.HTTP, "--data-dir", filepath.Join(arb.Dir, "data")}, strings.Fields(forget[1])[1:])...); code != 0 {
		t.Fatal(out)
	}
	mustRunTnode(t, command...)
	a.Start().AwaitWhileRunning("the rebuild ends", func() (bool, string) {
		code, out := runTnode(t, command...)
		return code == 0 && strings.Contains(out, "schedule are restored"), out
	})
	await(t, "the first new backup displaces the old one", func() bool {
		_, err := os.Stat(old[0])
		return err != nil
	})
	mustRunTnode(t, "backup", "verify", nas)

	b.Start() // with its old directory
	b.AwaitLog("refusing clients")
	for _, statement := range []string{"SELECT COUNT(*) FROM d.t", "INSERT INTO d.t VALUES (NOW, 1)", "SHOW DATABASES"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+b.HTTP+"/rest/sql", strings.NewReader(statement))
		vtest.Must(t, err)
		r.SetBasicAuth("root", "taosdata")
		if _, response := testhost.Do(t, r); !strings.Contains(response, "was rebuilt from a backup") {
			t.Errorf("the old host answers %s with %s", statement, response)
		}
	}
	await(t, "the old host sends an alert", toldOfRebuild.Load)
	if _, out := runTnode(t, "status", "-c", b.Conf); !strings.Contains(out, "TWO_CLUSTERS") || strings.Contains(out, "recover") {
		t.Errorf("the status of the old host has the wrong advice:\n%s", out)
	}

	// It remembers that, even if the new cluster is down at its next start.
	a.Stop()
	b.Stop()
	staleSQL("SELECT COUNT(*) FROM d.t").await(t, b.Start(), "was rebuilt elsewhere")
	awaitServing(t, a.Start())

	b.Stop()
	programs.Wipe(t, b)
	join := regexp.MustCompile(`(?m)^tnode (join .*)`).FindStringSubmatch(mustRunTnode(t, "invite", "-c", a.Conf))
	mustRunTnode(t, append(strings.Fields(join[1]), "-c", b.Conf)...)
	awaitServing(t, b.Start())
	awaitInSync(t, c)
	programs.CheckSameDigests(t, c, a, b, 10)
	a.StopWith(syscall.SIGKILL)
	await(t, "the second host serves alone", func() bool {
		code, _ := runTnode(t, "sql", "-c", b.Conf, "-s", "INSERT INTO d.t VALUES (NOW, 1)")
		return code == 0
	})
}
