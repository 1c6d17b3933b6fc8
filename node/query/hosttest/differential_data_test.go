package hosttest

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// The column n is never NULL. It rises with time, so that blocks have different minimums and
// maximums. Fractions are multiples of 1/4, so that sums do not depend on the order of addition.
// The column z is always NULL, and so are d and s in nullTable. The timestamp seen is unrelated to ts.
const createMeters = `CREATE STABLE meters (ts TIMESTAMP, n INT, i BIGINT, u TINYINT UNSIGNED,
	f FLOAT, d DOUBLE, b BOOL, s VARCHAR(8), w NCHAR(8), z INT, seen TIMESTAMP) TAGS (site VARCHAR(8), rack INT)`

var (
	dataColumns = []string{"n", "i", "u", "f", "d", "b", "s", "w", "z", "seen"}
	// tableRows is the number of rows that each table gets in one round of writes.
	tableRows = []int{5000, 2500, 300, 300, 100, 100, 30, 30, 5, 1, 0}
)

const (
	nullTable   = "t3"
	second      = 1000.0
	spanSeconds = 8000
	startTime   = 1772323200000 - spanSeconds/2*second // the data crosses midnight of 2026-03-01
)

// A generator produces random writes and queries, and holds the data that the writes leave.
type generator struct {
	*rand.Rand
	tables []table
	meters source // the rows of all tables
}

type table struct {
	source
	tags   row
	byTime map[float64]row
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// value returns a non-NULL value for a column or tag.
func (g *generator) value(name string) any {
	switch name {
	case "ts", "seen":
		return startTime + float64(g.IntN(spanSeconds))*second
	case "tbname":
		return fmt.Sprint("t", g.IntN(len(tableRows)+1))
	case "n", "u", "z":
		return float64(g.IntN(256))
	case "i":
		return float64(g.IntN(2001) - 1000)
	case "f", "d":
		return float64(g.IntN(2001)-1000) / 4
	case "rack":
		return float64(g.IntN(4))
	case "b":
		return g.oneIn(2)
	case "w":
		return pick(g, "pump", "tank", "水泵")
	}
	return pick(g, "north", "south", "new", "")
}

func (g *generator) valueOrNull(name string) any {
	if name == "z" || g.oneIn(6) {
		return nil
	}
	return g.value(name)
}

func (r row) literals(names ...string) string {
	return "(" + commaList(each(names, func(name string) term { return literal(r[name]) })) + ")"
}

// create returns the statements that create the tables.
func (g *generator) create() []string {
	statements := []string{createMeters}
	for i := range tableRows {
		name := fmt.Sprint("t", i)
		tags := row{"tbname": name, "site": g.valueOrNull("site"), "rack": g.valueOrNull("rack")}
		g.tables = append(g.tables, table{source{sql: name}, tags, map[float64]row{}})
		statements = append(statements, "CREATE TABLE "+name+" USING meters TAGS "+tags.literals("site", "rack"))
	}
	return statements
}

// write returns a round of inserts, partial overwrites, deletes and tag changes, and applies them
// to the generator's data. The tables get tableRows/divisor rows.
func (g *generator) write(divisor int) (statements []string) {
	g.meters = source{sql: "meters"}
	for i := range g.tables {
		t := &g.tables[i]
		if n := tableRows[i] / divisor; n > 0 {
			statements = append(statements, g.insert(t, n, dataColumns), g.insert(t, 1+n/10, []string{"n", pick(g, dataColumns[1:]...)}))
		}
		if g.oneIn(2) {
			from := g.value("ts").(float64)
			to := from + pick(g, 1.0, 100, 700)*second
			maps.DeleteFunc(t.byTime, func(ts float64, _ row) bool { return ts >= from && ts < to })
			statements = append(statements, fmt.Sprintf("DELETE FROM %s WHERE ts >= %.0f AND ts < %.0f", t.sql, from, to))
		}
		if g.oneIn(4) {
			t.tags["site"] = g.valueOrNull("site")
			statements = append(statements, "ALTER TABLE "+t.sql+" SET TAG site = "+literal(t.tags["site"]).sql)
		}
		t.rows = each(slices.Sorted(maps.Keys(t.byTime)), func(ts float64) row { return t.byTime[ts].with(t.tags) })
		g.meters.rows = append(g.meters.rows, t.rows...)
	}
	slices.SortStableFunc(g.meters.rows, func(a, b row) int { return cmp.Compare(a.time(), b.time()) })
	return statements
}

// insert writes the given columns, of which n must be the first, at count different times.
func (g *generator) insert(t *table, count int, columns []string) string {
	span := pick(g, spanSeconds, min(spanSeconds, 2*count))
	first, seconds := g.IntN(spanSeconds-span+1), g.Perm(span)[:count]
	if g.oneIn(2) {
		slices.Sort(seconds)
	}
	names := append([]string{"ts"}, columns...)
	values := each(seconds, func(s int) string {
		r := row{"ts": startTime + float64(first+s)*second, "n": float64((first+s)/32 + g.IntN(10)/9)}
		for _, name := range columns[1:] {
			r[name] = g.valueOrNull(name)
		}
		if t.sql == nullTable {
			r["d"], r["s"] = nil, nil
		}
		t.byTime[r.time()] = row{}.with(t.byTime[r.time()]).with(r)
		return r.literals(names...)
	})
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s", t.sql, strings.Join(names, ", "), strings.Join(values, " "))
}
