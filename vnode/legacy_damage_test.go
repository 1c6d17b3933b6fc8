package vnode

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestOldVerdictOutlastsTheTakeover(t *testing.T) {
	c := oldCases(t)["stopped"]
	cfg := c.config(t)
	must(t, os.WriteFile(filepath.Join(firstState(cfg), "damaged"), []byte("000007.sst is bad\n"), 0o600))
	for range 2 {
		v := openAt(t, cfg, c.Checkpoint)
		if d := v.Damage(); !d.Old || !strings.Contains(d.What, "000007.sst is bad") {
			t.Errorf("got %+v, want what the older program has found", d)
		}
		if _, err := v.Patch([]byte{1, 0, 0}); !errors.Is(err, ErrDamaged) {
			t.Errorf("a patch: got %v, want ErrDamaged", err)
		}
		takeAll(t, v)
		must(t, v.Close())
	}
}

func TestOldManifestIsLost(t *testing.T) {
	cases := oldCases(t)
	for _, name := range []string{"stopped", "hole-1"} {
		c := cases[name]
		v := openAt(t, c.config(t), c.Checkpoint)
		applyEach(t, v, c.log[c.Checkpoint:])
		flushNow(t, v)
		must(t, errors.Join(v.Close(), os.Remove(filepath.Join(firstState(v.cfg), "MANIFEST"))))
		if _, err := Open(v.cfg, c.Checkpoint, nil, time.Now, slog.New(slog.DiscardHandler)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v, want ErrDamaged", name, err)
		}
	}
	begun := testConfig(t.TempDir())
	must(t, os.MkdirAll(firstState(begun), 0o700))
	for _, name := range []string{"LOCK", "MANIFEST-REWRITE"} {
		must(t, os.WriteFile(filepath.Join(firstState(begun), name), nil, 0o600))
	}
	openTest(t, begun, nil)
}

func TestDamagedOldPageIsToldOf(t *testing.T) {
	c := oldCases(t)["stopped"]
	for _, moves := range []bool{false, true} {
		cfg := c.config(t)
		cfg.WayBack = &testWayBack{closed: moves}
		v := openAt(t, cfg, c.Checkpoint)
		tables, err := filepath.Glob(filepath.Join(firstState(cfg), "*.sst"))
		must(t, err)
		for _, path := range tables {
			change(t, path, func(b []byte) []byte { clear(b); return b })
		}
		if moves {
			_, err = v.current.Load().takeStep(t.Context())
		} else {
			_, err = v.Digest(t.Context())
		}
		if d := v.Damage(); !errors.Is(err, ErrDamaged) || !d.Old || !strings.Contains(d.What, ".sst") {
			t.Errorf("met by a move: %v: got %v, %+v", moves, err, d)
		}
	}
}
