package promapi

import (
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file maps a super table to metrics and labels, and matchers to SQL. It does no I/O.

const tableLabel = "tbname"

// hashedName matches the names that the ingest protocols derive from a table's tags. Other tables may
// have equal tags, so their series also get tableLabel.
var hashedName = regexp.MustCompile(`^t_[0-9a-f]{32}$`)

// table is a super table.
type table struct {
	sqlName, sqlTime string
	tags             []sql.Column
	labelNames       []string // by tag
	metrics          []metric
	remoteWrite      bool
}

// metric is a numeric column.
type metric struct {
	name       string   // empty for remote write, which stores the name as a label
	sqlColumns []string // the column, which for remote write is followed by bits
}

// lastSample returns an aggregate that is NULL unless m has a sample. It ends a scan at the newest one.
func (m metric) lastSample() string {
	if len(m.sqlColumns) == 1 {
		return "LAST(" + m.sqlColumns[0] + ")"
	}
	return "LAST(COALESCE(" + strings.Join(m.sqlColumns, ", ") + "))"
}

// withName returns the labels in b with the name of m.
func (m metric) withName(b *labels.Builder) labels.Labels {
	if m.name != "" {
		b.Set(model.MetricNameLabel, m.name)
	}
	return b.Labels()
}

func quote(column string) string { return (&sql.Ref{Name: column}).String() }

func literal(text string) string { return sql.Value{Type: sql.TypeVarchar, Text: text}.SQL() }

func newTable(name string, schema route.Schema) *table {
	t := &table{sqlName: sql.TableName{Name: name}.String(), sqlTime: quote(schema.Columns[0].Name), tags: schema.Tags}
	for _, tag := range schema.Tags {
		t.labelNames = append(t.labelNames, schemaless.LabelName(tag.Name, schema.Columns))
	}
	has := func(name string, typ sql.Type) bool {
		return slices.ContainsFunc(schema.Columns, func(c sql.Column) bool { return c.Name == name && c.Type == typ })
	}
	t.remoteWrite = schemaless.IsRemoteWriteName(name) && t.hasJSONTag() && has("v", sql.TypeDouble)
	switch {
	case slices.ContainsFunc(slices.Concat(schema.Columns, schema.Tags), func(c sql.Column) bool { return c.Name == tableLabel }):
		// SQL cannot select the names of its child tables, so it has no metrics.
	case t.remoteWrite && has("bits", sql.TypeUBigInt):
		t.metrics = []metric{{sqlColumns: []string{"v", "bits"}}}
	case t.remoteWrite: // as TDengine creates it
		t.metrics = []metric{{sqlColumns: []string{"v"}}}
	default:
		for _, c := range schema.Columns {
			if c.Type.Numeric() || c.Type == sql.TypeBool {
				t.metrics = append(t.metrics, metric{name + "_" + c.Name, []string{quote(c.Name)}})
			}
		}
	}
	return t
}

func (t *table) hasJSONTag() bool { return len(t.tags) == 1 && t.tags[0].Type == sql.TypeJSON }

// Matchers beyond these limits are not translated to SQL.
const (
	maxConditions     = 8
	maxAlternatives   = 16
	maxConditionBytes = 32 << 10
)

// selectChildren returns a query for the names and tags of the child tables that may match.
func (t *table) selectChildren(matchers []matcher) string {
	items := []string{"tbname"}
	for _, tag := range t.tags {
		items = append(items, quote(tag.Name))
	}
	var conditions []string
	for _, m := range matchers {
		if c := t.condition(m); c != "" && len(c) <= maxConditionBytes && len(conditions) < maxConditions {
			conditions = append(conditions, c)
		}
	}
	statement := "SELECT TAGS " + strings.Join(items, ", ") + " FROM " + t.sqlName
	if len(conditions) == 0 {
		return statement
	}
	return statement + " WHERE " + strings.Join(conditions, " AND ")
}

// condition returns a condition for the tag index that holds for all tables that match m, or "".
func (t *table) condition(m matcher) string {
	if m.Name == tableLabel && m.Type == labels.MatchEqual && hashedName.MatchString(m.Value) {
		return "tbname = " + literal(m.Value)
	}
	operand, typ := t.operand(m.Name)
	var list []string
	for _, v := range m.acceptedValues() {
		switch n, err := strconv.ParseInt(v, 10, 64); {
		case v == "": // matches a missing label
			return ""
		case typ.Integer() && err == nil:
			list = append(list, strconv.FormatInt(n, 10))
		case typ == sql.TypeVarchar, typ == sql.TypeNChar,
			typ == sql.TypeJSON && (t.remoteWrite || !json.Valid([]byte(v))): // "1" may be stored as a number
			list = append(list, literal(v))
		default:
			return ""
		}
	}
	if len(list) == 0 || len(list) > maxAlternatives {
		return ""
	}
	return "(" + operand + " = " + strings.Join(list, " OR "+operand+" = ") + ")" // IN does not take JSON
}

// operand returns the SQL expression for a label and its type, or TypeNull if there is none.
func (t *table) operand(label string) (string, sql.Type) {
	switch i := slices.Index(t.labelNames, label); {
	case !t.remoteWrite && label == model.MetricNameLabel:
	case !t.remoteWrite && label == tableLabel:
		return "tbname", sql.TypeVarchar
	case t.hasJSONTag():
		return quote(t.tags[0].Name) + "->" + literal(label), sql.TypeJSON
	case i >= 0:
		return quote(t.tags[i].Name), t.tags[i].Type
	}
	return "", sql.TypeNull
}

// setLabels resets b to the labels of a row of selectChildren. NULL and empty tags are omitted.
func (t *table) setLabels(b *labels.Builder, columns []sql.Values, row int) {
	b.Reset(labels.EmptyLabels())
	for i, label := range t.labelNames {
		switch v := columns[i+1].Value(row); {
		case v.IsNull():
		case v.Type == sql.TypeJSON:
			decodeMembers(b, v.Text)
		case v.Type.Binary():
			b.Set(label, fmt.Sprintf(`\x%x`, v.Text))
		case v.Type.Storage() == sql.StoreBytes:
			b.Set(label, v.Text)
		default:
			b.Set(label, v.SQL())
		}
	}
	if name := columns[0].Bytes(row); !t.remoteWrite && !hashedName.Match(name) {
		b.Set(tableLabel, string(name))
	}
}

// decodeMembers sets a label for each member of a JSON object.
func decodeMembers(b *labels.Builder, object string) {
	var members map[string]json.RawMessage
	_ = json.Unmarshal([]byte(object), &members) // other JSON values have no members
	for name, raw := range members {
		var value string
		if json.Unmarshal(raw, &value) != nil {
			value = string(raw)
		}
		b.Set(name, value)
	}
}

// sampleValue returns the value in a row of a metric's sqlColumns, and false if it has none.
func sampleValue(columns []sql.Values, row int) (float64, bool) {
	switch v := columns[0].Value(row); {
	case v.IsNull() && len(columns) > 1:
		bits := columns[1].Value(row)
		return math.Float64frombits(uint64(bits.Int)), !bits.IsNull()
	case v.Type == sql.TypeUBigInt:
		return float64(uint64(v.Int)), true
	case v.Type.Storage() == sql.StoreInts:
		return float64(v.Int), true
	default:
		return v.Float, !v.IsNull()
	}
}
