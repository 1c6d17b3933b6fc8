package hosttest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// TestConflictSuspendsOnlyItsTable gives a field two types, and a key two roles, while the pipes are stopped.
func TestConflictSuspendsOnlyItsTable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		b.Create(t, "d", "VGROUPS 3")
		startPipe(t, a, b, twoWay)
		a.StopPipe(t)
		b.StopPipe(t)
		a.WriteLines(t, "pump,n=1 flow=1i\nvalve,n=1,hall=x v=1")
		b.WriteLines(t, "pump,n=2 flow=1.5\nvalve,n=2 v=1,hall=7")
		a.Run(t, "START PIPE p")
		b.Run(t, "START PIPE p")
		a.WriteLines(t, "pump,n=3 flow=2i")
		a.Write(t, "d", 0, 100)
		b.AwaitCount(t, "d", 100)

		a.Stop()
		a.Boot(t)
		for _, s := range []*site{a, b} {
			s.AwaitRows(t, "SHOW ALARMS", "code=PIPE_STOPPED", "description=a table of database d.*conflicting types.*")
		}
		a.Show(t, showStreams).Want(t, 0, "status=RUNNING")

		a.Run(t, "ALTER STABLE d.pump RENAME COLUMN flow flow_int", "ALTER STABLE d.valve RENAME TAG hall hall__tag")
		for _, s := range []*site{a, b} {
			s.AwaitRows(t, "SELECT SUM(flow) AS x, SUM(flow_int) AS y FROM d.pump", "x=1.5", "y=3")
			s.AwaitRows(t, "SELECT COUNT(*) AS n FROM d.valve", "n=2")
		}
		settle(t, a, b)
	})
}

// TestConflictRows writes the same row on both clusters while the pipe is stopped.
func TestConflictRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "not-yet", "conflicts.sql")
		a, b := testsite.Start(t), testsite.Start(t, "conflictFile "+file)
		a.Create(t, "plant", "")
		a.Run(t, "CREATE TABLE plant.t (ts TIMESTAMP, v INT, note VARCHAR(9))", "CREATE PIPE ab WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		a.Write(t, "plant", 0, 10)
		b.AwaitCount(t, "plant", 10)
		settle(t, a)
		a.Run(t, "STOP PIPE ab")
		a.AwaitRows(t, "SHOW PIPES", "state=DISABLED")
		a.Run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'it''s') (%d, 2, 'same')", yesterday, yesterday+1))
		time.Sleep(2 * time.Millisecond) // a log rounds its clock down by up to a millisecond (block.HLCShift)
		b.Run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'later') (%d, 2, 'same')", yesterday, yesterday+1))
		a.Run(t, "START PIPE ab")
		a.Await(t, showStreams, "a refusal that names the key", func(l listing) bool { return strings.Contains(fmt.Sprint(l), "conflictFile") })
		if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		settle(t, a)
		a.AwaitRows(t, "SHOW REPLICATION METRICS", "conflict_rows=1")

		// The opposite pipe starts only now. Its initial sync requests a resync of ab, which records no conflicts.
		b.Run(t, "CREATE PIPE ba WITH SINK ('sink.node-urls'='"+a.HTTP+"')")
		a.AwaitRows(t, "SELECT note FROM plant.t", "note=later")
		settle(t, a, b)

		statement, err := os.ReadFile(file)
		must(t, err)
		b.Run(t, string(statement))
		settle(t, a, b)
		a.Show(t, "SELECT v, note FROM plant.t").Want(t, 1, "v=1", "note=it's")
		b.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "conflict_rows=0")
	})
}
