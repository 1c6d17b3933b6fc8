package ingest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func sampleInsert() *batch {
	rows := col.NewRows([]col.Column{{Name: "v", Type: col.TypeDouble, Length: 8}, {Name: "s", Type: col.TypeVarchar, Length: 10}}, 2)
	rows.Timestamps = append(rows.Timestamps, 1, 2)
	rows.Columns[0].AppendValue(col.Value{Type: col.TypeDouble, Float: 1.5})
	rows.Columns[0].AppendNull()
	rows.Columns[1].AppendValue(col.Value{Type: col.TypeVarchar, Text: "x"})
	rows.Columns[1].AppendValue(col.Value{Type: col.TypeVarchar, Text: ""})
	return &batch{tables: []op.TableRows{
		{Table: "t", Rows: rows},
		{Table: "c", Rows: rows, Using: &op.Using{Stable: "st", Tags: []col.Value{{Type: col.TypeVarchar, Text: "roof"}, {}, {Type: col.TypeBigInt, Int: 7}}}},
	}}
}

// FuzzInsert checks that a decoded INSERT can be encoded and decoded again, and that a vgroup
// either refuses it or can apply and read it.
func FuzzInsert(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	seed := sampleInsert()
	rows := seed.tables[0].Rows
	rows.Timestamps = []int64{vtest.Now.UnixMilli(), vtest.Now.UnixMilli() + 1}
	f.Add(encodeInsert(op.StatementID{Boot: 1, Seq: 2}, seed))
	columns := append([]col.Column{{Name: "ts", Type: col.TypeTimestamp}}, route.Declarations(rows.Columns)...)
	tags := []col.Column{{Name: "a", Type: col.TypeVarchar, Length: 4}, {Name: "b", Type: col.TypeInt}, {Name: "c", Type: col.TypeBigInt}}
	f.Fuzz(func(t *testing.T, body []byte) {
		stmtID, b, err := decodeInsert(body)
		if err != nil {
			return
		}
		again := encodeInsert(stmtID, b)
		if _, _, err := decodeInsert(again); err != nil {
			t.Fatalf("re-encoded insert does not decode: %v", err)
		}
		s, _ := replica.NewSites(t, vnode.Config{})
		s.Exec(op.CreateTable{Name: "t", Columns: columns}, op.CreateStable{Name: "st", Columns: columns, Tags: tags})
		if _, err := s.Write(t.Context(), op.Statement{ID: stmtID, Op: op.Insert{Tables: b.tables}}); err == nil {
			s.Text() // reads all tags and rows
		}
		s.Exec(op.Insert{Tables: seed.tables}) // the replica has not stopped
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

// wideInsert returns a batch with one row for each of n tables. Like the batch of one of two vgroups,
// it uses every second row of the statement.
func wideInsert(n int) *batch {
	rows, b := col.NewRows([]col.Column{{Name: "v", Type: col.TypeDouble, Length: 8}, {Name: "n", Type: col.TypeInt, Length: 4}, {Name: "s", Type: col.TypeVarchar, Length: 10}}, 2*n), &batch{}
	for i := range 2 * n {
		rows.Timestamps = append(rows.Timestamps, int64(i))
		rows.Columns[0].AppendValue(col.Value{Type: col.TypeDouble, Float: float64(i)})
		rows.Columns[1].AppendNull()
		rows.Columns[2].AppendValue(col.Value{Type: col.TypeVarchar, Text: fmt.Sprint(i)})
		if i%2 == 1 {
			b.tables = append(b.tables, op.TableRows{Table: fmt.Sprint("t", i), Rows: rows, From: i, To: i + 1})
		}
	}
	return b
}

func TestForwardedTablesKeepTheirRows(t *testing.T) {
	wide := wideInsert(100).tables
	want := slices.Concat(wide[:70], sampleInsert().tables, wide[70:])
	_, got, err := decodeInsert(encodeInsert(op.StatementID{}, &batch{tables: want}))
	if err != nil || len(got.tables) != len(want) {
		t.Fatalf("decoded %d tables, want %d: %v", len(got.tables), len(want), err)
	}
	describe := func(t op.TableRows) string {
		text := t.Table
		for row, to := t.Span(); row < to; row++ {
			for _, c := range t.Rows.Columns {
				text += fmt.Sprint(t.Rows.Timestamps[row], " ", sql.Declare(c.Column), " ", c.Value(row))
			}
		}
		return text
	}
	for i := range want {
		if got, want := describe(got.tables[i]), describe(want[i]); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func BenchmarkForwardWideInsert(b *testing.B) {
	in := wideInsert(1000)
	for b.Loop() {
		body := encodeInsert(op.StatementID{}, in)
		if _, _, err := decodeInsert(body); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(len(body)), "bytes")
	}
}
