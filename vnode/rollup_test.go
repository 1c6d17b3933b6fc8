package vnode

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// rollupSource is a replica with the child p of st, and a rollup of st that has computed everything.
type rollupSource struct {
	*testing.T
	*site
	source op.RollupSource
}

func newRollupSource(t *testing.T, interpolates bool) rollupSource {
	a := newSite(t, testCluster, new(testNow))
	r := rollupSource{t, a, op.RollupSource{ID: 1, Stable: "st", Interpolates: interpolates}}
	a.run(createPumps, pump(0, 1, 1), createSensor("plain"), op.SetKeep{Keep: time.Hour})
	r.step(op.RollupStep{Action: op.RollupRegister}, nil)
	r.step(op.RollupStep{Action: op.RollupFinish, Pass: r.step(op.RollupStep{Action: op.RollupBegin}, nil)}, nil)
	return r
}

// step proposes a step of the rollup, and returns its entry.
func (r rollupSource) step(s op.RollupStep, want error) id.Index {
	r.Helper()
	s.RollupSource = r.source
	if _, err := r.Propose(r.Context(), op.KindRollup, s.Append(nil)); !errors.Is(err, want) {
		r.Fatalf("%+v: got %v, want %v", s, err, want)
	}
	return r.Applied()
}

func (r rollupSource) state() apply.RollupState {
	return r.current.Load().Rollup(r.source.ID, r.source.Stable)
}

func TestChangesThatARollupMarks(t *testing.T) {
	nothing, tags, allTime := apply.Changed{}, apply.Changed{Tags: true}, block.Ranges{block.Range{}.OrAllTime()}
	everything := apply.Changed{Rows: allTime, Tags: true}
	rows := func(from, to int) apply.Changed { return apply.Changed{Rows: block.Ranges{millis(from, to)}} }
	grace := catalog.Grace{Dropped: 1, Until: 2}
	for name, c := range map[string]struct {
		ops          []op.Op
		want         apply.Changed
		interpolates bool
	}{
		"rows in a second":       {ops: []op.Op{pump(1000, 1, 1, 1999, 1, 1)}, want: rows(1000, 2000)},
		"rows around a second":   {ops: []op.Op{pump(1500, 1, 1), pump(2000, 1, 1), pump(999, 1, 1)}, want: rows(0, 3000)},
		"another table":          {ops: []op.Op{insertInto("plain", 1, 1, 1)}, want: nothing},
		"DELETE":                 {ops: []op.Op{op.Delete{Table: "p", Range: millis(3, 5)}}, want: rows(3, 5)},
		"DELETE with TWA":        {ops: []op.Op{op.Delete{Table: "p", Range: millis(3, 5)}}, want: apply.Changed{Rows: allTime}, interpolates: true},
		"DELETE without a start": {ops: []op.Op{op.Delete{Table: "p", Range: block.Range{From: math.MinInt64, To: 5}}}, want: nothing},
		"DELETE of nothing":      {ops: []op.Op{op.Delete{Table: "p", Range: millis(3, 3)}}, want: nothing, interpolates: true},
		"SET TAG":                {ops: []op.Op{op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(5)}}, want: tags},
		"DROP TAG":               {ops: []op.Op{alterPumps(sql.AlterDrop, true, "y")}, want: tags},
		"ADD COLUMN and TAG":     {ops: []op.Op{alterPumps(sql.AlterAdd, false, "w"), alterPumps(sql.AlterAdd, true, "z")}, want: nothing},
		"DROP COLUMN":            {ops: []op.Op{alterPumps(sql.AlterDrop, false, "n")}, want: everything},
		"RENAME COLUMN":          {ops: []op.Op{vtest.RenamePumps("n", "m")}, want: everything},
		"UNDROP":                 {ops: []op.Op{op.Trash{Name: "p", Grace: grace}, op.Undrop{Name: "p", Dropped: 1}}, want: everything},
		"the same KEEP with TWA": {ops: []op.Op{op.SetKeep{Keep: time.Hour}}, want: nothing, interpolates: true},
		"a longer KEEP with TWA": {ops: []op.Op{op.SetKeep{Keep: 2 * time.Hour}}, want: apply.Changed{Rows: allTime}, interpolates: true},
	} {
		r := newRollupSource(t, c.interpolates)
		r.run(c.ops...)
		if got := r.state().Marked; !slices.Equal(got.Rows, c.want.Rows) || got.Tags != c.want.Tags {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A change stays marked or taken until a pass that began after it has finished it.
func TestPassesOfARollup(t *testing.T) {
	r := newRollupSource(t, false)
	want := func(marked, taken block.Ranges, takenTags bool) {
		t.Helper()
		r.Restart()
		if got := r.state(); !slices.Equal(got.Marked.Rows, marked) || !slices.Equal(got.Taken.Rows, taken) || got.Taken.Tags != takenTags {
			t.Errorf("got %v marked and %v taken, want %v and %v", got.Marked, got.Taken, marked, taken)
		}
	}
	r.run(pump(0, 1, 1), op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(5)})
	failed := r.step(op.RollupStep{Action: op.RollupBegin}, nil)
	r.run(pump(1000, 1, 1))
	pass := r.step(op.RollupStep{Action: op.RollupBegin}, nil)
	r.run(pump(5000, 1, 1))
	r.step(op.RollupStep{Action: op.RollupFinish, Pass: failed}, fault.ErrFenced)
	want(block.Ranges{millis(5000, 6000)}, block.Ranges{millis(0, 2000)}, true)
	r.step(op.RollupStep{Action: op.RollupFinish, Pass: pass, Rest: block.Ranges{millis(0, 7)}}, nil)
	want(block.Ranges{millis(5000, 6000)}, block.Ranges{millis(0, 7)}, false)
	r.step(op.RollupStep{Action: op.RollupForget}, nil)
	r.step(op.RollupStep{Action: op.RollupBegin}, fault.ErrFenced)
	want(nil, nil, false)

	for _, r.source = range []op.RollupSource{{ID: 2, Stable: "a", Wildcard: true}, {ID: 2, Stable: "b", Wildcard: true}, {ID: 3, Stable: "a"}, {ID: 3, Stable: "b"}} {
		r.step(op.RollupStep{Action: op.RollupRegister}, nil)
	}
	if r.Restart(); len(r.current.Load().Rollups()) != 3 {
		t.Errorf("got %v, want two records of the wildcard and one of the other rollup", r.current.Load().Rollups())
	}
}
