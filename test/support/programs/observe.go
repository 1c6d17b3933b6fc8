package programs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// This file observes a running cluster through SQL, and fills the table d.t (ts TIMESTAMP, n BIGINT).

// AwaitServing waits until a data host answers statements.
func AwaitServing(t testing.TB, p *Process) {
	t.Helper()
	c := Dial(t, p)
	Await(t, "the host serves", func() bool {
		t.Helper()
		if p.hasExited() {
			t.Fatalf("the host at %s has exited before it served", p.Peer)
		}
		return AcceptsStatements(c, p)
	})
}

// AwaitInSync waits until both hosts are in sync and the arbitrator is idle.
func AwaitInSync(t testing.TB, c *client.Client) {
	t.Helper()
	Await(t, "both hosts are in sync and the arbitrator is idle", func() bool {
		return ColumnHasOnly(t, c, "SHOW VGROUPS", "mode", "sync") && ColumnHasOnly(t, c, "SHOW VGROUPS", "arbitrator", "idle") &&
			ColumnHasOnly(t, c, "SHOW VGROUPS", "onlines", "2") && ColumnHasOnly(t, c, "SHOW DNODES", "status", "ready")
	})
}

// AwaitIdle waits until no cluster change is in progress.
func AwaitIdle(t testing.TB, c *client.Client) {
	t.Helper()
	awaitUnlisted(t, c, "SHOW TRANSACTIONS", func(*client.Rows, int) bool { return true })
}

// DnodeStatus returns the status and the offline reason of a dnode from SHOW DNODES.
func DnodeStatus(t testing.TB, c *client.Client, dnode string) (status, why string) {
	t.Helper()
	rows, err := c.Query(context.Background(), "SHOW DNODES")
	if err != nil {
		return "", ""
	}
	if i := slices.Index(Column(t, rows, "id"), dnode); i >= 0 {
		return Column(t, rows, "status")[i], Column(t, rows, "offline reason")[i]
	}
	return "", ""
}

// InsertRows inserts the rows from..to-1 into d.t, one statement per row.
func InsertRows(t testing.TB, c *client.Client, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		Query(t, c, fmt.Sprintf("INSERT INTO d.t VALUES (%d, %d)", 1_700_000_000_000+int64(n), n))
	}
}

// CountRows returns the number of rows in d.t.
func CountRows(t testing.TB, c *client.Client) int64 {
	t.Helper()
	n, _ := Query(t, c, "SELECT COUNT(*) FROM d.t").Int(0, 0)
	return n
}

// CheckSameDigests waits until both hosts have applied the same entries. It then compares the
// digests of their replicas and checks the total number of rows outside the change log.
func CheckSameDigests(t testing.TB, c *client.Client, a, b *Process, rows uint64) {
	t.Helper()
	var own [2][]client.Vnode
	Await(t, "both hosts have applied the same entries", func() bool {
		for i, h := range []*Process{a, b} {
			var err error
			if own[i], err = c.Vnodes(context.Background(), h.HTTP); err != nil {
				return false
			}
		}
		return slices.EqualFunc(own[0], own[1], func(x, y client.Vnode) bool { return x.Group == y.Group && x.Applied == y.Applied })
	})
	var found uint64
	for i, v := range own[0] {
		if v.Database != "change_log" {
			found += v.Rows
		}
		if v.Digest != own[1][i].Digest {
			t.Errorf("group %d: digests differ at entry %d", v.Group, v.Applied)
		}
	}
	if found != rows {
		t.Errorf("each host holds %d rows, want %d", found, rows)
	}
}

// Wipe deletes the data directory of a stopped process.
func Wipe(t testing.TB, p *Process) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(p.Dir, "data")); err != nil {
		t.Fatal(err)
	}
}

// IsDnodeReady reports whether SHOW DNODES lists a dnode as ready.
func IsDnodeReady(t testing.TB, c *client.Client, dnode string) bool {
	t.Helper()
	status, _ := DnodeStatus(t, c, dnode)
	return status == "ready"
}

// AwaitCell waits until the named column of some result row contains all of words.
func AwaitCell(t testing.TB, c *client.Client, statement, name string, words ...string) {
	t.Helper()
	AwaitSeen(t, statement+" says "+strings.Join(words, " and "), func() (bool, string) {
		rows, err := c.Query(t.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		cells := Column(t, rows, name)
		return slices.ContainsFunc(cells, func(cell string) bool {
			return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(cell, w) })
		}), strings.Join(cells, "\n")
	})
}

// ActiveAlarms returns the code and object of each alarm that a host shows.
func ActiveAlarms(t testing.TB, c *client.Client) string {
	t.Helper()
	rows := Query(t, c, "SHOW ALARMS")
	codes, objects := Column(t, rows, "code"), Column(t, rows, "object")
	var list []string
	for i := range codes {
		list = append(list, codes[i]+" "+objects[i])
	}
	return strings.Join(list, ", ")
}

// RestoreDnode runs RESTORE DNODE for a host that has just stopped, as soon as the master has noticed that.
// It uses the Unix socket of member.
func RestoreDnode(t testing.TB, member *Process, dnode string) {
	t.Helper()
	c := DialSocket(t, member)
	AwaitSeen(t, "RESTORE DNODE "+dnode+" succeeds", func() (bool, string) {
		_, err := c.Exec(t.Context(), "RESTORE DNODE "+dnode)
		if err != nil && !strings.Contains(err.Error(), "is running at") {
			t.Fatalf("RESTORE DNODE %s: %v", dnode, err)
		}
		return err == nil, fmt.Sprint(err)
	})
}
