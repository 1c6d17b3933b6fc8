package e2e

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// saveDataDir copies the data directory of a process that is not writing. The returned function
// replaces the directory with the copy, and in turn returns a function that undoes this.
func keep(t *testing.T, p *process) func() (undo func()) {
	t.Helper()
	data, kept := filepath.Join(p.Dir, "data"), filepath.Join(t.TempDir(), "kept")
	if out, err := exec.Command("cp", "-a", data, kept).CombinedOutput(); err != nil { // Like an operator's copy, this includes the socket.
		t.Fatalf("%v: %s", err, out)
	}
	swap := func(from string) string {
		t.Helper()
		aside := filepath.Join(t.TempDir(), "aside")
		if err := os.Rename(data, aside); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(from, data); err != nil {
			t.Fatal(err)
		}
		return aside
	}
	return func() func() {
		truth := swap(kept)
		return func() { swap(truth) }
	}
}

// awaitStaleError waits until a host rejects statements because its data directory is stale. The
// error must attribute the finding to by, unless by is empty.
func saysOldCopy(t *testing.T, h *process, by string) {
	t.Helper()
	await(t, "the host reports a stale data directory", func() bool {
		_, body, err := ask(h, http.MethodPost, "/rest/sql", "root", "taosdata", "SHOW DNODES")
		if err != nil {
			return false
		}
		var answer struct {
			Code int
			Desc string
		}
		err = json.Unmarshal([]byte(body), &answer)
		return err == nil && answer.Code == client.CodeOutOfService && strings.Contains(answer.Desc, "this is a stale data directory of dnode 2") &&
			strings.Contains(answer.Desc, "found by "+by) && strings.Contains(answer.Desc, "RESTORE DNODE 2")
	})
}

// TestStaleHostDirectory reverts the data directory of a host to a copy made between two starts.
// The other host must reject it at this start and the next, and must accept the current directory.
func TestOldCopyOfHost(t *testing.T) {
	t.Parallel()
	_, a, b, c := pairWithTable(t)
	b.End(syscall.SIGTERM)
	putBack := keep(t, b)
	b.Start()
	whole(t, c)
	put(t, c, 0, 10)
	b.End(syscall.SIGTERM)

	undo := putBack()
	b.Start()
	saysOldCopy(t, b, "")
	onA := dial(t, a)
	await(t, "the other host shows why it is offline", func() bool {
		rows, err := onA.Query(context.Background(), "SHOW DNODES")
		if err != nil || len(rows.Data) != 3 {
			return false
		}
		return column(t, rows, "status")[1] == "offline" && strings.Contains(strings.Join(column(t, rows, "offline reason"), "\n"), "stale data directory, see")
	})
	put(t, onA, 10, 20)
	if code := b.End(syscall.SIGTERM); code != 0 {
		t.Errorf("the stale host exited with code %d, want 0", code)
	}
	b.Start()
	saysOldCopy(t, b, "")
	b.End(syscall.SIGTERM)

	undo()
	b.Start()
	whole(t, c)
	if got := rowsOf(t, c); got != 20 {
		t.Errorf("%d rows, 20 were acknowledged", got)
	}
	sameDigests(t, c, a, b, 20)
}

// TestArbitratorDetectsStaleHost copies the directory of a running host, as a volume snapshot does,
// so the copy's next start has a number that no peer has seen. The other host is down. Only the
// arbitrator can detect the stale directory, from what the host reported at shutdown. The
// arbitrator's log positions would also keep the stale host from leading, but not from following
// after it has lost its votes.
func TestOldCopyMetByArbitrator(t *testing.T) {
	t.Parallel()
	_, a, b, c := pairWithTable(t)
	var putBack func() func()
	frozen(t, b, func() { putBack = keep(t, b) })
	whole(t, c)
	put(t, c, 0, 10)
	b.End(syscall.SIGTERM)
	a.End(syscall.SIGKILL)

	undo := putBack()
	b.Start()
	saysOldCopy(t, b, "the arbitrator")
	a.Start()
	onA := dial(t, a)
	if got := rowsOf(t, onA); got != 10 {
		t.Errorf("%d rows, 10 were acknowledged", got)
	}
	saysOldCopy(t, b, "the arbitrator")
	b.End(syscall.SIGKILL)

	undo()
	b.Start()
	whole(t, c)
	sameDigests(t, c, a, b, 10)
}

// TestStaleArbitratorDirectory reverts the arbitrator's data directory, so it may have lost votes.
// The hosts must reject it. It then stops voting and takes a new identity, which the cluster
// enrols.
func TestOldCopyOfArbitrator(t *testing.T) {
	t.Parallel()
	arb, a, b, c := pairWithTable(t)
	was, err := arb.ArbitratorStatus()
	if err != nil {
		t.Fatal(err)
	}
	var putBack func() func()
	frozen(t, arb, func() { putBack = keep(t, arb) })
	whole(t, c)
	await(t, "the arbitrator knows the leaders and that the data is in sync", func() bool {
		st, err := arb.ArbitratorStatus()
		if err != nil || len(st.Clusters) != 1 || len(st.Clusters[0].Hosts) != 2 {
			return false
		}
		k := st.Clusters[0]
		return k.Data.Sync == k.Replicas && k.Hosts[0].Leads+k.Hosts[1].Leads == k.Replicas
	})
	// Elections increase the generation regardless of other cluster activity.
	for i, h := range []*process{a, b} {
		h.End(syscall.SIGTERM)
		put(t, c, 5*i, 5*i+5)
		h.Start()
		whole(t, c)
	}
	arb.End(syscall.SIGTERM)
	putBack()
	arb.Start()
	await(t, "the arbitrator serves its status", func() bool {
		_, err := truth(t, arb)
		return err == nil
	})
	put(t, c, 10, 20) // the cluster stays available
	await(t, "the cluster has enrolled another arbitrator", func() bool {
		st, err := truth(t, arb)
		return err == nil && st.Identity != was.Identity && len(st.Clusters) == 1 && st.Clusters[0].Replicas >= 3 && st.Clusters[0].Tainted == 0
	})
	if arb.Says("data directory is stale: voting disabled") == 0 {
		t.Error("the arbitrator did not log why it changed its identity")
	}
	whole(t, c)
	quiet(t, c)
	b.End(syscall.SIGKILL)
	put(t, dial(t, a), 20, 25) // needs the new arbitrator
	b.Start()
	whole(t, c)
	sameDigests(t, c, a, b, 25)
}

// healthyArbitratorStatus returns the status of an arbitrator while all hosts are up. It fails the
// test on any finding other than a stale data directory.
func truth(t *testing.T, arb *process) (arbitrator.Status, error) {
	t.Helper()
	st, err := arb.ArbitratorStatus()
	for _, f := range st.Findings() {
		if err == nil && f.Code != alarm.OldCopy {
			t.Fatalf("all hosts are up, but the arbitrator reports %+v", f)
		}
	}
	return st, err
}
