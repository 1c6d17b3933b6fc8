package scan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// longBytes is the size at which a block counts as large.
const longBytes = 4 << 10

// longRows returns one row for each text.
func longRows(texts ...string) *col.Rows {
	rows := col.NewRows([]col.Column{{Name: "s", Type: col.TypeVarchar, Length: 4 * longBytes}}, len(texts))
	for i, text := range texts {
		rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+int64(i))
		rows.Columns[0].AppendValue(col.Value{Type: col.TypeVarchar, Text: text})
	}
	return rows
}

// Large blocks of one row and of several rows are read correctly when one overwrites the other.
// They are removed when the table is dropped.
func TestLongBlocks(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.Write(t, v, op.CreateTable{Name: "x", Columns: testrows.TableColumns(longRows().Columns[0].Column)})
	a, b := strings.Repeat("a", longBytes), strings.Repeat("b", 2*longBytes)
	for _, rows := range []*col.Rows{longRows(a), longRows(b, a, b)} {
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
	}
	want := []string{"x 0 " + b, "x 1 " + a, "x 2 " + b}
	if got := vtest.ScanText(t, v, vtest.ScanRequest{Table: "x"}); !slices.Equal(got, want) {
		t.Errorf("got %.20q, want %.20q", got, want)
	}
	if n := vtest.CountBlocks(t, v); n != 1 {
		t.Errorf("got %d blocks, want 1", n)
	}
	vtest.Write(t, v, op.Trash{Name: "x"})
	vtest.FlushAndCompact(t, v)
	if n := vtest.CountBlocks(t, v); n != 0 {
		t.Errorf("%d blocks are left of a dropped table", n)
	}
}

// The store does not keep every version of a large block that is overwritten repeatedly.
func TestOverwrittenBlocksAreCompacted(t *testing.T) {
	texts := make([]string, 512)
	for i := range texts {
		texts[i] = fmt.Sprintf("text number %d", i)
	}
	for name, rows := range map[string]*col.Rows{
		"a long row": longRows(strings.Repeat("a", longBytes)),
		"many rows":  longRows(texts...),
	} {
		t.Run(name, func(t *testing.T) {
			v, _ := replica.Leader(t, vnode.Config{})
			vtest.Write(t, v, op.CreateTable{Name: "x", Columns: testrows.TableColumns(longRows().Columns[0].Column)})
			const times = 32
			for range times {
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
				vtest.FlushAndCompact(t, v)
			}
			if n := vtest.CountBlocks(t, v); n == 0 || n > times/4 {
				t.Errorf("%d of %d blocks are left", n, times)
			}
		})
	}
}
