package backups

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// smallDays returns n days of one row each, from 1970-01-01 on.
func smallDays(n int) (days []backup.Day) {
	for i := range n {
		days = append(days, backup.Day{Number: int64(i), Rows: 1, Digest: backup.Digest{byte(i), byte(i >> 8)}})
	}
	return days
}

// writeDays writes the part of a vgroup and the parts of its days that are not known.
func writeDays(to *bytes.Buffer, s backup.Shard, days []backup.Day, known backup.DigestSet) {
	w, _ := backup.NewWriter(to, s)
	w.EndPart(days...)
	for _, d := range days {
		if known[d.Digest] {
			continue
		}
		table := backup.Table{Name: "t", Continued: true, Time: col.Column{Name: "ts", Type: col.TypeTimestamp, Length: 8}}
		table.Rows = col.NewRows([]col.Column{{Name: "n", Type: col.TypeInt, Length: 4}}, 0)
		table.HLCTimes, table.Origins = make([]hlc.Timestamp, d.Rows), make([]id.Cluster, d.Rows)
		for i := range int64(d.Rows) {
			table.Rows.Timestamps = append(table.Rows.Timestamps, d.Start().UnixMilli()+i)
			table.Rows.Columns[0].AppendNull()
		}
		w.BeginDay(d)
		w.Table(&table)
		w.EndPart()
	}
}

// saveDays takes a backup in which vgroup 1 has these days, and returns its day files.
func saveDays(t *testing.T, h *fakeHost, days []backup.Day, base string) (dir string, files map[string]os.FileInfo) {
	t.Helper()
	h.days.Store(&days)
	dir, files = t.TempDir(), map[string]os.FileInfo{}
	if err := errors.Join(saveWithBase(t, h.tool(t), nil, dir, base), h.tool(t).Verify(dir)); err != nil {
		t.Fatal(err)
	}
	names, _ := dayFiles(at(t, dir), 1)
	for _, name := range names {
		files[name], _ = os.Stat(filepath.Join(dir, name))
	}
	return dir, files
}

// readRows returns the number of rows and of frames with rows that a restore would send.
func readRows(t *testing.T, dir string) (rows, frames int, lacks []string) {
	t.Helper()
	in, err := New(nil, tempFile(t)).open(dir, Selection{})
	if err == nil {
		err = in.walk(func(f backup.Frame, _ backup.PartSummary) error {
			if f.Kind != backup.KindTables {
				return nil
			}
			tables, err := f.Tables(nil)
			for _, table := range tables {
				rows += table.Rows.Len()
			}
			frames++
			return err
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return rows, frames, in.missing
}

func TestSmallDaysShareFilesAndRequests(t *testing.T) {
	t.Parallel()
	dir, files := saveDays(t, newFakeHost(t), smallDays(1825), "")
	if rows, frames, _ := readRows(t, dir); len(files) != 4 || rows != 1825 || frames != 1 {
		t.Errorf("%d files, %d rows in %d frames; want 4 files, 1825 rows in 1 frame", len(files), rows, frames)
	}
}

func TestUnchangedDayFilesAreShared(t *testing.T) {
	t.Parallel()
	h, days := newFakeHost(t), smallDays(1100)
	days[1099].Rows = maxFileRows + 1
	base, before := saveDays(t, h, days, "")

	// The oldest day expires, and a small day grows so that its file is split.
	days = slices.Clone(days[1:])
	days[1030].Rows, days[1030].Digest[15] = maxFileRows, 1
	_, after := saveDays(t, h, days, base)
	maps.DeleteFunc(after, func(name string, f os.FileInfo) bool { return !os.SameFile(f, before[name]) })
	for _, want := range [][]backup.Day{days[511:1023], days[1098:]} {
		if name := dayFileName(1, want); after[name] == nil {
			t.Errorf("%s is not shared with the base, only %v", name, slices.Sorted(maps.Keys(after)))
		}
	}
	if known := h.known.Load(); known != 1100 {
		t.Errorf("the request listed %d known days, want 1100", known)
	}
}

func TestDamageCostsOneDayOfAFile(t *testing.T) {
	sample.SkipBulk(t)
	t.Parallel()
	h, days := newFakeHost(t), smallDays(minFileDays)
	dir, _ := saveDays(t, h, days, "")
	path := filepath.Join(dir, dayFileName(1, days))
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := range good {
		bad := slices.Clone(good)
		bad[at] ^= 1 << (at % 8)
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if rows, _, lacks := readRows(t, dir); rows < len(days)-1 || len(lacks) != 1 {
			t.Fatalf("byte %d is damaged: read %d of %d rows, reported %q", at, rows, len(days), lacks)
		}
	}
	saveDays(t, h, days, dir) // verifies that the damage is not inherited
	if known := h.known.Load(); known != minFileDays-1 {
		t.Errorf("the request listed %d known days, want all but one", known)
	}
}

// rot damages a file as a disk would, without changing its modification time.
func rot(t *testing.T, path string) {
	info, statErr := os.Stat(path)
	b, err := os.ReadFile(path)
	if err != nil || statErr != nil {
		t.Fatal(err, statErr)
	}
	b[len(b)-1] ^= 1
	if err := errors.Join(os.WriteFile(path, b, 0o600), os.Chtimes(path, time.Time{}, info.ModTime())); err != nil {
		t.Fatal(err)
	}
}

// saveRotten returns a backup of days in which the last one has rotted. If its file begins with day 1, its turn
// comes last.
func saveRotten(t *testing.T, h *fakeHost, days []backup.Day) (dir string) {
	dir, _ = saveDays(t, h, days, "")
	names, _ := dayFiles(at(t, dir), 1)
	rot(t, filepath.Join(dir, names[len(names)-1]))
	anHourAgo := time.Now().Add(-time.Hour) // file times are too coarse to order the steps of a test
	for _, name := range append(names, manifestName) {
		if err := os.Chtimes(filepath.Join(dir, name), time.Time{}, anHourAgo); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestSharedFilesAreVerifiedInRotation(t *testing.T) {
	t.Parallel()
	h, days := newFakeHost(t), smallDays(1 + minFileDays)[1:] // they share a file
	base := saveRotten(t, h, days)
	for generation := 1; generation < verifyGenerations; generation++ {
		dir, tool := t.TempDir(), h.tool(t)
		tool.verifySaved = true
		if err := saveWithBase(t, tool, nil, dir, base); err != nil {
			t.Fatal(err)
		}
		found := h.known.Load() == minFileDays-1
		if want := generation == verifyGenerations-1; found != want {
			t.Fatalf("backup %d: found the damage: %v, want %v", generation, found, want)
		}
		base = dir
	}
	if err := h.tool(t).Verify(base); err != nil {
		t.Error(err)
	}
}

func TestSealedBackupTrustsFilesOnlyBeyondItsBudget(t *testing.T) {
	t.Parallel()
	h := newFakeHost(t)
	dir, _ := saveDays(t, h, smallDays(4)[1:], "") // three files, whose turn has not come
	for used, want := range map[uint64]int{0: 0, verifyBudgetBytes - 1: 2, verifyBudgetBytes: 3} {
		tool, path := h.tool(t), at(t, dir)
		base, err := tool.openBase(t.Context(), path, []location{path}, 1)
		if err != nil {
			t.Fatal(err)
		}
		base.sums, tool.verifiedBytes = &backup.Sums{}, used
		x, err := tool.intactDays(t.Context(), path, base, 1)
		maps.DeleteFunc(x.days, func(_ backup.Day, d storedDay) bool { return !d.trusted })
		if err != nil || len(x.days) != want {
			t.Errorf("after %d bytes: got %v and %d trusted days, want %d", used, err, len(x.days), want)
		}
	}
}

func TestDamageThatWasFoundIsReplaced(t *testing.T) {
	t.Parallel()
	h, days := newFakeHost(t), smallDays(minFileDays)
	base := saveRotten(t, h, days[:2])
	if err := h.tool(t).Verify(base); err == nil {
		t.Fatal("the damage was not found")
	}
	saveDays(t, h, days[:2], base)
	saveDays(t, h, days, saveRotten(t, h, days[:2])) // it finds the damage when it joins the days in one file
}
