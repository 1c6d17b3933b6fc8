package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// A page has about as many rows as there are tables. A sort by a computed time is the oracle.
func TestTimeOrderOfManyTables(t *testing.T) {
	rng := rand.New(rand.NewPCG(seeds.For(t), 0))
	_, e := newHostPair(t, 0, 0)
	const tables, rounds = 300, 6
	insert := []byte("INSERT INTO")
	for i := range tables {
		insert = fmt.Appendf(insert, " t%d USING st TAGS (%[1]d) VALUES", i)
		for round := range int64(rounds) { // in half of the rounds, all tables have the same time
			insert = fmt.Appendf(insert, " (%d, %d, 'x')", start+round*60_000+round%2*rng.Int64N(1000), rng.IntN(100))
		}
	}
	run(t, e, string(insert))

	for _, pageBytes := range []int{1 << 10, 4 << 10, 12 << 10} {
		e.config.PageBytes = pageBytes
		for _, statement := range []string{
			"SELECT ts, site, v FROM st ORDER BY %s", "SELECT ts, site, v FROM st ORDER BY %s DESC", "SELECT ts, site FROM st WHERE v < 70 ORDER BY %s",
			"SELECT a.ts, a.site, b.v FROM st a JOIN st b ON a.ts = b.ts AND a.site = b.site ORDER BY %s",
		} {
			ts := []string{"ts", "a.ts"}[strings.Count(statement, "JOIN")]
			got, want := run(t, e, fmt.Sprintf(statement, ts)), run(t, e, fmt.Sprintf(statement, "CAST("+ts+" AS BIGINT)"))
			sameTime := func(a, b string) bool { return strings.Fields(a)[0] == strings.Fields(b)[0] }
			sameRows := slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
			if len(want) < tables || !sameRows || !slices.EqualFunc(got, want, sameTime) {
				t.Errorf("%s in pages of %d bytes: the %d rows differ from the %d sorted ones", statement, pageBytes, len(got), len(want))
			}
		}
	}
}
