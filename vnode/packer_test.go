package vnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// checkpoint flushes a replica and returns its checkpoint.
func checkpoint(v *Vnode) (id.Index, error) {
	if err := v.current.Load().store.Flush(context.Background()); err != nil {
		return 0, err
	}
	return v.Checkpoint(context.Background())
}

// longBytes is the size at which a block counts as large.
const longBytes = 4 << 10

// longRows returns one row for each text.
func longRows(texts ...string) *sql.Rows {
	rows := sql.NewRows([]sql.Column{{Name: "s", Type: sql.TypeVarchar, Length: 4 * longBytes}}, len(texts))
	for i, text := range texts {
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(i))
		rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeVarchar, Text: text})
	}
	return rows
}

// Large blocks of one row and of several rows are read correctly when one overwrites the other.
// They are removed when the table is dropped.
func TestLongBlocks(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(longRows().Columns[0].Column)})
	a, b := strings.Repeat("a", longBytes), strings.Repeat("b", 2*longBytes)
	for _, rows := range []*sql.Rows{longRows(a), longRows(b, a, b)} {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
	}
	want := []string{"x 0 " + b, "x 1 " + a, "x 2 " + b}
	if got := scanText(t, v, scanRequest{Table: "x"}); !slices.Equal(got, want) {
		t.Errorf("got %.20q, want %.20q", got, want)
	}
	if n := countBlocks(t, v); n != 1 {
		t.Errorf("got %d blocks, want 1", n)
	}
	write(t, v, op.Trash{Name: "x"})
	flushAndCompact(t, v)
	if n := countBlocks(t, v); n != 0 {
		t.Errorf("%d blocks are left of a dropped table", n)
	}
}

// The store does not keep every version of a large block that is overwritten repeatedly.
func TestOverwrittenBlocksAreCompacted(t *testing.T) {
	texts := make([]string, 512)
	for i := range texts {
		texts[i] = fmt.Sprintf("text number %d", i)
	}
	for name, rows := range map[string]*sql.Rows{
		"a long row": longRows(strings.Repeat("a", longBytes)),
		"many rows":  longRows(texts...),
	} {
		t.Run(name, func(t *testing.T) {
			v, _ := leader(t, testConfig(t.TempDir()))
			write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(longRows().Columns[0].Column)})
			const times = 32
			for range times {
				write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
				flushAndCompact(t, v)
			}
			if n := countBlocks(t, v); n == 0 || n > times/4 {
				t.Errorf("%d of %d blocks are left", n, times)
			}
		})
	}
}

// A row that just fits into a block can be read after it was compacted with the rows that it
// overwrites.
func TestLongestRow(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	blob := blobColumn("b")
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(blob)})
	put := func(size int) error {
		rows := sql.NewRows([]sql.Column{blob}, 1)
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli())
		rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeBlob, Text: strings.Repeat("a", size)})
		return insertUnchecked(t, v, "x", rows)
	}
	for range 8 {
		if err := put(1); err != nil {
			t.Fatal(err)
		}
	}
	size := block.MaxBytes
	for err := put(size); err != nil; err = put(size) {
		if !errors.Is(err, fault.ErrTooLarge) {
			t.Fatal(err)
		}
		size--
	}
	flushAndCompact(t, v)
	if got := scanText(t, v, scanRequest{Table: "x"}); len(got) != 1 || len(got[0]) != len("x 0 ")+size {
		t.Errorf("got %.20q, want a row of %d bytes", got, size)
	}
}
