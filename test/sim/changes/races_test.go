package changes

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file has scripted races between a write and a change of its table, which the seeded runs do not make.

func runScript(t *testing.T, script func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) { script(t, newWorld(t, 1)) })
}

// sendWithoutTurn starts a statement that is encoded, but takes no turn until the returned step runs.
func (w *world) sendWithoutTurn(cmd op.Op) (_ *writer, held string) {
	w.elect(w.leader)
	w.settle()
	wr := w.send(cmd)
	return wr, wr.name + " catches up"
}

func TestTableIsInTrashWhenWriteTakesItsTurn(t *testing.T) {
	runScript(t, func(t *testing.T, w *world) {
		w.mustWrite(vtest.CreateSensor("t"))
		w.mustWrite(vtest.InsertInto("t", 0, 1, 1))
		wr, held := w.sendWithoutTurn(vtest.InsertInto("t", 0, 2, 2))

		w.mustWrite(op.Trash{Name: "t", Grace: catalog.Grace{Dropped: 1}}, held)
		held = wr.name + " proceeds"
		w.settle(held)
		w.mustWrite(op.Undrop{Name: "t", Dropped: 1}, held)
		w.settle()

		w.collect()
		if !errors.Is(wr.errs[0], fault.ErrNoTable) && len(w.records) != 2 {
			t.Errorf("the write returned %v, and has the records %v", wr.errs[0], w.records)
		}
	})
}

func TestOtherKindOfTableGetsTheName(t *testing.T) {
	runScript(t, func(t *testing.T, w *world) {
		child := op.TableRows{
			Table: "p", Rows: vtest.Repeated(w.columns[0], col.Value{Int: 1}, 1, 0, 1), Using: &op.Using{Stable: "st", Tags: vtest.Ints(1)},
		}
		wr, held := w.sendWithoutTurn(op.Insert{Tables: []op.TableRows{child}})

		note := col.Column{Name: "note", Type: col.TypeBigInt, Length: 8}
		w.mustWrite(op.CreateTable{Name: "p", Columns: testrows.TableColumns(note)}, held)
		w.mustWrite(op.Insert{Tables: []op.TableRows{{Table: "p", Rows: vtest.Repeated(note, col.Value{Int: 7}, 1, 0, 1)}}}, held)
		w.settle()

		w.collect()
		if !errors.Is(wr.errs[0], fault.ErrSchemaChanged) || len(w.records) > 0 {
			t.Errorf("the write returned %v, and has the records %v", wr.errs[0], w.records)
		}
	})
}

func TestTableIsClonedAndAlteredDuringTurn(t *testing.T) {
	runScript(t, func(t *testing.T, w *world) {
		w.mustWrite(vtest.CreateSensor("t"))
		w.mustWrite(vtest.InsertInto("t", 0, 1, 1))
		w.mustWrite(vtest.InsertInto("t", 1, 1, 1))
		wr := w.send(vtest.InsertInto("t", 0, 2, 2))

		held := wr.name + " compares"
		w.mustWrite(op.SetTTL{Table: "t", Days: 1000}, held)
		w.mustWrite(vtest.AddColumn("t", false, vtest.IntColumn("added")), held)
		vtest.FlushAndCompact(t, w.leader) // the new block has the new schema
		w.settle()

		w.collect()
		if wr.errs[0] != nil || len(w.records) != 2 {
			t.Errorf("the write returned %v, and has the records %v", wr.errs[0], w.records)
		}
	})
}
