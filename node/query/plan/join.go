package plan

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file plans joins. As in TDengine, the condition must equate a timestamp of each side. Both
// sides are read in the order of that timestamp, and merged.

// joinSide is one input of a join while it is planned.
type joinSide struct {
	*source
	outer bool // its rows are returned even if they have no partner
	where []sql.Expr
	key   sql.Expr   // the timestamp that is joined on
	keys  []sql.Expr // further values that must equal those of the other side
}

// join returns the source for a join.
func (p *planner) join(j *sql.Join) (*source, error) {
	left, err := p.source(j.Left, true)
	if err != nil {
		return nil, err
	}
	right, err := p.source(j.Right, true)
	if err != nil {
		return nil, err
	}

	for _, f := range right.fields {
		if _, taken := left.byRef[f.ref]; taken {
			return nil, errorf(errcode.Ambiguous, "Not unique table/alias: %s: give each table of the join its own alias", f.ref.table)
		}
	}

	p.env.Memory.Charge(alloc.Size[field](len(left.fields) + len(right.fields)))
	s := newSource(p.env.Memory, slices.Concat(left.fields, right.fields))
	s.setJoinTime(j.Kind, left, right)
	on, err := p.resolve(&sql.Select{Where: j.On}, s)
	if err != nil {
		return nil, err
	}

	s.read = func(r request) (*exec.Node, error) {
		return p.readJoin(r, on.where,
			&joinSide{source: left, outer: j.Kind == sql.JoinLeft || j.Kind == sql.JoinFull},
			&joinSide{source: right, outer: j.Kind == sql.JoinRight || j.Kind == sql.JoinFull})
	}
	return s, nil
}

// readJoin answers a request from a join with the conditions on.
func (p *planner) readJoin(r request, on []sql.Expr, left, right *joinSide) (*exec.Node, error) {
	inner := !left.outer && !right.outer
	if inner { // ON and WHERE are equivalent
		on, r.where = slices.Concat(on, r.where), nil
	}

	// WHERE must see the NULLs that stand for a missing partner. ON must not remove outer rows.
	r.where = right.pushDown(left.pushDown(r.where, !right.outer), !left.outer)
	on = right.pushDown(left.pushDown(on, !left.outer), !right.outer)

	on = slices.DeleteFunc(on, func(c sql.Expr) bool { return p.addJoinKey(c, left, right) })
	if left.key == nil {
		return nil, sql.Unsupported("a join without a condition that equates a timestamp of each side, such as a.ts = b.ts,")
	}
	p.shareTimeRange(left, right)
	p.shareTimeRange(right, left)
	if inner { // a filter works on whole batches
		on, r.where = nil, on
	}

	used := slices.Concat(r.columns.exprs, r.where, on)
	leftInput, leftColumns, err := left.input(used)
	if err != nil {
		return nil, err
	}
	rightInput, rightColumns, err := right.input(used)
	if err != nil {
		return nil, err
	}

	joined := stage{exec.Join(leftInput, rightInput, nil), listOf(p.env.Memory, leftColumns, rightColumns)}
	if len(on) > 0 {
		condition, err := p.env.CompileCondition(and(on), joined.scope)
		if err != nil {
			return nil, err
		}
		joined.Node = exec.Join(leftInput, rightInput, condition)
	}
	describe(joined.Node, &sql.Binary{Op: sql.OpEq, X: left.key, Y: right.key})

	// The result is not sorted by the key of one side if the other side is outer, because that key is NULL in the
	// rows without a partner.
	var sortedBy []sql.Expr
	if !right.outer {
		sortedBy = append(sortedBy, left.key)
	}
	if !left.outer {
		sortedBy = append(sortedBy, right.key)
	}
	return p.readStage(joined, r, sortedBy...)
}

// owns reports whether e uses fields of this side, and nothing else that varies.
func (s *joinSide) owns(e sql.Expr) bool {
	own := func(e sql.Expr) bool { return s.fieldOf(e) != nil }
	foreign := func(e sql.Expr) bool {
		_, isName := e.(*sql.Ref)
		return isName && !own(e) || isRandom(e)
	}
	return contains(own, e) && !contains(foreign, e)
}

// pushDown takes the conditions on this side alone, if that is allowed. It returns the others.
func (s *joinSide) pushDown(conditions []sql.Expr, allowed bool) (rest []sql.Expr) {
	for _, c := range conditions {
		if allowed && s.owns(c) {
			s.where = append(s.where, c)
		} else {
			rest = append(rest, c)
		}
	}
	return rest
}

// addJoinKey reports whether a condition equates values of one type from both sides, and if so makes
// them keys of the join.
func (p *planner) addJoinKey(condition sql.Expr, left, right *joinSide) bool {
	b, ok := condition.(*sql.Binary)
	if !ok || b.Op != sql.OpEq {
		return false
	}
	x, y := b.X, b.Y
	if !left.owns(x) {
		x, y = y, x
	}
	t := left.typeOf(p.env, x)
	switch {
	case t == col.TypeNull || t == col.TypeJSON || t != right.typeOf(p.env, y):
		return false
	case t == col.TypeTimestamp && left.key == nil:
		left.key, right.key = x, y
	default:
		left.keys, right.keys = append(left.keys, x), append(right.keys, y)
	}
	return true
}

// typeOf returns the type of e, or TypeNull unless it is a valid expression of this side.
func (s *joinSide) typeOf(env *expr.Env, e sql.Expr) col.Type {
	compiled, err := env.Compile(e, s.scope)
	if err != nil || !s.owns(e) {
		return col.TypeNull
	}
	return compiled.Column.Type
}

// shareTimeRange limits one side to the time range of the other, outside which it has no partners.
func (p *planner) shareTimeRange(from, to *joinSide) {
	if !to.outer {
		to.where = appendWithin(to.where, to.key, impliedRange(p.env, from.key, from.where))
	}
}

// input reads the keys of this side, and those of its fields that occur in used. It also returns an
// expression for each column.
func (s *joinSide) input(used []sql.Expr) (in exec.JoinInput, columns []sql.Expr, err error) {
	list := listOf(s.memory)
	in = exec.JoinInput{Time: list.add(s.key), Keys: list.addAll(s.keys), Outer: s.outer}
	for _, e := range used {
		sql.Walk(e, func(e sql.Expr) bool {
			if s.fieldOf(e) != nil {
				list.add(e)
			}
			return true
		})
	}
	// A computed key is NULL where this side has no row, which its expression need not be. So it gets
	// a name that no query can use.
	columns = slices.Clone(list.exprs)
	for i, e := range columns {
		if s.fieldOf(e) == nil {
			columns[i] = &sql.Call{Name: "join key", Args: []sql.Expr{e}}
		}
	}
	in.Node, err = s.read(request{columns: list, where: s.where, order: ascending(in.Time)})
	return in, columns, err
}
