package influxql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file resolves the names and wildcards of a SELECT, and checks its clauses.

const (
	maxSubqueryDepth = 8
	maxColumnBytes   = 64 << 20 // of one SELECT, by columnBytes; wildcards multiply the columns of a subquery
)

// A selection is a compiled SELECT.
type selection struct {
	*runner
	q *ql.SelectStatement

	// schemas holds the measurements of FROM. With subqueries, it holds one table without rows.
	schemas    []*table
	subqueries []*selection
	depth      int

	where      ql.Expr // without times
	times      span
	grid       grid
	ownGrid    bool     // it is not inherited from the outer query
	groupBy    []string // sorted
	fill       ql.FillOption
	descending bool

	names    []string // of the columns, starting with the time
	columns  []term   // without the time
	calls    []*call
	refs     []*ql.VarRef // the fields and tags outside of calls
	refTypes []ql.DataType
}

// compile compiles q, and modifies it. outer is nil unless q is a subquery.
func (r *runner) compile(ctx context.Context, q *ql.SelectStatement, outer *selection) (s *selection, err error) {
	if q.Target != nil {
		return nil, fmt.Errorf("%w: instead of INTO, use INSERT ... SELECT or CREATE STREAM in SQL", errNotReadOnly)
	}
	s = &selection{runner: r, q: q, times: allTime, fill: q.Fill, descending: !q.TimeAscending()}
	if outer != nil {
		if err := s.inherit(outer); err != nil {
			return nil, err
		}
	}
	if s.where, err = splitTime(q.Condition, &ql.NowValuer{Now: r.now, Location: q.Location}, &s.times); err != nil {
		return nil, err
	}
	if err := s.compileGrid(); err != nil {
		return nil, err
	}
	if err := s.compileSources(ctx); err != nil {
		return nil, err
	}
	if err := s.compileTags(ctx); err != nil {
		return nil, err
	}
	if err := s.compileColumns(ctx); err != nil {
		return nil, err
	}
	return s, s.checkCombination()
}

// inherit applies the clauses of the outer query that also hold for its subquery.
func (s *selection) inherit(outer *selection) error {
	s.depth = outer.depth + 1
	switch {
	case s.depth > maxSubqueryDepth:
		return unsupported("nesting more than %d subqueries", maxSubqueryDepth)
	case len(s.q.SortFields) > 0 && s.descending != outer.descending:
		return errors.New("subqueries must be ordered in the same direction as the query itself")
	case outer.q.SLimit > 0, outer.q.SOffset > 0:
		return unsupported("SLIMIT or SOFFSET around a subquery")
	}
	s.grid = outer.grid
	s.descending = outer.descending
	if s.fill == ql.NullFill && !s.q.IsRawQuery {
		s.fill = ql.NoFill
	}
	return nil
}

func (s *selection) compileGrid() error {
	s.grid.zone = s.q.Location
	for _, d := range s.q.Dimensions {
		c, ok := d.Expr.(*ql.Call)
		if !ok {
			continue
		}
		if c.Name != "time" || s.ownGrid {
			return errors.New("GROUP BY takes tags and one call of time()")
		}
		width, err := s.q.GroupByInterval()
		if err != nil {
			return err
		}
		if width <= 0 || width > maxWindow {
			return errors.New("the interval of GROUP BY time must be positive, and at most 100 years")
		}
		offset, err := s.q.GroupByOffset()
		if err != nil {
			return unsupported("an offset of GROUP BY time that is not a duration")
		}
		s.grid.width = int64(width)
		s.grid.offset = floorMod(int64(offset), int64(width))
		s.ownGrid = true
	}
	return nil
}

func (s *selection) compileSources(ctx context.Context) (err error) {
	isMeasurement := func(source ql.Source) bool { _, ok := source.(*ql.Measurement); return ok }
	if slices.ContainsFunc(s.q.Sources, isMeasurement) {
		s.schemas, err = s.tables(ctx, "", s.q.Sources)
		return err
	}
	for _, source := range s.q.Sources {
		inner, err := s.compile(ctx, source.(*ql.SubQuery).Statement, s)
		if err != nil {
			return err
		}
		s.subqueries = append(s.subqueries, inner)
	}
	schema, err := s.newSubqueryTable(s.memory, "", nil)
	s.schemas = []*table{schema}
	return err
}

func (s *selection) compileTags(ctx context.Context) error {
	for _, d := range s.q.Dimensions {
		switch e := d.Expr.(type) {
		case *ql.Call:
		case *ql.VarRef:
			if isTime(e) {
				return errors.New("GROUP BY time needs an interval, as in time(1m)")
			}
			s.groupBy = append(s.groupBy, e.Val)
		case *ql.Wildcard, *ql.RegexLiteral:
			for _, ref := range s.matchingKeys(ctx, e, ql.Tag) {
				s.groupBy = append(s.groupBy, ref.Val)
			}
		default:
			return errors.New("GROUP BY takes tags and one call of time()")
		}
	}
	s.groupBy = union(s.groupBy)
	return nil
}

// union returns the distinct names in ascending order.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// matchingKeys returns the keys that a wildcard or regular expression selects, sorted by name.
// role is ql.AnyField or ql.Tag.
func (s *selection) matchingKeys(ctx context.Context, e ql.Expr, role ql.DataType) (refs []*ql.VarRef) {
	pattern, _ := e.(*ql.RegexLiteral)
	var names []string
	for _, t := range s.schemas {
		keys := t.fields
		if role == ql.Tag {
			keys = t.tags
		}
		for name := range keys {
			isHiddenField := role != ql.Tag && t.hides(name)
			if isHiddenField || name == timeName {
				continue
			}
			if pattern == nil || matches(ctx, pattern, name) {
				s.memory.Charge(keyBytes)
				names = append(names, name)
			}
		}
	}
	for _, name := range union(names) {
		refs = append(refs, &ql.VarRef{Val: name, Type: role})
	}
	return refs
}

// typeOf returns the type of a key. If the measurements disagree, the first in InfluxQL's order wins.
func (s *selection) typeOf(ref *ql.VarRef) (typ ql.DataType) {
	for _, t := range s.schemas {
		if other := t.lookUp(ref).typ; typ.LessThan(other) {
			typ = other
		}
	}
	return typ
}

func (s *selection) compileColumns(ctx context.Context) error {
	s.q.RewriteTimeFields()
	if len(s.q.Fields) == 0 {
		return errors.New("at least 1 non-time field must be queried")
	}
	fields, err := s.expandFields(ctx)
	if err != nil {
		return err
	}

	for _, f := range fields {
		if err := cpu.Yield(ctx); err != nil {
			return err
		}
		t, err := s.compileTerm(f.Expr)
		if err != nil {
			return err
		}
		if t.isConstant {
			return errors.New("field must contain at least one variable")
		}
		s.columns = append(s.columns, t)
		if c, ok := f.Expr.(*ql.Call); ok && isRanking(c.Name) {
			for _, tag := range c.Args[1 : len(c.Args)-1] {
				s.columns = append(s.columns, s.refTerm(tag.(*ql.VarRef)))
			}
		}
	}

	s.q.Fields = fields
	s.names = s.q.ColumnNames()
	return nil
}

// expandFields returns the fields without wildcards. It bounds and charges the names that ColumnNames will build.
func (s *selection) expandFields(ctx context.Context) (fields ql.Fields, _ error) {
	var size int64
	for _, f := range s.q.Fields {
		if err := cpu.Yield(ctx); err != nil {
			return nil, err
		}
		f.Expr = unwrap(f.Expr)
		if d, ok := f.Expr.(*ql.Distinct); ok {
			f.Expr = d.NewCall()
		}
		for _, field := range s.expand(ctx, f) {
			size += columnBytes(field)
			if size > maxColumnBytes {
				return nil, errors.New("the query selects too many columns, or their names are too long: use fewer wildcards")
			}
			fields = append(fields, field)
		}
	}
	s.memory.Charge(size)
	return fields, nil
}

// columnBytes returns the memory for the names of a field's columns. top and bottom add one for each tag.
func columnBytes(f *ql.Field) int64 {
	size := keyBytes + len(f.Name())
	if c, ok := f.Expr.(*ql.Call); ok && isRanking(c.Name) {
		for _, arg := range c.Args {
			if ref, ok := arg.(*ql.VarRef); ok {
				size += keyBytes + len(ref.Val)
			}
		}
	}
	return int64(size)
}

// expand replaces a wildcard or regular expression, which may be the innermost first argument of calls.
func (s *selection) expand(ctx context.Context, f *ql.Field) (fields ql.Fields) {
	var around []*ql.Call
	e := f.Expr
	for c, ok := e.(*ql.Call); ok && len(c.Args) > 0; c, ok = e.(*ql.Call) {
		around = append(around, c)
		e = c.Args[0]
	}
	var only ql.Token
	switch e := e.(type) {
	case *ql.Wildcard:
		only = e.Type
	case *ql.RegexLiteral:
	default:
		return ql.Fields{f}
	}

	var refs []*ql.VarRef
	if only != ql.TAG {
		refs = s.matchingKeys(ctx, e, ql.AnyField)
	}
	if only != ql.FIELD && len(around) == 0 && !s.q.HasDimensionWildcard() {
		isGrouped := func(tag *ql.VarRef) bool { return slices.Contains(s.groupBy, tag.Val) }
		refs = append(refs, slices.DeleteFunc(s.matchingKeys(ctx, e, ql.Tag), isGrouped)...)
		slices.SortStableFunc(refs, func(a, b *ql.VarRef) int { return cmp.Compare(a.Val, b.Val) })
	}

	for _, ref := range refs {
		field := &ql.Field{Expr: ref}
		if len(around) > 0 {
			if typ := s.typeOf(ref); typ == ql.Tag || !accepts(around[len(around)-1].Name, typ) {
				continue
			}
			field.Alias = f.Name() + "_" + ref.Val
		}
		for _, c := range slices.Backward(around) {
			s.memory.Charge(int64(keyBytes*len(c.Args) + len(field.Alias)))
			field.Expr = &ql.Call{Name: c.Name, Args: append([]ql.Expr{field.Expr}, c.Args[1:]...)}
		}
		fields = append(fields, field)
	}
	return fields
}

// checkCombination checks that the calls, fields and clauses fit together.
func (s *selection) checkCombination() error {
	isRaw := len(s.calls) == 0 && len(s.refs) > 0
	switch {
	case isRaw && s.ownGrid:
		return errors.New("GROUP BY requires at least one aggregate function")
	case isRaw && (s.q.Fill == ql.NoFill || s.q.Fill == ql.LinearFill):
		return errors.New("fill(none) and fill(linear) must be used with a function")
	case !isRaw && len(s.refs) > 0 && !s.hasSoleSelector():
		return errors.New("mixing aggregate and non-aggregate queries is not supported: " +
			"only a single selector, such as last(), may have other fields beside it")
	}
	for _, c := range s.calls {
		hasManyRows := isRanking(c.name) || c.name == "distinct"
		if hasManyRows && len(s.calls) > 1 {
			return fmt.Errorf("%s() cannot be combined with other functions: use a statement for each", c.name)
		}
	}
	return nil
}

// hasSoleSelector reports whether the only call picks stored points, which have a time and other fields.
func (s *selection) hasSoleSelector() bool {
	return len(s.calls) == 1 && ql.IsSelector(&ql.Call{Name: s.calls[0].name})
}

// picksTimes reports whether s selects points from its whole range, which keep their times.
func (s *selection) picksTimes() bool { return s.grid.width == 0 && s.hasSoleSelector() }
