package backup

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzDecodeSums also checks that the encoding stays the same, because manifests have its hash.
func FuzzDecodeSums(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	sums := Sums{Group: 7, Vgroup: Hash{0xa}, Days: map[int64]Hash{20454: {0xc}, -1: {0xb}}}
	zeros := strings.Repeat("00", 31)
	want := "5441524253554d31" + "07" + "0a" + zeros + "02" + "01" + "0b" + zeros + "ccbf02" + "0c" + zeros + "ff"
	encoded := sums.Append(nil, []byte{0xff})
	if got := hex.EncodeToString(encoded); got != want {
		f.Errorf("got %s, want %s", got, want)
	}
	if got, mac, err := DecodeSums(encoded); err != nil || !reflect.DeepEqual(got, sums) || !bytes.Equal(mac, []byte{0xff}) {
		f.Errorf("got %v, %x, %v", got, mac, err)
	}

	f.Add(encoded)
	f.Fuzz(func(t *testing.T, b []byte) {
		got, _, err := DecodeSums(b)
		if err == nil && bytes.Equal(got.Hash(), sums.Hash()) != reflect.DeepEqual(got, sums) {
			t.Errorf("the hash does not identify %v", got)
		}
	})
}
