package hosttest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestReadingNeedsBothRights(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		auditor := p.account("ida", "READ ON change_log.d", "READ ON d.*") // before the first change
		p.overwrite("d.t", "d.p1")
		child := "change_log." + p.Column("SELECT tbname FROM change_log.d WHERE tbl = 't'", "tbname")[0]
		expect.Equal(t, fmt.Sprint(programs.Query(t, auditor, listTables).Data), "[[p1] [t]]")

		onlyData, onlyLog := p.account("eve", "ALL ON d.*"), p.account("lou", "ALL ON change_log.*")
		partly := p.account("pat", "READ ON change_log.*", "READ ON d.pumps")
		testhost.CheckRejected(t, onlyData, listTables, errcode.Denied, "READ on both")
		testhost.CheckRejected(t, onlyLog, listTables, errcode.Denied, "GRANT READ ON d.* TO lou")
		for _, statement := range []string{
			listTables, "SELECT tbl FROM change_log.d WHERE tbl = 't' OR true", "SELECT * FROM (SELECT tbl FROM change_log.d)",
			"SELECT tbl FROM change_log.d UNION SELECT tbl FROM change_log.d", "SELECT TAGS tbl FROM change_log.d",
		} {
			expect.Equal(t, fmt.Sprint(programs.Query(t, partly, statement).Data), "[[p1]]")
		}
		for _, statement := range []string{
			"SELECT * FROM " + child, "SHOW TAGS FROM " + child,
			"SELECT b.tbl FROM (SELECT ts FROM change_log.d) a JOIN change_log.d b ON a.ts = b.ts",
		} {
			testhost.CheckRejected(t, partly, statement, errcode.Denied, "Permission denied")
		}
		expect.Equal(t, len(programs.Query(t, onlyLog, "SELECT * FROM information_schema.ins_tags").Data), 0)
	})
}

func TestNoAccountWritesRecords(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.overwrite("d.t", "d.p1")
		eve := p.account("eve", "ALL ON *.*", "REPLICATE ON *.*")
		p.run("ALTER USER eve CREATEDB 1")

		for _, statement := range []string{
			"INSERT INTO change_log.x USING change_log.d (tbl) TAGS ('x') (ts, col) VALUES (NOW, 'v')",
			"CREATE TABLE change_log.x (ts TIMESTAMP, v INT)", "ALTER STABLE change_log.d DROP COLUMN old_value",
			"CREATE STREAM s INTO change_log.x AS SELECT _wstart, MAX(v) FROM d.pumps PARTITION BY tbname INTERVAL(1h)",
			"REVERT change_log.d WHERE true",
		} {
			testhost.CheckRejected(t, eve, statement, errcode.Denied, "only the cluster writes")
			testhost.CheckRejected(t, p.Client, statement, errcode.Denied, "only the cluster writes")
		}
		if status, answer := p.Request(http.MethodPost, "/write?db=change_log", "d,tbl=x old_value=1"); status < http.StatusBadRequest {
			t.Errorf("a line was accepted: %d %s", status, answer)
		}
		for _, statement := range []string{
			"DELETE FROM change_log.d", "DROP STABLE change_log.d", "DROP DATABASE change_log", "ALTER DATABASE change_log KEEP 1d",
			"CREATE DATABASE change_log_ PRECISION 'ns' DISK_PERCENT 1", "CREATE DATABASE e CHANGES 0",
		} {
			testhost.CheckRejected(t, eve, statement, errcode.Denied, "super user")
		}
		p.runAs(eve, "DELETE FROM d.t", "DROP TABLE d.p1")
		p.CheckCells(listTables, "p1 t")

		p.run("DELETE FROM change_log.d WHERE tbl = 't'")
		p.CheckCells(listTables, "p1")
		p.CheckCells("SHOW change_log.DELETES", "")
		if !strings.Contains(p.Hosts[0].Output(), "DELETE FROM change_log.d") {
			t.Error("the erasure is not in the audit log")
		}
	})
}
