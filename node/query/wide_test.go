package query

import (
	"fmt"
	"strings"
	"testing"
)

// A query of a table with many columns is planned with only those that it names, in any clause.
func TestQueryNamesFewOfManyColumns(t *testing.T) {
	var columns strings.Builder
	for i := range 100 {
		fmt.Fprintf(&columns, ", c%d INT", i)
	}
	l := newSampleLeader(t)
	l.mustRun(t, "CREATE TABLE many (ts TIMESTAMP"+columns.String()+")")
	l.script(t, `
		INSERT INTO many (ts, c1, c50, c99) VALUES (NOW - 3s, 1, 7, 30) (NOW - 2s, 2, 7, 20) (NOW - 1s, 3, 8, 10) => 3
		SELECT c1 FROM many WHERE c50 = 7 ORDER BY c99 => 2, 1
		SELECT COUNT(*) FROM many GROUP BY c50 HAVING MAX(c99) > 10 => 2
		SELECT COUNT(*) FROM many PARTITION BY c50 ORDER BY 1 => 1, 2
		SELECT COUNT(*) FROM many STATE_WINDOW(c50) => 2, 1
		SELECT COUNT(*) FROM many EVENT_WINDOW START WITH c1 = 1 END WITH c99 = 20 => 2
		SELECT COUNT(*) FROM many a JOIN many b ON a.ts = b.ts AND a.c50 > b.c1 + 5 => 1
		SELECT MAX(x) FROM (SELECT c1 AS x FROM many UNION ALL SELECT c99 FROM many) => 30
		SELECT SUM(c50) FROM (SELECT * FROM many) => 22
		SELECT COUNT(c2) FROM many => 0
		DELETE FROM many WHERE ts < NOW => 3`)
	if _, err := l.run("SELECT c999 FROM many"); err == nil || !strings.Contains(err.Error(), "did you mean c99") {
		t.Errorf("got %v, want a suggestion", err)
	}
}
