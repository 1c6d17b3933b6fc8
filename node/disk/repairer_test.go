package disk

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode"
)

func TestAdviceOnDamage(t *testing.T) {
	for want, c := range map[string]struct {
		vnode.Damage
		alone bool
	}{
		"being repaired": {vnode.Damage{}, false},
		"bring back":     {vnode.Damage{Ranges: 1}, false},
		"ACCEPT LOSS":    {vnode.Damage{Ranges: 1}, true},
	} {
		if _, next := explainDamage(c.Damage, "d", c.alone); !strings.Contains(next, want) {
			t.Errorf("%+v: got %q, want %q", c, next, want)
		}
	}
}
