package changelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file runs REVERT on the host that has received it. It reads the selected records with the user's rights, groups them
// by the value that they concern, and sends the groups to the leaders of their tables (restore.go). No job is stored: after
// a failure, the user repeats the statement.

const (
	// maxLoadedBytes bounds the records in memory. A larger selection is divided, by tables and then by the times of the rows.
	maxLoadedBytes = 32 << 20
	// maxRequestBytes is the size at which a request to a leader ends. Its old values must fit into one statement.
	maxRequestBytes = 1 << 20
	// stepBytes is the size of a step without its texts.
	stepBytes = 128
	// tablesPerQuery bounds the names in one statement.
	tablesPerQuery = 1000
)

// A reversion is one execution of REVERT.
type reversion struct {
	*Service
	session  access.Session
	database string
	source   string // FROM and WHERE of a query for the records of the statement's table
	selects  string // the condition on them
	restored *atomic.Int64
	misfits  []string // columns that cannot hold their old values
}

// runRevert runs REVERT, and returns the number of values that it has put back.
func (s *Service) runRevert(ctx context.Context, c query.Call, q *sql.Revert) (*query.Result, error) {
	c.Release()
	ctx = rpc.WithWriter(ctx, c.View, c.Session.User, c.Session.TokenID)
	r := &reversion{Service: s, session: c.Session, database: c.Session.DatabaseOf(q.Table)}

	values, err := s.Engine.RunCopy(ctx, c.Session, q, func(ctx context.Context, restored *atomic.Int64) error {
		r.restored = restored
		return r.run(ctx, q)
	})
	switch {
	case err != nil && values > 0:
		coded := outcome.Coded(err)
		coded.Text += fmt.Sprintf("; %d values had been put back: repeat the statement for the rest", values)
		err = coded
	case err == nil && len(r.misfits) > 0:
		slices.Sort(r.misfits)
		err = &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
			"REVERT has put back %d values, but none of %s, which was dropped, renamed or given another type since: "+
				"give the column its former name, or exclude it with AND col <> 'name'",
			values, printable.List(slices.Compact(r.misfits), 10))}
	}
	return &query.Result{Affected: values}, err
}

func (r *reversion) run(ctx context.Context, q *sql.Revert) error {
	if err := r.checkTarget(ctx, q.Table.Name); err != nil {
		return err
	}
	if err := r.checkCondition(q.Where); err != nil {
		return err
	}

	conditions := append(query.OwnRecords(r.Host.View(), r.database), "true")
	if q.Table.Name != "" {
		conditions = append(conditions, query.RecordsOf(q.Table.Name))
	}
	r.source = fmt.Sprintf("FROM %s WHERE %s", r.tableOf(r.database), strings.Join(conditions, " AND "))
	r.selects = "(" + q.Where.String() + ")"
	if !namesIsRevert(q.Where) { // "all my changes of today" must not bring back a mistake that I have reverted
		r.selects += " AND NOT is_revert"
	}

	var tables []string
	err := r.query(ctx, r.session, "SELECT DISTINCT tbl "+r.source+" AND "+r.selects, func(row []col.Value) error {
		tables = append(tables, row[0].Text)
		return nil
	})
	if err != nil {
		return err
	}

	for some := range slices.Chunk(tables, tablesPerQuery) {
		if err := r.revert(ctx, some, ""); err != nil {
			return err
		}
	}
	return nil
}

func namesIsRevert(condition sql.Expr) (found bool) {
	sql.Walk(condition, func(e sql.Expr) bool {
		ref, ok := e.(*sql.Ref)
		found = found || ok && ref.Name == "is_revert"
		return !found
	})
	return found
}

// checkTarget returns an error unless the database exists, and the table if it has a name.
func (r *reversion) checkTarget(ctx context.Context, table string) error {
	ctx, cancel := r.Engine.WithMaxWait(ctx)
	defer cancel()
	db, err := r.Router.Database(ctx, r.database)
	if err == nil && table != "" {
		_, err = r.Router.FetchSchema(ctx, db, route.ShardOf(table, db.Groups), table)
	}
	return err
}

// checkCondition applies the rules of DELETE. The log counts in nanoseconds, so a bound in the unit of the user's database
// would select every record.
func (r *reversion) checkCondition(condition sql.Expr) error {
	parsed, err := sql.Parse("CREATE STABLE s " + declaration)
	declared, ok := parsed.(*sql.CreateTable)
	if !ok {
		return err
	}
	table := &plan.Table{Name: r.tableOf(r.database), Schema: route.Schema{Columns: declared.Columns, Tags: declared.Tags, Super: true}}
	env := &expr.Env{Time: sql.TimeContext{Now: time.Now(), Zone: r.session.Zone}, Precision: col.Nanosecond, User: r.session.User}

	_, err = plan.Where(condition, env, table, true, func(where sql.Expr, scope expr.Scope) error {
		return query.CheckBoolean(env, where, scope)
	})
	if refusal, ok := errors.AsType[*sql.Error](err); ok {
		forRevert := strings.NewReplacer("DELETE", "REVERT", "this database", table.Name.Database)
		return &sql.Error{Code: refusal.Code, Text: forRevert.Replace(refusal.Text)}
	}
	return err
}

// revert undoes the selected records of tables. times is empty, or further conditions that begin with AND.
func (r *reversion) revert(ctx context.Context, tables []string, times string) error {
	source := r.source + " AND tbl IN " + sql.TextList(tables) + times
	histories, err := r.load(ctx, source)
	switch {
	case err == nil:
		return r.send(ctx, histories)
	case !errors.Is(err, errTooMany):
		return err
	case len(tables) > 1:
		if err := r.revert(ctx, tables[:len(tables)/2], times); err != nil {
			return err
		}
		return r.revert(ctx, tables[len(tables)/2:], times)
	}

	halves, err := r.halve(ctx, source)
	for i := 0; i < len(halves) && err == nil; i++ {
		err = r.revert(ctx, tables, times+halves[i])
	}
	return err
}

var errTooMany = &sql.Error{Code: errcode.Invalid, Text: "Invalid parameters: REVERT selects too many changes of one row: " +
	"revert a shorter period at a time, the newest first"}

// halve returns two conditions that divide the records of source by the times of their rows. The first includes the tags.
func (r *reversion) halve(ctx context.Context, source string) (halves []string, _ error) {
	// An import writes its rows in order, so the bound of ts spares the later queries many records.
	const bounds = "SELECT MIN(CAST(row_time AS BIGINT)), MAX(CAST(row_time AS BIGINT)), MIN(CAST(ts AS BIGINT)) "
	err := r.query(ctx, r.session, bounds+source+" AND "+r.selects, func(row []col.Value) error {
		if row[0] == row[1] {
			return errTooMany
		}
		middle := row[0].Int + int64(uint64(row[1].Int-row[0].Int)/2)
		period := fmt.Sprint(" AND ts >= ", row[2].Int)
		halves = []string{
			fmt.Sprintf("%s AND (row_time IS NULL OR CAST(row_time AS BIGINT) <= %d)", period, middle),
			fmt.Sprintf("%s AND CAST(row_time AS BIGINT) > %d", period, middle),
		}
		return nil
	})
	return halves, err
}

// load returns the histories of the selected records of source, sorted by table and time, or errTooMany.
func (r *reversion) load(ctx context.Context, source string) ([]*history, error) {
	histories, bytes, first := map[place]*history{}, 0, int64(math.MaxInt64)
	read := func(condition string, kept bool) error {
		statement := "SELECT tbl, row_time, col, ts, old_value, old_text, new_value, new_text, is_revert " + source + " AND " + condition
		return r.query(ctx, r.session, statement, func(row []col.Value) error {
			at := place{Table: row[0].Text, IsTag: row[1].IsNull(), Time: row[1].Int, Column: row[2].Text}
			if histories[at] == nil && kept {
				return nil
			}
			if histories[at] == nil {
				histories[at] = &history{place: at}
			}

			next := step{
				at: row[3].Int, Old: loggedFrom(row[4], row[5]), New: loggedFrom(row[6], row[7]),
				Kept: kept, IsRevert: row[8].Int != 0,
			}
			histories[at].Steps = append(histories[at].Steps, next)
			bytes, first = bytes+next.bytes(), min(first, next.at)
			if bytes > maxLoadedBytes {
				return errTooMany
			}
			return nil
		})
	}

	err := read(r.selects, false)
	if err == nil && len(histories) > 0 {
		err = read(fmt.Sprintf("ts > %d AND CASE WHEN %s THEN false ELSE true END", first, r.selects), true)
	}
	return slices.SortedFunc(maps.Values(histories), func(a, b *history) int {
		return cmp.Or(cmp.Compare(a.Table, b.Table), cmp.Compare(a.Time, b.Time))
	}), err
}

// send passes histories to the leaders of their tables.
func (r *reversion) send(ctx context.Context, histories []*history) error {
	db, err := r.Router.Database(ctx, r.database)
	if err != nil {
		return err
	}
	byGroup := map[id.Group][]*history{}
	for _, h := range histories {
		slices.SortStableFunc(h.Steps, func(a, b step) int { return cmp.Compare(b.at, a.at) })
		h.Steps = slices.CompactFunc(h.Steps, func(a, b step) bool { return a.at == b.at }) // NOW has moved between the two queries
		g := route.ShardOf(h.Table, db.Groups)
		byGroup[g] = append(byGroup[g], h)
	}

	for g, rest := range byGroup {
		for len(rest) > 0 {
			n := 0
			for bytes := 0; n < len(rest) && bytes < maxRequestBytes; n++ {
				bytes += rest[n].bytes()
			}
			if err := r.call(ctx, g, rest[:n]); err != nil {
				return err
			}
			rest = rest[n:]
		}
	}
	return nil
}

func (r *reversion) call(ctx context.Context, g id.Group, histories []*history) error {
	if err := r.session.Permit.Check(ctx); err != nil {
		return err
	}
	ctx, cancel := r.Engine.WithMaxWait(ctx)
	defer cancel()
	result, err := route.LocalFirst(
		func() (revertResult, error) { return r.serveRevert(ctx, g, histories) },
		func(error) (revertResult, error) { return methodRevert.Call(ctx, r.Host.Forward, g, histories) })
	r.restored.Add(result.Values)
	r.misfits = append(r.misfits, result.Misfits...)
	return err
}
