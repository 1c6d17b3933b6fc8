package vnode

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Rows that were laid out for an outdated schema are refused, unless the statement is a duplicate
// of one that was stored under that schema.
func TestSchemaHash(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "t", Columns: tableColumns(sensorColumns...)})
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	write(t, v, op.CreateChild{Name: "c", Using: op.Using{Stable: "st", Tags: []col.Value{{}}}})
	old, super := v.Table("t").Schema().Hash(), v.Stable("st").Schema().Hash()
	if child := v.Table("c").Schema().Hash(); old == super || child != super {
		t.Errorf("schema hashes of a table, a super table and its child: %d, %d, %d", old, super, child)
	}
	insert := op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: op.Insert{Tables: []op.TableRows{{Table: "t", Rows: numbers(1, 2, 3), SchemaHash: old}}}}
	if _, err := v.Write(t.Context(), insert); err != nil {
		t.Fatal(err)
	}
	write(t, v, addColumn("t", false, col.Column{Name: "more", Type: col.TypeInt}))
	if r, err := v.Write(t.Context(), insert); err != nil || r.Rows != 1 {
		t.Errorf("a repetition: got %+v, %v", r, err)
	}
	insert.ID.Seq++
	if _, err := v.Write(t.Context(), insert); !errors.Is(err, fault.ErrSchemaChanged) {
		t.Errorf("another statement: got %v, want %v", err, fault.ErrSchemaChanged)
	}
}

// A pipe alters several tables at one log position. Hosts reuse a cached schema for
// every table with the same schema hash, so the hashes must still differ.
func TestTablesAlteredTogetherHaveDistinctHashes(t *testing.T) {
	a, b := newSites(t)
	a.run(
		op.CreateTable{Name: "p1", Columns: tableColumns(intColumn("volts"), intColumn("amps"))},
		op.CreateTable{Name: "p2", Columns: tableColumns(intColumn("amps"), intColumn("volts"))},
	)
	a.must(exchange(a, b))
	add := sql.Alteration{Action: sql.AlterAdd, Column: intColumn("x")}
	a.run(op.Alter{Name: "p1", Alteration: add}, op.Alter{Name: "p2", Alteration: add})
	a.must(a.ship(b))
	p1, p2 := b.Table("p1").Schema(), b.Table("p2").Schema()
	if len(p1.Live()) != 3 || len(p2.Live()) != 3 {
		t.Fatalf("the new column did not arrive: %v, %v", p1.Live(), p2.Live())
	}
	if p1.Hash() == p2.Hash() {
		t.Errorf("%v and %v both have schema hash %d", p1.Live(), p2.Live(), p1.Hash())
	}
}
