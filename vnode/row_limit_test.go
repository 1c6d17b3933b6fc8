package vnode

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A row that just fits into a block can be read after it was compacted with the rows that it
// overwrites.
func TestLongestRow(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	blob := blobColumn("b")
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(blob)})
	put := func(size int) error {
		rows := col.NewRows([]col.Column{blob}, 1)
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli())
		rows.Columns[0].AppendValue(col.Value{Type: col.TypeBlob, Text: strings.Repeat("a", size)})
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

// A row that partial writes have made larger than a block can still be read and dumped for a
// snapshot.
func TestRowLongerThanABlock(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	blobs := []col.Column{blobColumn("a"), blobColumn("b"), blobColumn("c")}
	write(t, v, op.CreateTable{Name: "x", Columns: tableColumns(blobs...)})
	for i, c := range blobs {
		rows := col.NewRows(blobs[i:i+1], 1)
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli())
		rows.Columns[0].AppendText(strings.Repeat(c.Name, block.MaxBytes-13))
		must(t, insertUnchecked(t, v, "x", rows))
	}
	want := mustDigest(t, v)
	if flushAndCompact(t, v); mustDigest(t, v) != want {
		t.Error("a flush has changed the row")
	}
	dump := v.current.Load().OpenAll().Dump()
	defer dump.Close()
	must(t, dump.Walk(t.Context(), nil, func(_, value []byte) error {
		if len(value) > block.MaxBytes+100 {
			t.Errorf("a block of %d bytes", len(value))
		}
		return nil
	}))
}

// The limit counts the stored texts of a row that an insert does not replace.
func TestRowLimitAddsUpWrites(t *testing.T) {
	const full, length = 8, catalog.MaxRowTextBytes / 8
	columns := make([]col.Column, full+1)
	for i := range columns {
		columns[i] = col.Column{Name: fmt.Sprint("c", i), Type: col.TypeVarchar, Length: length}
	}
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(columns...), Tags: createPumps.Tags})
	put := func(column, bytes int, at int64, want error) {
		t.Helper()
		in := pump()
		in.Tables[0].Rows = repeated(columns[column], col.Value{Text: strings.Repeat("x", bytes)}, 1, at, 1)
		if _, err := v.Write(t.Context(), op.Statement{Op: in}); !errors.Is(err, want) {
			t.Errorf("column %d at %d: got %v, want %v", column, at, err, want)
		}
	}
	for i := range full {
		put(i, length, 1, nil)
	}
	put(0, length, 1, nil)
	put(full, 1, 1, fault.ErrTooLarge)
	put(full, 1, 2, nil)
}
