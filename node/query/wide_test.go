package query_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// A query of a table with many columns is planned with only those that it names, in any clause.
func TestQueryNamesFewOfManyColumns(t *testing.T) {
	t.Parallel()
	var columns strings.Builder
	for i := range 100 {
		fmt.Fprintf(&columns, ", c%d INT", i)
	}
	h := startHost(t)
	h.script(t, "include tanks")
	h.script(t, "CREATE TABLE many (ts TIMESTAMP"+columns.String()+")")
	h.script(t, `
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
	if _, err := answer(t.Context(), h.engine, root, "SELECT c999 FROM many"); err == nil || !strings.Contains(err.Error(), "did you mean c99") {
		t.Errorf("got %v, want a suggestion", err)
	}
}

// The shortcut for many columns gives the results of the general path, which a computed argument selects.
func TestSelectorsOfSparseRows(t *testing.T) {
	t.Parallel()
	const columns, tables = 150, 12
	e := startGateway(t)
	query.CreateSensors(t, e, columns)
	random := rand.New(rand.NewPCG(1, 2))
	for range 80 {
		table, first := random.IntN(tables), start+100*random.Int64N(8)
		first += int64(route.ShardOf(fmt.Sprint("w", table), []id.Group{2, 3})) // a tie between vgroups has no fixed winner
		statement := fmt.Sprintf("INSERT INTO w%d USING wide TAGS (%d) (ts, quality, c%d) VALUES ", table, table%3, random.IntN(3*table+1)*4)
		for row := range []int64{1, 1, 3, 100}[random.IntN(4)] {
			value := []string{"NULL", fmt.Sprint(random.IntN(1000))}[min(1, random.IntN(3))]
			statement += fmt.Sprintf("(%d, 'q%d', %s)", first+2*row, random.IntN(2), value)
		}
		run(t, e, statement)
	}
	run(t, e, "CREATE TABLE unused USING wide TAGS (7)")
	pageDuration := e.Config().PageDuration
	check := func(clauses string, d time.Duration) {
		const format = "SELECT %[1]s(*), %[1]s(%s) FROM wide %s"
		for _, function := range []string{"FIRST", "LAST", "LAST_ROW"} {
			e.Config().PageDuration = pageDuration
			want := run(t, e, fmt.Sprintf(format, function, "CAST(line + 0 AS INT)", clauses))
			e.Config().PageDuration = d
			if got := run(t, e, fmt.Sprintf(format, function, "line", clauses)); !slices.Equal(got, want) {
				t.Fatalf("%s %s in pages of %s:\ngot  %v\nwant %v", function, clauses, d, got, want)
			}
		}
	}
	for _, clauses := range []string{
		"", "PARTITION BY tbname", "GROUP BY line", "WHERE quality = 'q0'", "WHERE c4 > 900", "WHERE ts < 5",
		"WHERE c0 IS NULL AND c4 IS NULL OR line = 1 PARTITION BY line", fmt.Sprint("WHERE ts < ", start+350),
	} {
		check(clauses, pageDuration)
	}
	check(fmt.Sprintf("WHERE ts BETWEEN %d AND %d GROUP BY line", start+300, start+310), 1) // a page for each row
}
