package vnode

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// randomStatement returns a statement about st, its child p or the plain table d. It may be refused.
func (s *site) randomStatement(rng *rand.Rand) op.Op {
	now := s.Clock.UnixMilli()
	grace, value := catalog.Grace{Dropped: now, Until: now + 1}, float64(rng.IntN(100))
	name := []string{"st", "p", "d"}[rng.IntN(3)]
	switch kind := rng.IntN(12); {
	case kind < 3 && name == "d":
		return insertInto("d", float64(kind), value, value)
	case kind < 3:
		return pump(float64(kind), value, value, 3, value, value)
	case kind == 3:
		return op.Delete{Table: name, Stable: name == "st", Range: millis(rng.IntN(2), 2+rng.IntN(2)), Grace: grace}
	case kind == 4:
		return op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(int64(value))}
	case kind == 5:
		return op.SetTTL{Table: name, Days: uint32(value)}
	case kind == 6:
		action := []sql.AlterAction{sql.AlterAdd, sql.AlterDrop}[rng.IntN(2)]
		return op.Alter{Name: name, Stable: name == "st", Alteration: sql.Alteration{Action: action, Column: intColumn("n")}}
	case kind < 9:
		return op.Trash{Name: name, Stable: name == "st", Grace: grace}
	case kind == 9 && name == "d":
		return createSensor("d")
	case kind == 9 || len(s.Trashed()) == 0:
		return createPumps
	}
	dropped := s.Trashed()[rng.IntN(len(s.Trashed()))]
	return op.Undrop{Name: dropped.Name, Dropped: dropped.Dropped}
}

// state formats all that must be equal in two clusters.
func (s *site) state() string {
	text := fmt.Sprint(s.Text(), len(s.Stables()), s.Summary())
	for _, t := range s.Tables() {
		text += fmt.Sprint(" ", t.Name, " TTL ", t.TTL.Days)
	}
	return text
}

// Two clusters run random statements and ship at random moments. In the end they have the same tables and
// rows. Package delta tests which statement wins.
func TestSitesConvergeAfterRandomStatements(t *testing.T) {
	for seed := range sample.Size[uint64](500, 100) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			a, b := newSites(t)
			a.run(createPumps, pump(1, 1, 1), createSensor("d"))
			a.must(exchange(a, b))
			for range 14 {
				if rng.IntN(2) == 0 {
					a, b = b, a
				}
				*a.Clock = a.Clock.Add(time.Second)
				cmd := op.Date{HLCTime: hlc.At(*a.Clock), Piped: true}.Wrap(a.randomStatement(rng))
				_, err := a.Write(t.Context(), op.Statement{Op: cmd})
				t.Logf("cluster %d: %+v: %v", a.Cluster, cmd, err)
				if rng.IntN(3) == 0 {
					t.Logf("shipped: %v", a.ship(b))
				}
			}
			if a.must(exchange(a, b)); a.state() != b.state() {
				t.Errorf("got\n%s and\n%s", a.state(), b.state())
			}
		})
	}
}

// A cluster that has purged a table gets it back through another one's UNDROP, but not the columns that it had dropped.
func TestUndropAfterPurgeKeepsColumnDropped(t *testing.T) {
	for _, name := range []string{"d", "st"} {
		a, b := newSites(t)
		a.run(createPumps, createSensor("d"))
		a.must(exchange(a, b))
		stable := name == "st"
		a.run(op.Alter{Name: name, Stable: stable, Alteration: sql.Alteration{Action: sql.AlterDrop, Column: intColumn("n")}}, op.Trash{Name: name, Stable: stable})
		b.run(op.Trash{Name: name, Stable: stable, Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Undrop{Name: name, Dropped: 1})
		a.must(exchange(a, b))
		for _, s := range []*site{a, b} {
			if _, schema := s.current.Load().Catalog().Targets(name); schema == nil || len(schema.Live()) != 1 {
				t.Errorf("%s in cluster %d: got %+v, want one column", name, s.Cluster, schema)
			}
		}
	}
}

func TestKindsOfTableConflict(t *testing.T) {
	plain, stable := createSensor("p"), op.CreateStable{Name: "p", Columns: createPumps.Columns, Tags: createPumps.Tags}
	for _, c := range []struct {
		source, sink op.Op
		want         string
	}{
		{plain, pump(), "p is a plain table at the source and a child of st at the sink"},
		{plain, stable, "p is a plain table at the source and a super table at the sink"},
		{stable, plain, "p is a super table at the source and a plain table at the sink"},
	} {
		a, b := newSites(t)
		a.run(c.source)
		b.run(createPumps, c.sink)
		if err := a.ship(b); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}
