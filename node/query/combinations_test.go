package query

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// queryParts lists alternatives for each part of a query, separated by |.
var queryParts = []string{
	"SELECT|SELECT|SELECT|SELECT|SELECT DISTINCT|SELECT TAGS|EXPLAIN ANALYZE SELECT",
	"*|v|site|1|NULL|RAND()|COUNT(*)|COUNT(site)|SUM(NULL)|AVG(v) + 1|MAX(v)|MIN(site)|LAST(*)|FIRST(s)|LAST_ROW(v)|LAST(tbname)|TOP(v, 2)|UNIQUE(s)|" +
		"TAIL(v, 2)|SAMPLE(v, 2)|MODE(s)|PERCENTILE(v, 50)|APERCENTILE(v, 50)|HYPERLOGLOG(s)|HISTOGRAM(v, 'user_input', '[1,9]', 0)|TWA(v)|" +
		"PREV_HELD(v, 1d)|HELD_AVG(v, 1d)|HELD_LONGEST(v > site AND s > 'a', 9a)|INCREASE(v, 0)|MAX(HELD_STARTS(v, 5a))|" +
		"IRATE(v)|ELAPSED(ts)|PREV_TS(v)|HELD_AVG(*, 5a)|LEASTSQUARES(v, 1, 1)|DIFF(v)|CSUM(v)|MAVG(v, 2)|STATECOUNT(v, 'GT', 3)|INTERP(v)",
	"|||, tbname|, site|, ts|, s|, 'x'|, _wstart|, _rowts|, _qstart|, COUNT(*)|, LAST(v)|, site + 1",
	"FROM st|FROM st|FROM r0|FROM cc|FROM (SELECT tbname, * FROM st)|FROM (SELECT v, s, site FROM r0 ORDER BY v)|" +
		"FROM (SELECT a.* FROM r1 b LEFT JOIN st a ON a.ts = b.ts AND a.v > 15)",
	fmt.Sprintf("||WHERE v < 0|WHERE site = 1|WHERE tbname = 'none'|WHERE FALSE|WHERE ts > 1 AND ts < 0|WHERE ts BETWEEN %d AND %d", start, start+50),
	"|||PARTITION BY tbname|PARTITION BY site|PARTITION BY s, site|PARTITION BY 'x'",
	"|||GROUP BY tbname|GROUP BY site|GROUP BY s, tbname|GROUP BY site HAVING COUNT(*) > 1|HAVING MAX(v) > 1|INTERVAL(10a)|INTERVAL(10a) SLIDING(4a)|" +
		"INTERVAL(10a) FILL(LINEAR)|INTERVAL(10a) FILL(NULL_F)|SESSION(ts, 2a)|STATE_WINDOW(s)|COUNT_WINDOW(3, 2)|" +
		fmt.Sprintf("EVENT_WINDOW START WITH v > 3 END WITH v < 9|RANGE(%d, %d) EVERY(7a) FILL(PREV)", start, start+50),
	"||||ORDER BY 1|ORDER BY ts DESC|ORDER BY tbname|ORDER BY COUNT(*)",
	"|||LIMIT 0|LIMIT 2 OFFSET 1|SLIMIT 1 LIMIT 1",
}

// TestClauseCombinations runs random combinations of functions, sources and clauses.
func TestClauseCombinations(t *testing.T) {
	t.Parallel()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 4, 20)
	queries := len(sample.Of(t, 0, 10_000))
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	valid := 0
	for range queries {
		var words []string
		for _, part := range queryParts {
			choices := strings.Split(part, "|")
			words = append(words, choices[random.IntN(len(choices))])
		}
		if checkRunsSafely(t, e, strings.Join(words, " ")) {
			valid++
		}
	}
	if valid < queries/10 {
		t.Errorf("only %d of %d queries are valid", valid, queries)
	}
}
