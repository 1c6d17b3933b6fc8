package host

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

func TestOriginIsKnownBeforeTheViewHasIt(t *testing.T) {
	lost := &meta.View{Index: 90, Level: level.Newest} // the last View that the lost leader pushed
	recovered := &meta.View{Index: 80, Level: level.Newest, History: lost.NextHistory()}
	for name, learn := range map[string]func(*Host) bool{
		"the survivor": func(h *Host) bool {
			return errors.Join(h.record.BeginRecovery(record.Recovery{History: recovered.History}), h.record.EndRecovery(false)) == nil
		},
		"a host that joins": func(h *Host) bool { return h.persistHistory(recovered) },
	} {
		dir := t.TempDir()
		start := func() *Host {
			r, err := record.Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			h := &Host{record: r, log: slog.New(slog.DiscardHandler)}
			h.view.Store(lost)
			return h
		}
		if h := start(); !learn(h) || h.record.Close() != nil {
			t.Fatalf("%s can't write its record", name)
		}
		h := start()
		if got, want := h.Origin(), recovered.History.Origin; got != want || got == 0 || h.record.Close() != nil {
			t.Errorf("%s starts with origin %d, want %d", name, got, want)
		}
	}
	if !recovered.After(lost) || lost.After(recovered) {
		t.Error("the View of the lost history counts as newer")
	}
}
