package node

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/vnode"
)

func TestWayBackAndItsAlarms(t *testing.T) {
	for name, c := range map[string]struct {
		vnode.Takeover
		disk   room
		closes bool
		code   alarm.Code
	}{
		"room and a short log": {vnode.Takeover{Pending: true, LogBytes: 1}, roomLow, false, ""},
		"nothing to gain":      {vnode.Takeover{}, roomFull, false, ""},
		"a long log":           {vnode.Takeover{LogBytes: wayBackBytes}, roomAmple, true, ""},
		"a tight disk":         {vnode.Takeover{Pending: true}, roomTight, true, alarm.OldStore},
		"damage":               {vnode.Takeover{Pending: true, Err: vnode.ErrDamaged}, roomNone, true, alarm.OldStore},
	} {
		closes, code := wayBackCost(c.Takeover, c.disk) != "", alarm.Code("")
		for _, f := range takeoverFindings("dnode 1", c.Takeover, !closes) {
			code = f.Code
		}
		if closes != c.closes || code != c.code {
			t.Errorf("%s: closes %v with alarm %q, want %v with %q", name, closes, code, c.closes, c.code)
		}
	}
}
