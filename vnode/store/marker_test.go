package store

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func FuzzMark(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("12345678"))
	f.Add([]byte("123456789"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if hlcTime, ok := parseMarker(b); ok && !bytes.Equal(binary.BigEndian.AppendUint64(nil, uint64(hlcTime)), b) {
			t.Errorf("%x is read as %x", b, uint64(hlcTime))
		}
	})
}
