package expr

import (
	"bytes"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// A jump arrives from another host, within the state of INCREASE.
func FuzzJump(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add(jump{reading{-1, 5658}, reading{2, 0}}.append(nil))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var got []byte
		for j := range eachJump(encoded) {
			got = j.append(got)
		}
		want := encoded[:len(encoded)-len(encoded)%jumpBytes]
		if !bytes.Equal(got, want) {
			t.Errorf("got %x, want %x", got, want)
		}
	})
}
