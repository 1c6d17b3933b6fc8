package rollup

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file checks HELD_AVG and HELD_TOTAL in CREATE STREAM.
//
// A pass continues a mean from the stored LAST(x), so it holds each result of x, and skips the rows in which x is NULL.
// A query holds the column of x instead. Both agree if x is NULL in exactly the rows in which its column is.

// checkHeld applies the rules of internal/sql/held.go to a query with a held call. q must be as the client has sent it,
// because the compiled query is restated so that it keeps them.
func (s *Service) checkHeld(ctx context.Context, q *sql.Select, source meta.Database) error {
	for _, item := range q.Items {
		if c := sql.HeldCall(item.Expr); c != nil {
			if err := sql.CheckHoldLimit(c); err != nil {
				return err
			}
			if c.Name == sql.HeldTotal && !s.Host.View().Level.Has(level.Eighth) {
				return sql.UnsupportedInStream("HELD_TOTAL", "it needs the new version on every data host; finish the upgrade first")
			}
		}
	}

	// The super tables of db.* may not exist yet, so their timestamps are assumed to have the usual names.
	timeAndTags := []string{"_ts", "ts"}
	if table := q.From.Table; !table.IsWildcard() {
		schema, err := s.fetchSchema(ctx, source, table.Name)
		if err != nil {
			return err
		}
		timeAndTags = append(namesOf(schema.Tags), schema.Columns[0].Name)
	}
	return sql.CheckHeldCondition(q.Where, func(r *sql.Ref) bool { return sql.MayBeValue(r) && !slices.Contains(timeAndTags, r.Name) })
}

// alignMeans makes each held call of a new stream agree with the same call in a query, or refuses it. It replaces q.Items.
func alignMeans(q *sql.Select) error {
	q.Items = slices.Clone(q.Items)
	for i, item := range q.Items {
		c := sql.HeldCall(item.Expr)
		if c == nil {
			continue
		}

		x, column, mayBeNull := c.Args[0], sql.Expr(nil), false
		ofNull := sql.Rewrite(x, func(e sql.Expr) sql.Expr {
			mayBeNull = mayBeNull || yieldsNull(e)
			if r, ok := e.(*sql.Ref); ok && sql.MayBeValue(r) {
				column = r
				return &sql.Literal{}
			}
			return nil
		})
		if mayBeNull {
			remedy := "Store two means, such as HELD_AVG(IF(kw > 5, kw, 0), 1h) and HELD_AVG(kw > 5, 1h), and divide them in the query"
			if c.Name == sql.HeldTotal {
				remedy = "Write 0 instead, as in HELD_TOTAL(IF(kw > 5, kw, 0), 1h)"
			}
			return sql.UnsupportedInStream(strings.ToUpper(c.Name)+" of an expression with NULL",
				"the previous result would be held through that time. "+remedy)
		}

		// IF(kw > 5, kw, 0) would be 0 in a row that has only other columns. The planner reports an invalid x later.
		compiled, err := (&expr.Env{Time: sql.TimeContext{Zone: time.UTC}}).Compile(ofNull, nil)
		if err != nil || column == nil {
			continue
		}
		if v, isConstant := compiled.Constant(); !isConstant || !v.IsNull() {
			guarded := &sql.Case{Whens: []sql.When{{Cond: &sql.IsNull{X: column, Not: true}, Result: x}}}
			q.Items[i].Expr = &sql.Call{Name: c.Name, Args: append([]sql.Expr{guarded}, c.Args[1:]...)}
			q.Items[i].Alias = item.Name()
		}
	}
	return nil
}

// yieldsNull reports whether e is a way to write NULL.
func yieldsNull(e sql.Expr) bool {
	switch e := e.(type) {
	case *sql.Literal:
		return e.Value.IsNull()
	case *sql.Case:
		return e.Else == nil
	case *sql.Call:
		return e.Name == "nullif"
	}
	return false
}
