// Package definitions is the check of tnode doctor that tries the expressions of alarms, streams and views on recent rows.
// It finds those that run without an error, but miss a part of the data. No statement can refuse them, because only the rows
// show the mistake. It is apart from package doctor, because the arbitrator must not link the SQL parser.
package definitions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// trialsTimeout limits the load that the trials put on a large site.
const trialsTimeout = 10 * time.Second

// A trial is a query that returns a row if an expression misses data.
type trial struct {
	query    string
	describe func(rows *client.Rows) string
	action   string
}

// Check returns a finding for each trial that returns a row. The author may have meant the result, so it is a Todo.
func Check(ctx context.Context, c *client.Client) (list []doctor.Finding) {
	report := func(level doctor.Level, description, action string) {
		list = append(list, doctor.Finding{Check: "definitions", Level: level, Description: description, Action: action})
	}
	definitions, err := read(ctx, c)
	if err != nil {
		report(doctor.Warning, fmt.Sprint("cannot list the alarms, streams and views: ", err), "")
		return list
	}

	ctx, cancel := context.WithTimeout(ctx, trialsTimeout)
	defer cancel()
	for _, d := range definitions {
		for _, t := range d.trials() {
			rows, err := c.Query(ctx, t.query)
			refusal, isRefused := errors.AsType[*client.Error](err)
			switch {
			case isRefused && !refusal.Temporary(): // the table does not exist yet, or the name is that of a result
			case err != nil:
				report(doctor.OK, fmt.Sprintf("%s and the later ones were not tried on recent rows: %v", d.name, err), "")
				return list
			case len(rows.Data) > 0:
				report(doctor.Todo, d.name+" "+t.describe(rows), t.action)
			}
		}
	}
	return list
}

// A definition is an alarm, a stream or a view.
type definition struct {
	name     string // such as "alarm tank_full"
	database string // of the tables that name none
	query    *sql.Select
}

// read returns the alarms first, because a blind one does the most harm.
func read(ctx context.Context, c *client.Client) (list []definition, _ error) {
	for _, kind := range []struct{ word, listing, name, database, text string }{
		{"alarm", "SHOW ALARM RULES", "alarm", "db_name", "sql"},
		{"stream", "SHOW STREAMS", "stream_name", "source_db", "sql"},
		{"view", "SELECT * FROM information_schema.ins_views", "view_name", "db_name", "query_sql"},
	} {
		rows, err := c.Query(ctx, kind.listing)
		if err != nil {
			return nil, err
		}
		for row := range rows.Data {
			cell := func(column string) string { return rows.Text(row, rows.Index(column)) }
			if query := queryOf(cell(kind.text)); query != nil {
				list = append(list, definition{kind.word + " " + cell(kind.name), cell(kind.database), query})
			}
		}
	}
	return list, nil
}

// queryOf returns what a stored statement reads, or nil if only the release that has stored it can parse it.
func queryOf(text string) *sql.Select {
	statement, err := sql.Parse(text)
	if err != nil {
		return nil
	}
	switch s := statement.(type) {
	case *sql.CreateAlarm:
		return &sql.Select{From: &sql.Source{Table: s.Table}, Where: s.When, Having: s.Until}
	case *sql.CreateStream:
		return s.Query
	case *sql.Select:
		return s
	}
	return nil
}

// trials returns the distinct trials of each part of d that reads one table.
func (d definition) trials() (list []trial) {
	d.query.Selects(func(s *sql.Select) {
		if s.From == nil || s.From.Table.Name == "" {
			return
		}
		table := s.From.Table
		if table.Database == "" {
			table.Database = d.database
		}
		from := table.String()
		if s.From.Alias != "" {
			from += " " + sql.TableName{Name: s.From.Alias}.String()
		}

		own := *s
		own.Unions = nil // Selects visits them, with their own tables
		own.Exprs(func(e sql.Expr) {
			sql.Walk(e, func(e sql.Expr) bool {
				call, isCall := e.(*sql.Call)
				if !isCall {
					return true
				}
				t := trialOf(call, from)
				if t.query != "" && !slices.ContainsFunc(list, func(o trial) bool { return o.query == t.query }) {
					list = append(list, t)
				}
				return call.Name != "coalesce" && call.Name != "ifnull" // the author has handled a NULL within these
			})
		})
	})
	return list
}

// The queries of the trials. Their arguments are the call's operand, its table, and the call.
const (
	castTrial     = "SELECT %s FROM %s WHERE _rowts > NOW - 1d AND (%[1]s) IS NOT NULL AND %[3]s IS NULL LIMIT 1"
	increaseTrial = "SELECT ROUND(plain, 3), ROUND(restarted, 3) FROM " +
		"(SELECT SUM(INCREASE(%s)) plain, SUM(INCREASE(%[1]s, 0)) restarted FROM %s WHERE _rowts > NOW - 2d) " +
		"WHERE restarted > plain + ABS(plain) / 1000"
)

// trialOf returns the trial of a call, or the zero trial if it has none.
func trialOf(call *sql.Call, from string) trial {
	if len(call.Args) != 1 {
		return trial{}
	}

	x := call.Args[0]
	switch call.Name {
	case "cast":
		return trial{
			query: fmt.Sprintf(castTrial, x, from, call),
			describe: func(rows *client.Rows) string {
				return fmt.Sprintf("ignores the value %.40q of the last day, because %s makes it NULL", rows.Text(0, 0), call)
			},
			action: "if such values count, remove their unit with REPLACE, cast to a wider type, or give them a number with COALESCE",
		}
	case "increase": // a restart from 0 looks like a glitch if the counter returns within a day
		return trial{
			query: fmt.Sprintf(increaseTrial, x, from),
			describe: func(rows *client.Rows) string {
				return fmt.Sprintf("has %s, which is %s for the last two days, but %s if each fall is a restart from 0",
					call, rows.Text(0, 0), rows.Text(0, 1))
			},
			action: fmt.Sprintf("if the counter restarts from 0, write INCREASE(%s, 0); see tnode help reference/functions#increase", x),
		}
	}
	return trial{}
}
