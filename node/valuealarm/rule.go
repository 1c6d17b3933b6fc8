package valuealarm

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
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
	meta.Alarm
	timing
	reader      *reader
	when, until *expr.Expr
	fields      []int // the indexes of its fields in reader.inputs

	whenResults, untilResults *sql.Values // for the current batch; nil until sample needs them
	values                    []sql.Value // the buffer of sample
}

func invalid(format string, args ...any) error {
	return meta.Errorf(errcode.Invalid, "Invalid parameters: "+format, args...)
}

// compile compiles a, and adds the columns that it needs to r.inputs.
func (r *reader) compile(a meta.Alarm) (*rule, error) {
	q, err := a.Statement()
	if err != nil {
		return nil, err
	}
	u := &rule{Alarm: a, reader: r, timing: timing{delay: int64(q.For), silent: q.When == nil}}

	always := &sql.Literal{Value: sql.Bool(true)}
	if u.when, err = u.compileCondition(cmp.Or[sql.Expr](q.When, always)); err != nil {
		return nil, err
	}
	if len(u.fields) == 0 && !u.silent {
		return nil, invalid("WHEN %s reads no field of %s: compare a field, as in level > 90", sql.Brief(q.When), a.Table)
	}
	u.until, err = u.compileCondition(cmp.Or[sql.Expr](q.Until, always))
	return u, err
}

func (u *rule) compileCondition(e sql.Expr) (*expr.Expr, error) {
	r := u.reader
	env := &expr.Env{Time: sql.TimeContext{Zone: r.Zone}, Precision: r.precision, Memory: r.memory}
	x, err := env.Compile(e, u.resolve)
	if err != nil {
		return nil, err
	}
	if t := x.Column.Type; t != sql.TypeBool && !t.Numeric() {
		return nil, invalid("%s is no condition: compare it with a value", sql.Brief(e))
	}
	return env.CompileCondition(e, u.resolve)
}

// resolve implements expr.Scope. It refuses all that would make a replay of the same rows differ.
func (u *rule) resolve(e sql.Expr) (index int, _ sql.Column, _ error) {
	r := u.reader
	if call, ok := e.(*sql.Call); ok && slices.Contains([]string{"now", "today", "rand"}, call.Name) {
		return 0, sql.Column{}, invalid("an alarm cannot use %s: its condition reads only fields and tags; for time use FOR or SILENT", e)
	}
	ref, ok := e.(*sql.Ref)
	if !ok {
		return -1, sql.Column{}, nil
	}

	named := func(c sql.Column) bool { return c.Name == ref.Name }
	fields := r.schema.Columns[1:]
	in := input{tag: slices.IndexFunc(r.tags, named)}
	if field := slices.IndexFunc(fields, named); field >= 0 {
		in = input{Column: fields[field], tag: noTag}
	} else if in.tag >= 0 {
		in.Column = r.tags[in.tag]
	} else if ref.Name == "silent" {
		return 0, sql.Column{}, invalid("SILENT takes no condition and needs FOR, as in WHEN SILENT FOR 15m: it watches all series")
	} else {
		return 0, sql.Column{}, meta.Errorf(errcode.ColumnName, "Invalid column name: %s is no field or tag: see DESCRIBE %s", ref, u.Table)
	}

	index = addOnce(&r.inputs, in)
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
func (u *rule) endedBefore() int64 {
	if u.silent {
		return u.Created.UnixNano() - max(u.delay, int64(lateness))
	}
	return u.Created.Add(-endedAfter).UnixNano()
}

// sample returns a row of the current batch.
func (u *rule) sample(b *batch, row int) sample {
	if u.whenResults == nil {
		u.whenResults, u.untilResults = u.when.Eval(b.Batch), u.until.Eval(b.Batch)
	}

	u.values = u.values[:0]
	for _, i := range u.fields {
		u.values = append(u.values, b.Columns[i].Value(row))
	}
	return sample{at: b.times[row], when: isTrue(u.whenResults, row), until: isTrue(u.untilResults, row), values: u.values}
}

func isTrue(results *sql.Values, row int) bool {
	return results.Ints[row] != 0 && !results.Nulls.Get(row)
}

// reading describes the cause of an event, such as "running=true, flow=0.2".
func (u *rule) reading(cause sample) string {
	if cause.at == 0 {
		return "the series has no rows any more"
	}
	if u.silent {
		return "last row at " + u.reader.formatTime(cause.at)
	}

	var pairs []string
	for i, v := range cause.values {
		pairs = append(pairs, formatPair(u.reader.inputs[u.fields[i]].Name, v))
	}
	return strings.Join(pairs, ", ")
}

func formatPair(name string, v sql.Value) string {
	switch {
	case v.Type == sql.TypeFloat:
		return fmt.Sprint(name, "=", float32(v.Float))
	case v.Type == sql.TypeDouble:
		return fmt.Sprint(name, "=", v.Float)
	case v.Type.Storage() == sql.StoreBytes:
		return name + "=" + v.Text
	}
	return name + "=" + v.SQL()
}

// trend returns the link to the console's chart of a series around a time, without the host. The console's
// trends/view.js defines its parameters.
func (u *rule) trend(child string, at int64) string {
	var fields []string
	for _, i := range u.fields {
		fields = append(fields, u.reader.inputs[i].Name)
	}
	if u.silent {
		for _, c := range u.reader.schema.Columns[1:] {
			fields = append(fields, c.Name)
		}
	}

	t := time.Unix(0, at).UTC()
	return "#trends?" + url.Values{
		"db":         {u.Table.Database},
		"table":      {u.Table.Name},
		"field":      fields[:min(len(fields), maxTrendFields)],
		"tag.tbname": {child},
		"from":       {t.Add(-trendMargin).Format(time.RFC3339)},
		"to":         {t.Add(trendMargin).Format(time.RFC3339)},
	}.Encode()
}

// limitsOf returns the numbers with which a condition compares each column, for charts.
func limitsOf(condition sql.Expr) map[string][]float64 {
	limits := map[string][]float64{}
	note := func(column, bound sql.Expr) {
		ref, isColumn := column.(*sql.Ref)
		literal, isLiteral := bound.(*sql.Literal)
		if !isColumn || !isLiteral {
			return
		}
		if number, ok := expr.Number(literal.Value); ok {
			limits[ref.Name] = append(limits[ref.Name], number)
		}
	}

	sql.Walk(condition, func(e sql.Expr) bool {
		if x, ok := e.(*sql.Binary); ok && expr.IsComparison(x.Op) {
			note(x.X, x.Y)
			note(x.Y, x.X)
		}
		if x, ok := e.(*sql.Between); ok {
			note(x.X, x.Low)
			note(x.X, x.High)
		}
		return true
	})
	return limits
}
