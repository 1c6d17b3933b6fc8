package vnode

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/golden"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// checkApart checks that values lie apart for all blocks that say so, and for no
// others. It returns how many do.
func checkApart(t testing.TB, v *Vnode) int {
	t.Helper()
	txn := v.current.Load().db.NewTransaction(false)
	defer txn.Discard()
	want := map[string]int{}
	err := walk(txn, []byte{keyBlock}, func(key, record []byte) error {
		s, err := parseStored(record)
		if s.apart > 0 {
			want[string(valuesKey(key, record))] = s.apart
		}
		return err
	})
	got := map[string]int{}
	err = errors.Join(err, walk(txn, []byte{keyValues}, func(key, values []byte) error {
		got[string(key)] = len(values)
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(got, want) {
		t.Fatalf("%d values lie apart, %d should", len(got), len(want))
	}
	return len(got)
}

// longRows is rows with texts that make their values lie apart.
func longRows(texts ...string) *sql.Rows {
	rows := sql.NewRows([]sql.Column{{Name: "s", Type: sql.TypeVarchar, Length: 4 * apartBytes}}, len(texts))
	for i, text := range texts {
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(i))
		rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeVarchar, Text: text})
	}
	return rows
}

// TestLongBlocks: blocks of one row and of several are read again, where one
// overwrites the other, and their values go with the table.
func TestLongBlocks(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, CreateTable{Name: "x", Columns: tableColumns(longRows().Columns[0].Column)})
	a, b := strings.Repeat("a", apartBytes), strings.Repeat("b", 2*apartBytes)
	for _, rows := range []*sql.Rows{longRows(a), longRows(b, a, b)} {
		write(t, v, Insert{Tables: []TableRows{{Table: "x", Rows: rows}}})
	}
	want := []string{"x 0 " + b, "x 1 " + a, "x 2 " + b}
	if got := scanText(t, v, ScanRequest{Table: "x"}); !slices.Equal(got, want) {
		t.Errorf("got %.20q, want %.20q", got, want)
	}
	if n := checkApart(t, v); n != 2 {
		t.Errorf("the values of %d blocks lie apart, want 2", n)
	}
	write(t, v, DropTable{Name: "x"})
	mergeAll(t, v)
	if n := checkApart(t, v); n != 0 {
		t.Errorf("the values of %d blocks are left of a dropped table", n)
	}
}

// TestWrittenAgain: of large blocks that are written again and again the store does
// not keep all that they ever were.
func TestWrittenAgain(t *testing.T) {
	texts := make([]string, smallRows)
	for i := range texts {
		texts[i] = fmt.Sprintf("text number %d", i)
	}
	for name, rows := range map[string]*sql.Rows{
		"a long row": longRows(strings.Repeat("a", apartBytes)),
		"many rows":  longRows(texts...),
	} {
		t.Run(name, func(t *testing.T) {
			v, _ := leader(t, testConfig(t.TempDir()))
			write(t, v, CreateTable{Name: "x", Columns: tableColumns(longRows().Columns[0].Column)})
			const times = 4 * mergeAfter
			for range times {
				write(t, v, Insert{Tables: []TableRows{{Table: "x", Rows: rows}}})
				if err := v.current.Load().compactor.work(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if n := checkApart(t, v); n == 0 || n > times/2 {
				t.Errorf("%d of %d blocks are left", n, times)
			}
		})
	}
}

// TestLongestRow: a row that just fits into a block is read again when the rows that
// it overwrites were merged.
func TestLongestRow(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	blob := sql.Column{Name: "b", Type: sql.TypeBlob}
	write(t, v, CreateTable{Name: "x", Columns: tableColumns(blob)})
	put := func(size int) error {
		rows := sql.NewRows([]sql.Column{blob}, 1)
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli())
		rows.Columns[0].AppendValue(sql.Value{Type: sql.TypeBlob, Text: strings.Repeat("a", size)})
		_, err := v.Write(t.Context(), Statement{Op: Insert{Tables: []TableRows{{Table: "x", Rows: rows}}}})
		return err
	}
	for range mergeBlocks {
		if err := put(1); err != nil {
			t.Fatal(err)
		}
	}
	size := maxBlockBytes
	for err := put(size); err != nil; err = put(size) {
		if !errors.Is(err, ErrTooLarge) {
			t.Fatal(err)
		}
		size--
	}
	mergeAll(t, v)
	if got := scanText(t, v, ScanRequest{Table: "x"}); len(got) != 1 || len(got[0]) != len("x 0 ")+size {
		t.Errorf("got %.20q, want a row of %d bytes", got, size)
	}
}

// TestStoredGolden keeps the format of what the store has under the key of a block
// whose values lie apart.
func TestStoredGolden(t *testing.T) {
	s := stored{block: encode(sensorRows(40, 1_700_000_000_000, 3), nil)[:20], place: 0x0102030405060708, apart: 5000}
	golden.Promise(t, "apart.golden", s.append(nil))
	got, err := parseStored(s.append(nil))
	if err != nil || !bytes.Equal(got.block, s.block) || got.place != s.place || got.apart != s.apart {
		t.Errorf("got %+v, %v, want %+v", got, err, s)
	}
	for _, bad := range [][]byte{{apartVersion}, append([]byte{apartVersion}, make([]byte, 9)...)} {
		if _, err := parseStored(bad); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%x: got %v, want ErrCorrupt", bad, err)
		}
	}
}

// TestOldValuesComeFirst: what is written now has keys behind those of all old
// values, so that no merge of the store writes these again.
func TestOldValuesComeFirst(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, CreateTable{Name: "x", Columns: tableColumns(longRows().Columns[0].Column)})
	last := func() (last []byte) {
		txn := v.current.Load().db.NewTransaction(false)
		defer txn.Discard()
		if err := walk(txn, []byte{keyValues}, func(key, _ []byte) error {
			last = bytes.Clone(key)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		return last
	}
	var before []byte
	for i := range 10 {
		rows := longRows(strings.Repeat("a", apartBytes))
		rows.Timestamps[0] -= int64(i) // against the order of time
		write(t, v, Insert{Tables: []TableRows{{Table: "x", Rows: rows}}})
		now := last()
		if bytes.Compare(now, before) <= 0 {
			t.Fatalf("key %x is not behind %x", now, before)
		}
		before = now
	}
	for _, prefix := range []byte{keyApplied, keyObject, keyBlock, keyNote, keyCheckpoint, keyDedup, keySpan, keyDropped} {
		if prefix <= keyValues {
			t.Errorf("keys %q come before values", prefix)
		}
	}
}
