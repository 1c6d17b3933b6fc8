package peer

import (
	"encoding/binary"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzClock checks that a response is either rejected or is exactly one number.
func FuzzClock(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	answer, _ := AnswerClock(f.Context(), Remote{}, nil)
	f.Add(answer)
	f.Add(append(answer, 0))
	f.Fuzz(func(t *testing.T, answer []byte) {
		want, n := binary.Varint(answer)
		if got, err := ParseClock(answer); err == nil && (int64(got) != want || n != len(answer)) {
			t.Errorf("got %d, want %d of %d bytes", got, want, n)
		}
	})
}
