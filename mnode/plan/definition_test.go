package plan

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// testVgroup holds the tables of a vgroup and the definitions that it has applied.
type testVgroup struct {
	tables map[string]string // "plain" or "super", by table name
	done   map[uint64]*meta.Error
	floor  uint64
	slow   bool // never completes its final pass while sealed
}

func (w *testCluster) vgroup(n id.Group) *testVgroup {
	if w.vgroups[n] == nil {
		w.vgroups[n] = &testVgroup{tables: map[string]string{}, done: map[uint64]*meta.Error{}}
	}
	return w.vgroups[n]
}

func (w *testCluster) tables(n id.Group) map[string]string { return w.vgroup(n).tables }

// applyDefinition applies a definition as a vgroup would.
func (w *testCluster) applyDefinition(a ApplyDefinition) {
	if raft := w.rafts[a.Group]; raft.leader.IsZero() {
		fmt.Fprintf(w.log, "%s: no answer\n", a.Key()) // the leader was lost after its last report
		return
	}
	s, o := w.vgroup(a.Group), a.Request
	refusal, again := s.done[o.Number]
	switch verb, name, _ := strings.Cut(string(o.Text), " "); {
	case again, verb == "delete":
	case o.Number < s.floor:
		w.t.Fatalf("%s: the definition has already finished", a.Key())
	case verb == "create" && s.tables[name] != "" && !o.Lenient:
		refusal = meta.Errorf(0x0603, "%s exists", name)
	case verb == "drop" && s.tables[name] != "super" && !o.Lenient:
		refusal = meta.Errorf(0x0362, "no %s", name)
	case verb == "create":
		if s.tables[name] == "plain" {
			w.t.Fatalf("%s: vgroup %d has a plain table of that name", a.Key(), a.Group)
		}
		s.tables[name] = "super"
	default:
		delete(s.tables, name)
	}
	s.done[o.Number], s.floor = refusal, max(s.floor, o.Floor)
	fmt.Fprintf(w.log, "vgroup %d: %s", a.Group, o.Text)
	if refusal != nil {
		fmt.Fprintf(w.log, " refused: %s", refusal.Text)
	}
	fmt.Fprintln(w.log)
	w.facts.DefinitionResults[DefinitionStep{o.Number, a.Group}] = refusal
}

// define executes a script command about a super table.
func (w *testCluster) define(d *datadriven.TestData, path string) string {
	database, table, _ := strings.Cut(path, ".")
	c := command.Define{Database: database, Table: table, Drop: d.Cmd == "drop-stable", Lenient: d.HasArg("lenient")}
	verb, _, _ := strings.Cut(d.Cmd, "-")
	if verb == "delete" {
		c.Delete.Now = 1
	}
	c.Text = meta.SQL(verb + " " + path)
	d.MaybeScanArgs(w.t, "first", &c.First)
	return formatResult(w.commit(c))
}

func (w *testCluster) listTables() string {
	var b strings.Builder
	for _, g := range w.v.Vgroups("") {
		fmt.Fprintf(&b, "vgroup %d:", g.ID)
		for _, name := range slices.Sorted(maps.Keys(w.tables(g.ID))) {
			fmt.Fprintf(&b, " %s (%s)", name, w.tables(g.ID)[name])
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// All vgroups of a database must end up with the same super tables, although the master changes
// before random steps and some vgroups are temporarily offline.
func TestDefinitionsReachAllVgroups(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 100) {
		rng := rand.New(rand.NewPCG(seed, 2))
		w := newTestCluster(t, true)
		crash := func() bool { return rng.IntN(3) == 0 }
		w.commit(command.CreateDnode{EndPoint: "b:6030"})
		w.addHost(2, uuidB, "b:6030")
		w.settle(crash)
		o := meta.DefaultOptions()
		o.Vgroups = 4
		w.create("demo", o, w.v.EligibleHosts())
		w.settle(crash)
		for i := range 20 {
			if rng.IntN(3) == 0 {
				w.hosts[2].up = !w.hosts[2].up
			}
			name := fmt.Sprintf("st%d", rng.IntN(3))
			c := command.Define{Database: "demo", Table: name, First: int(name[2]-'0') % 4, Text: meta.SQL("create demo." + name)}
			if rng.IntN(2) == 0 {
				c.Drop, c.Text = true, meta.SQL("drop demo."+name)
			}
			w.commit(c)
			w.rounds(1+i%3, crash)
		}
		w.hosts[2].up = true
		w.settle(crash)
		groups := w.v.Vgroups("demo")
		for _, g := range groups[1:] {
			if !maps.Equal(w.tables(g.ID), w.tables(groups[0].ID)) || len(w.v.Definitions) > 0 {
				t.Fatalf("seed %d: %d are unfinished\n%s\nafter\n%s", seed, len(w.v.Definitions), w.listTables(), w.log)
			}
		}
	}
}
