package replication

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// firstRelease is a sink that sends no feature level.
type firstRelease struct{ Sink }

func (firstRelease) Handshake(context.Context, HandshakeRequest) (HandshakeResponse, error) {
	return HandshakeResponse{}, nil
}

// Release 0.1.0 would ignore Delivery.NoRemovals, and apply the removals.
func TestPipeWithoutRemovalsRefusesAnOldSink(t *testing.T) {
	s := &Sender{cfg: Config{Pipe: meta.Pipe{NoRemovals: true}, Sink: firstRelease{}, Now: time.Now}}
	_, err := s.handshake(t.Context())
	if f := FailureOf(err); f.Cause != Refused || !strings.Contains(f.Text, "upgrade all hosts of the sink") {
		t.Errorf("got %+v, want a refusal", f)
	}
}
