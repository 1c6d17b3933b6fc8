// Package hostile generates statements that need much memory for their length. It inflates the examples
// of sql.Grammar and of the function table, so it covers a new clause or function without a change.
// Many of the statements are invalid.
package hostile

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// Setup returns the statements that create the tables of the examples. The table well has a few long
// texts. p1 and p2 have the given number of rows with short texts. wide has many columns, and ships many tables.
func Setup(rows int) []string {
	long := strings.Repeat("x", 15_000)
	statements := []string{"CREATE STABLE pumps (ts TIMESTAMP, flow DOUBLE, depth DOUBLE, litres INT, mark VARCHAR(16000)) TAGS (site VARCHAR(16000))"}
	insert := func(table, text string, rows int) {
		const rowsPerStatement = 5000
		for first := 0; first < rows; first += rowsPerStatement {
			values := list(min(rows-first, rowsPerStatement), " ", func(i int) string {
				return fmt.Sprintf("(TODAY - %[1]ds, %[1]d.5, %[1]d.25, %[1]d, '%[1]d%s')", first+i, text)
			})
			statements = append(statements, fmt.Sprintf("INSERT INTO %s USING pumps TAGS ('%s') VALUES %s", table, table+text, values))
		}
	}
	insert("well", long, 4)
	insert("p1", "", rows)
	insert("p2", "", rows)
	numbered := func(format string) term { return func(i int) string { return fmt.Sprintf(format, i) } }
	return append(statements,
		"CREATE TABLE wide (ts TIMESTAMP, "+list(4000, ", ", numbered("c%d INT"))+")",
		"INSERT INTO wide (ts, c7) VALUES "+list(300, " ", numbered("(TODAY - %ds, 1)")),
		"CREATE STABLE ships (ts TIMESTAMP, knots INT) TAGS (info JSON)",
		`INSERT INTO ship USING ships TAGS ('{"k": "`+long[:4000]+`"}') VALUES (TODAY, 1)`,
		"INSERT INTO "+list(min(rows, 5000), " ", numbered(`ship%[1]d USING ships TAGS ('{"k": %[1]d}') VALUES (TODAY, 1)`)),
	)
}

func list(n int, separator string, item func(i int) string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = item(i)
	}
	return strings.Join(items, separator)
}

// A term returns a different expression of the same form for each i. The planner would compute equal
// expressions only once.
type term func(i int) string

var numberColumn = regexp.MustCompile(`\b(flow|depth|litres)\b`)

func termOf(expression string) term {
	return func(i int) string {
		varied := numberColumn.ReplaceAllString(expression, fmt.Sprintf("($1 + %d)", i))
		return strings.ReplaceAll(varied, "mark", fmt.Sprintf("SUBSTR(mark, %d)", i+1))
	}
}

// callsOf returns the call in the example of f, and variants of it with long texts as arguments.
func callsOf(f *expr.Function) []term {
	parsed, _ := sql.Parse(f.Example) // the tests of package expr run each example
	items := parsed.(*sql.Select).Items
	example := items[len(items)-1].Expr
	terms := []term{termOf(example.String())}
	if call, ok := example.(*sql.Call); ok && len(call.Args) > 0 {
		call.Args[0] = &sql.Ref{Name: "mark"}
		terms = append(terms, termOf(call.String()))
	}
	if strings.Contains(f.Signature(), "...") {
		for _, arguments := range []int{7, 255} {
			terms = append(terms, func(i int) string { return fmt.Sprintf("%s(%s'%d')", f.Name, strings.Repeat("mark,", arguments), i) })
		}
	}
	return terms
}

// operators are the expressions that are not function calls.
var operators = []string{
	"mark", "flow", "-flow * depth", "mark < mark", "mark LIKE '%x_'", "mark MATCH '^[a-z]{400}$'", "mark IN ('a', mark, 1)",
	"flow BETWEEN 1 AND depth", "CASE WHEN flow > 1 THEN mark ELSE site END", "REPEAT('x', 60000 - litres)",
}

// OfFunction returns statements that each have n calls of f.
func OfFunction(f *expr.Function, n int) (statements []string) {
	if f.Name == sql.Held { // it is valid only within other functions, and in some clauses
		means := list(n, ", ", func(i int) string { return fmt.Sprintf("HELD_AVG(HELD(flow, %ds) * depth, 1h)", 1+i) })
		above := list(n, " OR ", func(i int) string { return fmt.Sprintf("HELD(flow, %ds) > %[1]d", 1+i) })
		return []string{
			"SELECT " + means + " FROM p1 INTERVAL(4s)",
			"SELECT _wstart FROM pumps PARTITION BY tbname STATE_WINDOW(HELD(mark, 1h))",
			"SELECT _wstart FROM p1 STATE_WINDOW(" + above + ")",
		}
	}

	for _, call := range callsOf(f) {
		statements = append(statements, inEachPlace(call, f.Kind, n)...)
	}
	return statements
}

func inEachPlace(t term, kind expr.Kind, n int) []string {
	items := list(n, ", ", t)
	condition := list(n, " OR ", func(i int) string { return "(" + t(i) + ") IS NULL" })
	switch kind {
	case expr.KindScalar:
		return []string{
			"SELECT ts FROM well WHERE " + condition,
			"SELECT " + items + " FROM p1 LIMIT 20",
			"DELETE FROM pumps WHERE ts < 0 AND (" + strings.ReplaceAll(condition, "mark", "site") + ")",
		}
	case expr.KindInterp:
		return []string{"SELECT " + items + " FROM p1 RANGE(TODAY - 1h, TODAY) EVERY(1s) FILL(PREV)"}
	case expr.KindSeries:
		return []string{"SELECT " + items + " FROM p1"}
	}
	return []string{
		"SELECT " + items + " FROM pumps",
		"SELECT " + items + " FROM p1 INTERVAL(4s)",
		fmt.Sprintf("SELECT %s FROM pumps PARTITION BY tbname INTERVAL(%ds) SLIDING(1s)", t(0), n),
	}
}

// OfGrammar returns statements that each have n instances of an operator, clause or list item.
func OfGrammar(n int) []string {
	columns := list(n, ", ", termOf("flow"))
	statements := []string{
		"SELECT ts FROM pumps WHERE litres IN (" + list(200*n, ",", func(i int) string { return fmt.Sprint(-i) }) + ")",
		"SELECT ts FROM pumps WHERE tbname IN (" + strings.Repeat("1,", 400*n) + "1)",
		"SELECT ts FROM well WHERE flow IN (" + strings.Repeat("flow,", 50*n) + "1)",
		"SELECT flow" + strings.Repeat("+1", min(50*n, 9000)) + " FROM well",
		"SELECT 1" + strings.Repeat(",1", min(40*n, 4000)),
		strings.Repeat("SELECT * FROM (", min(n, 100)) + "SELECT " + columns + " FROM well" + strings.Repeat(")", min(n, 100)),
		"SELECT DISTINCT " + columns + " FROM pumps",
		"SELECT " + columns + " FROM pumps ORDER BY ts",
		"SELECT COUNT(*) FROM pumps GROUP BY " + columns,
		"SELECT LAST(*) FROM wide INTERVAL(10s)",
		"SELECT * FROM wide ORDER BY ts DESC",
		list(min(n, 3), " UNION ALL ", func(int) string { return "SELECT * FROM wide WHERE ts < 0" }),
		list(min(n, 7), " UNION ALL ", func(int) string { return "SELECT c1 FROM wide" }),
		"SELECT knots FROM ship WHERE " + strings.Repeat("info->'k' = 'a' OR ", min(4*n, 3000)) + "FALSE",
		fmt.Sprintf("SELECT ts FROM ships PARTITION BY REPEAT(tbname, %d)", 4*n),
		fmt.Sprintf("SELECT COUNT(*) FROM (SELECT ts, knots, REPEAT(tbname, %d) s FROM ships) a RIGHT JOIN (SELECT ts, REPEAT(tbname, %[1]d) s FROM ships) b ON a.ts = b.ts AND a.s = b.s", n),
		"SELECT * FROM information_schema.ins_tags WHERE tag_value IN (" + strings.Repeat("LOWER(tag_value),", 4*n) + "'')",
	}
	statements = append(statements, ofRowTime(n, 1), ofRowTime(n, 62))
	for _, operator := range operators {
		statements = append(statements, inEachPlace(termOf(operator), expr.KindScalar, n)...)
	}
	for _, topic := range sql.Grammar {
		for _, example := range topic.Examples {
			statements = append(statements, inflate(example, n)...)
		}
	}
	return statements
}

// ofRowTime returns a statement that repeats _c0, which stands for the long names of all joined queries.
func ofRowTime(n, queries int) string {
	query := "(SELECT NOW + /*" + strings.Repeat("x", 480) + "*/ 1s)"
	joins := list(queries-1, " ", func(i int) string { return fmt.Sprintf("FULL JOIN %s a%d ON TRUE", query, i) })
	return "SELECT COALESCE(" + strings.Repeat("_c0,", 60*n) + "_rowts) x FROM " + query + " a " + joins + " ORDER BY x"
}

// inflate returns larger forms of an example, if it is a query.
func inflate(example string, n int) []string {
	parsed, _ := sql.Parse(strings.ReplaceAll(example, "NOW", "TODAY")) // the tests of package sql parse each example
	q, ok := parsed.(*sql.Select)
	if !ok {
		return nil
	}
	text := regexp.MustCompile(`\(\d+m\)`).ReplaceAllString(q.String(), "(1s)") // more windows
	statements := []string{
		list(min(n, 32), " UNION ", func(int) string { return "(" + text + ")" }),
		"SELECT " + strings.Repeat("*, ", n) + "RAND() r FROM (" + text + ") ORDER BY r",
	}
	if len(q.Items) > 0 {
		more := list(n, ", ", termOf(q.Items[len(q.Items)-1].Expr.String()))
		statements = append(statements, strings.Replace(text, " FROM ", ", "+more+" FROM ", 1))
	}
	return statements
}

// Random returns a statement of any of these kinds, with up to 4,096 instances.
func Random(r *rand.Rand) string {
	for {
		n, functions := 1<<r.IntN(13), expr.Functions()
		var statements []string
		if r.IntN(3) == 0 {
			statements = OfGrammar(n)
		} else {
			statements = OfFunction(functions[r.IntN(len(functions))], n)
		}
		statements = slices.DeleteFunc(statements, func(s string) bool { return len(s) > sql.MaxStatement })
		if len(statements) > 0 {
			return statements[r.IntN(len(statements))]
		}
	}
}
