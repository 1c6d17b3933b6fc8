package vnode

import (
	"errors"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestBlocksOfATableWithFewRows(t *testing.T) {
	mention := func(table string, times ...float64) op.TableRows {
		var triples []float64
		for i, ts := range times {
			triples = append(triples, ts, float64(i), 1)
		}
		return insertInto(table, triples...).Tables[0]
	}
	other := mention("other", 1)

	for name, c := range map[string]struct {
		mentions []op.TableRows
		blocks   int // of table a
		rows     int
	}{
		"at the limit":        {[]op.TableRows{mention("a", 1, 2, 3, 4), other}, 4, 4},
		"over the limit":      {[]op.TableRows{mention("a", 1, 2, 3, 4, 5), other}, 1, 5},
		"the only table":      {[]op.TableRows{mention("a", 1, 2)}, 1, 2},
		"two mentions":        {[]op.TableRows{mention("a", 1, 2), other, mention("a", 3)}, 3, 3},
		"out of order":        {[]op.TableRows{mention("a", 2, 1), other}, 1, 2},
		"one timestamp twice": {[]op.TableRows{mention("a", 1, 2), other, mention("a", 2)}, 1, 2},
	} {
		v, l := leader(t, testConfig(t.TempDir()))
		writeEach(t, v, createSensor("a"), createSensor("other"), op.Insert{Tables: c.mentions})
		logged, _, err := v.LoggedRows(l.Entries[len(l.Entries)-1].Data)
		must(t, err)

		blocks := len(slices.DeleteFunc(logged, func(r op.LoggedRows) bool { return r.Table != "a" }))
		if rows := len(scanText(t, v, scanRequest{Table: "a"})); blocks != c.blocks || rows != c.rows {
			t.Errorf("%s: got %d rows in %d blocks, want %d in %d", name, rows, blocks, c.rows, c.blocks)
		}
	}
}

func TestEachSingleRowIsChecked(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createSensor("a"), createSensor("b"))
	const tooNew = 1 << 60
	insert := op.Insert{Tables: slices.Concat(insertInto("b", 1, 1, 1).Tables, insertInto("a", 1, 1, 1, 2, 1, 1).Tables)}
	insert.Tables[1].Rows.Timestamps[1] = tooNew
	if _, err := v.Write(t.Context(), op.Statement{Op: insert}); !errors.Is(err, fault.ErrOutOfRange) {
		t.Errorf("got %v, want ErrOutOfRange", err)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "b"}))
}
