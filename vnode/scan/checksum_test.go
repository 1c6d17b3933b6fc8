package scan_test

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestDigestCoversRowsAndDefinitions(t *testing.T) {
	digest := func(ops ...op.Op) [32]byte {
		v, _ := replica.Leader(t, vnode.Config{})
		vtest.Write(t, v, vtest.CreateSensor("t"))
		for _, cmd := range ops {
			vtest.Write(t, v, cmd)
		}
		return vtest.MustDigest(t, v).Sum
	}
	rows := func(triples ...float64) op.Op { return vtest.VersionedInsert(vtest.Numbers(triples...), time.Hour) }
	base := rows(1, 1, 1, 2, 2, 2)
	want := digest(base)
	if digest(rows(2, 2, 2), rows(1, 1, 1)) != want {
		t.Error("the digest depends on the layout of blocks")
	}
	for name, ops := range map[string][]op.Op{
		"a float":        {rows(1, 1, 1, 2, 3, 2)},
		"an integer":     {rows(1, 1, 1, 2, 2, 3)},
		"swapped values": {rows(1, 2, 2, 2, 1, 1)},
		"a timestamp":    {rows(1, 1, 1, 3, 2, 2)},
		"a version":      {vtest.VersionedInsert(vtest.Numbers(1, 1, 1, 2, 2, 2), time.Minute)},
		"an empty table": {base, vtest.CreateSensor("u")},
		"a column":       {base, op.Alter{Name: "t", Alteration: sql.Alteration{Action: sql.AlterAdd, Column: col.Column{Name: "z", Type: col.TypeInt}}}},
	} {
		if digest(ops...) == want {
			t.Errorf("the digest does not change with %s", name)
		}
	}
}
