package catalog

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

func intTag(n int) col.Value { return col.Value{Type: col.TypeBigInt, Int: int64(n)} }

// oneStable is a catalog with one super table, whose tags are named t0, t1 and so on.
type oneStable struct {
	Editor
	stable *Stable
	lastID ObjectID
}

func newOneStable(types ...col.Type) *oneStable {
	var tags []col.Column
	for i, t := range types {
		tags = append(tags, col.Column{Name: fmt.Sprint("t", i), Type: t})
	}
	c := &oneStable{Editor: Editor{newCatalog(0)}, lastID: 1}
	c.stable, _ = c.AddObject(1, &Object{Kind: ObjectStable, Name: "s", Schema: NewSchema([]col.Column{{Name: "ts"}}, tags, 1, 1)}, nil)
	return c
}

// put creates a child or sets its tags.
func (c *oneStable) put(name string, tags ...col.Value) {
	c.lastID++
	of := c.lastID
	if old := c.Table(name); old != nil {
		of = old.ID
	}
	c.PutTable(NewTable(of, &Object{Name: name, Values: TagValues{Values: tags}}, c.stable))
}

func (c *oneStable) drop(name string) {
	if t := c.Table(name); t != nil {
		c.AddTrashed(&Trashed{Name: name, Table: t})
	}
}

func (c *oneStable) names(from string, tags ...TagMatch) (names []string) {
	for t := range c.SelectChildren(c.stable, Selection{From: from, Tags: tags}) {
		names = append(names, t.Name)
	}
	return names
}

// The index agrees with a full scan while segments grow, split, shrink and disappear.
func TestSelectChildrenMatchesScan(t *testing.T) {
	c, rng, model := newOneStable(col.TypeBigInt, col.TypeBigInt), rand.New(rand.NewPCG(1, 1)), map[string][2]int{}
	anyName := func() string { return fmt.Sprint(rng.IntN(5 * segmentTables)) }
	same := func(a, b int) bool { return termOf(int64(a)) == termOf(int64(b)) } // hashes may collide
	rounds := sample.Size(40, 12)
	for round := range rounds {
		for range 1000 {
			if name := anyName(); rng.IntN(5) == 0 {
				c.drop(name)
				delete(model, name)
			} else {
				model[name] = [2]int{rng.IntN(10), rng.IntN(2)}
				c.put(name, intTag(model[name][0]), intTag(model[name][1]))
			}
		}
		from, a, b := anyName(), rng.IntN(10), rng.IntN(10)
		all := slices.Sorted(maps.Keys(model))
		if !slices.Equal(c.names(""), all) {
			t.Fatalf("round %d: the list of all children differs", round)
		}
		want := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
			tags := model[name]
			return name < from || !same(tags[0], a) && !same(tags[0], b) || !same(tags[1], 1)
		})
		got := c.names(from, TagMatch{Tag: "t0", Values: []col.Value{intTag(a), intTag(b)}}, TagMatch{Tag: "t1", Values: []col.Value{intTag(1)}})
		if !slices.Equal(got, want) {
			t.Fatalf("round %d: got %d tables, want %d", round, len(got), len(want))
		}
		if round == rounds*3/4 {
			for _, name := range all[:len(all)-100] {
				c.drop(name)
				delete(model, name)
			}
		}
	}
}

func TestIndexFindsEqualValues(t *testing.T) {
	text := func(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }
	double := func(f float64) col.Value { return col.Value{Type: col.TypeDouble, Float: f} }
	object := func(s string) col.Value { return col.Value{Type: col.TypeJSON, Text: "{" + s + "}"} }
	var many strings.Builder
	for i := range maxIndexedMembers {
		fmt.Fprintf(&many, `"m%d":0,`, i)
	}
	for _, pair := range [][2]col.Value{ // the tag, and the value to look up, if any
		{double(math.Copysign(0, -1)), double(0)},
		{{Type: col.TypeFloat, Float: float64(float32(0.1))}, double(0.1)},
		{{Type: col.TypeTinyInt, Int: -1}, intTag(-1)},
		{text(""), text("")},
		{object(`"k":2.0`), intTag(2)},
		{object(`"k":2`), double(2)},
		{object(`"k":-0`), intTag(0)},
		{object(`"k":9007199254740993`), intTag(9007199254740993)},
		{object(`"k":true`), col.Bool(true)},
		{object(`"\u006b":"a\n"`), text("a\n")},
		{object(`"k":null`)},
		{object(`"k":[1]`)},
		{object(`"k":1e999`)},
		{object(many.String() + `"k":1`), intTag(1)},
	} {
		c, m := newOneStable(pair[0].Type), TagMatch{Tag: "t0"}
		if pair[0].Type == col.TypeJSON {
			m.Key = "k"
		}
		if !pair[1].IsNull() {
			m.Values = pair[1:]
		}
		for i := range minIndexedTables {
			c.put(fmt.Sprint("null", i), col.Value{})
		}
		c.put("built", pair[0])
		c.names("", m)
		c.put("added", pair[0])
		if got := c.names("", m); !slices.Equal(got, []string{"added", "built"}) {
			t.Errorf("%+v: got %v", pair, got)
		}
	}
}

// Readers find each table that matches throughout exactly once, while other tables come and go.
func TestSelectChildrenDuringChanges(t *testing.T) {
	c := newOneStable(col.TypeBigInt)
	const tables = 1000
	for i := range tables {
		c.put(fmt.Sprint(i), intTag(1))
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	for i := range 3 * segmentTables {
		c.put(fmt.Sprint(i%tables, "-", i), col.Value{})
		c.put(fmt.Sprint(i%tables), intTag(1))
		if i%100 == 0 {
			readers.Go(func() {
				if got := c.names("", TagMatch{Tag: "t0", Values: []col.Value{intTag(1)}}); len(got) != tables || !slices.IsSorted(got) {
					t.Errorf("got %d tables, want %d in order", len(got), tables)
				}
			})
		}
	}
}

func TestStaleIndexIsDiscarded(t *testing.T) {
	c, m := newOneStable(col.TypeBigInt), TagMatch{Tag: "t0", Values: []col.Value{intTag(1)}}
	for i := range minIndexedTables {
		c.put(fmt.Sprint(i), col.Value{})
	}
	cur := c.openChildren(c.stable, Selection{Tags: []TagMatch{m}})
	s := cur.list.segments[0]
	private := &segment{tables: slices.Clone(s.tables), version: s.version, index: map[int]postings{}}
	c.put("5", intTag(1))
	cur.buildIndex(s, private, 0)
	if got := c.names("", m); !slices.Equal(got, []string{"5"}) {
		t.Errorf("got %v, want the table whose tag was set", got)
	}
}

func TestTagDoesNotAllocate(t *testing.T) {
	c := newOneStable(col.TypeBigInt, col.TypeVarchar)
	c.put("a", intTag(1), col.Value{Type: col.TypeVarchar, Text: "text"})
	if n := testing.AllocsPerRun(10, func() { c.stable.Schema().Tag(c.Table("a"), 1) }); n != 0 {
		t.Errorf("got %v allocations", n)
	}
}

// FuzzTags checks that accepted tags have the same values by slot as through DecodeValues, and that
// the index entries of a value are bounded.
func FuzzTags(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	seed := TagValues{Set: 7, Values: []col.Value{{Type: col.TypeVarchar, Text: "a"}, {}, intTag(-1), {Type: col.TypeJSON, Text: `{"k":1,"l":[]}`}}}
	f.Add([]byte(seed.encode()))
	f.Fuzz(func(t *testing.T, src []byte) {
		d := unpack.From(src)
		tags := cutTags(&d)
		if d.Err() != nil {
			return
		}
		d = unpack.From(src)
		wantSet, values := ObjectID(d.Uvarint()), DecodeValues(&d, MaxTagSlots)
		if _, set, slots := tags.open(); d.Err() != nil || set != wantSet || slots != len(values) {
			t.Fatalf("got %d values set at %d, want %d at %d: %v", slots, set, len(values), wantSet, d.Err())
		}
		for slot, want := range values {
			if got := tags.value(slot); !slices.Equal(AppendValue(nil, got), AppendValue(nil, want)) {
				t.Errorf("slot %d: got %v, want %v", slot, got, want)
			}
			if n := len(appendEntries(nil, 0, want)); n > 2*maxIndexedMembers {
				t.Errorf("slot %d has %d index entries", slot, n)
			}
		}
	})
}
