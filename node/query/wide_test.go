package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// The shortcut for many columns gives the results of the general path, which a computed argument selects.
func TestSelectorsOfSparseRows(t *testing.T) {
	t.Parallel()
	const columns, tables = 150, 12
	_, e := newHostPair(t, 0, 0)
	createSensors(t, e, columns)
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
	pageDuration := e.config.PageDuration
	check := func(clauses string, d time.Duration) {
		const format = "SELECT %[1]s(*), %[1]s(%s) FROM wide %s"
		for _, function := range []string{"FIRST", "LAST", "LAST_ROW"} {
			e.config.PageDuration = pageDuration
			want := run(t, e, fmt.Sprintf(format, function, "CAST(line + 0 AS INT)", clauses))
			e.config.PageDuration = d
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
