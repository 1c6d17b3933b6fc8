package hosttest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file has the metamorphic tests: changes to a query that must not change its result.

// variants returns statements that have the result of q, apart from a last item marked as unused.
func (g *generator) variants(q *selection) []string {
	statements := []string{"SELECT * FROM (" + q.String() + ")", tableName.ReplaceAllString(q.String(), "$1 "+otherDatabase+".$2")}
	for _, change := range []func(selection) *selection{g.withUnusedColumn, g.withFurtherAggregate, g.withSubquerySource} {
		if changed := change(*q); changed != nil {
			statements = append(statements, changed.String())
		}
	}
	return statements
}

// otherDatabase has the same rows in another number of vgroups.
const otherDatabase = "single"

var (
	tableName = regexp.MustCompile(`(FROM|JOIN) (meters|t\d+)\b`)
	usesTime  = regexp.MustCompile(`\bts\b`)
)

// unused marks the item that a variant adds.
const unused = "/* unused */ "

// withoutUnused removes the column that a variant has added, if any.
func withoutUnused(rows [][]any, statement string) [][]any {
	if !strings.Contains(statement, unused) {
		return rows
	}
	return each(rows, func(r []any) []any { return r[:len(r)-1] })
}

func (q *selection) withItem(text string) *selection {
	q.items = append(slices.Clip(q.items), term{sql: unused + text})
	return q
}

// withUnusedColumn selects one more column or tag. Like the other changes, it returns nil if it does
// not apply to q.
func (g *generator) withUnusedColumn(q selection) *selection {
	switch {
	case q.tagRows == nil, q.distinct, q.union != nil:
		return nil
	case q.window.split == nil, q.hasSelector:
		return q.withItem(pick(g, "seen", "z", "rack"))
	case len(q.tagRows) == 1, strings.Contains(commaList(q.keys), "tbname"):
		return q.withItem(pick(g, "tbname", "site", "rack"))
	}
	return nil
}

// withFurtherAggregate adds an aggregate. Some make the coordinator read the rows, or sort them. It
// never adds COUNT, which asks for empty groups.
func (g *generator) withFurtherAggregate(q selection) *selection {
	if q.tagRows == nil || q.hasSelector || !usesAggregate.MatchString(commaList(q.items)) {
		return nil
	}
	arg := pick(g, "n", "d", "z")
	if q.omitsNullRow() {
		arg = "z" // a value would keep the row
	}
	q.window.sql = strings.Replace(q.window.sql, "-1)", "-1, -1)", 1) // FILL needs a value for each aggregate
	return q.withItem(fmt.Sprintf(pick(g, "MIN(%s)", "PERCENTILE(%s, 50)", "MODE(%s)", "LEASTSQUARES(%s, 1, 1)"), arg))
}

// withSubquerySource reads the table through a subquery that begins with another timestamp. The
// subquery selects ts only if q names it.
func (g *generator) withSubquerySource(q selection) *selection {
	if q.tagRows == nil || len(q.tablesWithGroups()) > 0 { // a subquery has rows, but no tables
		return nil
	}
	columns := slices.Concat([]string{pick(g, "seen", "TIMETRUNCATE(ts, 1h)") + " AS other", "tbname", "site", "rack"}, dataColumns)
	if usesTime.MatchString(q.String()) {
		columns = append(columns, "ts + 90m AS later", "ts")
	}
	forms := []string{"(%s)", "(SELECT * FROM (%s))"}
	if q.window.split != nil { // the order of the input does not matter
		forms = append(forms, "(%s ORDER BY seen)", "(%s WHERE d IS NULL UNION ALL %[1]s WHERE d IS NOT NULL)")
	}
	q.from.sql = fmt.Sprintf(pick(g, forms...), "SELECT "+strings.Join(columns, ", ")+" FROM "+q.from.sql)
	return &q
}
