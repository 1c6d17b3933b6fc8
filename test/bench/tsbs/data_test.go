package tsbs

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

// Times are in milliseconds.
const (
	epoch  = 1735689600000 // 2025-01-01, the time of the first point
	second = 1000
	minute = 60 * second
	hour   = 60 * minute
	day    = 24 * hour
)

// A dataset is a super table whose child tables all have a row at each of a series of points in time.
type dataset struct {
	name, tablePrefix    string
	tags, fields         []column
	tables, points, step int
	tagValues            func(table int) []any
	value                func(table, point, field int) float64 // also defined beyond points
}

type column struct{ name, sqlType string }

func columns(sqlType, names string) (list []column) {
	for name := range strings.FieldsSeq(names) {
		list = append(list, column{name, sqlType})
	}
	return list
}

func (d *dataset) rows() int              { return d.tables * d.points }
func (d *dataset) time(point int) int     { return epoch + point*d.step }
func (d *dataset) end() int               { return d.time(d.points) }
func (d *dataset) table(table int) string { return d.tablePrefix + strconv.Itoa(table) }

// pointAt returns the first point at or after a time, or d.points if there is none.
func (d *dataset) pointAt(time int) int { return min(d.points, max(0, time-epoch+d.step-1)/d.step) }

// row returns the timestamp and the first fields of a row, as cells of package resultset.
func (d *dataset) row(table, point, fields int) []any {
	row := []any{float64(d.time(point))}
	for f := range fields {
		row = append(row, d.value(table, point, f))
	}
	return row
}

// noise returns a pseudo-random number in [0, n) that depends only on its arguments.
func noise(n, a, b int) int { return int(rand.NewPCG(uint64(a), uint64(b)).Uint64() % uint64(n)) }

// cpuData returns the cpu-only case of TSBS: ten tags, and up to ten percentages that follow random walks.
func cpuData(hosts, points, fields int) *dataset {
	r := rand.New(rand.NewPCG(1, 2))
	walks, values := make([]float64, hosts*fields), make([]uint8, hosts*fields*points)
	for i := range walks {
		walks[i] = 100 * r.Float64()
	}
	for i := range values {
		w := &walks[i%len(walks)]
		*w = min(100, max(0, *w+r.NormFloat64()))
		values[i] = uint8(*w)
	}
	return &dataset{
		name: "cpu", tablePrefix: "host_", tables: hosts, points: points, step: 10 * second,
		tags: columns("BINARY(30)", "hostname region datacenter rack os arch team service service_version service_environment"),
		fields: columns("BIGINT", `usage_user usage_system usage_idle usage_nice usage_iowait usage_irq
			usage_softirq usage_steal usage_guest usage_guest_nice`)[:fields],
		tagValues: cpuTags,
		value:     func(host, point, f int) float64 { return float64(values[(point%points*hosts+host)*fields+f]) },
	}
}

func cpuTags(host int) []any {
	r := rand.New(rand.NewPCG(uint64(host), 3))
	tag := func(prefix string, n int) string { return prefix + strconv.Itoa(r.IntN(n)) }
	region := tag("region-no-", 9)
	return []any{
		"host_" + strconv.Itoa(host), region, tag(region, 3), tag("", 100), tag("Linux-6.1.", 3),
		tag("a6", 2), tag("t-", 4), tag("", 20), tag("", 2), tag("stage-", 3),
	}
}

func join[T any](list []T, separator string, format func(T) string) string {
	texts := make([]string, len(list))
	for i, v := range list {
		texts[i] = format(v)
	}
	return strings.Join(texts, separator)
}

func sqlLiteral(v any) string {
	switch v := v.(type) {
	case nil:
		return "NULL"
	case string:
		return "'" + v + "'"
	}
	return fmt.Sprint(v)
}

// schema returns the statements that create the super table and its child tables.
func (d *dataset) schema() (stable string, children [][]byte) {
	const tablesPerStatement = 1000
	for first := 0; first < d.tables; first += tablesPerStatement {
		b := []byte("CREATE TABLE")
		for t := first; t < min(d.tables, first+tablesPerStatement); t++ {
			b = fmt.Appendf(b, " %s USING %s TAGS (%s)", d.table(t), d.name, join(d.tagValues(t), ",", sqlLiteral))
		}
		children = append(children, b)
	}
	define := func(c column) string { return c.name + " " + c.sqlType }
	return fmt.Sprintf("CREATE STABLE %s (ts TIMESTAMP, %s) TAGS (%s)", d.name, join(d.fields, ", ", define), join(d.tags, ", ", define)), children
}

// appendInsert appends an INSERT of the rows [from, to), which are numbered by point and then by
// table. It names each table once, as the TSBS loader does.
func (d *dataset) appendInsert(b []byte, from, to int) []byte {
	b = append(b, "INSERT INTO"...)
	for first := from; first < min(to, from+d.tables); first++ {
		b = append(b, " "+d.table(first%d.tables)+" VALUES "...)
		for row := first; row < to; row += d.tables {
			b = strconv.AppendInt(append(b, '('), int64(d.time(row/d.tables)), 10)
			for f := range d.fields {
				b = d.appendValue(append(b, ','), row, f, "")
			}
			b = append(b, ')')
		}
	}
	return b
}

// appendLines is like appendInsert, for the InfluxDB line protocol. All tags must be strings.
func (d *dataset) appendLines(b []byte, from, to int) []byte {
	for row := from; row < to; row++ {
		b = append(b, d.name...)
		for i, v := range d.tagValues(row % d.tables) {
			b = append(b, ","+d.tags[i].name+"="+v.(string)...)
		}
		separator := " "
		for f, field := range d.fields {
			b, separator = d.appendValue(append(b, separator+field.name+"="...), row, f, "i"), ","
		}
		b = fmt.Appendf(b, " %d\n", d.time(row/d.tables))
	}
	return b
}

func (d *dataset) appendValue(b []byte, row, field int, integerSuffix string) []byte {
	v := d.value(row%d.tables, row/d.tables, field)
	if d.fields[field].sqlType == "BIGINT" {
		return append(strconv.AppendInt(b, int64(v), 10), integerSuffix...)
	}
	return strconv.AppendFloat(b, v, 'f', -1, 64)
}
