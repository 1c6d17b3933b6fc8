package influxql

import (
	"cmp"
	"context"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file answers SHOW. It reads schemas and tags, but no rows.

func (r *runner) addRow(s *Series, values ...any) {
	r.memory.Charge(point{refs: values}.bytes())
	s.Rows = alloc.Append(r.memory, s.Rows, Row{Values: values})
}

func (r *runner) showDatabases() Result {
	s := &Series{Name: "databases"}
	for _, db := range r.task.Databases() {
		r.addRow(s, db.Name)
	}
	return Result{Columns: []string{"name"}, Series: []*Series{s}}
}

// showPolicies lists the database itself, and those whose names tnode migrate would give to its other policies.
func (r *runner) showPolicies(ctx context.Context, q *ql.ShowRetentionPoliciesStatement) (Result, error) {
	db, err := r.open(ctx, q.Database, "")
	if err != nil {
		return Result{}, err
	}
	s := &Series{}
	add := func(policy string, o meta.Options, isDefault bool) {
		keep := meta.KeepOf(o.KeepMinutes)
		if keep == meta.KeepOf(math.MaxInt64) {
			keep = 0 // unlimited
		}
		r.addRow(s, policy, keep.String(), meta.KeepOf(o.DurationMinutes).String(), int64(o.Replica), isDefault)
	}
	if r.task.HasDatabase(schemaless.PolicyDatabase(db.Name, DefaultPolicy)) {
		add(cmp.Or(db.DefaultPolicy, otherDefaultPolicy), db.Options, true)
	} else {
		add(cmp.Or(db.DefaultPolicy, DefaultPolicy), db.Options, true)
	}
	for _, other := range r.task.Databases() {
		policy := strings.TrimPrefix(other.Name, schemaless.PolicyDatabase(db.Name, ""))
		if policy != "" && schemaless.PolicyDatabase(db.Name, policy) == other.Name {
			add(policy, other.Options, false)
		}
	}
	return Result{Columns: []string{"name", "duration", "shardGroupDuration", "replicaN", "default"}, Series: []*Series{s}}, nil
}

var everyMeasurement = &ql.Measurement{Regex: &ql.RegexLiteral{Val: regexp.MustCompile("")}}

var errOrderedList = unsupported("SHOW with ORDER BY")

// A listing holds the clauses that the SHOW statements about measurements share.
type listing struct {
	database      string
	sources       ql.Sources
	condition     ql.Expr
	order         ql.SortFields
	offset, limit int
	columns       []string
	into          *Series // takes the rows of all measurements; nil gives each its own series
}

// list calls add for each measurement, with the translated condition. It ignores comparisons of time.
func (r *runner) list(ctx context.Context, l listing, add func(s *Series, t *table, where sql.Expr) error) (Result, error) {
	if len(l.order) > 0 {
		return Result{}, errOrderedList
	}
	if len(l.sources) == 0 {
		l.sources = ql.Sources{everyMeasurement}
	}

	condition, err := splitTime(l.condition, &ql.NowValuer{Now: r.now}, &span{})
	if err != nil {
		return Result{}, err
	}
	tables, err := r.tables(ctx, l.database, l.sources)
	if err != nil {
		return Result{}, err
	}

	var all []*Series
	refs := untypedRefs(condition)
	for _, t := range tables {
		for _, ref := range refs { // unlike in SELECT, a tag hides a field
			ref.Type = ql.Unknown
			if t.tag(ref.Val).expr != nil {
				ref.Type = ql.Tag
			}
		}
		where, err := t.condition(ctx, condition)
		if err != nil {
			return Result{}, err
		}
		if t.readsFields(where) {
			return Result{}, unsupported("SHOW with a condition on a field")
		}

		s := cmp.Or(l.into, alloc.New(r.memory, Series{Name: t.name}))
		if err := add(s, t, where); err != nil {
			return Result{}, err
		}
		all = alloc.Append(r.memory, all, s)
	}
	return l.result(slices.Compact(all)...), nil
}

// untypedRefs returns the names in e that have no suffix such as ::tag.
func untypedRefs(e ql.Expr) (refs []*ql.VarRef) {
	ql.WalkFunc(e, func(n ql.Node) {
		if ref, ok := n.(*ql.VarRef); ok && ref.Type == ql.Unknown {
			refs = append(refs, ref)
		}
	})
	return refs
}

// result applies OFFSET and LIMIT to each series, and omits the empty ones.
func (l listing) result(all ...*Series) Result {
	for _, s := range all {
		s.Rows = page(s.Rows, l.offset, l.limit)
	}
	return Result{Columns: l.columns, Series: slices.DeleteFunc(all, func(s *Series) bool { return len(s.Rows) == 0 })}
}

// hasSeries reports whether a series meets a condition on tags.
func (t *table) hasSeries(ctx context.Context, where sql.Expr) (found bool, err error) {
	q := &sql.Select{Tags: true, Items: items(column("tbname")), Where: where, Limit: &sql.Limit{Count: 1}}
	err = t.each(ctx, q, nil, func([]col.Values, int) { found = true })
	return found, err
}

func (r *runner) showMeasurements(ctx context.Context, q *ql.ShowMeasurementsStatement) (Result, error) {
	if len(q.SortFields) > 0 {
		return Result{}, errOrderedList
	}
	if q.WildcardDatabase || q.WildcardRetentionPolicy || q.RetentionPolicy != "" {
		return Result{}, unsupported("SHOW MEASUREMENTS ON anything but one database")
	}

	m, _ := q.Source.(*ql.Measurement)
	m = cmp.Or(m, everyMeasurement)
	s := &Series{Name: "measurements"}
	l := listing{q.Database, ql.Sources{m}, q.Condition, nil, q.Offset, q.Limit, []string{"name"}, s}
	if q.Condition != nil {
		return r.list(ctx, l, func(s *Series, t *table, where sql.Expr) error {
			hasTag := func(ref ql.VarRef) bool { return t.tag(ref.Val).expr != nil }
			if where != nil && !slices.ContainsFunc(ql.ExprNames(q.Condition), hasTag) {
				return nil
			}
			found, err := t.hasSeries(ctx, where)
			if found {
				r.addRow(s, t.name)
			}
			return err
		})
	}

	// This is a health check of Grafana, so it reads no schemas.
	db, err := r.open(ctx, cmp.Or(m.Database, q.Database), cmp.Or(m.RetentionPolicy, r.Policy))
	if err != nil {
		return Result{}, err
	}
	for _, name := range union(db.measurements(ctx, m)) {
		r.addRow(s, name)
	}
	return l.result(s), nil
}

func (r *runner) showFieldKeys(ctx context.Context, q *ql.ShowFieldKeysStatement) (Result, error) {
	l := listing{q.Database, q.Sources, nil, q.SortFields, q.Offset, q.Limit, []string{"fieldKey", "fieldType"}, nil}
	return r.list(ctx, l, func(s *Series, t *table, _ sql.Expr) error {
		for _, name := range slices.DeleteFunc(slices.Sorted(maps.Keys(t.fields)), t.hides) {
			r.addRow(s, name, t.fields[name].typ.String())
		}
		return nil
	})
}

func (r *runner) showTagKeys(ctx context.Context, q *ql.ShowTagKeysStatement) (Result, error) {
	if q.SLimit > 0 || q.SOffset > 0 {
		return Result{}, unsupported("SHOW with SLIMIT or SOFFSET")
	}
	if q.TagKeyExpr != nil {
		return Result{}, unsupported("SHOW TAG KEYS with WITH KEY")
	}

	l := listing{q.Database, q.Sources, q.Condition, q.SortFields, q.Offset, q.Limit, []string{"tagKey"}, nil}
	return r.list(ctx, l, func(s *Series, t *table, where sql.Expr) (err error) {
		for _, name := range slices.Sorted(maps.Keys(t.tags)) {
			found := true
			if where != nil {
				hasTag := &sql.Binary{Op: sql.OpNe, X: t.tags[name].expr, Y: literal("")}
				if found, err = t.hasSeries(ctx, combine(sql.OpAnd, where, hasTag)); err != nil {
					return err
				}
			}
			if found {
				r.addRow(s, name)
			}
		}
		return nil
	})
}

func (r *runner) showTagValues(ctx context.Context, q *ql.ShowTagValuesStatement) (Result, error) {
	var named []string
	var pattern *ql.RegexLiteral
	switch e := q.TagKeyExpr.(type) {
	case *ql.StringLiteral:
		named = []string{e.Val}
	case *ql.ListLiteral:
		named = e.Vals
	case *ql.RegexLiteral:
		pattern = e
	}

	negated := q.Op == ql.NEQ || q.Op == ql.NEQREGEX
	l := listing{q.Database, q.Sources, q.Condition, q.SortFields, q.Offset, q.Limit, []string{"key", "value"}, nil}
	return r.list(ctx, l, func(s *Series, t *table, where sql.Expr) error {
		for _, name := range union(named, slices.Collect(maps.Keys(t.tags))) {
			selected := slices.Contains(named, name)
			if pattern != nil {
				selected = matches(ctx, pattern, name)
			}
			if selected == negated || t.tag(name).expr == nil {
				continue
			}

			sets, err := t.tagSets(ctx, where, t.tag(name))
			if err != nil {
				return err
			}
			for _, value := range union(sets...) {
				if value != "" {
					r.addRow(s, name, value)
				}
			}
		}
		return nil
	})
}

// The escapes of the line protocol.
var (
	measurementEscapes = strings.NewReplacer(",", `\,`, " ", `\ `)
	tagEscapes         = strings.NewReplacer(",", `\,`, " ", `\ `, "=", `\=`)
)

func (r *runner) showSeries(ctx context.Context, q *ql.ShowSeriesStatement) (Result, error) {
	l := listing{q.Database, q.Sources, q.Condition, q.SortFields, q.Offset, q.Limit, []string{"key"}, &Series{}}
	return r.list(ctx, l, func(s *Series, t *table, where sql.Expr) error {
		names := slices.Sorted(maps.Keys(t.tags))
		var tags []key
		for _, name := range names {
			tags = append(tags, t.tags[name])
		}
		sets, err := t.tagSets(ctx, where, tags...)
		for i, values := range sets {
			pairs := alloc.Make[string](r.memory, 2*len(values))[:0]
			for j, value := range values {
				if value != "" {
					pairs = append(pairs, names[j], value)
				}
			}
			sets[i] = pairs
		}
		slices.SortFunc(sets, slices.Compare)
		for _, pairs := range sets {
			parts := []string{measurementEscapes.Replace(t.name)}
			for pair := range slices.Chunk(pairs, 2) {
				parts = append(parts, tagEscapes.Replace(pair[0])+"="+tagEscapes.Replace(pair[1]))
			}
			r.addRow(s, strings.Join(parts, ","))
		}
		return err
	})
}
