package node

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// A disk of 1 GiB fills up and is then freed.
func TestSpaceLevels(t *testing.T) {
	m := watermarksFor(1<<30, 16<<20, 48<<20)
	now := spaceAmple
	for _, step := range []struct {
		freeMiB uint64
		want    spaceLevel
	}{
		{360, spaceAmple}, {359, spaceLow}, {240, spaceLow}, {239, spaceTight}, {144, spaceTight}, {143, spaceFull},
		{143 - 48, spaceFull}, // the stores use their whole reserve; log entries are still accepted
		{63, spaceNone}, {71, spaceNone}, {72, spaceFull}, {161, spaceFull}, {162, spaceTight}, {270, spaceLow}, {405, spaceAmple},
		{0, spaceNone}, {1000, spaceAmple},
	} {
		if now = m.level(step.freeMiB<<20, now); now != step.want {
			t.Fatalf("%d MiB free: got level %d, want %d", step.freeMiB, now, step.want)
		}
	}
}

// Each level change is reported once, regardless of its source. The alarm suggests only remedies
// that work at that level.
func TestDiskMonitor(t *testing.T) {
	var changes []spaceLevel
	s := newDiskMonitor(t.TempDir(), 64<<20, func(r spaceLevel) { changes = append(changes, r) }, slog.New(slog.DiscardHandler))
	const size = 1 << 40
	m := watermarksFor(size, s.segment, s.stores.Needed())
	fill := func(r spaceLevel) func() { return func() { s.record(m.below[r]-1, size) } }
	for i, step := range []struct {
		change          func()
		code            alarm.Code
		delete, refuses bool
	}{
		{func() { s.record(0, 0) }, "", false, false},
		{fill(spaceLow), alarm.DiskNearlyFull, true, false},
		{fill(spaceFull), alarm.DiskFull, true, true},
		{func() { _ = s.admitSnapshotChunk() }, alarm.DiskFull, false, true},
		{fill(spaceNone), alarm.DiskFull, false, false},
		{func() { s.setWALFull(true) }, alarm.DiskFull, false, false},
		{func() { s.record(size, size) }, alarm.DiskFull, false, false},
		{func() { s.setWALFull(false) }, "", false, false},
	} {
		step.change()
		f := append(s.findings("dnode 1"), alarm.Finding{})[0]
		if f.Code != step.code || strings.Contains(f.Action, "DELETE") != step.delete || s.report().RejectsRows != step.refuses {
			t.Errorf("step %d: got %+v and %+v, want %+v", i, f, s.report(), step)
		}
	}
	if want := []spaceLevel{spaceLow, spaceFull, spaceNone, spaceAmple}; !slices.Equal(changes, want) {
		t.Errorf("told %v, want %v", changes, want)
	}
}
