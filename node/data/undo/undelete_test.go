package undo

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestUndelete(t *testing.T) {
	l := newHost(t)
	l.script(t, `
		UNDELETE FROM st => 0x2603
		DELETE FROM st WHERE site = 'mill' AND ts < NOW - 1h => 1
		DELETE FROM st WHERE ts > NOW - 365d => 3
		UNDELETE FROM st ID 5 => 0x2603
		PURGE DELETE FROM st => 0x0118
		DROP TABLE w => 0
		UNDELETE FROM st => 0x0118
		UNDROP TABLE w => 0
		UNDELETE FROM st => 1
		SELECT SUM(v) FROM st => 13
		UNDELETE FROM st => 1
		UNDELETE FROM st => 0x2603
		DELETE FROM tank => 2
		PURGE DELETE FROM tank => 0
		UNDELETE FROM tank => 0x2603`)
}

// A collector has recreated the dropped tables. The deleted rows are held by those in the trash.
func TestUndeleteAfterMergingUndrop(t *testing.T) {
	l := newHost(t)
	l.script(t, "GRANT WRITE ON d.* TO joe")
	for _, table := range []string{"t", "st"} {
		l.mustRun(t, "DELETE FROM st; DROP TABLE "+table)
		l.mustRun(t, "CREATE STABLE IF NOT EXISTS st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)")
		l.mustRun(t, "CREATE TABLE t USING st TAGS ('quay', 1); UNDROP TABLE "+table)
		l.user = "joe"
		l.script(t, "UNDELETE FROM st => 0x0118 no READ")
		l.user = "root"
		l.script(t, `
		UNDELETE FROM st
		SELECT v FROM st ORDER BY v => 3, 4, 5, 6
		UNDELETE FROM st => 0x2603`)
	}
}

// Two hosts may read the same time, and so may one host that restarts with a wrong clock.
func TestDeletesAtTheSameTimeStayApart(t *testing.T) {
	for table, rows := range map[string]int{"st": 4, "tank": 2} {
		l := newHost(t)
		l.tick = 0
		for boot := range uint64(2) {
			l.start(l, 2+boot)
			l.mustRun(t, "DELETE FROM "+table)
		}
		l.script(t, fmt.Sprintf("UNDELETE FROM %s => 0\nUNDELETE FROM %[1]s => %d", table, rows))
	}
}

func TestUndeleteSurvivesLostResponses(t *testing.T) {
	l := newGateway(t)
	l.mustRun(t, "DELETE FROM tank WHERE ts < NOW - 1h; DELETE FROM tank; UNDELETE FROM tank")
	l.script(t, "SELECT v FROM tank => 2")
}

func FuzzDeletesRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Action":"restore","Table":"st","Progress":{"Table":1,"From":-1}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		l := newGateway(t)
		l.mustRun(t, "DELETE FROM st")
		for group := range l.vnodes {
			_, _ = l.Forward(t.Context(), group, string(methodDeletes), body) // it must not panic
		}
	})
}
