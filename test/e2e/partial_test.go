package e2e

import (
	"fmt"
	"syscall"
	"testing"
	"time"
)

// TestPartialRowUpdates writes a row a few columns at a time, alternating between the master and
// the other host. Either host must have the complete row when the other one dies.
func TestPartialRowUpdates(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, p INT, q INT, r INT, s INT, u INT)")
	awaitInSync(t, c)
	hosts, now := []*process{a, b}, time.Now().UnixMilli()
	for row := range hosts {
		for i, part := range []string{
			"d.t (ts, p, q, r) VALUES (%d, 1, 1, 1)",
			"d.t (q, ts) VALUES (NULL, %d)",
			"d.t (ts, r) VALUES (%[1]d, 3) d.t (ts, s) VALUES (%[1]d, 4)",
		} {
			query(t, dial(t, hosts[(row+i)%2]), fmt.Sprintf("INSERT INTO "+part, now+int64(row)))
		}
	}
	for i, dies := range hosts {
		dies.StopWith(syscall.SIGKILL)
		rows := query(t, dial(t, hosts[1-i]), "SELECT p, q, r, s, u FROM d.t")
		if got, want := fmt.Sprint(rows.Data), "[[1 <nil> 3 4 <nil>] [1 <nil> 3 4 <nil>]]"; got != want {
			t.Errorf("without host %d: got %s, want %s", i+1, got, want)
		}
		awaitServing(t, dies.Start())
		checkSameDigests(t, c, a, b, 2)
	}
}
