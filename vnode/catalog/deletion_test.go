package catalog

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

var (
	sampleDeletion = Deletion{DeletionKey: DeletionKey{1, 2}, Until: 3, HLCTime: 4, Text: "d", Undone: true}
	sampleHolds    = Holds{Held: []Hold{{ID: 2, Super: true, Range: block.Range{From: 1, To: 3}, UpTo: block.Version{HLCTime: 4, Origin: 5}}}}
)

func TestDeletionRecordsAreStable(t *testing.T) {
	const want = "010104060401640100 010104010206040501"
	if got := fmt.Sprintf("%x %x", sampleDeletion.Append(nil), sampleHolds.Append(nil)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzDeletionRecords(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(sampleDeletion.Append(nil))
	f.Add(sampleHolds.Append(nil))
	f.Fuzz(func(t *testing.T, record []byte) {
		if x, err := ParseDeletion(record); err == nil {
			if again, err := ParseDeletion(x.Append(nil)); err != nil || again != x {
				t.Errorf("got %v, %v, want %v", again, err, x)
			}
		}
		if h, err := ParseHolds(record); err == nil {
			if again, err := ParseHolds(h.Append(nil)); err != nil || !slices.Equal(again.Held, h.Held) || !slices.Equal(again.Final, h.Final) {
				t.Errorf("got %v, %v, want %v", again, err, h)
			}
		}
	})
}
