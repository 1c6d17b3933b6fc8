package ingest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/golden"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func sampleInsert() *batch {
	rows := sql.NewRows([]sql.Column{{Name: "v", Type: sql.TypeDouble, Length: 8}, {Name: "s", Type: sql.TypeVarchar, Length: 10}}, 2)
	rows.Timestamps = append(rows.Timestamps, 1, 2)
	rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeDouble, Float: 1.5})
	rows.Columns[0].AppendNull()
	rows.Columns[1].AppendValue(sql.Value{Type: sql.TypeVarchar, Text: "x"})
	rows.Columns[1].AppendValue(sql.Value{Type: sql.TypeVarchar, Text: ""})
	return &batch{tables: []op.TableRows{
		{Table: "t", Rows: rows},
		{Table: "c", Rows: rows, Using: &op.Using{Stable: "st", Tags: []sql.Value{{Type: sql.TypeVarchar, Text: "roof"}, {}, {Type: sql.TypeBigInt, Int: 7}}}},
	}}
}

// FuzzInsert checks that a decoded INSERT can be encoded and decoded again.
func FuzzInsert(f *testing.F) {
	f.Add(encodeInsert(op.StatementID{Boot: 1, Seq: 2}, sampleInsert()))
	f.Fuzz(func(t *testing.T, body []byte) {
		stmtID, b, err := decodeInsert(body)
		if err != nil {
			return
		}
		again := encodeInsert(stmtID, b)
		if _, _, err := decodeInsert(again); err != nil {
			t.Fatalf("re-encoded insert does not decode: %v", err)
		}
	})
}

func TestForwardedInsertKeepsEverything(t *testing.T) {
	stmtID, got, err := decodeInsert(encodeInsert(op.StatementID{Boot: 1, Seq: 2}, sampleInsert()))
	if err != nil {
		t.Fatal(err)
	}
	if stmtID != (op.StatementID{Boot: 1, Seq: 2}) || len(got.tables) != 2 {
		t.Fatalf("got %v, %+v", stmtID, got)
	}
	c := got.tables[1]
	if c.Using == nil || c.Using.Stable != "st" || len(c.Using.Tags) != 3 || c.Using.Tags[0].Text != "roof" || !c.Using.Tags[1].IsNull() || c.Using.Tags[2].Int != 7 {
		t.Errorf("tags: got %+v", c.Using)
	}
	if c.To-c.From != 2 || c.Rows.Columns[0].Name != "v" || !c.Rows.Columns[0].Value(c.From+1).IsNull() || c.Rows.Columns[1].Value(c.From).Text != "x" {
		t.Errorf("rows: got %+v", c.Rows)
	}
}

// Hosts of two versions exchange messages during an upgrade, so the golden files must remain readable.
func TestWireFormatCompatibility(t *testing.T) {
	stmtID := op.StatementID{Boot: 1, Seq: 2}
	if got, b, err := decodeInsert(golden.CheckFormat(t, "insert.golden", encodeInsert(stmtID, sampleInsert()))); err != nil || got != stmtID || len(b.tables) != 2 {
		t.Errorf("insert decoded as %+v, %v", b, err)
	}
}
