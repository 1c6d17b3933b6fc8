package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// NOT NOT hides a condition from the planner, so that every table is tested.
func TestOrOfTagsAgreesWithFullScan(t *testing.T) {
	rng := rand.New(rand.NewPCG(seeds.For(t), 0))
	_, e := newHostPair(t, 0, 0)
	run(t, e, "CREATE STABLE p (ts TIMESTAMP, v INT) TAGS (site VARCHAR(8), line INT, price FLOAT)")
	insert := []byte("INSERT INTO")
	for i := range 200 {
		line := []string{fmt.Sprint(i / 8 % 8), "NULL"}[i%11/10]
		insert = fmt.Appendf(insert, " p%d USING p TAGS ('%d', %s, %d) VALUES (%d, %[1]d)", i, i%8, line, i%5, start)
	}
	run(t, e, string(insert))

	terms := []string{
		"site = '%d'", "site = '%d'", "line = %d", "%d = line", "line IN (%d, 1)", "(line = %d OR site = '2')", "tbname = 'p%d'",
		"tbname IN ('p1%d', 'c')", "site = %d", "line = %d.5", "line = '%d'", "line > %d", "line IN (%d, NULL)", "price = %d", "v = %d",
	}
	for range 300 {
		branches, kinds := make([]string, 2+rng.IntN(3)), 1+rng.IntN(len(terms))
		for i := range branches {
			branches[i] = fmt.Sprintf(terms[rng.IntN(kinds)], rng.IntN(9))
			for range rng.IntN(3) {
				branches[i] += fmt.Sprintf(" AND "+terms[rng.IntN(kinds)], rng.IntN(9))
			}
		}
		const statement = "SELECT tbname, COUNT(*) FROM p WHERE %s(%s) GROUP BY tbname ORDER BY tbname"
		where := strings.Join(branches, " OR ")
		got, want := run(t, e, fmt.Sprintf(statement, "", where)), run(t, e, fmt.Sprintf(statement, "NOT NOT ", where))
		if !slices.Equal(got, want) {
			t.Fatalf("%s: got %v, want %v", where, got, want)
		}
	}

	for where, path := range map[string]string{
		"site = '1' AND line = 2 OR site = '3' AND line = 4":       "tables=tag_index",
		"site = '1' OR line = 2":                                   "tables=tag_index",
		"tbname = 'p1' AND line > 0 OR tbname = 'p2' AND line < 5": "tables=by_name",
		"site = '1' AND line = 2 OR line > 4":                      "tables=all",
	} {
		if plan := strings.Join(run(t, e, "EXPLAIN SELECT v FROM p WHERE "+where), "\n"); !strings.Contains(plan, path) {
			t.Errorf("%s: got %s, want %s", where, plan, path)
		}
	}
}
