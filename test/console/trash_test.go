package console

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// restore presses the button in the row with this text, and confirms the dialog.
func (p tab) restore(row, outcome string) {
	p.t.Helper()
	p.expect("tbody", row)
	p.MustEval(`(text) => [...document.querySelectorAll('tbody tr')].find((r) => r.innerText.includes(text)).querySelector('button').click()`, row)
	p.press("Restore")
	p.expect("dialog .notice", outcome)
	p.expectFocus("dialog")
	p.capture("trash-dialog")
	p.press("Close")
	// The browser delivers the close event later. Its handler removes the dialog and reloads the list.
	programs.Await(p.t, "the dialog is removed", func() bool { return !p.MustHas("dialog") })
	p.expectFocus(":not(body)")
}

func TestTrash(t *testing.T) {
	t.Parallel()
	const markup = "<img src=x onerror=alert(1)>"
	c := programs.NewCluster(t, 1).Start()
	for _, statement := range []string{
		"CREATE DATABASE plant", "CREATE DATABASE old", "CREATE DATABASE secret", createMeters,
		"INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW - 1h, 1) (NOW - 2h, 2) (NOW, 3) plant.m2 USING plant.meters TAGS (2) VALUES (NOW - 1h, 4)",
		"CREATE TABLE plant.`" + markup + "` (ts TIMESTAMP, v INT)", "DROP TABLE plant.`" + markup + "`",
		"CREATE STABLE plant.pumps (ts TIMESTAMP, v INT) TAGS (n INT)", "DROP STABLE plant.pumps",
		"CREATE TABLE secret.recipe (ts TIMESTAMP, v INT)", "DROP TABLE secret.recipe", "DROP DATABASE old",
		"CREATE USER reader PASS 'a long password' SYSINFO 0", "GRANT READ ON plant.* TO reader",
		"CREATE USER writer PASS 'a long password' SYSINFO 0", "GRANT WRITE ON plant.* TO writer",
	} {
		programs.Query(t, c.Client, statement)
	}
	expectRows := func(want string) {
		t.Helper()
		if got := programs.Column(t, programs.Query(t, c.Client, "SELECT COUNT(*) AS n FROM plant.meters"), "n"); got[0] != want {
			t.Fatalf("plant.meters has %s rows, want %s", got[0], want)
		}
	}
	p := open(t, c.Hosts[0].HTTP)
	switchTo := func(user, password, page string) {
		p.MustEval(`() => localStorage.clear()`)
		p.load(c.Hosts[0].HTTP)
		p.logIn(user, password).press(page)
	}

	switchTo("root", "taosdata", "Query")
	checkEditor(t, p)
	checkAlarmOfDroppedTable(t, c, p)
	p.follow("db", "plant", "table", "meters", "field", "volts")
	p.press("Remove: volts")
	p.expectFocus(":not(body)")
	p.press("Query")
	p.run("DELETE FROM plant.meters; DROP DATABASE plant")
	p.expect(".result", "cannot be counted")
	p.run("DELETE FROM plant.meters WHERE line = 7")
	p.expect(".result", "matches 0 rows")
	p.run("/* old rows */ delete from plant.meters WHERE ts < NOW - 30m AND line = 1;")
	p.expect(".result", "matches 2 rows")
	p.capture("delete-count")
	p.MustElement("textarea").MustInput(" ")
	p.expect(".result", "was changed, and was not run")
	p.captureSizes("delete-withdrawn")
	expectRows("4")
	p.press("Run")
	p.press("Run it")
	p.expect(".result", "affected_rows")
	p.expectFocus(".card:has(.result)")
	expectRows("2")

	switchTo("writer", "a long password", "Query")
	p.run("DELETE FROM plant.m2")
	p.expect(".result", "cannot be counted: Permission denied")
	p.press("Run it")
	p.expect(".result", "affected_rows")

	switchTo("reader", "a long password", "Trash")
	p.expect("main", "may not list dropped databases, the tables of plant.")
	p.restore("line = 1", "Permission denied")
	expectRows("1")

	switchTo("root", "taosdata", "Trash")
	p.expect("main", "DELETE FROM plant.m2", "line = 1", "plant."+markup, "secret.recipe", "super table", "old")
	p.capture("desktop-Trash")
	p.MustSetViewport(375, 700, 1, false)
	p.capture("phone-Trash")
	p.restore("line = 1", "Restored 2 rows")
	expectRows("3")
	for _, row := range []string{markup, "plant.pumps", "database"} {
		p.restore(row, "Restored.")
	}
	for _, statement := range []string{"DESCRIBE plant.`" + markup + "`", "DESCRIBE plant.pumps", "SHOW old.TABLES"} {
		programs.Query(t, c.Client, statement)
	}
	p.MustElement("[type=search]").MustInput("SECRET")
	p.expect("main", "None.", "secret.recipe")
}

// checkEditor checks that the query page keeps a draft unless it has a password, and that its schema follows the statements.
func checkEditor(t *testing.T, p tab) {
	for draft, want := range map[string]string{"SELECT bypass_valve": "SELECT bypass_valve", "CREATE USER u PASS 'unfinish": ""} {
		p.MustElement("textarea").MustSelectAllText().MustInput(draft)
		p.reload()
		if got := p.MustElement("textarea").MustProperty("value").Str(); got != want {
			t.Errorf("after a reload, the draft %q is %q", draft, got)
		}
	}

	p.press("plant")
	p.press("meters")
	p.expect(".schema", "volts")
	p.run("CREATE TABLE plant.boiler (ts TIMESTAMP, heat INT)")
	p.expect(".schema", "boiler", "volts")
	p.run("CREATE VIEW plant.peaks AS SELECT line, MAX(volts) AS peak FROM plant.meters GROUP BY line")
	p.press("peaks view")
	p.press("Show rows")
	p.expect(".result", "peak", "2 rows")
	p.captureSizes("schema")
}

// checkAlarmOfDroppedTable drops the only rule after its table. Its history must stay.
func checkAlarmOfDroppedTable(t *testing.T, c *programs.Cluster, p tab) {
	p.press("Alarms")
	p.expect(".alarm-events", "There has been no event")
	programs.Query(t, c.Client, "INSERT INTO plant.boiler VALUES (NOW, 99)")
	programs.Query(t, c.Client, "CREATE ALARM too_hot ON plant.boiler WHEN heat > 90")
	programs.AwaitCell(t, c.Client, "SELECT COUNT(*) AS n FROM alarm_log.history", "n", "1")
	programs.Query(t, c.Client, "DROP TABLE plant.boiler")

	p.reload()
	p.press("Drop: too_hot")
	p.captureSizes("alarm-drop")
	p.press("Drop it")
	p.expect("dialog", "too_hot is dropped")
	p.press("Close")
	p.reload()
	p.expect(".alarm-rules", "No alarm is defined")
	p.MustElement(".alarm-events select").MustSelect("too_hot")
	p.expect(".alarm-events tbody", "too_hot", "raised")
	p.captureSizes("alarm-history")
}
