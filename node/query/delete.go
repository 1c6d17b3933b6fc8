package query

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	queryplan "github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file compiles a DELETE into a time range and a set of tables (op.Delete), and rejects
// conditions that could match every table by mistake. The statement starts at runChange (alter.go).
//
// For a single table, its vgroup's leader counts the rows and then deletes them. A super table has
// rows in every vgroup, so it takes two steps:
//
//  1. Every vgroup's leader checks the statement and counts its rows (deleteOrCount).
//  2. The mnode sends every vgroup a request to delete them (define.go), and repeats it until it
//     is answered. Each leader compiles the statement again (deleteOpForDefinition).
//
// Counting is separate because applying a DELETE reads no rows. Rows written in between are deleted
// but not counted. The only shared state is deletePlanCache, which is safe for concurrent use.

// runDelete runs a DELETE. It counts as a running query until the mnode stores it as a job.
func (e *Engine) runDelete(ctx context.Context, s access.Session, db meta.Database, name string, r *route.Request) (*Result, error) {
	var p *route.Part
	r.Grace = e.deleteGrace()
	err := e.queries.track(ctx, s, r.Text, func(ctx context.Context) (err error) {
		p, err = e.deleteOrCount(ctx, db, *r)
		return err
	})
	if err != nil {
		return nil, err
	}
	result := &Result{Affected: p.Affected}
	if !p.Super {
		return result, nil
	}
	if err := s.Permit.Check(ctx); err != nil { // track checks only at intervals
		return nil, err
	}
	// Every vgroup must evaluate NOW() and time literals alike, however late its request arrives.
	at := meta.EvalTime{Now: r.Time.Now.UnixNano(), Zone: r.Time.Zone.String()}
	at.Rules = base64.StdEncoding.EncodeToString(e.router.ZoneRules(r.Time.Zone))
	return result, e.Define(ctx, db, command.Define{Table: name, Delete: at, Text: meta.SQL(r.Text), Grace: r.Grace})
}

// deleteOrCount deletes the rows of a single table, or counts those of a super table in all vgroups.
func (e *Engine) deleteOrCount(ctx context.Context, db meta.Database, r route.Request) (*route.Part, error) {
	first, err := e.FetchPart(ctx, &r)
	if err != nil || !first.Super {
		return first, err
	}
	r.ID = op.StatementID{} // counting needs no statement id
	others, err := e.FetchParts(ctx, &r, slices.DeleteFunc(slices.Clone(db.Groups), func(g id.Group) bool { return g == r.Group }))
	for _, p := range others {
		first.Affected += p.Affected
	}
	return first, causeOr(ctx, err)
}

// selectDelete returns the operation of a DELETE for one vgroup, with its tables selected. The
// condition takes memory and processor time like that of a query. isNew is false for a statement that the mnode has stored.
func (e *Engine) selectDelete(ctx context.Context, src *source, q *sql.Delete, r *route.Request, isNew bool) (op.Delete, error) {
	run := func(ctx context.Context, share *memory.Share) (_ op.Delete, err error) {
		defer cpu.Release(ctx)
		defer recoverQuery(e.log, &err)
		defer alloc.Recover(&err)
		m := alloc.From(ctx, share)
		defer m.Release()
		change, err := e.compileDelete(ctx, m, src, q, r, isNew)
		if err == nil {
			change, err = src.Vnode.SelectTables(ctx, change)
		}
		change.Grace = catalog.Grace(cmp.Or(r.Grace, e.graceForStreams(src.Vnode.Group(), change.Range, r.Time.Now)))
		if e.cluster.View().IsChangeLog(r.Database) { // to delete records is to erase them
			change.Grace = catalog.Grace{}
		}
		change.Text = printable.Truncate(r.Text, catalog.MaxDeletionTextBytes)
		return change, causeOr(ctx, err)
	}
	if r.Share != nil {
		return run(ctx, r.Share)
	}
	return withShare(ctx, e, r.Account, len(r.Text), run)
}

// compileDelete compiles a DELETE into the operation for one vgroup.
func (e *Engine) compileDelete(
	ctx context.Context, m *alloc.Allocator, src *source, q *sql.Delete, r *route.Request, isNew bool,
) (op.Delete, error) {
	if err := checkNoUser(q.Where); err != nil {
		return op.Delete{}, err
	}

	// Without StrictText, "site = 7" would match the sites '7', '07' and '7.0'.
	env := &expr.Env{
		Time:       r.Time,
		Precision:  src.Vnode.Precision(),
		Memory:     m,
		Database:   r.Database,
		Cancelled:  exec.CancelCheck(ctx),
		StrictText: true,
	}
	if !isNew {
		env.Time.Reading = sql.ReadAsStored
	}
	table := &queryplan.Table{Name: q.Table, Schema: src.declaration()}
	w, err := queryplan.Where(q.Where, env, table, isNew, func(where sql.Expr, scope expr.Scope) error {
		return CheckBoolean(env, where, scope)
	})
	if err != nil {
		return op.Delete{}, err
	}
	if w.Filter != nil { // a condition that would have to be tested on each row
		return op.Delete{}, &sql.Error{Code: errcode.DeleteWhere, Text: fmt.Sprintf(
			"DELETE takes one time range (%s with <, <=, =, >=, > or BETWEEN) and conditions on tags, joined by AND: "+
				"find the timestamps with SELECT, and delete each range separately", src.Schema.Time.Name)}
	}

	return op.Delete{
		Table:      src.Name,
		Stable:     src.isSuperTable(),
		SchemaHash: src.Schema.Hash(),
		Range:      w.Range,
		Tables:     w.TablePredicate(m, src.Schema),
	}, nil
}

// CheckBoolean refuses a DELETE condition unless it, and every operand of AND, OR and NOT in it,
// is boolean. SELECT treats a nonzero number as true, so "hall = 3 OR 4" matches every table.
func CheckBoolean(env *expr.Env, where sql.Expr, scope expr.Scope) error {
	if where == nil {
		return nil
	}
	conditions := []sql.Expr{where}
	sql.Walk(where, func(e sql.Expr) bool {
		conditions = append(conditions, queryplan.LogicalOperands(e)...)
		return true
	})
	for _, e := range conditions {
		if b, ok := e.(*sql.Binary); ok && expr.IsComparison(b.Op) || queryplan.LogicalOperands(e) != nil {
			continue // always boolean; compiling each of them would take quadratic time
		}
		o, err := env.Compile(e, scope)
		if err != nil {
			return err
		}
		if o.Column.Type != col.TypeBool && o.Column.Type != col.TypeJSON { // only a JSON true counts as true
			return &sql.Error{Code: errcode.DeleteWhere, Text: "DELETE: " + sql.Brief(e) +
				" is not a boolean condition: write a comparison on each side of AND and OR, or use IN (a, b)"}
		}
	}
	return nil
}

// checkNoUser rejects a DELETE condition that calls CURRENT_USER(). The request to a vgroup leader does
// not include the user, so it could match every table.
func checkNoUser(where sql.Expr) (err error) {
	sql.Walk(where, func(e sql.Expr) bool {
		if c, ok := e.(*sql.Call); ok && (c.Name == "current_user" || c.Name == "user") {
			err = &sql.Error{Code: errcode.DeleteWhere, Text: "DELETE does not take CURRENT_USER(): write the user name instead"}
		}
		return err == nil
	})
	return err
}

// compileAndCountDelete compiles and validates a DELETE, and counts the rows that it matches.
func (e *Engine) compileAndCountDelete(
	ctx context.Context, v *vnode.Vnode, src *source, q *sql.Delete, r *route.Request,
) (op.Op, int64, error) {
	op, err := e.selectDelete(ctx, src, q, r, true)
	if err == nil {
		err = v.CheckDelete(op)
	}
	if err == nil {
		op.Rows, err = v.CountRowsToDelete(ctx, op)
	}
	return op, op.Rows, causeOr(ctx, err)
}

// deletePlanCache caches each vgroup's part of a DELETE on a super table.
//
// The mnode retries a request until it succeeds, and gives each attempt a few seconds. A condition
// may take longer to evaluate. So the first attempt evaluates it to the end regardless of its
// deadline, and the retries use the result. KILL TRANSACTION ends the evaluation.
type deletePlanCache struct {
	plans sync.Map // plan.DefinitionStep to func() (op.Delete, error)
}

// get calls compile unless an earlier call for the same step has succeeded, was refused or is still running.
// It forgets the plans of requests numbered below floor, which have ended.
func (p *deletePlanCache) get(step plan.DefinitionStep, floor uint64, compile func() (op.Delete, error)) (op.Delete, error) {
	for key := range p.plans.Range {
		if key.(plan.DefinitionStep).Number < floor {
			p.plans.Delete(key)
		}
	}
	once, _ := p.plans.LoadOrStore(step, sync.OnceValues(compile))
	op, err := once.(func() (op.Delete, error))()
	if err != nil && outcome.Of(err) != outcome.Refused {
		p.plans.Delete(step)
	}
	return op, err
}

// deleteOpForDefinition returns the operation for one vgroup of a DELETE on a super table.
func (e *Engine) deleteOpForDefinition(ctx context.Context, v *vnode.Vnode, req plan.DefinitionRequest, q *sql.Delete) (op.Op, error) {
	rules, badRules := base64.StdEncoding.DecodeString(req.Moment.Rules)
	zone, err := timezone.LoadWith(req.Moment.Zone, rules)
	if err := errors.Join(badRules, err); err != nil {
		return nil, fmt.Errorf("%w: time zone of a DELETE: %w", outcome.ErrNotRun, err)
	}

	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	src, err := sourceOf(v, q.Table.Name)
	if err != nil {
		return nil, err
	}

	g, _ := e.cluster.View().Group(v.Group())
	r := &route.Request{
		Account: cmp.Or(req.Account, forwardedAccount), Text: string(req.Text), Database: g.Database,
		Time: sql.TimeContext{Now: time.Unix(0, req.Moment.Now), Zone: e.router.SenderZone(zone)},
	}
	r.Grace = req.Grace
	if r.Grace == (meta.Grace{}) { // RESUME TRANSACTION starts a new grace period
		if fresh := e.deleteGrace(); fresh != (meta.Grace{}) {
			r.Grace = meta.Grace{Dropped: r.Time.Now.UnixMilli(), Until: fresh.Until}
		}
	}
	if r.Grace != (meta.Grace{}) {
		r.Grace.Dropped = superTableDeleteID(r.Grace.Dropped, req.Number)
	}

	return e.deletePlans.get(plan.DefinitionStep{Number: req.Number, Group: v.Group()}, req.Floor, func() (change op.Delete, err error) {
		err = e.config.Attempts.Do(ctx, req.Job, 0, func(ctx context.Context) (err error) {
			if e.cluster.View().Job(req.Job).Failures > 0 { // it may have killed a host that is not back yet
				ctx = context.WithValue(ctx, restrictedKey{}, true)
			}
			change, err = e.selectDelete(ctx, src, q, r, false)
			return cmp.Or(context.Cause(ctx), err) // a cancelled attempt is no refusal
		})
		change.Stable, change.Numbered = true, op.Numbered{Number: req.Number, Floor: req.Floor}
		return change, err
	})
}
