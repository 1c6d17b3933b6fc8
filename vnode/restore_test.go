package vnode

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func (s *site) rows() []string { return scanText(s.T, s.Vnode, scanRequest{Table: "p"}) }

// withNull sets some columns of the first row of an insert to NULL.
func withNull(in op.Insert, columns ...int) op.Insert {
	for _, j := range columns {
		in.Tables[0].Rows.Columns[j].Nulls.Set(0)
	}
	return in
}

// firstColumn removes all other columns from an insert.
func firstColumn(in op.Insert) op.Insert {
	in.Tables[0].Rows.Columns = in.Tables[0].Rows.Columns[:1]
	return in
}

// wantOnBoth exchanges all changes and checks that both sites have the given rows.
func wantOnBoth(t *testing.T, a, b *site, want string) {
	t.Helper()
	a.must(exchange(a, b))
	flushAndCompact(t, b.Vnode)
	if got := strings.Join(a.rows(), ", "); !strings.EqualFold(got, want) || a.Text() != b.Text() || a.Summary() != b.Summary() {
		t.Errorf("got %s, and %s on the other site; want %s", got, b.rows(), want)
	}
}

func TestRestoreFillsOnlyAbsentCells(t *testing.T) {
	all := op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}
	for name, c := range map[string]struct {
		live   []op.Op
		backup op.Insert
		want   string
	}{
		"live row":            {[]op.Op{pump(2, 7, 7)}, pump(1, 1, 1, 2, 2, 2, 3, 3, 3), "p 1 1 1, p 2 7 7, p 3 3 3"},
		"live NULL":           {[]op.Op{withNull(pump(1, 7, 7), 0)}, pump(1, 1, 1), "p 1 null 7"},
		"unwritten cell":      {[]op.Op{firstColumn(pump(1, 7, 7))}, pump(1, 1, 1), "p 1 7 1"},
		"deleted cell":        {[]op.Op{pump(1, 5, 5), all, firstColumn(pump(1, 7, 7))}, pump(1, 1, 1), "p 1 7 1"},
		"NULL in the backup":  {[]op.Op{pump(1, 7, 7)}, withNull(pump(1, 1, 1), 0), "p 1 7 7"},
		"row of NULLs":        {[]op.Op{pump(1, 7, 7), all}, withNull(pump(1, 1, 1), 0, 1), "p 1 null null"},
		"dropped table":       {[]op.Op{pump(1, 7, 7), op.Trash{Name: "p"}}, pump(1, 1, 1), "p 1 1 1"},
		"dropped super table": {[]op.Op{pump(1, 7, 7), op.Trash{Stable: true, Name: "st"}, createPumps}, pump(1, 1, 1), "p 1 1 1"},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newSites(t)
			a.run(createPumps)
			for _, cmd := range c.live {
				a.run(cmd)
				a.must(exchange(a, b))
			}
			restore(t, a.Vnode, c.backup)
			once := a.Summary()
			a.Restart()
			if restore(t, a.Vnode, c.backup); a.Summary() != once {
				t.Error("repeating the restore changed the rows")
			}
			wantOnBoth(t, a, b, c.want)
		})
	}
}

func TestRestoredNullKeepsUnshippedValue(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump())
	a.must(exchange(a, b))
	b.run(firstColumn(pump(1, 7, 7)))
	restore(t, a.Vnode, withNull(pump(1, 1, 1), 0))
	wantOnBoth(t, a, b, "p 1 7 1")
}

// beforeSecondWrite calls do once, before the second statement that the vnode prepares.
func beforeSecondWrite(v *Vnode, do func()) {
	calls := 0
	v.cfg.CheckWriteSpace = func() error {
		if calls++; calls == 2 {
			do()
		}
		return nil
	}
}

// The statements commit after the restore has read the table, and before it writes.
func TestRestoreLosesToConcurrentWrites(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps)
	a.must(exchange(a, b))
	third := pump(3, 3, 3).Tables[0].Rows.Timestamps[0]
	beforeSecondWrite(a.Vnode, func() {
		a.run(firstColumn(pump(1, 7, 7)), withNull(pump(2, 8, 8), 0), op.Delete{Table: "p", Range: block.Range{From: third, To: third + 1}})
		a.must(exchange(a, b))
	})
	restore(t, a.Vnode, pump(1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4))
	wantOnBoth(t, a, b, "p 1 7 1, p 2 null 8, p 4 4 4")
}

// BenchmarkRestore restores one block of rows into a new table.
func BenchmarkRestore(b *testing.B) {
	var values []float64
	for i := range block.TargetRows {
		values = append(values, float64(i), float64(i%97), float64(i))
	}
	a, _ := newSites(b)
	a.run(createPumps)
	in := pump(values...)
	for b.Loop() {
		restore(b, a.Vnode, in)
		a.run(op.Trash{Name: "p"})
	}
}

// A restored row keeps its saved version, unless a DELETE would hide that or it lies in the future.
func TestRestoreKeepsSavedVersions(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createPumps, pump(), op.Delete{Table: "p", Range: millis(2, 3)})
	old := block.Version{HLCTime: hlc.At(testNow.Add(-time.Hour)), Origin: 9}
	future := block.Version{HLCTime: hlc.At(testNow.Add(time.Hour)), Origin: 9}
	in, now := pump(1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4), testNow.UnixMilli()
	in.Tables[0].Saved = map[int64]block.Version{now + 1: old, now + 2: old, now + 3: future}
	restore(t, v, in)
	flushAndCompact(t, v)
	var kept []bool
	for _, line := range export(t, v, func() {}).Tables["p"] {
		kept = append(kept, strings.Contains(line, fmt.Sprint(old)) || strings.Contains(line, fmt.Sprint(future)))
	}
	if want := []bool{true, false, false, false}; !slices.Equal(kept, want) {
		t.Errorf("the rows have their saved versions: %v, want %v", kept, want)
	}
}
