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
