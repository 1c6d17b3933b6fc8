package node

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// A disk of 1 GiB fills, and is freed again.
func TestRoom(t *testing.T) {
	m := marksOf(1<<30, 16<<20, 48<<20)
	now := roomAmple
	for _, step := range []struct {
		freeMiB uint64
		want    room
	}{
		{360, roomAmple}, {359, roomLow}, {240, roomLow}, {239, roomTight}, {144, roomTight}, {143, roomFull},
		{143 - 48, roomFull}, // the stores take all that they may, and entries go on
		{63, roomNone}, {71, roomNone}, {72, roomFull}, {161, roomFull}, {162, roomTight}, {270, roomLow}, {405, roomAmple},
		{0, roomNone}, {1000, roomAmple},
	} {
		if now = m.room(step.freeMiB<<20, now); now != step.want {
			t.Fatalf("%d MiB free: got room %d, want %d", step.freeMiB, now, step.want)
		}
	}
}

// Each change is told once, whoever found it, and the alarm advises only what works.
func TestSpace(t *testing.T) {
	var told []room
	s := newSpace(t.TempDir(), 64<<20, func(r room) { told = append(told, r) }, slog.New(slog.DiscardHandler))
	const size = 1 << 40
	m := marksOf(size, s.segment, s.stores.Needed())
	fill := func(r room) func() { return func() { s.look(m.below[r]-1, size) } }
	for i, step := range []struct {
		change          func()
		code            alarm.Code
		delete, refuses bool
	}{
		{func() { s.look(0, 0) }, "", false, false},
		{fill(roomLow), alarm.DiskNearlyFull, true, false},
		{fill(roomFull), alarm.DiskFull, true, true},
		{func() { _ = s.roomForCopy() }, alarm.DiskFull, false, true},
		{fill(roomNone), alarm.DiskFull, false, false},
		{func() { s.logFull(true) }, alarm.DiskFull, false, false},
		{func() { s.look(size, size) }, alarm.DiskFull, false, false},
		{func() { s.logFull(false) }, "", false, false},
	} {
		step.change()
		f := append(s.findings("dnode 1"), alarm.Finding{})[0]
		if f.Code != step.code || strings.Contains(f.Next, "DELETE") != step.delete || s.report().RefusesRows != step.refuses {
			t.Errorf("step %d: got %+v and %+v, want %+v", i, f, s.report(), step)
		}
	}
	if want := []room{roomLow, roomFull, roomNone, roomAmple}; !slices.Equal(told, want) {
		t.Errorf("told %v, want %v", told, want)
	}
}
