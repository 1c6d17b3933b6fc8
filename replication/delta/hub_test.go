package delta_test

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This is invariant H2 of docs/internals/pipes.md.
func TestHubKeepsWhatASiteRemoves(t *testing.T) {
	always, next := block.Range{}.OrAllTime(), vtest.Pump(2, 2, 2)
	const oneRow, bothRows = "[n v] [x=1 y=2] [p 1 1 1]", "[n v] [x=1 y=2] [p 1 1 1 p 2 2 2]"
	for name, c := range map[string]struct {
		atSite []op.Op
		want   string
	}{
		"DELETE":                    {[]op.Op{op.Delete{Table: "p", Range: always}, next}, bothRows},
		"DELETE from a super table": {[]op.Op{op.Delete{Table: "st", Stable: true, Range: always}, next}, bothRows},
		"DROP TABLE":                {[]op.Op{op.Trash{Name: "p"}, next}, bothRows},
		"DROP STABLE":               {[]op.Op{op.Trash{Name: "st", Stable: true}, vtest.CreatePumps, next}, bothRows},
		"DROP COLUMN":               {[]op.Op{vtest.AlterPumps(sql.AlterDrop, false, "v")}, oneRow},
		"DROP TAG":                  {[]op.Op{vtest.AlterPumps(sql.AlterDrop, true, "x")}, oneRow},
		"RENAME COLUMN":             {[]op.Op{vtest.RenamePumps("v", "w")}, "[n v w] [x=1 y=2] [p 1 1 1 NULL]"},
		"a correction applies":      {[]op.Op{vtest.Pump(1, 5, 5)}, "[n v] [x=1 y=2] [p 1 5 5]"},
	} {
		t.Run(name, func(t *testing.T) {
			site, hub := replica.NewSites(t, vnode.Config{})
			site.NoRemovals = true
			for _, statement := range append([]op.Op{vtest.CreatePumps, vtest.Pump(1, 1, 1)}, c.atSite...) {
				site.Exec(statement)
				site.Must(site.Ship(hub))
			}
			if got := hub.Text(); got != c.want {
				t.Errorf("the hub has %s, want %s", got, c.want)
			}
		})
	}
}
