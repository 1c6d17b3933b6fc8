package unpack

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzUvarint compares Uvarint with the standard library, for every prefix of the input.
func FuzzUvarint(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	padding := bytes.Repeat([]byte{0xff}, 11)
	f.Add(padding)
	for shift := range 65 {
		f.Add(append(binary.AppendUvarint(nil, 0x9e3779b97f4a7c15>>shift), padding...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for end := range len(b) + 1 {
			want, wantBytes := binary.Uvarint(b[:end])
			if got, n := Uvarint(b[:end]); got != want || n != wantBytes {
				t.Fatalf("%x: got %d in %d bytes, want %d in %d", b[:end], got, n, want, wantBytes)
			}
		}
	})
}
