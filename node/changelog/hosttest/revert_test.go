package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestRevertKeepsLaterCorrections(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		anna := p.account("anna", "ALL ON d.*")
		all := func(v int) string {
			return strings.ReplaceAll("INSERT INTO d.p1 VALUES (@0, #) (@1, #) (@2, #) (@3, #) d.p2 VALUES (@0, #)", "#", fmt.Sprint(v))
		}
		p.run(all(70), "INSERT INTO d.t (ts, v) VALUES (@0, 70)")
		p.runAs(anna, all(1), "INSERT INTO d.t (ts, v) VALUES (@0, 1)")
		p.run("INSERT INTO d.p1 VALUES (@1, 98)") // between her writes
		p.runAs(anna, all(2), "INSERT INTO d.p1 VALUES (@4, 2)", "ALTER TABLE d.p2 SET TAG site = 'wrong'")
		p.run("INSERT INTO d.p1 VALUES (@0, 99)", "DELETE FROM d.p1 WHERE ts = @3")

		const revert = "REVERT d.pumps WHERE account = 'anna' AND ts > NOW - 1h"
		testhost.CheckRejected(t, anna, revert, errcode.Denied, "GRANT READ ON change_log.d TO anna")
		p.CheckCells(revert, "4")
		p.CheckCells("SELECT v, site FROM d.pumps ORDER BY tbname, ts", "99 north 98 north 70 north 2 north 70 south")
		p.CheckCells(revert, "0")
		p.CheckCells("SELECT COUNT(*) FROM change_log.d WHERE account = 'root'", "6")

		p.run("GRANT READ ON change_log.d TO anna")
		p.runAs(anna, "REVERT d.* WHERE account = 'anna'", "REVERT d.* WHERE account = 'anna'")
		p.CheckCells("SELECT v FROM d.t", "70")

		p.CheckCells("REVERT d.p2 WHERE account = 'root' AND row_time IS NULL", "0")
		p.CheckCells("REVERT d.p2 WHERE is_revert AND row_time IS NULL", "1")
		p.CheckCells("SELECT TAGS site FROM d.p2", "wrong")
	})
}

func TestRevertKeepsACorrectionToAnEarlierValue(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		anna, ben := p.account("anna", "ALL ON d.*"), p.account("ben", "ALL ON d.*")
		p.run("INSERT INTO d.p1 VALUES (@0, 70) (@1, 70) (@2, 70)")
		p.runAs(anna, "INSERT INTO d.p1 VALUES (@0, 72)", "INSERT INTO d.p1 VALUES (@0, 1) (@1, 1) (@2, 1)")
		p.runAs(ben, "INSERT INTO d.p1 VALUES (@0, 72) (@1, 72) (@2, 5)", "INSERT INTO d.p1 VALUES (@1, 1)")
		p.CheckCells("REVERT d.p1 WHERE account = 'anna'", "0")

		p.run("REVERT d.p1 WHERE account = 'ben' AND row_time = "+fmt.Sprint((p.start+2000)*1e6), "REVERT d.p1 WHERE account = 'anna'")
		p.CheckCells("SELECT v FROM d.p1", "72 1 70")
	})
}

func TestRevertRestoresEveryType(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		columns := []struct{ kind, old, next string }{
			{"BOOL", "true", "false"}, {"TINYINT", "-128", "NULL"}, {"FLOAT", "71.4", "3.4e38"}, {"DOUBLE", "1e-300", "0.1"},
			{"BIGINT", "9007199254740993", "9007199254740992"}, {"BIGINT UNSIGNED", "18446744073709551615", "1"},
			{"TIMESTAMP", "1700000000123", "1700000000124"}, {"VARCHAR(9)", "''", "'it''s'"}, {"NCHAR(3)", "'äö€'", "''"},
			{"VARBINARY(4)", `'\xff00fe'`, `'\xff00fd'`}, {"GEOMETRY(64)", "'POINT(1 2)'", "'POINT(2 1)'"},
			{"VARCHAR(65517)", "'" + strings.Repeat("a", 65517) + "'", "'" + strings.Repeat("b", 65517) + "'"},
		}
		for i, c := range columns {
			table := fmt.Sprint("d.c", i)
			p.run("CREATE TABLE "+table+" (ts TIMESTAMP, v "+c.kind+")", "INSERT INTO "+table+" VALUES (@0, "+c.old+")")
			before := fmt.Sprint(p.Query("SELECT v FROM " + table).Data)
			p.run("INSERT INTO " + table + " VALUES (@0, " + c.next + ")")
			p.CheckCells("REVERT "+table+" WHERE true", "1")
			expect.Equal(t, fmt.Sprint(p.Query("SELECT v FROM "+table).Data), before)
		}
		p.CheckCells("SELECT FIRST(old_value) FROM change_log.d WHERE tbl = 'c2'", "71.4")
	})
}

func TestRevertNamesWhatItCannotRestore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.CheckCells("REVERT d.t WHERE true", "0")
		testhost.CheckRejected(t, p.Client, "REVERT d.t", errcode.Syntax, "needs a condition")
		testhost.CheckRejected(t, p.Client, "REVERT d.typo WHERE true", errcode.NoTable, "typo")
		testhost.CheckRejected(t, p.Client, "REVERT d.t WHERE v = 1", errcode.ColumnName, "v")
		for _, condition := range []string{"ts > @0", "row_time = @0", "ts > NOW - 30", "account = 'anna' OR 1"} {
			testhost.CheckRejected(t, p.Client, p.times.Replace("REVERT d.t WHERE "+condition), errcode.DeleteWhere, "REVERT: ")
		}
		p.CheckCells("REVERT d.t WHERE col = 'account' AND row_time > '2020-01-01' AND account = CURRENT_USER()", "0")

		p.run("INSERT INTO d.t VALUES (@0, 1, 'a')", "INSERT INTO d.t VALUES (@0, 2, 'b')", "ALTER TABLE d.t RENAME COLUMN v w")
		testhost.CheckRejected(t, p.Client, "REVERT d.t WHERE true", errcode.Invalid, "put back 1 values, but none of t.v")
		p.run("ALTER TABLE d.t RENAME COLUMN w v", "REVERT d.t WHERE true")
		p.CheckCells("SELECT v, note FROM d.t", "1 a")
	})
}

// The records exceed the memory of one step, so REVERT divides them by table and by time.
func TestLargeRevert(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const rows, perStatement = 300, 10
		p := startPlant(t)
		p.run("CREATE TABLE d.big (ts TIMESTAMP, v VARCHAR(60000))")
		p.overwrite("d.t")
		for _, letter := range []string{"a", "b"} {
			for first := int64(0); first < rows; first += perStatement {
				var values strings.Builder
				for i := range int64(perStatement) {
					fmt.Fprintf(&values, " (%d, '%s')", p.start+first+i, strings.Repeat(letter, 60000))
				}
				p.Exec("INSERT INTO d.big VALUES" + values.String())
			}
		}
		p.CheckCells("REVERT d.* WHERE true", fmt.Sprint(rows+1))
		p.CheckCells("SELECT COUNT(*) FROM d.big WHERE v LIKE 'a%'", fmt.Sprint(rows))
	})
}
