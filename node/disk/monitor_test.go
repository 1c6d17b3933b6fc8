package disk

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
	now := SpaceAmple
	for _, step := range []struct {
		freeMiB uint64
		want    SpaceLevel
	}{
		{360, SpaceAmple}, {359, SpaceLow}, {240, SpaceLow}, {239, SpaceTight}, {144, SpaceTight}, {143, SpaceFull},
		{143 - 48, SpaceFull}, // the stores use their whole reserve; log entries are still accepted
		{63, SpaceNone}, {71, SpaceNone}, {72, SpaceFull}, {161, SpaceFull}, {162, SpaceTight}, {270, SpaceLow}, {405, SpaceAmple},
		{0, SpaceNone}, {1000, SpaceAmple},
	} {
		if now = m.level(step.freeMiB<<20, now); now != step.want {
			t.Fatalf("%d MiB free: got level %d, want %d", step.freeMiB, now, step.want)
		}
	}
}

// Each level change is reported once, regardless of its source. The alarm suggests only remedies
// that work at that level.
func TestDiskMonitor(t *testing.T) {
	var changes []SpaceLevel
	s := NewMonitor(t.TempDir(), 64<<20, func(r SpaceLevel) { changes = append(changes, r) }, slog.New(slog.DiscardHandler))
	const size = 1 << 40
	m := watermarksFor(size, s.segment, s.stores.Needed())
	fill := func(r SpaceLevel) func() { return func() { s.record(m.below[r]-1, size) } }
	for i, step := range []struct {
		change          func()
		code            alarm.Code
		delete, refuses bool
	}{
		{func() { s.record(0, 0) }, "", false, false},
		{fill(SpaceLow), alarm.DiskNearlyFull, true, false},
		{fill(SpaceFull), alarm.DiskFull, true, true},
		{func() { _ = s.AdmitSnapshotChunk() }, alarm.DiskFull, false, true},
		{fill(SpaceNone), alarm.DiskFull, false, false},
		{func() { s.SetWALFull(true) }, alarm.DiskFull, false, false},
		{func() { s.record(size, size) }, alarm.DiskFull, false, false},
		{func() { s.SetWALFull(false) }, "", false, false},
	} {
		step.change()
		f := append(s.Findings("dnode 1"), alarm.Finding{})[0]
		if f.Code != step.code || strings.Contains(f.Action, "DELETE") != step.delete || s.Pressure().RejectsRows != step.refuses {
			t.Errorf("step %d: got %+v and %+v, want %+v", i, f, s.Pressure(), step)
		}
	}
	if want := []SpaceLevel{SpaceLow, SpaceFull, SpaceNone, SpaceAmple}; !slices.Equal(changes, want) {
		t.Errorf("got changes %v, want %v", changes, want)
	}
}
