package valuealarm

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file compiles an alarm for the current schema of its table, and describes its events.

const (
	// endedAfter is how old the last row of a series must be for a new alarm to ignore the series. A sensor that
	// sends only changes may well be quiet for days.
	endedAfter = 7 * 24 * time.Hour
	// trendMargin is the time that a linked chart shows before and after an event.
	trendMargin    = time.Hour
	maxTrendFields = 4
)

// A rule is a compiled alarm. It belongs to one reader.
type rule struct {
	alarm        meta.Alarm
	localTimes   sql.Reading
	timing       timing
	reader       *reader
	watchedSince instant // rows that were stored before this time give only the present state; see times.go

	condition   sql.Expr // WHEN as it was written; nil for SILENT
	when, until *expr.Expr
	scope       *expr.Expr // the result of scopeOf, or nil
	inputs      []int      // the indexes of its fields and tags in reader.inputs
	fields      []int      // the same without the tags
	timed       int        // the index in reader.timed of the field that SILENT watches, or -1

	results results     // for the current batch; zero until sample needs them
	values  []col.Value // the buffer of sample
}

// results has the values of the expressions of a rule for a batch.
type results struct{ when, until, scope *col.Values }

func invalid(format string, args ...any) error {
	return meta.Errorf(errcode.Invalid, "Invalid parameters: "+format, args...)
}

// compile compiles a, and adds the columns that it needs to r.inputs.
func (r *reader) compile(a meta.Alarm) (*rule, error) {
	q, err := a.Statement()
	if err != nil {
		return nil, err
	}
	return r.compileStatement(a, q, sql.ReadAsStored)
}

// compileStatement is like compile, with q in place of the text of a.
func (r *reader) compileStatement(a meta.Alarm, q *sql.CreateAlarm, localTimes sql.Reading) (_ *rule, err error) {
	u := &rule{alarm: a, reader: r, condition: q.When, timed: -1, localTimes: localTimes}
	u.timing = timing{delay: q.For, silent: q.When == nil, appliesFrom: instantOf(a.Created)}
	if a.Replaced {
		u.timing.appliesFrom = storedAt(a)
	}
	u.watchedSince = u.timing.appliesFrom
	if a.Restored {
		u.watchedSince = storedAt(a)
	}

	always := &sql.Literal{Value: col.Bool(true)}
	when := cmp.Or[sql.Expr](q.When, always)
	if q.Field != "" {
		when = &sql.IsNull{X: &sql.Ref{Name: q.Field}, Not: true}
	}
	if u.when, err = u.compileCondition(when); err != nil {
		return nil, err
	}

	switch hasField := len(u.fields) > 0; {
	case q.Field != "" && hasField:
		u.timed = addOnce(&r.timed, u.fields[0])
	case q.Field != "":
		return nil, invalid("SILENT watches a field, but %s is a tag: see DESCRIBE %s", quoteName(q.Field), a.Table)
	case !hasField && !u.timing.silent:
		return nil, invalid("WHEN %s reads no field of %s: compare a field, as in level > 90", sql.Brief(q.When), a.Table)
	}

	if scope := scopeOf(q.When, r.table.schema); scope != nil {
		if u.scope, err = u.env().CompileCondition(scope, u.resolve); err != nil {
			return nil, err
		}
	}
	u.until, err = u.compileCondition(cmp.Or[sql.Expr](q.Until, always))
	return u, err
}

// scopeOf returns a condition on tags that a series must meet for condition to hold, or nil if any series may meet it.
func scopeOf(condition sql.Expr, schema route.Schema) sql.Expr {
	x, ok := condition.(*sql.Binary)
	if !ok || x.Op != sql.OpAnd && x.Op != sql.OpOr {
		if firstField(condition, schema) != "" {
			return nil
		}
		return condition
	}

	left, right := scopeOf(x.X, schema), scopeOf(x.Y, schema)
	switch {
	case left != nil && right != nil:
		return &sql.Binary{Op: x.Op, X: left, Y: right}
	case x.Op == sql.OpAnd:
		return cmp.Or(left, right)
	}
	return nil
}

func (u *rule) env() *expr.Env {
	r := u.reader
	return &expr.Env{Time: sql.TimeContext{Zone: r.service.Zone, Reading: u.localTimes}, Precision: r.table.precision, Memory: r.memory}
}

func (u *rule) compileCondition(e sql.Expr) (*expr.Expr, error) {
	env := u.env()
	x, err := env.Compile(e, u.resolve)
	if err != nil {
		return nil, err
	}
	if t := x.Column.Type; t != col.TypeBool && !t.Numeric() {
		return nil, invalid("%s is no condition: compare it with a value", sql.Brief(e))
	}
	return env.CompileCondition(e, u.resolve)
}

// resolve implements expr.Scope. It refuses all that would make a replay of the same rows differ.
func (u *rule) resolve(e sql.Expr) (index int, _ col.Column, _ error) {
	r := u.reader
	if call, ok := e.(*sql.Call); ok && slices.Contains([]string{"now", "today", "rand"}, call.Name) {
		return 0, col.Column{}, invalid("an alarm cannot use %s: its condition reads only fields and tags; for time use FOR or SILENT", e)
	}
	ref, ok := e.(*sql.Ref)
	if !ok {
		return -1, col.Column{}, nil
	}

	named := func(c col.Column) bool { return c.Name == ref.Name }
	fields := r.table.schema.Columns[1:]
	in := input{tag: slices.IndexFunc(r.tags, named)}
	if field := slices.IndexFunc(fields, named); field >= 0 {
		in = input{Column: fields[field], tag: noTag}
	} else if in.tag >= 0 {
		in.Column = r.tags[in.tag]
	} else if ref.Name == "silent" {
		return 0, col.Column{}, invalid("SILENT takes no condition and needs FOR, as in WHEN level SILENT FOR 15m: it watches all series")
	} else {
		return 0, col.Column{}, meta.Errorf(errcode.ColumnName, "Invalid column name: %s is no field or tag: see DESCRIBE %s",
			ref, u.alarm.Table)
	}

	index = addOnce(&r.inputs, in)
	addOnce(&u.inputs, index)
	if in.tag == noTag {
		addOnce(&u.fields, index)
	}
	return index, in.Column, nil
}

// addOnce appends x to a list unless it is there, and returns its index.
func addOnce[T comparable](list *[]T, x T) int {
	if !slices.Contains(*list, x) {
		*list = append(*list, x)
	}
	return slices.Index(*list, x)
}

// endedBefore returns the time up to which the last row of a series means that it had ended before the alarm began.
func (u *rule) endedBefore() instant {
	if u.timing.silent {
		return instantOf(u.alarm.Created).add(-max(u.timing.delay, window))
	}
	return instantOf(u.alarm.Created).add(-endedAfter)
}

// outlives reports whether the field that SILENT watches has ended before the alarm, while its series has a later row.
func (u *rule) outlives(valueAt, rowAt instant) bool {
	return u.timed >= 0 && valueAt != 0 && valueAt <= u.endedBefore() && u.endedBefore() < rowAt
}

// initialState returns the state of a series without events. It is not watched until it has a row that is recent enough.
func (u *rule) initialState() state { return state{retired, u.endedBefore()} }

// sample returns a row of the current batch, and whether the tags of its series rule the condition out. The condition
// is then unknown, because no value of the series has become good.
func (u *rule) sample(b *batch, row int) (_ sample, isOut bool) {
	if u.results.when == nil {
		u.results = results{when: u.when.Eval(b.Batch), until: u.until.Eval(b.Batch)}
		if u.scope != nil {
			u.results.scope = u.scope.Eval(b.Batch)
		}
	}

	u.values = u.values[:0]
	for _, i := range u.fields {
		u.values = append(u.values, b.Columns[i].Value(row))
	}
	s := sample{at: b.times[row], values: u.values}
	if u.timed >= 0 {
		s.at = b.valueTimes[row*len(u.reader.timed)+u.timed]
	}

	if u.scope != nil && truthAt(u.results.scope, row) != holds {
		return s, true
	}
	s.when, s.until = truthAt(u.results.when, row), truthAt(u.results.until, row)
	s.lacksInput = slices.ContainsFunc(u.inputs, func(i int) bool { return b.Columns[i].Nulls.Get(row) })
	return s, false
}

func truthAt(results *col.Values, row int) truth {
	switch {
	case results.Nulls.Get(row):
		return unknown
	case results.Ints[row] == 0:
		return fails
	}
	return holds
}

// reading describes the cause of an event, such as "running=true, flow=0.2".
func (u *rule) reading(cause sample) string {
	if cause.at == 0 {
		return "the series has no rows any more"
	}
	if cause.isReturn {
		return "no " + u.reader.inputs[u.fields[0]].Name + " since the series returned at " + u.reader.service.formatTime(cause.at)
	}
	if u.timing.silent && len(u.fields) > 0 {
		return "last " + u.reader.inputs[u.fields[0]].Name + " at " + u.reader.service.formatTime(cause.at)
	}
	if u.timing.silent {
		return "last row at " + u.reader.service.formatTime(cause.at)
	}

	var pairs []string
	for i, v := range cause.values {
		pairs = append(pairs, formatPair(u.reader.inputs[u.fields[i]].Name, v))
	}
	return strings.Join(pairs, ", ")
}

func formatPair(name string, v col.Value) string {
	switch {
	case v.Type == col.TypeFloat:
		return fmt.Sprint(name, "=", float32(v.Float))
	case v.Type == col.TypeDouble:
		return fmt.Sprint(name, "=", v.Float)
	case v.Type.Storage() == col.StoreBytes:
		return name + "=" + v.Text
	}
	return name + "=" + v.SQL()
}

// trend returns the link to the console's chart of a series around a time, without the host. The console's
// trends/view.js defines its parameters.
func (u *rule) trend(child string, at instant) string {
	var fields []string
	for _, i := range u.fields {
		fields = append(fields, u.reader.inputs[i].Name)
	}
	if len(fields) == 0 {
		for _, c := range u.reader.table.schema.Columns[1:] {
			fields = append(fields, c.Name)
		}
	}

	t := at.time().UTC()
	return "#trends?" + url.Values{
		"db":         {u.alarm.Table.Database},
		"table":      {u.alarm.Table.Name},
		"field":      fields[:min(len(fields), maxTrendFields)],
		"tag.tbname": {child},
		"from":       {t.Add(-trendMargin).Format(time.RFC3339)},
		"to":         {t.Add(trendMargin).Format(time.RFC3339)},
	}.Encode()
}
