package catalog

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// altered returns s after replicated statements such as "add c", "drop tag x", "rename n m", "widen s" and
// "convert n". They run at the times now, now+1 and so on.
func altered(t *testing.T, s *Schema, now hlc.Timestamp, statements ...string) *Schema {
	t.Helper()
	for i, statement := range statements {
		x := alteration(statement)
		next, code := s.WithConversion(x)
		if code != fault.None {
			t.Fatalf("%s: %v", statement, code.Err())
		}
		if x.Action != sql.AlterModify {
			next.Naming = s.NamingAfter(x, now+hlc.Timestamp(i), true)
		}
		s = next
	}
	return s
}

func alteration(statement string) sql.Alteration {
	words := strings.Fields(strings.Replace(statement, " tag", "", 1))
	x := sql.Alteration{Action: sql.AlterModify, Tag: strings.Contains(statement, " tag"), Column: column(words[1], col.TypeInt)}
	switch words[0] {
	case "add":
		x.Action = sql.AlterAdd
	case "drop":
		x.Action = sql.AlterDrop
	case "rename":
		x.Action, x.NewName = sql.AlterRename, words[2]
	case "widen":
		x.Column = varchar(words[1], 8)
	case "convert":
		x.Column = column(words[1], col.TypeDouble)
	}
	return x
}

func TestRefusedAlterations(t *testing.T) {
	s := altered(t, sampleSchema(), 20, "drop s", "drop tag y")
	for statement, want := range map[string]fault.Code{
		"add x": fault.ColumnExists, "add tag ts": fault.ColumnExists, "rename n x": fault.ColumnExists,
		"rename s n": fault.NoColumn, "drop x": fault.NoColumn, "convert s": fault.NoColumn, "drop tag n": fault.NoTag,
		"drop ts": fault.CannotDrop, "drop n": fault.CannotDrop, "drop tag x": fault.CannotDrop,
		"widen n": fault.NotWider, "convert tag x": fault.NotWider, "modify n": fault.None, "rename ts time": fault.None,
	} {
		if _, got := s.WithConversion(alteration(statement)); got != want {
			t.Errorf("%s: got %v, want %v", statement, got.Err(), want.Err())
		}
	}
}

func TestColumnsOfEachVersion(t *testing.T) {
	s := DecodeSchema(new(unpack.Checked(AppendSchema(nil, altered(t, sampleSchema(), 20, "add c", "convert n", "drop s")))))
	n, double, text, c := column("n", col.TypeInt), column("n", col.TypeDouble), varchar("s", 4), column("c", col.TypeInt)
	for i, want := range [][]col.Column{{n, text}, {n, text, c}, {double, text, c}, {double, c}, nil} {
		var byID []col.Column
		for id := range uint16(5) {
			if c, ok := s.ColumnAt(uint32(i+1), id); ok {
				byID = append(byID, c)
			}
		}
		if got, err := s.ColumnsAt(uint32(i + 1)); !slices.Equal(got, want) || !slices.Equal(byID, want) || (err != nil) != (want == nil) {
			t.Errorf("version %d: got %v, %v and %v, want %v", i+1, got, err, byID, want)
		}
	}
}

func TestSchemaComparisons(t *testing.T) {
	old := sampleSchema()
	for statements, want := range map[string]struct{ extends, keepsTags, sameSum bool }{
		"modify n":             {true, true, true},
		"widen s,add c":        {true, true, false},
		"add tag z":            {true, true, false},
		"drop s":               {false, true, false},
		"convert n":            {false, true, false},
		"rename n m":           {false, true, false},
		"drop n,add n":         {false, true, true},
		"drop tag y":           {false, false, false},
		"rename tag x z":       {false, false, false},
		"drop tag y,add tag y": {false, false, true},
	} {
		s := altered(t, old, 20, strings.Split(statements, ",")...)
		sameSum := s.DefinitionSum(Identity{}, nil) == old.DefinitionSum(Identity{}, nil)
		if s.Extends(old) != want.extends || s.KeepsTagsOf(old) != want.keepsTags || sameSum != want.sameSum {
			t.Errorf("%s: got %t, %t and %t, want %+v", statements, s.Extends(old), s.KeepsTagsOf(old), sameSum, want)
		}
	}
}

func TestExtendSkipsOtherTypesAndRoles(t *testing.T) {
	s, ok := sampleSchema().Extend([]col.Column{varchar("s", 8), varchar("n", 8), column("c", col.TypeInt)}, []col.Column{varchar("s", 9)}, 20)
	if want := altered(t, sampleSchema(), 20, "add c", "widen s"); !ok || !bytes.Equal(AppendSchema(nil, s), AppendSchema(nil, want)) {
		t.Errorf("got %s, want %s", s.createText(), want.createText())
	}
}

// Two clusters alter a table while they are disconnected, first A and then B. Each then merges the other's schema.
func TestMergeSchemas(t *testing.T) {
	for _, c := range []struct {
		a, b    string
		want    string // the sorted columns and tags, or "" for a conflict
		indexes []int  // of A's fields among those of B before the merge
		resync  bool   // at B
	}{
		{"add a", "add b", "a b n s ts x y", []int{0, 1, 2, -1, 3, 4, 5}, false},
		{"rename n m", "drop s,add c", "c m ts x y", []int{0, 1, 2, 3, 4}, true},
		{"drop n", "add tag z", "s ts x y z", []int{0, 2, 3, 4, 5}, false},
		{"drop tag x", "rename tag y z", "n s ts z", []int{0, 1, 2, 4}, true},
		{"drop n,add n", "modify n", "n s ts x y", []int{0, 2, -1, 3, 4}, false},
		{"drop n,add n", "drop n,add n", "n s ts x y", []int{0, 1, 2, 3, 4}, true},
		{"rename n m,rename m k", "widen s", "k s:8 ts x y", []int{0, 1, 2, 3, 4}, true},
		{"convert n", "rename n m", "m:8 s ts x y", []int{0, 1, 2, 3, 4}, false},
		{"convert n,drop n", "modify n", "s ts x y", []int{0, 2, 3, 4}, false},
		{"add c,convert c", "modify n", "c:8 n s ts x y", []int{0, 1, 2, -1, 3, 4}, false},
		{"rename ts time", "modify n", "n s time x y", []int{0, 1, 2, 3, 4}, true},
		{a: "add c", b: "add tag c"},
		{a: "drop n", b: "drop s"},
		{a: "drop tag x", b: "drop tag y"},
		{a: "rename ts t1", b: "rename ts t2"},
	} {
		a, b := altered(t, sampleSchema(), 20, strings.Split(c.a, ",")...), altered(t, sampleSchema(), 30, strings.Split(c.b, ",")...)
		atA, errA := a.Merge("t", b)
		atB, errB := b.Merge("t", a)
		if c.want == "" || errA != nil || errB != nil {
			if c.want != "" || errA == nil || errB == nil {
				t.Errorf("%s and %s: got %v and %v", c.a, c.b, errA, errB)
			}
			continue
		}
		mergedA, mergedB := cmp.Or(atA.Next, a), cmp.Or(atB.Next, b)
		if fieldsText(mergedA) != c.want || fieldsText(mergedB) != c.want || !mergedA.Valid() || !mergedB.Valid() || atB.Resync != c.resync {
			t.Errorf("%s and %s: got %s and %s, resync %t", c.a, c.b, fieldsText(mergedA), fieldsText(mergedB), atB.Resync)
		}
		if got := mergedA.RemoteIndexes(b); !slices.Equal(got, c.indexes) {
			t.Errorf("%s and %s: got the indexes %v, want %v", c.a, c.b, got, c.indexes)
		}
		for _, again := range []*Schema{a, b, mergedB} {
			if m, err := mergedA.Merge("t", again); m.Next != nil || err != nil {
				t.Errorf("%s and %s: merging %s again gives %+v, %v", c.a, c.b, again.createText(), m, err)
			}
		}
	}
}

// fieldsText lists the sorted fields of a descendant of sampleSchema. Widened and converted ones end in ":8".
func fieldsText(s *Schema) string {
	var names []string
	for _, f := range s.fields() {
		if f.Length == 8 && f.Role != RoleTime {
			f.Name += ":8"
		}
		names = append(names, f.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestCollidingRenamesAreWithheld(t *testing.T) {
	a, b := altered(t, sampleSchema(), 20, "rename tag x z"), altered(t, sampleSchema(), 30, "rename tag y z")
	m, err := sampleSchema().Merge("t", a)
	if err == nil {
		m, err = m.Next.Merge("t", b)
	}
	if err != nil || !m.Resync || fieldsText(m.Next) != "n s ts x y z" {
		t.Errorf("got %s, resync %t, %v", fieldsText(m.Next), m.Resync, err)
	}
}

func TestHasDroppedColumnOf(t *testing.T) {
	for statement, want := range map[string]bool{"drop n": true, "drop tag x": false, "rename n m": false, "add c": false} {
		if got := altered(t, sampleSchema(), 20, statement).HasDroppedColumnOf(sampleSchema()); got != want {
			t.Errorf("%s: got %t, want %t", statement, got, want)
		}
	}
}
