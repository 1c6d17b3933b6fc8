package promapi

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file maps a super table to metrics and labels, and matchers to queries. It does no I/O.

const tableLabel = "tbname"

var tableName = column("tbname")

// hashedName matches the names that the ingest protocols derive from a table's tags. Other tables may
// have equal tags, so their series also get tableLabel.
var hashedName = regexp.MustCompile(`^t_[0-9a-f]{32}$`)

// table is a super table.
type table struct {
	name        string
	time        sql.Expr
	tags        []col.Column
	labelNames  []string // by tag
	metrics     []metric
	remoteWrite bool

	// For the target of a rollup (summary.go):
	isSummary  bool
	nameSuffix string        // added to the name label of remote write
	window     time.Duration // zero until it is known
}

// metric is a numeric column.
type metric struct {
	name    string     // empty for remote write, which stores the name as a label
	columns []sql.Expr // the column, which for remote write is followed by bits

	// In the target of a rollup:
	isFurther bool     // it is a further result of a field, such as flow__max
	reading   sql.Expr // a column with one of the raw values of each window, or nil
}

// lastSample returns an aggregate that is NULL unless m has a sample. It ends a scan at the newest one.
func (m metric) lastSample() sql.Expr {
	if len(m.columns) == 1 {
		return &sql.Call{Name: "last", Args: m.columns}
	}
	return &sql.Call{Name: "last", Args: []sql.Expr{&sql.Call{Name: "coalesce", Args: m.columns}}}
}

// setName adds the name of m to the labels of a table.
func (m metric) setName(b *labels.Builder) {
	if m.name != "" {
		b.Set(model.MetricNameLabel, m.name)
	}
}

func column(name string) sql.Expr { return &sql.Ref{Name: name} }

func textLiteral(s string) sql.Expr {
	return &sql.Literal{Value: col.Value{Type: col.TypeVarchar, Text: s}}
}

func intLiteral(n int64) sql.Expr {
	return &sql.Literal{Value: col.Value{Type: col.TypeBigInt, Int: n}}
}

// join combines operands with an operator. It returns nil if there are none.
func join(op sql.Op, operands []sql.Expr) sql.Expr {
	if len(operands) == 0 {
		return nil
	}
	joined := operands[0]
	for _, e := range operands[1:] {
		joined = &sql.Binary{Op: op, X: joined, Y: e}
	}
	return joined
}

func newTable(name string, schema route.Schema) *table {
	t := &table{name: name, time: column(schema.Columns[0].Name), tags: schema.Tags, isSummary: fit.IsSummary(schema.Columns)}
	for _, tag := range schema.Tags {
		t.labelNames = append(t.labelNames, schemaless.LabelName(tag.Name, schema.Columns))
	}
	has := func(name string, typ col.Type) bool {
		return slices.ContainsFunc(schema.Columns, func(c col.Column) bool { return c.Name == name && c.Type == typ })
	}
	t.remoteWrite = !t.isSummary && schemaless.IsRemoteWriteName(name) && t.hasJSONTag() && has("v", col.TypeDouble)
	switch {
	case slices.ContainsFunc(slices.Concat(schema.Columns, schema.Tags), func(c col.Column) bool { return c.Name == tableLabel }):
		// SQL cannot select the names of its child tables, so it has no metrics.
	case t.isSummary:
		t.metrics = summaryMetrics(name, schema.Columns)
	case t.remoteWrite && has("bits", col.TypeUBigInt):
		t.metrics = []metric{{columns: []sql.Expr{column("v"), column("bits")}}}
	case t.remoteWrite: // as TDengine creates it
		t.metrics = []metric{{columns: []sql.Expr{column("v")}}}
	default:
		for _, c := range schema.Columns {
			if samples.IsValue(c.Type) {
				t.metrics = append(t.metrics, metric{name: name + "_" + c.Name, columns: []sql.Expr{column(c.Name)}})
			}
		}
	}
	return t
}

func (t *table) hasJSONTag() bool { return len(t.tags) == 1 && t.tags[0].Type == col.TypeJSON }

// Matchers beyond these limits are not translated to SQL.
const (
	maxConditions     = 8
	maxAlternatives   = 16
	maxConditionBytes = 32 << 10
)

// selectWhere returns a query of t with the conjunction of the conditions.
func (t *table) selectWhere(items, conditions []sql.Expr) *sql.Select {
	q := &sql.Select{From: &sql.Source{Table: sql.TableName{Name: t.name}}, Where: join(sql.OpAnd, conditions)}
	for _, e := range items {
		q.Items = append(q.Items, sql.Item{Expr: e})
	}
	return q
}

// selectChildren returns a query for the names and tags of the child tables that may match.
func (t *table) selectChildren(matchers []matcher) *sql.Select {
	items := []sql.Expr{tableName}
	for _, tag := range t.tags {
		items = append(items, column(tag.Name))
	}
	var conditions []sql.Expr
	for _, m := range matchers {
		if c := t.condition(m); c != nil && len(c.String()) <= maxConditionBytes && len(conditions) < maxConditions {
			conditions = append(conditions, c)
		}
	}
	q := t.selectWhere(items, conditions)
	q.Tags = true
	return q
}

// condition returns a condition for the tag index that holds for all tables that match m, or nil.
func (t *table) condition(m matcher) sql.Expr {
	if m.Name == tableLabel && m.Type == labels.MatchEqual && hashedName.MatchString(m.Value) {
		return &sql.Binary{Op: sql.OpEq, X: tableName, Y: textLiteral(m.Value)}
	}

	values := m.acceptedValues()
	if len(values) > maxAlternatives {
		return nil
	}

	operand, typ := t.operand(m.Name)
	var alternatives []sql.Expr
	for _, v := range values {
		if m.Name == model.MetricNameLabel {
			v = strings.TrimSuffix(v, t.nameSuffix)
		}
		equals := &sql.Binary{Op: sql.OpEq, X: operand}
		switch n, err := strconv.ParseInt(v, 10, 64); {
		case v == "": // matches a missing label
			return nil
		case typ.Integer() && err == nil:
			equals.Y = intLiteral(n)
		case typ == col.TypeVarchar, typ == col.TypeNChar,
			typ == col.TypeJSON && (t.remoteWrite || !json.Valid([]byte(v))): // "1" may be stored as a number
			equals.Y = textLiteral(v)
		default:
			return nil
		}
		alternatives = append(alternatives, equals)
	}
	return join(sql.OpOr, alternatives) // IN does not take JSON
}

// operand returns the SQL expression for a label and its type, or TypeNull if there is none.
func (t *table) operand(label string) (sql.Expr, col.Type) {
	switch i := slices.Index(t.labelNames, label); {
	case !t.remoteWrite && label == model.MetricNameLabel:
	case !t.remoteWrite && label == tableLabel:
		return tableName, col.TypeVarchar
	case t.hasJSONTag():
		return &sql.Binary{Op: sql.OpKey, X: column(t.tags[0].Name), Y: textLiteral(label)}, col.TypeJSON
	case i >= 0:
		return column(t.tags[i].Name), t.tags[i].Type
	}
	return nil, col.TypeNull
}

// tagHint returns a hint about the value of a label that omits no table yet, or nil if there can be none.
func (t *table) tagHint(label string) *route.TagHint {
	operand, _ := t.operand(label)
	switch ref, isTag := operand.(*sql.Ref); {
	case operand == nil, label == tableLabel, len(label) > route.MaxNameBytes:
		return nil
	case label == model.MetricNameLabel && t.nameSuffix != "":
		return nil
	case isTag:
		return &route.TagHint{Tag: ref.Name}
	}
	return &route.TagHint{Tag: t.tags[0].Name, Key: label}
}

// prefixHint returns a hint that omits tables by the literal start of a pattern, or nil.
func (t *table) prefixHint(matchers []matcher) *route.TagHint {
	for _, m := range matchers {
		if m.Type != labels.MatchRegexp || m.pattern.prefix == "" {
			continue
		}
		if h := t.tagHint(m.Name); h != nil {
			h.Prefix = printable.Truncate(m.pattern.prefix, route.MaxNameBytes)
			return h
		}
	}
	return nil
}

// setLabels resets b to the labels of a row of selectChildren. NULL and empty tags are omitted.
func (t *table) setLabels(b *labels.Builder, columns []col.Values, row int) {
	b.Reset(labels.EmptyLabels())
	for i, label := range t.labelNames {
		switch v := columns[i+1].Value(row); {
		case v.IsNull():
		case v.Type == col.TypeJSON:
			decodeMembers(b, v.Text)
		case v.Type.Binary():
			b.Set(label, fmt.Sprintf(`\x%x`, v.Text))
		case v.Type.Storage() == col.StoreBytes:
			b.Set(label, v.Text)
		default:
			b.Set(label, v.SQL())
		}
	}
	if t.nameSuffix != "" {
		b.Set(model.MetricNameLabel, b.Get(model.MetricNameLabel)+t.nameSuffix)
	}
	if name := columns[0].Bytes(row); !t.remoteWrite && !hashedName.Match(name) {
		b.Set(tableLabel, string(name))
	}
}

// decodeMembers sets a label for each member of a JSON object.
func decodeMembers(b *labels.Builder, object string) {
	var buffer [16]sql.Member
	for _, m := range sql.AppendMembers(buffer[:0], object) {
		value, isText := sql.JSONText(m.Raw)
		if !isText && m.Raw != "null" {
			value = m.Raw
		}
		b.Set(m.Name, value)
	}
}
