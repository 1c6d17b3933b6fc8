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

// keep copies the data directory of a process that does not write and returns
// what puts the copy in its place; what was there is returned as another such.
func keep(t *testing.T, p *process) func() (undo func()) {
	t.Helper()
	data, kept := filepath.Join(p.Dir, "data"), filepath.Join(t.TempDir(), "kept")
	if out, err := exec.Command("cp", "-a", data, kept).CombinedOutput(); err != nil { // as people do it: a socket is copied, too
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

// saysOldCopy waits until a host answers everything with what it is.
func saysOldCopy(t *testing.T, h *process, by string) {
	t.Helper()
	await(t, "the copy says what it is", func() bool {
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

// TestOldCopyOfHost: the directory of a host is put back from a copy made
// between two starts. The other host lets it in neither this time nor the next;
// the true directory is welcome.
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
		t.Errorf("the copy ended with exit code %d, want 0", code)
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

// TestOldCopyMetByArbitrator: the copy was made of a running host, as a volume
// snapshot is, so it calls its next start by a number that nobody has seen. The
// other host is down; only the arbitrator can know, from what it was told at the
// goodbye. The positions in its own log would keep this copy from leading, too,
// but not from following with votes forgotten.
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

// TestOldCopyOfArbitrator: an arbitrator that was put back may have forgotten
// votes. The hosts refuse it, it ends its votes and becomes another one, and the
// cluster enrols that.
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
	await(t, "the arbitrator knows who leads, and that the data is in sync", func() bool {
		st, err := arb.ArbitratorStatus()
		if err != nil || len(st.Clusters) != 1 || len(st.Clusters[0].Hosts) != 2 {
			return false
		}
		k := st.Clusters[0]
		return k.Data.Sync == k.Replicas && k.Hosts[0].Leads+k.Hosts[1].Leads == k.Replicas
	})
	// Elections raise the generation, whatever else the cluster does.
	for i, h := range []*process{a, b} {
		h.End(syscall.SIGTERM)
		put(t, c, 5*i, 5*i+5)
		h.Start()
		whole(t, c)
	}
	arb.End(syscall.SIGTERM)
	putBack()
	arb.Start()
	await(t, "its status answers", func() bool {
		_, err := truth(t, arb)
		return err == nil
	})
	put(t, c, 10, 20) // service goes on
	await(t, "the cluster has enrolled another arbitrator", func() bool {
		st, err := truth(t, arb)
		return err == nil && st.Identity != was.Identity && len(st.Clusters) == 1 && st.Clusters[0].Replicas >= 3 && st.Clusters[0].Tainted == 0
	})
	if arb.Says("data directory is stale: voting disabled") == 0 {
		t.Error("its log does not say why it is another one")
	}
	whole(t, c)
	quiet(t, c)
	b.End(syscall.SIGKILL)
	put(t, dial(t, a), 20, 25) // with the new one
	b.Start()
	whole(t, c)
	sameDigests(t, c, a, b, 25)
}

// truth is the status of an arbitrator of which nothing can be wrong but that it is
// an old copy: all hosts are up.
func truth(t *testing.T, arb *process) (arbitrator.Status, error) {
	t.Helper()
	st, err := arb.ArbitratorStatus()
	for _, f := range st.Findings() {
		if err == nil && f.Code != alarm.OldCopy {
			t.Fatalf("all hosts are up, and the arbitrator says %+v", f)
		}
	}
	return st, err
}
