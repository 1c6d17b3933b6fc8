package mnode

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/sample"
)

// testVgroup holds the tables of a vgroup and the definitions that it has applied.
type testVgroup struct {
	tables map[string]string // "plain" or "super", by table name
	done   map[uint64]*Error
	floor  uint64
	slow   bool // never completes its final pass while sealed
}

func (w *testCluster) vgroup(n id.Group) *testVgroup {
	if w.vgroups[n] == nil {
		w.vgroups[n] = &testVgroup{tables: map[string]string{}, done: map[uint64]*Error{}}
	}
	return w.vgroups[n]
}

func (w *testCluster) tables(n id.Group) map[string]string { return w.vgroup(n).tables }

// applyDefinition applies a definition as a vgroup would.
func (w *testCluster) applyDefinition(a ApplyDefinition) {
	if raft := w.rafts[a.Group]; raft.leader.IsZero() {
		fmt.Fprintf(w.log, "%s: no answer\n", a.key()) // the leader was lost after its last report
		return
	}
	s, o := w.vgroup(a.Group), a.Order
	refusal, again := s.done[o.Number]
	switch verb, name, _ := strings.Cut(string(o.Text), " "); {
	case again, verb == "delete":
	case o.Number < s.floor:
		w.t.Fatalf("%s: the definition has already finished", a.key())
	case verb == "create" && s.tables[name] != "" && !o.Lenient:
		refusal = fail(0x0603, "%s exists", name)
	case verb == "drop" && s.tables[name] != "super" && !o.Lenient:
		refusal = fail(0x0362, "no %s", name)
	case verb == "create":
		if s.tables[name] == "plain" {
			w.t.Fatalf("%s: vgroup %d has a plain table of that name", a.key(), a.Group)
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
	w.facts.Defined[DefinitionStep{o.Number, a.Group}] = refusal
}

// define executes a script command about a super table.
func (w *testCluster) define(d *datadriven.TestData, path string) string {
	database, table, _ := strings.Cut(path, ".")
	c := Define{Database: database, Table: table, Drop: d.Cmd == "drop-stable", Lenient: d.HasArg("lenient")}
	verb, _, _ := strings.Cut(d.Cmd, "-")
	if verb == "delete" {
		c.Delete.Now = 1
	}
	c.Text = SQL(verb + " " + path)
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
		w.commit(CreateDnode{EndPoint: "b:6030"})
		w.addHost(2, uuidB, "b:6030")
		w.settle(crash)
		o := DefaultOptions()
		o.Vgroups = 4
		w.create("demo", o, w.v.eligibleHosts())
		w.settle(crash)
		for i := range 20 {
			if rng.IntN(3) == 0 {
				w.hosts[2].up = !w.hosts[2].up
			}
			name := fmt.Sprintf("st%d", rng.IntN(3))
			c := Define{Database: "demo", Table: name, First: int(name[2]-'0') % 4, Text: SQL("create demo." + name)}
			if rng.IntN(2) == 0 {
				c.Drop, c.Text = true, SQL("drop demo."+name)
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

// Only an identical statement is merged with a pending one. Any other gets its own number.
func TestDefinitionDeduplication(t *testing.T) {
	alter, create := Define{Alter: true, Text: "add a"}, Define{Lenient: true, Text: "create"}
	remove := Define{Delete: Moment{Now: 1}, Text: "delete"}
	for _, c := range []struct {
		first, second Define
		want          uint64
	}{
		{alter, alter, 1},
		{alter, Define{Alter: true, Text: "add b"}, 2},
		{alter, create, 2},
		{remove, create, 2},
		{remove, Define{Delete: Moment{Now: 2}, Text: "delete"}, 2},
	} {
		v := &View{Databases: []Database{{Groups: []id.Group{2}}}}
		c.first.apply(v, time.Time{})
		if got := c.second.apply(v, time.Time{}); got.Number != c.want {
			t.Errorf("%q after %q: got %+v, want number %d", c.second.Text, c.first.Text, got, c.want)
		}
	}
}

// FuzzSQL checks that any bytes survive JSON, and that any text is decoded or refused.
func FuzzSQL(f *testing.F) {
	f.Add("site = 'Z\xfcrich' OR site = '東京'")
	f.Fuzz(func(t *testing.T, text string) {
		var got SQL
		_ = got.UnmarshalText([]byte(text)) // must not panic
		encoded, err := json.Marshal(SQL(text))
		if err == nil {
			err = json.Unmarshal(encoded, &got)
		}
		if err != nil || got != SQL(text) {
			t.Errorf("got %q, %v, want %q", got, err, text)
		}
	})
}
