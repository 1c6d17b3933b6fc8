package statedir

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// TestProgressGolden pins the format of the progress file.
func TestProgressGolden(t *testing.T) {
	golden.CheckFormat(t, "progress5.golden", Progress{Snapshot: consensus.SnapshotID{1, 2, 3}, Meta: consensus.SnapshotMeta{Index: 900, Term: 3, Record: []byte("members")}, Files: []byte("files"), HashState: []byte("hash"), LastKey: []byte("d-key")}.append(nil))
}

// FuzzProgress checks that an accepted progress record survives a round trip.
func FuzzProgress(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(Progress{Snapshot: consensus.SnapshotID{1}, Meta: consensus.SnapshotMeta{Index: 5, Term: 3, Record: []byte("members")}, Files: []byte("files"), HashState: []byte("hash"), LastKey: []byte("k")}.append(nil))
	f.Fuzz(func(t *testing.T, src []byte) {
		p, err := parseProgress(src)
		if err != nil {
			return
		}
		again, err := parseProgress(p.append(nil))
		if err != nil || !reflect.DeepEqual(again, p) {
			t.Fatalf("%+v was read as %+v, %v", p, again, err)
		}
	})
}
