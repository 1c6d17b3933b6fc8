package query

import (
	"fmt"
	"strings"
	"testing"
)

// pumpScript runs a script in which @ stands for all but the last four digits of a whole minute. The
// table p2 has only NULL in rpm, and p3 has no rows. The column serviced falls while ts rises.
// A result shows NULL as 0.
func pumpScript(t *testing.T, script string) {
	t.Helper()
	expand := strings.NewReplacer("@", fmt.Sprint((start-start%60_000)/10_000)).Replace
	l := newTestHost(t, nil)
	l.mustRun(t, expand("CREATE STABLE pumps (ts TIMESTAMP, flow INT, rpm INT, serviced TIMESTAMP) TAGS (hall INT); CREATE TABLE p3 USING pumps TAGS (3); "+
		"INSERT INTO p1 USING pumps TAGS (1) VALUES (@1000, 1, 10, 900) (@2000, 2, 20, 800) (@3000, 4, NULL, NULL) (@6000, 8, 40, 700) "+
		"p2 USING pumps TAGS (2) VALUES (@1000, 10, NULL, NULL) (@3000, NULL, NULL, NULL) (@5000, 50, NULL, NULL)"))
	l.script(t, expand(script))
}

func TestWhichGroupsExist(t *testing.T) {
	pumpScript(t, `
		SELECT tbname FROM pumps WHERE hall > 1 GROUP BY tbname => p2, p3
		SELECT hall FROM pumps GROUP BY hall => 1, 2
		SELECT tbname FROM pumps WHERE flow > 20 OR hall = 3 GROUP BY tbname => p2
		SELECT tbname FROM pumps GROUP BY tbname HAVING COUNT(*) = 0 => p3
		SELECT hall, COUNT(*), MODE(flow) FROM pumps WHERE hall <> 1 AND flow > 20 GROUP BY tbname => 2 1 50, 3 0 0
		SELECT hall, COUNT(*), IRATE(flow) FROM p3 => 3 0 0
		SELECT hall, COUNT(*) FROM p1 WHERE hall = 2 => 1 0
		SELECT COUNT(*) FROM (SELECT COUNT(*) FROM p1 WHERE hall = 2 GROUP BY tbname) => 0
		SELECT hall, MAX(flow) FROM p3 WHERE ts >= @0000 AND ts < @2000 INTERVAL(1s) FILL(NULL_F) => 3 0, 3 0
		SELECT hall, INTERP(flow) FROM p3 RANGE(@1500) FILL(VALUE, 7) => 3 7
		SELECT hall, INTERP(rpm, 1) FROM p2 RANGE(@1000) FILL(VALUE, 7) => 2 7
		SELECT hall, INTERP(rpm, 1) FROM pumps PARTITION BY hall RANGE(@2000, @3000) EVERY(1s) FILL(VALUE, 7) => 1 20, 1 7, 2 7, 2 7
		SELECT hall, INTERP(rpm, 1) FROM (SELECT * FROM pumps) PARTITION BY hall RANGE(@2000) FILL(NULL) => 1 20, 2 0
		SELECT hall, INTERP(rpm, 1) FROM pumps PARTITION BY hall RANGE(@3000) FILL(PREV) => 1 20
		SELECT COUNT(*) FROM (SELECT hall, ts, FIRST(rpm) FROM p2) => 0
		SELECT LAST(rpm), LAST(flow) FROM p2 => 0 50
		SELECT LAST(rpm), LAST_ROW(rpm) FROM p2 => 0 0
		SELECT LAST(rpm) FROM pumps GROUP BY tbname => 40, 0`)
}

func TestRowTime(t *testing.T) {
	pumpScript(t, `
		SELECT DIFF(flow) FROM (SELECT serviced, flow FROM p1 ORDER BY serviced) => 1, 2, 4
		SELECT COUNT(*) FROM (SELECT serviced, ts + 1s AS ts FROM p1) INTERVAL(3s) => 1, 2, 1
		SELECT COUNT(*) FROM (SELECT e AS ts FROM (SELECT _wstart, _wend e, COUNT(*) FROM p1 INTERVAL(1s))) INTERVAL(3s) => 1, 2, 1
		SELECT COUNT(*) FROM (SELECT LAST(ts) FROM p1 WHERE ts >= @0000 AND ts < @6000 INTERVAL(1s) FILL(NULL)) INTERVAL(1m) => 6
		SELECT LAST(n) FROM (SELECT MAX(serviced), SUM(flow) n FROM p1 INTERVAL(3s)) => 8
		SELECT LAST(n) FROM (SELECT NOW, LAST(ts), SUM(flow) n FROM pumps GROUP BY hall) => 15
		SELECT DIFF(n) FROM (SELECT serviced, ts, TOP(flow, 3) n FROM p1) => 2, 4
		SELECT DIFF(n) FROM (SELECT d, SUM(flow) n FROM (SELECT TIMETRUNCATE(ts, 1s) d, flow FROM p1) GROUP BY d) => 1, 2, 4
		SELECT LAST(flow) FROM (SELECT serviced, flow FROM p1 UNION ALL SELECT serviced, flow FROM p2) => 8
		SELECT LAST(flow) FROM (SELECT serviced, flow, ts FROM p1 UNION SELECT serviced, flow, ts FROM p2) => 8
		SELECT * FROM (SELECT hall FROM p1 UNION SELECT hall FROM p2) => 1, 2
		SELECT * FROM (SELECT flow FROM p1 WHERE flow = 1 UNION ALL SELECT MAX(flow) FROM p2) => 1, 50
		SELECT LAST(flow) FROM (SELECT b.ts, a.flow FROM p1 a LEFT JOIN p2 b ON a.ts = b.ts) => 8
		SELECT COUNT(*) FROM (SELECT a.ts FROM p1 a FULL JOIN p2 b ON a.ts = b.ts) INTERVAL(1m) => 5
		SELECT COUNT(*) FROM (SELECT a.serviced, b.ts FROM p1 a JOIN p2 b ON a.ts = b.ts) SESSION(ts, 1m) => 2
		SELECT LAST(flow) FROM (SELECT DISTINCT serviced, flow FROM p1) => 0x0118
		SELECT LAST(flow) FROM (SELECT serviced AS ts, flow FROM p1) => 0x0118
		SELECT LAST(n) FROM (SELECT serviced, SUM(flow) n FROM p1 GROUP BY serviced) => 0x0118
		SELECT COUNT(*) FROM (SELECT serviced, ts FROM p1 UNION ALL SELECT ts, serviced FROM p2) INTERVAL(1s) => 0x0118
		SELECT LAST(flow) FROM (SELECT DISTINCT serviced FROM p1) a LEFT JOIN p2 b ON a.serviced = b.ts => 0x0118
		SELECT ELAPSED(serviced) FROM p1 => 0x2802`)
}

// PREV_TS skips NULL and empty windows, and stays within the partition and the time range.
func TestPreviousTime(t *testing.T) {
	pumpScript(t, `
		SELECT CAST(_wstart - PREV_TS(flow) AS BIGINT) FROM p1 INTERVAL(1s) => 0, 1000, 1000, 3000
		SELECT CAST(_wstart - PREV_TS(flow) AS BIGINT) FROM p1 WHERE ts >= @2000 INTERVAL(1s) => 0, 1000, 3000
		SELECT CAST(_wstart - PREV_TS(rpm) AS BIGINT) FROM p1 INTERVAL(1s) => 0, 1000, 0, 4000
		SELECT CAST(_wstart - PREV_TS(flow) AS BIGINT) FROM p1 INTERVAL(3s) => 0, 1000, 3000
		SELECT CAST(_wstart - PREV_TS(flow) AS BIGINT) FROM pumps PARTITION BY tbname INTERVAL(1s) => 0, 1000, 1000, 3000, 0, 0, 4000
		SELECT PREV_TS(flow) IS NULL FROM p1 => 1`)
}

// A further time in a subquery can make the row time ambiguous, but never replaces it unasked.
func TestAmbiguousRowTime(t *testing.T) {
	pumpScript(t, `
		SELECT COUNT(*) FROM (SELECT flow FROM p1) INTERVAL(3s) => 2, 1, 1
		SELECT COUNT(*) FROM (SELECT ts + 1s, ts FROM p1) INTERVAL(3s) => 2, 1, 1
		SELECT COUNT(*) FROM (SELECT ts + 1s, flow FROM p1) INTERVAL(3s) => 0x0118
		SELECT COUNT(*) FROM (SELECT flow FROM (SELECT ts + 1s, flow FROM p1)) INTERVAL(3s) => 0x0118
		SELECT COUNT(*) FROM (SELECT _c0 FROM (SELECT ts + 1s FROM p1)) INTERVAL(3s) => 0x0118
		SELECT COUNT(*) FROM (SELECT serviced FROM p2 UNION ALL SELECT ts + 1s FROM p1) INTERVAL(3s) => 0x0118
		SELECT COUNT(*) FROM (SELECT ts + 1s AS t FROM p1) a FULL JOIN p2 b ON a.t = b.ts INTERVAL(3s) => 0x0118
		SELECT TWA(n) FROM (SELECT _wend, SUM(flow) n FROM p1 INTERVAL(1s)) => 0x0118
		SELECT DERIVATIVE(n, 1s, 0) FROM (SELECT LAST(ts), SUM(flow) n FROM p1 INTERVAL(1s)) => 0x0118
		SELECT DIFF(n) FROM (SELECT _wend, SUM(flow) n FROM p1 INTERVAL(1s)) => 1, 2, 4
		SELECT LAST(n) FROM (SELECT FIRST(ts), LAST(ts), SUM(flow) n FROM pumps GROUP BY hall) => 0x0118
		SELECT LAST(n) FROM (SELECT FIRST(ts), LAST(ts) AS ts, SUM(flow) n FROM pumps GROUP BY hall) => 15
		SELECT LAST(n) FROM (SELECT NOW AS due, 1 AS n) => 0x0118
		SELECT LAST(n) FROM (SELECT NOW AS due, NOW AS ts, 1 AS n) => 1`)
}

func TestOrderByEdges(t *testing.T) {
	pumpScript(t, `
		SELECT flow FROM pumps PARTITION BY tbname ORDER BY flow DESC SLIMIT 1 LIMIT 3 => 50, 10, 8
		SELECT hall FROM pumps GROUP BY hall ORDER BY hall DESC SLIMIT 1 => 2, 1
		SELECT COUNT(*) FROM (SELECT hall FROM pumps GROUP BY hall ORDER BY hall SLIMIT 1 SOFFSET 1) => 0
		SELECT flow, flow FROM p1 ORDER BY flow LIMIT 1 => 1 1
		SELECT flow, rpm AS flow FROM p1 ORDER BY flow => 0x2604
		SELECT flow x, rpm x FROM p1 PARTITION BY x => 0x2604`)
}
