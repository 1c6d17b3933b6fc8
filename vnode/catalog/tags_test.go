package catalog

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

func TestTagHistory(t *testing.T) {
	c := newOneStable(col.TypeBigInt)
	for _, at := range []ObjectID{10, 20, 30} {
		for of, name := range []string{"a", "b"} {
			c.PutTable(NewTable(ObjectID(2+of), &Object{Name: name, Values: TagValues{Values: []col.Value{intTag(int(at) + of)}, Set: at}}, c.stable))
		}
		if c.RetaggedSince(at) != (at > 10) || c.RetaggedSince(at+1) {
			t.Errorf("after position %d: RetaggedSince is wrong", at)
		}
	}
	for position, want := range map[ObjectID]int64{20: 11, 21: 21, 30: 21, 31: 31} {
		if got := c.WithTagsBefore(c.Table("b"), position).Tags()[0].Int; got != want {
			t.Errorf("before position %d: got %d, want %d", position, got, want)
		}
	}
}

func TestOmission(t *testing.T) {
	c := newOneStable(col.TypeBigInt, col.TypeJSON)
	put := func(i, value int) {
		c.put(fmt.Sprintf("%03d", i), intTag(value), col.Value{Type: col.TypeJSON, Text: fmt.Sprintf(`{"k":"%d"}`, value)})
	}
	for i := range 2 * pageTables {
		put(i, i%4)
	}
	for round := range 2 {
		put(4*round, 1) // discards the dictionaries
		for tag, wanted := range []col.Value{intTag(1), {Type: col.TypeVarchar, Text: "1"}} {
			for again := range 2 { // the second time with a stored dictionary
				refusals := 0
				omit := &Omission{Schema: c.stable.Schema(), Tag: tag, Key: "k", Omits: func(v col.Value) bool {
					if v != wanted {
						refusals++
					}
					return v != wanted
				}}
				got := slices.Collect(c.SelectChildren(c.stable, Selection{Omit: omit}))
				if want := pageTables/2 + 1 + round; len(got) != want || refusals != 3 {
					t.Errorf("round %d.%d, tag %d: got %d tables after %d refusals, want %d after 3", round, again, tag, len(got), refusals, want)
				}
			}
		}
		if kept := len(c.ordered[c.stable.ID].segments[0].dictionaries); kept != 2 {
			t.Errorf("round %d: %d dictionaries are kept, want 2", round, kept)
		}
	}
}
