// Package influxql answers InfluxQL's SELECT and SHOW. See docs/reference/influxql.md.
//
// A request is one query.Task, which provides rights, memory, cancellation and failover. In InfluxQL,
// each function call of a SELECT yields its own points, and the result joins them by time:
//
//	SELECT derivative(mean(a)) / max(b) FROM m WHERE ... GROUP BY time(1m), host
//
//	SELECT avg(a) ... PARTITION BY host INTERVAL(1m) -> fill -> derivative \
//	SELECT max(b) ... PARTITION BY host INTERVAL(1m) -> fill -------------- join, divide
//	read.go, where.go, window.go                        points.go           select.go
//
// So each call becomes one SQL syntax tree, and the SQL engine does all scanning, filtering, grouping and
// sorting. It also reads the result of a subquery, as a table in memory (subquery.go). points.go has only the
// steps for which SQL has other rules than InfluxDB.
//
// Invariant: a statement gets InfluxDB's answer or an error, except in the cases that the reference lists.
package influxql

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// A Request holds the parameters of /query.
type Request struct {
	Text             string
	Params           string // the bound parameters as a JSON object, or empty
	Database, Policy string // the defaults; may be empty
	// PolicyOf returns the DEFAULT_POLICY of a database, or "".
	PolicyOf func(database string) string
}

// Description returns the text for SHOW QUERIES and the log. It ends before any password.
func (r Request) Description() string {
	if start, _, found := strings.Cut(strings.ToLower(r.Text), "password"); found {
		return "InfluxQL: " + start + "..."
	}
	return "InfluxQL: " + r.Text
}

// A Result is the answer to one statement.
type Result struct {
	Err     error
	Series  []*Series
	Columns []string
	TagKeys []string
	Zone    *time.Location // of the first column, which is Row.Time; nil if the rows have no time
}

// A Series holds the rows of one measurement that have the same values of Result.TagKeys.
type Series struct {
	Name string
	Tags []string
	Rows []Row
}

// A Row is a time in nanoseconds with values. Each is nil, or a float64, int64, uint64, bool or string.
type Row struct {
	Time   int64
	Values []any
}

// Run executes the statements of a request until one fails, and returns at least one result. They are charged
// to t. It returns an error instead if the text is malformed, or has a kind of statement that is not supported.
func Run(ctx context.Context, t *query.Task, request Request) ([]Result, error) {
	statements, err := parse(ctx, t.Memory, request.Text, request.Params)
	if err != nil {
		return nil, err
	}
	r := &runner{Request: request, task: t, memory: t.Memory, now: time.Now(), databases: map[string]*database{}}
	var results []Result
	for _, statement := range statements {
		result, err := r.execute(ctx, statement)
		if errors.Is(err, errNotReadOnly) {
			return nil, err
		}
		if err != nil {
			return append(results, Result{Err: err}), nil
		}
		results = append(results, result)
	}
	return results, nil
}

// runner is the state of one request. Its goroutine owns it.
type runner struct {
	Request
	task      *query.Task
	memory    *alloc.Allocator
	now       time.Time
	databases map[string]*database
	readable  span // by the current SELECT and its subqueries
}

var errNotReadOnly = errors.New("InfluxQL is limited to SELECT and SHOW of data")

func (r *runner) execute(ctx context.Context, statement ql.Statement) (Result, error) {
	alternative := "send SQL to /rest/sql, or use tnode sql"
	switch q := statement.(type) {
	case *ql.SelectStatement:
		return r.selectRows(ctx, q)
	case *ql.ShowDatabasesStatement:
		return r.showDatabases(), nil
	case *ql.ShowRetentionPoliciesStatement:
		return r.showPolicies(ctx, q)
	case *ql.ShowMeasurementsStatement:
		return r.showMeasurements(ctx, q)
	case *ql.ShowFieldKeysStatement:
		return r.showFieldKeys(ctx, q)
	case *ql.ShowTagKeysStatement:
		return r.showTagKeys(ctx, q)
	case *ql.ShowTagValuesStatement:
		return r.showTagValues(ctx, q)
	case *ql.ShowSeriesStatement:
		return r.showSeries(ctx, q)
	case *ql.CreateContinuousQueryStatement, *ql.DropContinuousQueryStatement, *ql.ShowContinuousQueriesStatement:
		alternative = "instead of a continuous query, use CREATE STREAM in SQL"
	case *ql.CreateRetentionPolicyStatement, *ql.AlterRetentionPolicyStatement, *ql.DropRetentionPolicyStatement:
		alternative = "instead of a retention policy, use a database with its own KEEP in SQL"
	case *ql.CreateDatabaseStatement:
		alternative = "send CREATE DATABASE alone and without options, or send SQL to /rest/sql"
	}

	return Result{}, fmt.Errorf("%s is not supported: %w: %s", keywordsOf(statement), errNotReadOnly, alternative)
}

var capitalizedWord = regexp.MustCompile(`[A-Z][a-z]+`)

// keywordsOf names the kind of a statement, such as DROP SERIES, after its type. The String method
// would take quadratic time for a chain of operators.
func keywordsOf(statement ql.Statement) string {
	name := strings.TrimSuffix(fmt.Sprintf("%T", statement), "Statement")
	return strings.ToUpper(strings.Join(capitalizedWord.FindAllString(name, -1), " "))
}

// unsupported returns the error for a part of InfluxQL that only SQL can replace.
func unsupported(format string, args ...any) error {
	return sql.UnsupportedUse(fmt.Sprintf(format, args...)+" in InfluxQL", "rewrite the query, or send SQL to /rest/sql")
}

// page applies OFFSET and LIMIT. A limit of zero means none.
func page[T any](items []T, offset, limit int) []T {
	items = items[min(offset, len(items)):]
	if limit > 0 && limit < len(items) {
		return items[:limit]
	}
	return items
}
