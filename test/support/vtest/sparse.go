package vtest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// SensorFields returns the columns of a super table with a timestamp, a text and a field for each sensor.
func SensorFields(sensors int) []col.Column {
	columns := []col.Column{{Name: "_ts", Type: col.TypeTimestamp}, {Name: "Quality", Type: col.TypeVarchar, Length: 16}}
	for i := range sensors {
		columns = append(columns, col.Column{Name: fmt.Sprintf("pump%d_flow", i), Type: col.TypeDouble})
	}
	return columns
}

// SparseTable generates random statements for a child table whose rows name few of many columns, and
// models the result.
type SparseTable struct {
	rng     *rand.Rand
	columns []col.Column // the live ones, without the timestamp
	added   int          // columns so far
	rows    map[int64]map[string]col.Value
}

// NewSparseTable returns a model that starts with the given number of columns.
func NewSparseTable(rng *rand.Rand, columns int) *SparseTable {
	m := &SparseTable{rng: rng, rows: map[int64]map[string]col.Value{}}
	for range columns {
		m.addColumn()
	}
	return m
}

func (m *SparseTable) addColumn() col.Column {
	c := []col.Column{{Type: col.TypeInt}, {Type: col.TypeDouble}, {Type: col.TypeVarchar, Length: 8}}[m.added%3]
	c.Name = fmt.Sprint("c", m.added)
	m.added++
	m.columns = append(m.columns, c)
	return c
}

// Create returns the statement that creates the super table.
func (m *SparseTable) Create() op.Op {
	columns := append([]col.Column{{Name: "ts", Type: col.TypeTimestamp}}, m.columns...)
	return op.CreateStable{Name: "sparse", Columns: columns, Tags: []col.Column{IntColumn("id")}}
}

// Change returns the next statement, and applies it to the model.
func (m *SparseTable) Change() op.Op {
	first := Now.UnixMilli() + m.rng.Int64N(400)
	switch n := m.rng.IntN(100); {
	case len(m.rows) == 0 || n >= 9:
		return m.insert(first)
	case n >= 7:
		return m.convert()
	case n < 3:
		return AddColumn("sparse", true, m.addColumn())
	case n < 4:
		i := m.rng.IntN(len(m.columns))
		drop := sql.Alteration{Action: sql.AlterDrop, Column: m.columns[i]}
		m.columns = slices.Delete(m.columns, i, i+1)
		return op.Alter{Name: "sparse", Stable: true, Alteration: drop}
	}
	span := block.Range{From: first, To: first + 20}
	maps.DeleteFunc(m.rows, func(ts int64, _ map[string]col.Value) bool { return ts >= span.From && ts < span.To })
	return op.Delete{Table: "s1", Range: span}
}

// convert turns the first integer column into DOUBLE, or adds a column if there is none.
func (m *SparseTable) convert() op.Op {
	i := slices.IndexFunc(m.columns, func(c col.Column) bool { return c.Type.Integer() })
	if i < 0 {
		return AddColumn("sparse", true, m.addColumn())
	}
	alter := ToDouble("sparse", m.columns[i].Name)
	m.columns[i] = alter.Column
	for _, row := range m.rows {
		ConvertValue(row, alter.Column.Name)
	}
	return alter
}

// ConvertValue turns the integer in a column of a model's row into DOUBLE.
func ConvertValue(row map[string]col.Value, column string) {
	if v := row[column]; v.Type.Integer() {
		row[column] = col.Value{Type: col.TypeDouble, Float: float64(v.Int)}
	}
}

func (m *SparseTable) insert(first int64) op.Op {
	width := 1 + m.rng.IntN(3)
	order := m.rng.Perm([]int{width, 6, len(m.columns)}[m.rng.IntN(3)]) // some lists are frequent
	if m.rng.IntN(20) == 0 {
		width = len(order)
	}
	var columns []col.Column
	for _, i := range order[:width] {
		columns = append(columns, m.columns[i])
	}
	rows := col.NewRows(columns, 0)
	for i := range []int64{1, 1, 3, 70}[m.rng.IntN(4)] {
		ts := first + 2*i
		rows.Timestamps = append(rows.Timestamps, ts)
		if m.rows[ts] == nil {
			m.rows[ts] = map[string]col.Value{}
		}
		for j, c := range columns {
			var v col.Value
			if n := m.rng.Int64N(10); n > 0 {
				v = col.Value{Type: c.Type, Int: n, Float: float64(n) / 4, Text: fmt.Sprint(n)}
			}
			rows.Columns[j].AppendValue(v)
			m.rows[ts][c.Name] = rows.Columns[j].Value(int(i))
		}
	}
	return op.Insert{Tables: []op.TableRows{{Table: "s1", Rows: rows, Using: &op.Using{Stable: "sparse", Tags: Ints(1)}}}}
}

// Check compares the model with scans of one, some and all columns of v.
func (m *SparseTable) Check(t testing.TB, v Replica) {
	t.Helper()
	for _, width := range []int{1, 7, len(m.columns)} {
		req := ScanRequest{Table: "s1", Descending: m.rng.IntN(2) == 0}
		for _, i := range m.rng.Perm(len(m.columns))[:width] {
			req.Columns = append(req.Columns, m.columns[i].Name)
		}
		var times []int64
		Must(t, ScanRows(t, v, req, func(_ *catalog.Table, rows *col.Rows) error {
			times = append(times, rows.Timestamps...)
			for row, ts := range rows.Timestamps {
				for j, name := range req.Columns {
					if got, want := rows.Columns[j].Value(row), m.rows[ts][name]; got != want {
						return fmt.Errorf("%s at %d is %v, want %v", name, ts, got, want)
					}
				}
			}
			return nil
		}))
		if req.Descending {
			slices.Reverse(times)
		}
		if want := slices.Sorted(maps.Keys(m.rows)); !slices.Equal(times, want) {
			t.Fatalf("got the timestamps %v, want %v", times, want)
		}
	}
}
