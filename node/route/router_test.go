package route

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// garbledLeader runs every request, and returns a response that cannot be decoded.
type garbledLeader struct{ Cluster }

func (garbledLeader) Forward(context.Context, id.Group, string, []byte) ([]byte, error) {
	return []byte{0xff}, nil
}

// The leader has run the request, so the error must not promise that it had no effect.
func TestUndecodableResponseIsAnUnknownOutcome(t *testing.T) {
	_, err := New(garbledLeader{}, time.UTC, 1).Forward(t.Context(), 2, MethodPart, nil, nil)
	if !errors.Is(err, ErrBadResponse) || !outcome.MayHaveTakenEffect(err) {
		t.Errorf("got %v, want a bad response with an unknown outcome", err)
	}
}
