package watermark

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

const group id.Group = 2

func open(dir string) *Table { return Open(dir, slog.New(slog.DiscardHandler)) }

func keepAll(id.Group) bool { return true }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect(t *testing.T, table *Table, applied id.Index, want hlc.Timestamp) {
	t.Helper()
	if got := table.CompleteUntil(group, applied); got != want {
		t.Errorf("a replica at index %d is complete until %d, want %d", applied, got, want)
	}
}

func TestIdleGroupAdvances(t *testing.T) {
	table := open(t.TempDir())
	table.Add(Mark{group, 5, 1}, 5)
	for now := range hlc.Timestamp(100) {
		table.Add(Mark{group, 7, 2 + now}, 7)
	}
	expect(t, table, 7, 101)
	expect(t, table, 6, 1) // it has restarted, and lost the last commit index
	expect(t, table, 4, 0)
}

func TestReplicaThatCatchesUp(t *testing.T) {
	table := open(t.TempDir())
	table.Add(Mark{group, 5, 1}, 5)
	for i := range 100 {
		table.Add(Mark{group, id.Index(1000 + i), hlc.Timestamp(50 + i)}, id.Index(5+i))
	}
	expect(t, table, 999, 1)
	expect(t, table, 1000, 50)

	// After tnode recover the log may be shorter, and never reach the pending mark.
	table.Add(Mark{group, 200, 300}, 200)
	expect(t, table, 200, 300)
}

func TestRestart(t *testing.T) {
	dir := t.TempDir()
	table := open(dir)
	table.Add(Mark{group, 5, 1}, 5)
	table.Add(Mark{group + 1, 5, 1}, 5)
	must(t, table.Save(keepAll))
	table.Add(Mark{group, 5, 2}, 5)
	must(t, table.Save(func(g id.Group) bool { return g == group }))
	expect(t, open(dir), 5, 2)

	image, err := os.ReadFile(filepath.Join(dir, fileName))
	must(t, err)
	golden.CheckFormat(t, "watermarks", image)

	// A power cut tears the file that is not synced.
	must(t, os.WriteFile(filepath.Join(dir, fileName), image[:len(image)-1], 0o600))
	expect(t, open(dir), 5, 1)
}

func FuzzOpen(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("\x02\x00\x00\x00indexes.and time"))
	f.Fuzz(func(t *testing.T, content []byte) {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, fileName), checkfile.Encode(magic, content), 0o600))
		table := open(dir)
		table.Add(Mark{group, 0, 9}, 0)
		expect(t, table, 0, 9)
	})
}
