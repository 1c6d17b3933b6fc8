package hosttest

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/test/support/resultset"
)

// A source is the text of a FROM clause and its rows. The rows of tables are in time order.
type source struct {
	sql  string
	rows []row
}

// A selection is a SELECT statement. Its result columns are named c0, c1 and so on.
type selection struct {
	distinct    bool
	items       []term
	from        source
	where       []term // joined by AND
	by          string // GROUP or PARTITION
	keys        []term
	window      window // for aggregates and series functions; zero otherwise
	having      []term // at most one
	union       *selection
	unionAll    bool
	order       []sortKey
	slimit      int // 0: none
	limit       int // 0: none
	offset      int
	tagRows     []row // the tags of each table, if from is a table or the super table
	hasSelector bool  // the items are a selector and columns of its row
	timeSorted  bool  // the result is in time order even without ORDER BY
}

type sortKey struct {
	sql             string // the text or alias of the item
	item            int
	desc, nullsLast bool
}

func (k sortKey) String() string {
	text, otherNulls := k.sql, " NULLS LAST"
	if k.desc {
		text, otherNulls = text+" DESC", " NULLS FIRST"
	}
	if k.nullsLast != k.desc {
		text += otherNulls
	}
	return text
}

func alias(item int) string { return fmt.Sprint("c", item) }

func (q *selection) String() string {
	words := []string{"SELECT"}
	add := func(present bool, text ...any) {
		if present {
			words = append(words, fmt.Sprint(text...))
		}
	}
	items := slices.Clone(q.items)
	for i := range items {
		items[i].sql += " AS " + alias(i)
	}
	add(q.distinct, "DISTINCT")
	add(true, commaList(items), " FROM ", q.from.sql)
	add(len(q.where) > 0, "WHERE ", strings.Join(each(q.where, func(e term) string { return e.sql }), " AND "))
	add(len(q.keys) > 0, q.by, " BY ", commaList(q.keys))
	add(q.window.sql != "", q.window.sql)
	add(len(q.having) > 0, "HAVING ", commaList(q.having))
	add(q.union != nil, "UNION")
	add(q.unionAll, "ALL")
	add(q.union != nil, q.union)
	add(len(q.order) > 0, "ORDER BY ", strings.Join(each(q.order, sortKey.String), ", "))
	add(q.slimit > 0, "SLIMIT ", q.slimit)
	add(q.limit > 0, "LIMIT ", q.limit)
	add(q.offset > 0, "OFFSET ", q.offset)
	return strings.Join(words, " ")
}

// eval computes the result. LIMIT applies to each partition, unless the query has ORDER BY,
// which makes one partition of all rows.
func (q *selection) eval() (out [][]any) {
	for _, rows := range q.partitions() {
		part := q.project(rows)
		if len(q.order) == 0 {
			part = q.applyLimit(part)
		}
		out = append(out, part...)
	}
	if q.union != nil {
		out = append(out, q.union.eval()...)
	}
	if q.distinct || q.union != nil && !q.unionAll {
		resultset.Sort(out)
		out = slices.CompactFunc(out, slices.Equal)
	}
	if len(q.order) == 0 {
		return out
	}
	slices.SortFunc(out, q.compare)
	for _, cut := range []int{q.offset, q.offset + q.limit} {
		if cut > 0 && cut < len(out) && q.compare(out[cut-1], out[cut]) == 0 {
			if slices.ContainsFunc(out, func(r []any) bool { return q.compare(r, out[cut]) == 0 && !slices.Equal(r, out[cut]) }) {
				panic(undetermined{}) // LIMIT chooses among different rows with equal sort keys
			}
		}
	}
	return q.applyLimit(out)
}

func (q *selection) partitions() (parts [][]row) {
	rows := q.from.rows
	for _, condition := range q.where {
		rows = filter(rows, condition)
	}
	index := map[[2]any]int{} // no query has more than two keys
	for i, r := range slices.Concat(rows, q.tablesWithGroups()) {
		var key [2]any
		copy(key[:], evalAll(q.keys, r, nil))
		if _, ok := index[key]; !ok {
			index[key], parts = len(parts), append(parts, nil)
		}
		if i < len(rows) || parts[index[key]] == nil {
			parts[index[key]] = append(parts[index[key]], r)
		}
	}
	if len(rows) == 0 && len(q.keys) == 0 {
		if q.window.sql == "" && strings.Contains(commaList(q.items), "COUNT(") {
			return [][]row{nil} // only COUNT returns a row for empty input
		}
		if strings.Contains(q.window.sql, "_F") {
			return [][]row{{{"ts": q.window.from}}} // a row without values makes the windows exist
		}
	}
	if len(q.order) > 0 {
		return parts
	}
	return parts[:min(len(parts), cmp.Or(q.slimit, len(parts)))]
}

var (
	usesRows      = regexp.MustCompile(`(^|[^'^%\w])(ts|seen|[niufdbswz])\b`)
	usesAggregate = regexp.MustCompile(`\b(COUNT|SUM|AVG|MIN|MAX|SPREAD|STDDEV|FIRST|LAST|LAST_ROW)\(`)
)

// tablesWithGroups returns the tags of the tables that form a group even without rows. In TDengine,
// these are the tables that the conditions on tags select, if a query that counts groups by tags.
// GROUP BY tbname also lists them if the query refers to no rows at all.
func (q *selection) tablesWithGroups() []row {
	results := commaList(slices.Concat(q.items, q.having))
	refersToRows := usesAggregate.MatchString(results) || usesRows.MatchString(commaList(q.where))
	listsTables := q.by == "GROUP" && strings.Contains(commaList(q.keys), "tbname") && !refersToRows
	wanted := listsTables || strings.Contains(results, "COUNT(")
	if !wanted || q.window.sql != "" || len(q.keys) == 0 || usesRows.MatchString(commaList(q.keys)) {
		return nil
	}
	tables := q.tagRows
	for _, condition := range q.where {
		if !usesRows.MatchString(condition.sql) {
			tables = filter(tables, condition)
		}
	}
	return each(tables, func(tags row) row { return tags.with(row{noRows: true}) })
}

// omitsNullRow reports whether q has no result if all its aggregates are NULL.
func (q *selection) omitsNullRow() bool {
	items := commaList(q.items)
	skipsNull := strings.Contains(items, "FIRST(") || strings.Contains(items, "LAST(")
	return skipsNull && !strings.Contains(items, "LAST_ROW(") && len(q.keys) == 0 && q.window.sql == ""
}

// noRows marks a row that only holds the keys of an empty group.
const noRows = "no rows"

func (q *selection) project(partition []row) (out [][]any) {
	if q.window.split == nil {
		return each(partition, func(r row) []any { return evalAll(q.items, r, nil) })
	}
	for _, g := range q.window.split(partition) {
		if len(partition) == 1 && partition[0][noRows] == true {
			g.row, g.rows = partition[0], nil
		}
		if len(q.having) == 0 || q.having[0].eval(g.row, g.rows) == true {
			out = append(out, evalAll(q.items, g.row, g.rows))
		}
	}
	if q.omitsNullRow() && !slices.ContainsFunc(out[0], func(cell any) bool { return cell != nil }) {
		if strings.Contains(commaList(q.items), " - SUM(") {
			panic(undetermined{}) // the difference does not show whether both aggregates are NULL
		}
		return nil
	}
	if q.window.fill != nil {
		q.window.fill(out)
	}
	return out
}

func (q *selection) applyLimit(rows [][]any) [][]any {
	if q.limit == 0 {
		return rows
	}
	return rows[min(q.offset, len(rows)):min(q.offset+q.limit, len(rows))]
}

// compare orders two result rows by the ORDER BY clause.
func (q *selection) compare(a, b []any) int {
	for _, k := range q.order {
		c, reverse := resultset.Compare(a[k.item], b[k.item]), k.desc
		if a[k.item] == nil || b[k.item] == nil {
			reverse = k.nullsLast
		}
		if reverse {
			c = -c
		}
		if c != 0 {
			return c
		}
	}
	return 0
}

// normalize sorts each run of rows whose order the query leaves open.
func (q *selection) normalize(rows [][]any) [][]any {
	if q.timeSorted && len(q.order) == 0 {
		return rows
	}
	for start, end := 0, 1; end <= len(rows); end++ {
		if end == len(rows) || q.compare(rows[start], rows[end]) != 0 {
			resultset.Sort(rows[start:end])
			start = end
		}
	}
	return rows
}

// subquery returns q as the source of another query.
func (q *selection) subquery() source {
	return source{"(" + q.String() + ")", each(q.eval(), func(cells []any) row {
		r := row{}
		for i, cell := range cells {
			r[alias(i)] = cell
		}
		return r
	})}
}

// join joins two tables, named x and y, on their timestamps. kind is INNER, LEFT, RIGHT or FULL.
func join(kind string, left, right source) source {
	byTime := map[float64]row{}
	for prefix, side := range map[string]source{"x.": left, "y.": right} {
		for _, r := range side.rows {
			if byTime[r.time()] == nil {
				byTime[r.time()] = row{}
			}
			for name, cell := range r {
				byTime[r.time()][prefix+name] = cell
			}
		}
	}
	rows := slices.DeleteFunc(slices.Collect(maps.Values(byTime)), func(r row) bool {
		return kind != "FULL" && (r["x.ts"] == nil && kind != "RIGHT" || r["y.ts"] == nil && kind != "LEFT")
	})
	return source{fmt.Sprintf("%s x %s JOIN %s y ON x.ts = y.ts", left.sql, kind, right.sql), rows}
}
