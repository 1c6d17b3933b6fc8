package sql

import (
	"math"
	"slices"
)

// This file traverses, copies and compares syntax trees.

// Walk traverses e in depth-first order, from left to right, and calls visit for each node. If
// visit returns false, Walk skips the children of that node. Walk does nothing if e is nil.
func Walk(e Expr, visit func(Expr) bool) {
	if e == nil || !visit(e) {
		return
	}
	switch e := e.(type) {
	case *Call:
		for _, a := range e.Args {
			Walk(a, visit)
		}
	case *Binary:
		Walk(e.X, visit)
		Walk(e.Y, visit)
	case *Unary:
		Walk(e.X, visit)
	case *Between:
		Walk(e.X, visit)
		Walk(e.Low, visit)
		Walk(e.High, visit)
	case *In:
		Walk(e.X, visit)
		for _, x := range e.List {
			Walk(x, visit)
		}
	case *Case:
		Walk(e.Operand, visit)
		for _, w := range e.Whens {
			Walk(w.Cond, visit)
			Walk(w.Result, visit)
		}
		Walk(e.Else, visit)
	case *IsNull:
		Walk(e.X, visit)
	}
}

// Rewrite returns a copy of e. It calls replace for each node, in the order of Walk. A result other
// than nil replaces that node and its children, and is not traversed. The copy shares the leaves
// that are not replaced. Rewrite returns nil if e is nil.
func Rewrite(e Expr, replace func(Expr) Expr) Expr {
	if e == nil {
		return nil
	}
	if r := replace(e); r != nil {
		return r
	}

	switch e := e.(type) {
	case *Call:
		return &Call{Name: e.Name, Args: rewriteList(e.Args, replace), Type: e.Type, Pos: e.Pos}
	case *Binary:
		return &Binary{Op: e.Op, X: Rewrite(e.X, replace), Y: Rewrite(e.Y, replace)}
	case *Unary:
		return &Unary{Op: e.Op, X: Rewrite(e.X, replace)}
	case *Between:
		return &Between{X: Rewrite(e.X, replace), Low: Rewrite(e.Low, replace), High: Rewrite(e.High, replace), Not: e.Not}
	case *In:
		return &In{X: Rewrite(e.X, replace), List: rewriteList(e.List, replace), Not: e.Not}
	case *IsNull:
		return &IsNull{X: Rewrite(e.X, replace), Not: e.Not}
	case *Case:
		c := &Case{Operand: Rewrite(e.Operand, replace), Whens: make([]When, len(e.Whens))}
		for i, w := range e.Whens {
			c.Whens[i] = When{Rewrite(w.Cond, replace), Rewrite(w.Result, replace)}
		}
		c.Else = Rewrite(e.Else, replace)
		return c
	}
	return e
}

func rewriteList(list []Expr, replace func(Expr) Expr) []Expr {
	list = slices.Clone(list)
	for i, e := range list {
		list[i] = Rewrite(e, replace)
	}
	return list
}

// Equal reports whether a and b are the same tree. It ignores positions and the spelling of
// numbers: 1.0 equals 1.00, but not the integer 1. Either argument may be nil.
func Equal(a, b Expr) bool {
	switch a := a.(type) {
	case *Ref:
		b, ok := b.(*Ref)
		return ok && a.Database == b.Database && a.Table == b.Table && a.Name == b.Name
	case *Star:
		b, ok := b.(*Star)
		return ok && *a == *b
	case *Literal:
		b, ok := b.(*Literal)
		return ok && a.Value == b.Value && math.Signbit(a.Value.Float) == math.Signbit(b.Value.Float)
	case *Call:
		b, ok := b.(*Call)
		return ok && a.Name == b.Name && a.Type == b.Type && slices.EqualFunc(a.Args, b.Args, Equal)
	case *Binary:
		b, ok := b.(*Binary)
		return ok && a.Op == b.Op && Equal(a.Y, b.Y) && Equal(a.X, b.X) // X is the deep side of a chain
	case *Unary:
		b, ok := b.(*Unary)
		return ok && a.Op == b.Op && Equal(a.X, b.X)
	case *Between:
		b, ok := b.(*Between)
		return ok && a.Not == b.Not && Equal(a.X, b.X) && Equal(a.Low, b.Low) && Equal(a.High, b.High)
	case *In:
		b, ok := b.(*In)
		return ok && a.Not == b.Not && Equal(a.X, b.X) && slices.EqualFunc(a.List, b.List, Equal)
	case *IsNull:
		b, ok := b.(*IsNull)
		return ok && a.Not == b.Not && Equal(a.X, b.X)
	case *Case:
		b, ok := b.(*Case)
		return ok && Equal(a.Operand, b.Operand) && Equal(a.Else, b.Else) && slices.EqualFunc(a.Whens, b.Whens, equalWhen)
	}
	return a == b // a Duration or nil
}

func equalWhen(a, b When) bool { return Equal(a.Cond, b.Cond) && Equal(a.Result, b.Result) }

// Tables returns every table that s reads, at any depth, from left to right and with repeats.
// An expanded view stands for its tables. Authorization relies on it. Expressions cannot contain queries,
// so they are not searched.
func (s *Select) Tables() []TableName {
	tables := s.From.tables()
	for _, u := range s.Unions {
		tables = append(tables, u.Query.Tables()...)
	}
	return tables
}

// Selects calls visit for s, and then for the queries in its FROM and its UNION, at any depth.
func (s *Select) Selects(visit func(*Select)) {
	visit(s)
	for _, from := range s.From.Leaves() {
		if from.Query != nil {
			from.Query.Selects(visit)
		}
	}
	for _, u := range s.Unions {
		u.Query.Selects(visit)
	}
}

// Leaves returns the tables and subqueries that s joins, or s itself. s may be nil.
func (s *Source) Leaves() []*Source {
	switch {
	case s == nil:
		return nil
	case s.Join != nil:
		return append(s.Join.Left.Leaves(), s.Join.Right.Leaves()...)
	}
	return []*Source{s}
}

// Exprs calls visit for the expression of each clause of s and of its subqueries. Some may be nil.
func (s *Select) Exprs(visit func(Expr)) {
	for _, item := range s.Items {
		visit(item.Expr)
	}
	for _, o := range s.OrderBy {
		visit(o.Expr)
	}
	lists := [][]Expr{{s.Where, s.Having}, s.PartitionBy, s.GroupBy}
	if w := s.Window; w != nil {
		lists = append(lists, w.Values, []Expr{w.Column, w.Start, w.End})
	}
	if i := s.Interp; i != nil {
		lists = append(lists, i.Values, []Expr{i.From, i.To})
	}
	for _, e := range slices.Concat(lists...) {
		visit(e)
	}
	s.From.exprs(visit)
	for _, u := range s.Unions {
		u.Query.Exprs(visit)
	}
}

func (s *Source) exprs(visit func(Expr)) {
	switch {
	case s == nil:
	case s.Join != nil:
		visit(s.Join.On)
		s.Join.Left.exprs(visit)
		s.Join.Right.exprs(visit)
	case s.Query != nil:
		s.Query.Exprs(visit)
	}
}

func (s *Source) tables() []TableName {
	switch {
	case s == nil:
		return nil
	case s.Join != nil:
		return append(s.Join.Left.tables(), s.Join.Right.tables()...)
	case s.Query != nil:
		return s.Query.Tables()
	}
	return []TableName{s.Table}
}
