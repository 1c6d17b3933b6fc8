package delta_test

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestConvertedColumnConverges(t *testing.T) {
	convert, drop := vtest.ToDouble("st", "n"), vtest.AlterPumps(sql.AlterDrop, false, "n")
	fraction := op.Insert{Tables: []op.TableRows{{Table: "p", Rows: vtest.Repeated(convert.Column, col.Value{Float: 0.5}, 1, 3, 1)}}}
	convertK := vtest.ToDouble("st", "k")
	addInt, addDouble := vtest.AlterPumps(sql.AlterAdd, false, "k"), vtest.AddColumn("st", true, convertK.Column)
	for name, c := range map[string]struct {
		atA, atB, laterAtA []op.Op
		want               string
	}{
		"integers in the log":  {atA: []op.Op{vtest.Pump(2, 2, 2), convert, fraction}, want: "[n v] [x=1 y=2] [p 1 7 1 p 2 2 2 p 3 0.5 NULL]"},
		"integers at the peer": {atA: []op.Op{vtest.Pump(2, 2, 2)}, atB: []op.Op{convert, fraction}, want: "[n v] [x=1 y=2] [p 1 7 1 p 2 2 2 p 3 0.5 NULL]"},
		"on both sides":        {atA: []op.Op{convert}, atB: []op.Op{convert}, want: "[n v] [x=1 y=2] [p 1 7 1]"},
		"then RENAME":          {atA: []op.Op{convert, vtest.RenamePumps("n", "m")}, want: "[m v] [x=1 y=2] [p 1 7 1]"},
		"then DROP":            {atA: []op.Op{convert, drop}, want: "[v] [x=1 y=2] [p 1 1]"},
		"concurrent RENAME":    {atA: []op.Op{convert}, atB: []op.Op{vtest.RenamePumps("n", "m")}, want: "[m v] [x=1 y=2] [p 1 7 1]"},
		"resolves a conflict":  {atA: []op.Op{addInt, convertK}, atB: []op.Op{addDouble}, want: "[k n v] [x=1 y=2] [p 1 NULL 7 1]"},
		"after the DROP of a conflicting column": {
			atA: []op.Op{addInt}, atB: []op.Op{addDouble, vtest.AlterPumps(sql.AlterDrop, false, "k")}, laterAtA: []op.Op{convertK},
			want: "[k n v] [x=1 y=2] [p 1 NULL 7 1]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := replica.NewSites(t, vnode.Config{})
			a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 7))
			a.Must(vtest.Exchange(a, b))
			a.Exec(c.atA...)
			b.Exec(c.atB...)
			a.Must(vtest.Exchange(a, b))
			a.Exec(c.laterAtA...)
			a.Must(vtest.Exchange(a, b))
			b.Restart()
			if a.Text() != c.want || b.Text() != c.want || a.Summary() != b.Summary() {
				t.Errorf("got %s and %s, want %s with equal checksums", a.Text(), b.Text(), c.want)
			}
		})
	}
}

func TestModifyWithoutConvertIsRefused(t *testing.T) {
	a, _ := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps)
	old := vtest.ToDouble("st", "n")
	old.Convert = false
	if _, err := a.Write(t.Context(), op.Statement{Op: old}); !errors.Is(err, fault.ErrNotWider) {
		t.Errorf("got %v, want %v", err, fault.ErrNotWider)
	}
}
