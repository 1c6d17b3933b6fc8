package catalog

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// sampleIncarnations returns all incarnations over a few generations and times.
func sampleIncarnations() (all []Incarnation) {
	for generation := range hlc.Timestamp(3) {
		for span := range generation + 1 {
			for since := hlc.Timestamp(3); since < 5; since++ {
				all = append(all, Incarnation{generation, since, false, span}, Incarnation{generation, since, true, span})
			}
		}
	}
	return all
}

func TestIncarnationsMergeInAnyOrder(t *testing.T) {
	all := sampleIncarnations()
	for _, a := range all {
		for _, b := range all {
			if merged := a.Merge(b); merged != b.Merge(a) || merged.Merge(b) != merged {
				t.Fatalf("merging %v and %v depends on order or repetition", a, b)
			}
			for _, c := range all {
				if a.Merge(b).Merge(c) != a.Merge(b.Merge(c)) {
					t.Fatalf("merging %v, %v and %v depends on grouping", a, b, c)
				}
			}
		}
	}
}

func TestIncarnationEncoding(t *testing.T) {
	for _, want := range sampleIncarnations() {
		d := unpack.Checked(want.Append(nil))
		if got, err := DecodeIncarnation(&d), d.End(); got != want || err != nil {
			t.Errorf("decoded %v as %v, error %v", want, got, err)
		}
	}
	d := unpack.Checked(Incarnation{Generation: 1, Since: 3, Span: 2}.Append(nil))
	if got := DecodeIncarnation(&d); d.End() == nil {
		t.Errorf("decoded %v, whose oldest generation is negative", got)
	}
}

func TestUndropRevivesOnlyMergedGenerations(t *testing.T) {
	merged := Incarnation{Generation: 10, Since: 15}.Merge(Incarnation{Generation: 30, Since: 35})
	for generation, want := range map[hlc.Timestamp]bool{0: false, 10: true, 20: false, 30: true, 40: false} {
		undrop := Incarnation{Generation: generation, Since: 50, Undropped: true}
		if got := undrop.Revives(merged); got != want {
			t.Errorf("an UNDROP of generation %d revives the merge of 10 and 30: %v, want %v", generation, got, want)
		}
	}
}

func TestWhichTablesADropCovers(t *testing.T) {
	drop := TableTombstone{TableSince: 10, DroppedAt: 20}
	old, undropped := Incarnation{Since: 10}, Incarnation{Since: 30, Undropped: true}
	for i, want := range map[Incarnation]bool{
		{Since: 19}: true, {Since: 20}: false, {Generation: 9, Since: 15}: true, {Generation: 10, Since: 15}: false, drop.Next(5): false,
	} {
		if drop.Covers(i) != want || drop.Admits(i, Incarnation{}) == want {
			t.Errorf("%+v is covered: %t, want %t", i, drop.Covers(i), want)
		}
	}
	droppedAgain := TableTombstone{TableSince: 30, DroppedAt: 40}
	if !drop.Admits(old, undropped) || droppedAgain.Admits(old, undropped) {
		t.Error("a local UNDROP must admit the table until it is dropped again")
	}
	for _, merged := range []TableTombstone{drop.Merge(TableTombstone{Undrop: undropped}), TableTombstone{Undrop: undropped}.Merge(drop)} {
		if merged.Covers(old) || merged.Next(5).Since != 31 {
			t.Errorf("%+v has lost the UNDROP", merged)
		}
	}
}

func TestDropRecordKeepsNewestRetirements(t *testing.T) {
	var r DropRecord
	for since := range hlc.Timestamp(maxDroppedRetirements + 1) {
		x := Retirement{Field{Column: varchar("c", 1), Role: RoleColumn}, "", Incarnation{Since: since}}
		r = r.Merge(DropRecord{Identity: Identity{Name: "t", Stable: true}, Retired: string(x.Append(Incarnation{}.Append(nil)))})
	}
	got := DecodeDropRecord(new(unpack.Checked(append(r.Key(), r.Value()...))))
	if list := ParseRetired(got.Retired + "\x01"); got != r || len(list) != maxDroppedRetirements || list[0].Next.Since != 1 {
		t.Errorf("got %+v with the retirements %v", got.Identity, list)
	}
}
