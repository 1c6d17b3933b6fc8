package vtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Numbers returns rows (ts, v DOUBLE, n INT) built from triples. ts is relative to Now.
func Numbers(triples ...float64) *col.Rows {
	r := col.NewRows(testrows.SensorColumns, len(triples)/3)
	for i := 0; i < len(triples); i += 3 {
		r.Timestamps = append(r.Timestamps, Now.UnixMilli()+int64(triples[i]))
		r.Columns[0].Floats = append(r.Columns[0].Floats, triples[i+1])
		r.Columns[1].Ints = append(r.Columns[1].Ints, int64(triples[i+2]))
	}
	return r
}

// OnlyColumn returns rows with only the given column.
func OnlyColumn(column int, rows *col.Rows) *col.Rows {
	return &col.Rows{Timestamps: rows.Timestamps, Columns: rows.Columns[column : column+1]}
}

// Repeated returns n rows with the same value in column c. They begin first milliseconds
// after Now, and are step milliseconds apart.
func Repeated(c col.Column, v col.Value, n int, first, step int64) *col.Rows {
	rows := col.NewRows([]col.Column{c}, n)
	v.Type = c.Type
	for i := range int64(n) {
		rows.Timestamps = append(rows.Timestamps, Now.UnixMilli()+first+i*step)
		rows.Columns[0].AppendValue(v)
	}
	return rows
}

// WidestColumns returns the columns of a table with sql.NarrowColumns columns.
func WidestColumns() []col.Column {
	columns := testrows.TableColumns()
	for len(columns) < sql.NarrowColumns {
		columns = append(columns, col.Column{Name: fmt.Sprint("c", len(columns)), Type: col.TypeBigInt, Length: 8})
	}
	return columns
}

// IntColumn returns a column of type INT.
func IntColumn(name string) col.Column { return col.Column{Name: name, Type: col.TypeInt} }

// Ints returns values of type INT.
func Ints(list ...int64) (values []col.Value) {
	for _, n := range list {
		values = append(values, col.Value{Type: col.TypeInt, Int: n})
	}
	return values
}

// CreateSensor creates a plain table for Numbers.
func CreateSensor(name string) op.Op {
	return op.CreateTable{Name: name, Columns: testrows.TableColumns(testrows.SensorColumns...)}
}

// InsertInto inserts Numbers into a table.
func InsertInto(table string, triples ...float64) op.Insert {
	return op.Insert{Tables: []op.TableRows{{Table: table, Rows: Numbers(triples...)}}}
}

// CreatePumps creates the super table st for Numbers, with the tags x and y.
var CreatePumps = op.CreateStable{Name: "st", Columns: testrows.TableColumns(testrows.SensorColumns...), Tags: []col.Column{IntColumn("x"), IntColumn("y")}}

// Pump returns an insert into the child table p, which it creates if necessary.
func Pump(triples ...float64) op.Insert {
	in := InsertInto("p", triples...)
	in.Tables[0].Using = &op.Using{Stable: "st", Tags: Ints(1, 2)}
	return in
}

// AlterPumps changes an INT column or tag of st.
func AlterPumps(action sql.AlterAction, tag bool, name string) op.Alter {
	return op.Alter{Name: "st", Stable: true, Alteration: sql.Alteration{Action: action, Tag: tag, Column: IntColumn(name)}}
}

// AddColumn adds a column to a table or super table.
func AddColumn(table string, stable bool, c col.Column) op.Alter {
	return op.Alter{Name: table, Stable: stable, Alteration: sql.Alteration{Action: sql.AlterAdd, Column: c}}
}

// ToDouble converts an integer column of a super table.
func ToDouble(stable, column string) op.Alter {
	return op.Alter{Name: stable, Stable: true, Convert: true, Alteration: sql.ConvertColumn(sql.TableName{}, column).Alteration}
}

// RenamePumps renames a column of st.
func RenamePumps(from, to string) op.Op {
	return op.Alter{Name: "st", Stable: true, Alteration: sql.Alteration{Action: sql.AlterRename, Column: col.Column{Name: from}, NewName: to}}
}

// VersionedInsert inserts rows into table t with a fixed version.
func VersionedInsert(rows *col.Rows, age time.Duration) op.Insert {
	return op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows, HLCTime: hlc.At(Now.Add(-age)), Origin: Cluster}}}
}

// CreateSensors creates the super table st for Numbers in v, and returns a USING clause for its children.
func CreateSensors(t testing.TB, v Replica) *op.Using {
	t.Helper()
	Write(t, v, op.CreateStable{Name: "st", Columns: testrows.TableColumns(testrows.SensorColumns...), Tags: []col.Column{IntColumn("x")}})
	return &op.Using{Stable: "st", Tags: []col.Value{{}}}
}

// DeleteUpTo adds a range tombstone with the given version to a table, as a split would.
func DeleteUpTo(t testing.TB, v Replica, table string, span block.Range, upTo block.Version) {
	batch := op.TombstoneBatch{FencingToken: op.FencingToken{Round: 1}, Tombstones: []op.ShippedTombstone{{Table: v.Table(table).ID, Range: span.OrAllTime(), UpTo: upTo}}}
	_, err := v.Propose(t.Context(), op.KindAdoptTombstones, batch.Append(nil))
	Must(t, err)
}
