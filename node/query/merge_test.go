package query

import (
	"errors"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// aggregatePart returns a vgroup's part for a query that is partitioned by a text column and
// aggregates the BIGINT column n.
func aggregatePart(rows ...[]sql.Value) *route.Part {
	n := column("n", sql.TypeBigInt)
	t := route.NewPart(varchar("site", 8), column("start", sql.TypeTimestamp), column("end", sql.TypeTimestamp), column("rows", sql.TypeBigInt),
		column("first", sql.TypeTimestamp), column("last", sql.TypeTimestamp),
		column("count", sql.TypeBigInt), column("sum", sql.TypeBigInt), column("sum_over", sql.TypeBigInt), n, n, n, column("first_time", sql.TypeTimestamp), n, column("last_time", sql.TypeTimestamp))
	for _, row := range rows {
		t.AddRow(row...)
	}
	return &route.Part{Columns: t.Columns, Rows: t.Rows, Super: true}
}

func aggregateRow(site string, start, count, sum, low, high, first, firstTime, last, lastTime int64) []sql.Value {
	return []sql.Value{text(site), timestampValue(start), timestampValue(start + 10), integer(count), timestampValue(firstTime), timestampValue(lastTime), integer(count), integer(sum), integer(0),
		integer(low), integer(high), integer(first), timestampValue(firstTime), integer(last), timestampValue(lastTime)}
}

func finish(t *testing.T, statement string, parts ...*route.Part) *Result {
	t.Helper()
	parsed, err := sql.Parse(statement)
	if err != nil {
		t.Fatal(err)
	}
	k := &planner{}
	r, err := k.finishAggregates(parsed.(*sql.Select), parts, unlimited)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func rowsOf(r *Result) [][]string {
	var rows [][]string
	for i := range r.Rows {
		var row []string
		for c := range r.Columns {
			row = append(row, r.Columns[c].Value(i).SQL())
		}
		rows = append(rows, row)
	}
	return rows
}

func wantRows(t *testing.T, r *Result, want ...[]string) {
	t.Helper()
	got := rowsOf(r)
	if len(got) != len(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	for i := range want {
		for c := range want[i] {
			if got[i][c] != want[i][c] {
				t.Fatalf("row %d: got %v, want %v", i, got[i], want[i])
			}
		}
	}
}

func TestMergeGroupsAcrossVgroups(t *testing.T) {
	one := aggregatePart(aggregateRow("roof", 0, 2, 10, 3, 7, 3, 1, 7, 5), aggregateRow("cellar", 0, 1, 4, 4, 4, 4, 2, 4, 2))
	other := aggregatePart(aggregateRow("roof", 0, 1, 1, 1, 1, 1, 0, 1, 0))
	r := finish(t, "SELECT site, COUNT(*), SUM(n), AVG(n), MIN(n), MAX(n), FIRST(n), LAST(n), SPREAD(n) FROM st GROUP BY site", one, other)
	wantRows(t, r,
		[]string{"'cellar'", "1", "4", "4e+00", "4", "4", "4", "4", "0e+00"},
		[]string{"'roof'", "3", "11", "3.6666666666666665e+00", "1", "7", "1", "7", "6e+00"})
}

func TestTimestampAggregates(t *testing.T) {
	one, other := aggregatePart(aggregateRow("a", 0, 2, 1, 1, 1, 1, 3, 1, 7)), aggregatePart(aggregateRow("a", 0, 3, 1, 1, 1, 1, 5, 1, 9))
	r := finish(t, "SELECT FIRST(ts), LAST(ts), MIN(ts), MAX(ts), SPREAD(ts), COUNT(ts), COUNT(*) FROM st GROUP BY site", one, other)
	wantRows(t, r, []string{"3", "9", "3", "9", "6e+00", "5", "5"})
}

func TestHavingOrderAndLimit(t *testing.T) {
	p := aggregatePart(aggregateRow("a", 0, 1, 1, 1, 1, 1, 0, 1, 0), aggregateRow("b", 0, 2, 9, 4, 5, 4, 0, 5, 0), aggregateRow("c", 0, 3, 6, 1, 3, 1, 0, 3, 0))
	r := finish(t, "SELECT site, MAX(n) AS most FROM st GROUP BY site HAVING COUNT(n) > 1 ORDER BY most DESC LIMIT 1", p)
	wantRows(t, r, []string{"'b'", "5"})
	r = finish(t, "SELECT site FROM st GROUP BY site LIMIT 1 OFFSET 1", p)
	wantRows(t, r, []string{"'b'"})
}

func TestLimitOfEachPartition(t *testing.T) {
	p := aggregatePart(aggregateRow("a", 10, 1, 1, 1, 1, 1, 0, 1, 0), aggregateRow("a", 0, 1, 2, 2, 2, 2, 0, 2, 0), aggregateRow("b", 0, 1, 3, 3, 3, 3, 0, 3, 0))
	r := finish(t, "SELECT site, SUM(n) FROM st PARTITION BY site INTERVAL(10a) LIMIT 1", p)
	wantRows(t, r, []string{"'a'", "2"}, []string{"'b'", "3"})
	r = finish(t, "SELECT site, SUM(n) FROM st PARTITION BY site INTERVAL(10a) SLIMIT 1 SOFFSET 1", p)
	wantRows(t, r, []string{"'b'", "3"})
	r = finish(t, "SELECT site, _wstart FROM st PARTITION BY site INTERVAL(10a) ORDER BY _wstart DESC, site LIMIT 2", p)
	wantRows(t, r, []string{"'a'", "10"}, []string{"'a'", "0"})
}

func TestAggregatesWithoutRows(t *testing.T) {
	p := aggregatePart()
	p.Columns = p.Columns[1:] // not partitioned
	r := finish(t, "SELECT COUNT(*), COUNT(n), MAX(n), AVG(n) FROM t", p)
	wantRows(t, r, []string{"0", "0", "NULL", "NULL"})
	if r := finish(t, "SELECT MAX(n) FROM t", p); r.Rows != 0 {
		t.Errorf("no rows and no COUNT: got %d lines, want none", r.Rows)
	}
	if r := finish(t, "SELECT COUNT(*) FROM t INTERVAL(10a)", p); r.Rows != 0 {
		t.Errorf("windows without rows: got %d lines, want none", r.Rows)
	}
}

func TestSumOverflow(t *testing.T) {
	const maxBigint = 1<<63 - 1
	p := aggregatePart(aggregateRow("a", 0, 1, maxBigint, maxBigint, maxBigint, maxBigint, 0, maxBigint, 0))
	wantRows(t, finish(t, "SELECT SUM(n) FROM st GROUP BY site", p), []string{"9223372036854775807"})
	wantRows(t, finish(t, "SELECT AVG(n) FROM st GROUP BY site", p, p), []string{"9.223372036854776e+18"})
	parsed, _ := sql.Parse("SELECT SUM(n) FROM st GROUP BY site")
	if _, err := (&planner{}).finishAggregates(parsed.(*sql.Select), []*route.Part{p, p}, unlimited); err == nil || !strings.Contains(err.Error(), "sum(n) does not fit") {
		t.Errorf("twice the largest BIGINT: got %v", err)
	}
}

func TestInvalidItemsInAggregateQuery(t *testing.T) {
	for statement, want := range map[string]sql.Code{
		"SELECT v, COUNT(*) FROM st GROUP BY site":         sql.CodeNotGrouped,
		"SELECT v, MAX(n), MIN(n) FROM st GROUP BY site":   sql.CodeNotGrouped,
		"SELECT v, MAX(n) FROM st GROUP BY site":           sql.CodeNotSupported, // TDengine supports this
		"SELECT _wstart, MAX(n) FROM st GROUP BY site":     sql.CodeNoWindow,
		"SELECT foo(site), MAX(n) FROM st GROUP BY site":   sql.CodeNoFunction,
		"SELECT floor(site), MAX(n) FROM st GROUP BY site": sql.CodeNotSupported,
	} {
		parsed, err := sql.Parse(statement)
		if err != nil {
			t.Fatal(err)
		}
		_, err = (&planner{}).finishAggregates(parsed.(*sql.Select), []*route.Part{aggregatePart()}, unlimited)
		var e *sql.Error
		if !errors.As(err, &e) || e.Code != want {
			t.Errorf("%s: got %v, want 0x%04X", statement, err, uint16(want))
		}
	}
}

// unlimited grants any reservation.
func unlimited(int64) error { return nil }
