package console

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A user's database has the name change_log, so the log is change_log_.
func TestChangedValues(t *testing.T) {
	t.Parallel()
	const markup = "<img src=x onerror=alert('1')>"
	c := programs.NewCluster(t, 1).Start()
	run := func(statements ...string) {
		for _, statement := range statements {
			programs.Query(t, c.Client, statement)
		}
	}
	column := func(statement, name string) []string {
		return programs.Column(t, programs.Query(t, c.Client, statement), name)
	}
	run("CREATE DATABASE plant KEEP 36500d", "CREATE DATABASE change_log VGROUPS 1", createMeters,
		"CREATE TABLE change_log.notes (ts TIMESTAMP, pages INT)", "INSERT INTO change_log.notes VALUES (NOW, 12)",
		"CREATE TABLE plant.`"+markup+"` (ts TIMESTAMP, v INT)", "INSERT INTO plant.`"+markup+"` VALUES ('2026-12-01', 1)",
		"INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES ('2026-12-01', 1) ('2026-12-02', 2)",
		"INSERT INTO plant.m2 USING plant.meters TAGS (2) VALUES ('2026-12-01', 3)",
		"CREATE USER reader PASS 'a long password' SYSINFO 0", "GRANT READ ON plant.* TO reader")

	p := open(t, c.Hosts[0].HTTP)
	p.logIn("root", "taosdata").press("Trash")
	p.expect("main", "Dropped tables")
	expect.Equal(t, p.MustHas(".changes"), false, "without a log")

	run("INSERT INTO plant.m1 VALUES ('2026-12-01', 7) ('2026-12-02', 7) ('2026-12-03', 7) plant.m2 VALUES ('2026-12-01', 7)",
		"INSERT INTO plant.`"+markup+"` VALUES ('2026-12-01', 2)")
	p.press("Overview")
	p.expect(".senders", "Changed")
	p.expect(".senders tbody:has([data-label=Changed])", "4")
	p.captureSizes("senders-changed")
	p.press("Values")
	p.expect("main", "pages", "volts")
	expect.Equal(t, strings.Contains(p.text("main"), "old_value"), false, "the log is among the values")

	revert := func(row, question, outcome string) {
		t.Helper()
		p.expect(".changes tbody", row)
		p.MustEval(`(text) => [...document.querySelectorAll('.changes tbody tr')]
			.find((r) => r.innerText.includes(text)).querySelector('button').click()`, row)
		p.expect("dialog", question, "removes no added rows")
		p.press("Revert")
		p.expect("dialog .notice", outcome)
		p.capture("changes-dialog")
		p.press("Close")
		programs.Await(t, "the dialog is removed", func() bool { return !p.MustHas("dialog") })
	}
	p.press("Trash")
	p.expect(".changes", "plant.meters", "plant."+markup)
	p.captureSizes("changes")
	revert(markup, "1 change by root", "Put back 1 value.")
	revert("plant.meters", "3 changes by root", "Put back 3 values.")
	expect.Equal(t, column("SELECT CAST(volts AS INT) v FROM plant.meters ORDER BY v", "v"), []string{"1", "2", "3", "7"})
	expect.Equal(t, column("SHOW change_log_.STABLES", "stable_name"), []string{"plant"}, "the page has created a table")

	p.MustEval(`() => localStorage.clear()`)
	p.load(c.Hosts[0].HTTP)
	p.logIn("reader", "a long password").press("Trash")
	p.expect("main", "Dropped tables")
	expect.Equal(t, p.MustHas(".changes"), false, "without a grant on the log")
	run("GRANT READ ON change_log_.plant TO reader")
	p.press("Refresh")
	revert("plant.meters", "by root", "Permission denied")
}
