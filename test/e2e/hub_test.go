package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

const shipPassword = "known to ship7"

// TestHub connects two ships with the same tables to a hub. The hub's operator prepares the account of
// ship7, and tnode pipe start that of ship8. Then ship7 removes data, and is replaced
// from the hub's backup.
func TestHub(t *testing.T) {
	t.Parallel()
	hub, atHub := testhost.Single(t)
	ship7, at7 := testhost.Single(t)
	ship8, at8 := testhost.Single(t)
	run := func(c *client.Client, statements ...string) {
		t.Helper()
		for _, s := range statements {
			query(t, c, s)
		}
	}
	hubHas := func(statement, want string) {
		t.Helper()
		programs.AwaitSeen(t, statement+" returns "+want, func() (bool, string) {
			rows, err := atHub.Query(t.Context(), statement)
			if err != nil {
				return false, err.Error()
			}
			return fmt.Sprint(rows.Data) == want, fmt.Sprint(rows.Data)
		})
	}
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte(shipPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	pipe := func(verb string, from *process, more ...string) []string {
		return append([]string{"pipe", verb, "-f", "http://" + from.HTTP, "-t", "http://" + hub.HTTP}, more...)
	}
	asShip7 := func(verb string, from *process, more ...string) []string {
		return append(pipe(verb, from, more...), "--sink-user", "ship7", "--sink-password-file", passwordFile)
	}
	const createPumps = "CREATE STABLE plant.pumps (ts TIMESTAMP, flow INT, head INT) TAGS (deck INT)"
	insert := func(hoursAgo, flow int) string {
		return fmt.Sprintf("INSERT INTO plant.p1 USING plant.pumps TAGS (1) (ts, flow) VALUES (NOW - %dh, %d)", hoursAgo, flow)
	}
	const flows7, flows8 = "SELECT flow FROM plant_ship7.p1", "SELECT flow FROM plant_ship8.p1"

	run(at7, "CREATE DATABASE plant VGROUPS 2 KEEP 30d", createPumps, insert(9, 1), insert(8, 2))
	run(at8, "CREATE DATABASE plant VGROUPS 1 KEEP 30d PRECISION 'us'", createPumps, insert(9, 80), "CREATE DATABASE history VGROUPS 1 PRECISION 'us'",
		"CREATE STREAM hourly INTO history.pumps_1h AS SELECT _wstart, MAX(flow) AS peak FROM plant.pumps PARTITION BY tbname INTERVAL(1h)")
	run(atHub, "CREATE DATABASE plant_ship7 VGROUPS 1", "CREATE USER ship7 PASS '"+shipPassword+"'", "GRANT UPLOAD ON plant_ship7.* TO ship7")
	mustRunTnode(t, asShip7("start", ship7, "--as-site", "ship7", "--interval", "0", "plant")...)
	mustRunTnode(t, pipe("start", ship8, "--as-site", "ship8", "plant")...)
	hub.AwaitLog("plant_ship8")
	if n := hub.CountLog("permission denied"); n > 0 {
		t.Errorf("the hub has logged %d refusals of commands that succeeded", n)
	}
	awaitCell(t, at8, "SHOW PIPES", "interval_seconds", "60")
	mustRunTnode(t, pipe("start", ship8, "history")...) // extends the site's pipe
	checkTnodeFails(t, "not as the site ship9", pipe("start", ship8, "--as-site", "ship9", "plant")...)
	hubHas(flows7, "[[1] [2]]")
	hubHas("SELECT peak FROM history_ship8.pumps_1h", "[[80]]")
	created := fmt.Sprint(query(t, atHub, "SHOW CREATE DATABASE plant_ship8").Data)
	if !strings.Contains(created, "KEEP 3650") || !strings.Contains(created, "READONLY 1") {
		t.Errorf("got %s, want the hub's default KEEP and READONLY 1", created)
	}

	// The row after each removal shows that the pipe has passed it.
	run(at7, "DELETE FROM plant.pumps", insert(7, 3))
	hubHas(flows7, "[[1] [2] [3]]")
	run(at7, "DROP STABLE plant.pumps", createPumps, insert(6, 4))
	hubHas(flows7, "[[1] [2] [3] [4]]")
	run(at7, "ALTER STABLE plant.pumps RENAME COLUMN flow rate", "ALTER STABLE plant.pumps DROP COLUMN head", "INSERT INTO plant.p1 VALUES (NOW - 5h, 5)")
	hubHas("SELECT COUNT(flow), COUNT(head), SUM(rate) FROM plant_ship7.p1", "[[4 0 5]]")

	run(atHub, "GRANT READ ON plant_ship7.* TO ship7")
	if code, out := runTnode(t, asShip7("check", ship7)...); code != 4 {
		t.Errorf("a check without a resync: exit code %d, want 4: %s", code, out)
	}
	if out := mustRunTnode(t, asShip7("check", ship7, "--fix")...); strings.Contains(out, "DROP") {
		t.Errorf("tnode pipe check advises a removal: %s", out)
	}
	run(atHub, "REVOKE READ ON plant_ship7.* FROM ship7")
	run(atHub, "ALTER DATABASE plant_ship8 READONLY 0", "DELETE FROM plant_ship8.p1")
	checkTnodeFails(t, "but only 0 at the hub", pipe("check", ship8)...)
	mustRunTnode(t, pipe("check", ship8, "--fix")...)

	hubHas("SELECT COUNT(*) FROM plant_ship7.p1", "[[5]]")
	hubHas(flows8, "[[80]]")

	ship7.Stop()
	rebuilt, atRebuilt := testhost.Single(t)
	saved := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", hub.HTTP, "--database", "plant_ship7", saved)
	mustRunTnode(t, "restore", "-h", rebuilt.HTTP, "--database", "plant_ship7", "--as", "plant", saved)
	run(atRebuilt, "ALTER DATABASE plant REPLICATE 1", insert(4, 6))
	mustRunTnode(t, asShip7("start", rebuilt, "--as-site", "ship7", "--merge", "--interval", "0", "plant")...)
	hubHas("SELECT COUNT(*), SUM(flow) FROM plant_ship7.p1", "[[6 16]]")

	run(atHub, "REVOKE ALL ON plant_ship7.* FROM ship7")
	checkTnodeFails(t, "has no UPLOAD", asShip7("start", rebuilt, "plant")...)
}
