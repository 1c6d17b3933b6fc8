package vnode

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// sampleIncarnations returns all incarnations over a few generations and times.
func sampleIncarnations() (all []incarnation) {
	for generation := range hlc.Timestamp(3) {
		for span := range generation + 1 {
			for since := hlc.Timestamp(3); since < 5; since++ {
				all = append(all, incarnation{generation, since, false, span}, incarnation{generation, since, true, span})
			}
		}
	}
	return all
}

func TestIncarnationsMergeInAnyOrder(t *testing.T) {
	all := sampleIncarnations()
	for _, a := range all {
		for _, b := range all {
			if merged := a.merge(b); merged != b.merge(a) || merged.merge(b) != merged {
				t.Fatalf("merging %v and %v depends on order or repetition", a, b)
			}
			for _, c := range all {
				if a.merge(b).merge(c) != a.merge(b.merge(c)) {
					t.Fatalf("merging %v, %v and %v depends on grouping", a, b, c)
				}
			}
		}
	}
}

func TestIncarnationEncoding(t *testing.T) {
	for _, want := range sampleIncarnations() {
		d := unpack.Checked(want.append(nil))
		if got, err := decodeIncarnation(&d), d.End(); got != want || err != nil {
			t.Errorf("decoded %v as %v, error %v", want, got, err)
		}
	}
	d := unpack.Checked(incarnation{generation: 1, since: 3, span: 2}.append(nil))
	if got := decodeIncarnation(&d); d.End() == nil {
		t.Errorf("decoded %v, whose oldest generation is negative", got)
	}
}

func TestUndropRevivesOnlyMergedGenerations(t *testing.T) {
	merged := incarnation{generation: 10, since: 15}.merge(incarnation{generation: 30, since: 35})
	for generation, want := range map[hlc.Timestamp]bool{0: false, 10: true, 20: false, 30: true, 40: false} {
		undrop := incarnation{generation: generation, since: 50, undropped: true}
		if got := undrop.revives(merged); got != want {
			t.Errorf("an UNDROP of generation %d revives the merge of 10 and 30: %v, want %v", generation, got, want)
		}
	}
}
