package route

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
)

// A client repeats a statement that was not run, so no combination may hide an unknown outcome.
func TestMostSevere(t *testing.T) {
	busy, refused := consensus.ErrBusy, NoTableError("t")
	unknown, otherUnknown := consensus.ErrUnknownOutcome, fmt.Errorf("other: %w", consensus.ErrUnknownOutcome)
	for _, c := range []struct {
		errs []error
		want error
	}{
		{[]error{nil, nil}, nil},
		{[]error{nil, busy, nil, refused}, busy},
		{[]error{busy, unknown, refused}, unknown},
		{[]error{unknown, otherUnknown}, unknown},
	} {
		if got := MostSevere(c.errs); !errors.Is(c.want, got) {
			t.Errorf("%v: got %v, want %v", c.errs, got, c.want)
		}
	}
}

func TestUnknownIfPartial(t *testing.T) {
	for err, notRun := range map[error]bool{nil: false, NoTableError("t"): false, consensus.ErrBusy: true, &consensus.NotLeaderError{Group: 2}: true} {
		for _, done := range []bool{false, true} {
			got := UnknownIfPartial(done, err)
			if !errors.Is(got, err) || errors.Is(got, consensus.ErrUnknownOutcome) != (done && notRun) {
				t.Errorf("%v, partly done: %t: got %v", err, done, got)
			}
		}
	}
}
