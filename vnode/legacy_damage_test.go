package vnode

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
