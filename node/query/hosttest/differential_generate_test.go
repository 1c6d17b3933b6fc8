package hosttest

import (
	"slices"
	"strings"
)

// next returns a random query that has exactly one valid result, and that result.
func (g *generator) next() (q *selection, want [][]any) {
	shape := pick(g, g.plain, g.newest, g.distinct, g.grouped, g.grouped, g.keysOnly, g.selected, g.intervals, g.intervals,
		g.filled, g.rowWindows, g.rowWindows, g.running, g.nested, g.slimited, g.unioned, g.joined)
	for {
		// Most empty results are discarded, because they test little.
		if q, want = try(shape); q != nil && (len(want) > 0 || g.oneIn(4)) {
			return q, q.normalize(want)
		}
	}
}

// try generates and evaluates a query. It returns nil if the result is undetermined.
func try(shape func() *selection) (*selection, [][]any) {
	defer func() {
		if r := recover(); r != nil && r != (undetermined{}) {
			panic(r)
		}
	}()
	q := shape()
	return q, q.eval()
}

// number returns a numeric expression that has no rounding error.
func (g *generator) number(depth int) term {
	if depth == 0 || g.oneIn(2) {
		return column(pick(g, "n", "i", "u", "f", "d"))
	}
	x := g.number(depth - 1)
	return pick(g,
		apply(pick(g, "(%s + %s)", "(%s - %s)", "(%s * %s)", "(%s %% %s)"), x, column(pick(g, "n", "d", "rack"))),
		apply(pick(g, "(%s * %s)", "(%s / %s)"), x, literal(pick(g, 2.0, -4, 0.5, 0))),
		apply(pick(g, "ABS(%s)", "FLOOR(%s)", "ROUND(%s)", "CAST(%s AS BIGINT)"), x),
		apply("CASE WHEN %s THEN %s ELSE %s END", g.condition(0), x, column("d")))
}

func (g *generator) scalar() term {
	text := pick(g, apply("UPPER(%s)", column("s")), apply("CONCAT(%s, %s)", column("site"), column("s")))
	return pick(g, g.number(2), column(pick(g, dataColumns...)), column(pick(g, "tbname", "site", "rack")), text)
}

func (g *generator) comparison(a, b term) term {
	return apply("%s "+pick(g, "=", "<>", "<", "<=", ">", ">=")+" %s", a, b)
}

func (g *generator) condition(depth int) term {
	if depth > 0 && g.oneIn(2) {
		a, b := g.condition(depth-1), g.condition(depth-1)
		return pick(g, apply("(%s AND %s)", a, b), apply("(%s OR %s)", a, b), apply("(NOT (%s))", a), g.comparison(g.number(1), g.number(1)))
	}
	name := pick(g, "ts", "ts", "tbname", "site", "rack", "n", pick(g, dataColumns...), pick(g, dataColumns...))
	c, a, b := column(name), literal(g.value(name)), literal(g.value(name))
	choices := []term{apply("%s = %s", c, a), apply(pick(g, "%s IN (%s, %s)", "%s NOT IN (%s, %s)"), c, a, b)}
	switch name {
	case "s", "site":
		choices = append(choices, apply(pick(g, "%s LIKE '%%th'", "%s MATCH '^n'"), c))
	case "ts", "seen", "rack", "n", "i", "u", "f", "d":
		choices = append(choices, g.comparison(c, a), g.comparison(c, b), g.comparison(a, c), apply("%s BETWEEN %s AND %s", c, a, b))
	}
	if name != "ts" && name != "tbname" {
		choices = append(choices, apply(pick(g, "%s IS NULL", "%s IS NOT NULL"), c))
	}
	return pick(g, choices...)
}

func (g *generator) child() source { return g.tables[g.IntN(pick(g, 2, len(g.tables)))].source }

// scan returns a query with FROM and WHERE.
func (g *generator) scan(items ...term) *selection {
	q := &selection{items: items, from: pick(g, g.meters, g.meters, g.child()), by: "PARTITION"}
	for _, t := range g.tables {
		if q.from.sql == g.meters.sql || q.from.sql == t.sql {
			q.tagRows = append(q.tagRows, t.tags)
		}
	}
	for range g.IntN(4) { // the evaluator needs the operands of the top-level AND one by one
		a, b := g.condition(1), g.condition(1)
		q.where = append(q.where, pick(g, g.condition(0), g.condition(0), apply("(%s OR %s)", a, b), apply("(NOT (%s))", a)))
	}
	return q
}

// perTable returns a scan whose partitions have no duplicate timestamps.
func (g *generator) perTable() *selection {
	q := g.scan()
	if q.timeSorted = q.from.sql != g.meters.sql; !q.timeSorted {
		q.keys, q.items = []term{column("tbname")}, []term{column("tbname")}
	}
	return q
}

// partitioned returns a scan that selects its zero to two keys.
func (g *generator) partitioned() *selection {
	q := g.scan()
	if !g.oneIn(3) {
		q.keys = append(q.keys, column(pick(g, "tbname", "tbname", "site", "rack")))
	}
	if g.oneIn(4) {
		q.keys = append(q.keys, pick(g, column("b"), column("s"), column("w"), apply("(%s %% %s)", column("i"), literal(3.0))))
	}
	q.items, q.timeSorted = slices.Clone(q.keys), len(q.keys) == 0
	return q
}

func (g *generator) limited(q *selection) *selection {
	if g.oneIn(2) {
		q.limit, q.offset = pick(g, 1, 3, 20, 1500), pick(g, 0, 0, 1, 7)
	}
	return q
}

// sorted sometimes adds ORDER BY and LIMIT. It does not sort by columns with rounding errors.
func (g *generator) sorted(q *selection) *selection {
	for _, i := range g.Perm(len(q.items))[:g.IntN(len(q.items)+1)] {
		if !strings.Contains(q.items[i].sql, "STDDEV") && !strings.Contains(q.items[i].sql, "AVG") {
			q.order = append(q.order, sortKey{alias(i), i, g.oneIn(2), g.oneIn(2)})
		}
	}
	if len(q.order) == 0 {
		return q
	}
	return g.limited(q)
}

// finish adds ORDER BY or LIMIT to a query whose partitions each have a determined order.
func (g *generator) finish(q *selection) *selection { return pick(g, g.sorted, g.limited)(q) }

func (g *generator) aggregated(q *selection, w window) *selection {
	if q.window = w; w.sql != "" {
		q.items = append(q.items, column("_wstart"), column("_wend"))
	}
	for range 1 + g.IntN(3) {
		q.items = append(q.items, pick(g, countRows,
			aggregate(pick(g, "SUM", "AVG", "MIN", "MAX", "SPREAD", "STDDEV"), g.number(0)),
			aggregate(pick(g, "SUM", "AVG", "MIN", "MAX", "COUNT"), g.number(2)),
			aggregate(pick(g, "COUNT", "FIRST", "LAST", "LAST_ROW"), column(pick(g, dataColumns...))),
			apply("(%s - %s)", aggregate("MAX", g.number(0)), aggregate("SUM", column("d")))))
	}
	if len(q.keys) > 0 && g.oneIn(3) {
		q.having = []term{g.comparison(pick(g, countRows, aggregate("MAX", g.number(1))), literal(pick(g, 2.0, 30, 200)))}
	}
	return q
}

func (g *generator) plain() *selection {
	if g.oneIn(2) {
		return g.sorted(g.scan(column("ts"), g.scalar(), g.scalar()))
	}
	q := g.perTable()
	q.items = append(q.items, column("ts"), g.scalar())
	return g.finish(q)
}

func (g *generator) newest() *selection {
	q, desc := g.scan(column("ts"), g.scalar()), !g.oneIn(3)
	q.order = []sortKey{{"ts", 0, desc, desc}}
	return g.limited(q)
}

func (g *generator) distinct() *selection {
	// One item is a column, because DISTINCT over tags alone may include tables without rows.
	q := g.scan(column(pick(g, "n", "b", "s", "w")), g.scalar())
	q.distinct = true
	return g.sorted(q)
}

func (g *generator) grouped() *selection {
	q := g.aggregated(g.partitioned(), wholePartition)
	q.by = pick(g, "GROUP", "PARTITION")
	return g.sorted(q)
}

func (g *generator) keysOnly() *selection {
	q := g.scan(column(pick(g, "tbname", "tbname", "site", "b")))
	q.keys = slices.Clone(q.items)
	q.window, q.by = wholePartition, "GROUP"
	return g.sorted(q)
}

func (g *generator) selected() *selection {
	q, name, arg := g.partitioned(), pick(g, "MIN", "MAX", "FIRST", "LAST", "LAST_ROW"), g.number(0)
	q.items = append(q.items, aggregate(name, arg), beside(name, arg, column("ts")), beside(name, arg, column(pick(g, "d", "s", "tbname"))))
	q.hasSelector = true
	q.window, q.by = wholePartition, pick(g, "GROUP", "PARTITION")
	return g.sorted(q)
}

func (g *generator) intervals() *selection {
	width := pick(g, 30.0, 60, 420, 3600, 18000) * second
	w := interval(width, pick(g, 0, 0, 7*second), pick(g, width, width, width, width/2, width*2/3))
	return g.finish(g.aggregated(g.partitioned(), w))
}

func (g *generator) filled() *selection {
	q, from := g.partitioned(), g.value("ts").(float64)-200*second
	to := from + pick(g, 100.0, 600, 2000)*second
	// Any other condition on ts would change the range to fill.
	q.where = slices.DeleteFunc(q.where, func(e term) bool { return strings.Contains(e.sql, "ts") })
	q.where = append(q.where, apply("%s >= %s", column("ts"), literal(from)), apply("%s < %s", column("ts"), literal(to)))
	q.window = filledInterval(pick(g, 5.0, 60)*second, from, to, pick(g, "NULL", "PREV", "NEXT", "LINEAR", "VALUE, -1", "NULL_F", "VALUE_F, -1"))
	q.items = append(q.items, column("_wstart"), aggregate("AVG", column("n")))
	return g.finish(q)
}

func (g *generator) rowWindows() *selection {
	if g.oneIn(4) {
		return g.finish(g.aggregated(g.partitioned(), sessionWindow(pick(g, 2.0, 5, 60)*second)))
	}
	count := pick(g, 4, 50, 1500)
	opens, closes := g.comparison(g.number(0), literal(100.0)), g.comparison(g.number(0), literal(20.0))
	w := pick(g, stateWindow(column("n")), eventWindow(opens, closes), countWindow(count, pick(g, count, count/2+1)))
	return g.finish(g.aggregated(g.perTable(), w))
}

func (g *generator) running() *selection {
	call, w := series(pick(g, "CSUM(%s)", "DIFF(%s, 2)"), g.number(1))
	if g.oneIn(3) {
		call, w = series("DIFF(%s)", column("n"))
	}
	q := g.perTable()
	q.items, q.window = append(q.items, column("ts"), call), w
	return g.finish(q)
}

// nested filters or aggregates a subquery that returns a timestamp, a key and a number.
func (g *generator) nested() *selection {
	key := column(pick(g, "tbname", "site", "b"))
	inner := g.scan(column("ts"), key, g.number(1))
	if g.oneIn(2) {
		inner.items = []term{column("_wstart"), key, aggregate(pick(g, "SUM", "MAX", "COUNT"), g.number(1))}
		inner.keys, inner.window = []term{key}, interval(60*second, 0, 60*second)
	}
	q := &selection{by: "PARTITION", where: []term{g.comparison(column("c2"), literal(10.0))}}
	switch g.IntN(3) {
	case 0:
		q.from, q.items = g.sorted(inner).subquery(), []term{column("c0"), column("c1"), column("c2")}
	case 1:
		q.from, q.window, q.keys = g.sorted(inner).subquery(), wholePartition, []term{column("c1")}
		q.items = []term{countRows, column("c1"), aggregate("SUM", column("c2"))}
	default:
		inner.order = []sortKey{{sql: "c0"}}
		q.from, q.window = inner.subquery(), interval(600*second, 0, 600*second)
		q.items = []term{column("_wstart"), countRows, aggregate("SUM", column("c2"))}
		for _, r := range q.from.rows {
			r["ts"] = r["c0"]
		}
	}
	return g.sorted(q)
}

// slimited counts the partitions that SLIMIT keeps, because it may keep any of them.
func (g *generator) slimited() *selection {
	inner := g.scan(aggregate("MAX", column("n")))
	inner.keys, inner.window, inner.slimit = []term{column(pick(g, "tbname", "site", "n"))}, wholePartition, 1+g.IntN(8)
	inner = g.sorted(inner)
	return &selection{items: []term{countRows}, from: inner.subquery(), window: wholePartition}
}

func (g *generator) unioned() *selection {
	q := g.scan(column("s"), column(pick(g, "n", "d")))
	q.union, q.unionAll = g.scan(column(pick(g, "s", "site")), column(pick(g, "n", "i"))), g.oneIn(2)
	return g.sorted(q)
}

func (g *generator) joined() *selection {
	q := &selection{from: join(pick(g, "INNER", "INNER", "LEFT", "RIGHT", "FULL"), g.child(), g.child())}
	if name := pick(g, "ts", "n", "d"); g.oneIn(2) {
		q.where = []term{g.comparison(column(pick(g, "x.", "y.")+name), literal(g.value(name)))}
	}
	difference := apply("(%s - %s)", column("x.d"), column("y.i"))
	q.items = []term{column("x.ts"), column("y.ts"), column("y.s"), difference}
	if g.oneIn(3) {
		q.items, q.window = []term{countRows, aggregate("SUM", difference)}, wholePartition
	}
	return g.sorted(q)
}
