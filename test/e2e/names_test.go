package e2e

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

func TestCommandsSelectOneDatabaseByCapitals(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	for _, database := range []string{"ship", "Ship", "Plant"} {
		query(t, c, "CREATE DATABASE `"+database+"` VGROUPS 1")
		checkPost(t, h, "/write?db="+database, "Pump,place=in_"+database+" flow=1", 204, "")
	}
	for given, database := range map[string]string{"ship": "ship", "Ship": "Ship", "SHIP": "ship", "Plant": "Plant"} {
		checkContains(t, mustRunTnode(t, "sql", "-h", h.HTTP, "-d", given, "-s", "SELECT place FROM `Pump`"), "in_"+database)
	}
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "SHIP", filepath.Join(t.TempDir(), "backup"))
	mustRunTnode(t, "sql", "-h", h.HTTP, "-s", "USE `Ship`; DELETE FROM `Pump`")
	wantCount(t, c, "`Ship`.`Pump`", 0)
	wantCount(t, c, "ship.`Pump`", 1)
}

func TestNamesStayAsTheyWereSent(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	sink, atSink := testhost.Single(t)
	prefix := strings.Repeat("Line2.", 31) // each name has 192 bytes
	table, tag, field := prefix+"Filler", prefix+"Device", prefix+"Torque"
	expand := strings.NewReplacer("$table", "`"+table+"`", "$tag", "`"+tag+"`", "$field", "`"+field+"`").Replace
	run := func(statement string) { t.Helper(); query(t, c, expand(statement)) }
	read := func(from string) string { return expand("SELECT s.$field FROM " + from + " s WHERE $tag = 'a'") }

	run("CREATE DATABASE d VGROUPS 2")
	run("CREATE PIPE p WITH SOURCE ('source.databases'='d') WITH SINK ('sink.node-urls'='" + sink.HTTP + "')")
	checkLines(t, h, fmt.Sprintf("%s,%s=a %s=7 @", table, tag, field), 0)
	checkContains(t, fmt.Sprint(query(t, c, expand("DESCRIBE d.$table")).Data), tag, field)
	selector := url.QueryEscape(fmt.Sprintf(`{"%s_%s",%q="a"}`, table, field, tag))
	checkPost(t, h, fmt.Sprintf("/prometheus/d/api/v1/query?time=%d&query=%s", linesTime.Unix(), selector), "", 200, `"7"`)

	run("CREATE USER app PASS 'a long password 1'")
	run("GRANT ALL ON d.$table TO app")
	driver := wstest.Login(t, h.HTTP, "app", "a long password 1")
	statement := driver.Prepare(expand("INSERT INTO d.`c.1` USING d.$table ($tag) TAGS ('b') (_ts, $field) VALUES (NOW, ?)")).StmtID
	driver.Bind(statement, wstest.BigInts(8))
	driver.Call("stmt2_exec", wstest.Args{"stmt_id": statement})
	checkCells(t, dialAs(t, h, "app", "a long password 1"), expand("SELECT $field FROM d.`c.1`"), "8")

	run("DELETE FROM d.$table WHERE $tag = 'a'")
	run("UNDELETE FROM d.$table ID " + column(t, query(t, c, "SHOW d.DELETES"), "id")[0])
	run("DROP STABLE d.$table")
	run("UNDROP STABLE d.$table")
	run("CREATE STREAM r INTO d.`per.hour` AS SELECT _wstart, TWA($field) AS $field FROM d.$table PARTITION BY tbname INTERVAL(1h)")
	for _, from := range []string{"d.$table", "d.`per.hour`"} {
		programs.AwaitSeen(t, "the sink has "+from, func() (bool, string) {
			rows, err := atSink.Query(t.Context(), read(from))
			return err == nil && fmt.Sprint(rows.Data) == "[[7]]", fmt.Sprint(rows, err)
		})
	}

	backup, csv := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "rows.csv")
	mustRunTnode(t, "backup", "-h", h.HTTP, backup)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--as", "restored", "--table", table, backup)
	checkCells(t, c, read("restored.$table"), "7")

	run("CREATE DATABASE imported VGROUPS 1")
	checkPost(t, h, "/rest/sql/imported", query(t, c, expand("SHOW CREATE STABLE d.$table")).Text(0, 1), 200, `"code":0`)
	mustRunTnode(t, "export", "-h", h.HTTP, "-d", "d", "--table", table, csv)
	mustRunTnode(t, "import", "-h", h.HTTP, "-d", "imported", "--table", table, csv)
	checkCells(t, c, read("imported.$table"), "7")
}

// The super table has spelled names, as a restored one may.
func TestSpelledNamesKeepTheirSeries(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	query(t, c, "CREATE DATABASE d VGROUPS 2")
	query(t, c, "CREATE STABLE d.a_dot_b (_ts TIMESTAMP, c_dot_d DOUBLE, e_dot_f DOUBLE) TAGS (k_dot_l NCHAR(16))")
	query(t, c, "CREATE USER app PASS 'something'")
	query(t, c, "GRANT INSERT ON d.a_dot_b TO app")
	driver := wstest.Login(t, h.HTTP, "app", "something")
	driver.Query(1, "USE d")
	if r := driver.Call("insert", wstest.Args{"protocol": 1, "data": "a.b,k.l=x c.d=1,e.f=1"}); r.Code != 0 {
		t.Fatal(r.Message)
	}
	write := func(minutes int64) {
		t.Helper()
		checkPost(t, h, "/write?db=d&precision=m", fmt.Sprint("a.b,k.l=x c.d=1,e.f=1 ", linesTime.Unix()/60-minutes), 204, "")
	}
	query(t, c, "ALTER STABLE d.a_dot_b RENAME COLUMN e_dot_f `e.f`")
	write(1)
	checkCells(t, c, "SELECT SUM(c_dot_d), SUM(`e.f`) FROM d.a_dot_b WHERE k_dot_l = 'x'", "2 2")

	backup := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, backup)
	query(t, c, "DROP STABLE d.a_dot_b")
	const sums = "SELECT SUM(`c.d`), SUM(`e.f`) FROM d.`a.b` WHERE `k.l` = 'x'"
	write(2)
	query(t, c, "UNDROP STABLE d.a_dot_b")
	checkCells(t, c, sums, "3 3")

	query(t, c, "DROP DATABASE d")
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	write(2)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--merge", backup)
	write(3)
	checkCells(t, c, sums, "4 4")
}
