package influx

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// ParsePoint leaves its input unchanged, and a point does not depend on the lines after it.
func FuzzPoint(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("m,a=b\\ c s=\"x\\\"\ny\" 5\r\nm v=1"))
	f.Fuzz(func(t *testing.T, data []byte) {
		original := string(data)
		p, n, err := ParsePoint(data)
		if string(data) != original {
			t.Fatalf("%q became %q", original, data)
		}
		if err != nil {
			return
		}
		if alone, length, err := ParsePoint(data[:n]); !reflect.DeepEqual(alone, p) || length != n || err != nil {
			t.Errorf("got %+v, %d and %v, want %+v and %d", alone, length, err, p, n)
		}
	})
}
