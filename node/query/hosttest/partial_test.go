package hosttest

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestPartialRowUpdates writes a row a few columns at a time, alternating between the master and
// the other host. Either host must have the complete row when the other one stops.
func TestPartialRowUpdates(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1")
		c.Exec("CREATE TABLE d.t (ts TIMESTAMP, p INT, q INT, r INT, s INT, u INT)")
		c.AwaitHealthy()
		hosts, now := c.Hosts, time.Now().UnixMilli()
		for row := range hosts {
			for i, part := range []string{
				"d.t (ts, p, q, r) VALUES (%d, 1, 1, 1)",
				"d.t (q, ts) VALUES (NULL, %d)",
				"d.t (ts, r) VALUES (%[1]d, 3) d.t (ts, s) VALUES (%[1]d, 4)",
			} {
				programs.Query(t, programs.Dial(t, hosts[(row+i)%2]), fmt.Sprintf("INSERT INTO "+part, now+int64(row)))
			}
		}
		for i, stops := range hosts {
			stops.Stop()
			rows := programs.Query(t, programs.Dial(t, hosts[1-i]), "SELECT p, q, r, s, u FROM d.t")
			if got, want := fmt.Sprint(rows.Data), "[[1 <nil> 3 4 <nil>] [1 <nil> 3 4 <nil>]]"; got != want {
				t.Errorf("without host %d: got %s, want %s", i+1, got, want)
			}
			stops.Start()
			c.AwaitHealthy()
			programs.AwaitSeen(t, "both replicas have the same two rows", func() (bool, string) {
				a, errA := c.Client.Vnodes(t.Context(), hosts[0].HTTP)
				b, errB := c.Client.Vnodes(t.Context(), hosts[1].HTTP)
				isSame := len(a) == 2 && len(b) == 2 && a[0].Digest == b[0].Digest && a[1].Digest == b[1].Digest // the second is the change log
				return isSame && a[0].Rows == 2, fmt.Sprint(a, errA, b, errB)
			})
		}
	})
}
