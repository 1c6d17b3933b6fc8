package replication

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// retiredSink is a sink of an unsupported release.
type retiredSink struct{ Sink }

func (retiredSink) Handshake(context.Context, HandshakeRequest) (HandshakeResponse, error) {
	return HandshakeResponse{Level: level.OldestPeer - 1}, nil
}

func TestPipeRefusesAnOldSink(t *testing.T) {
	s := &Sender{cfg: Config{Sink: retiredSink{}, Now: time.Now}}
	_, err := s.handshake(t.Context())
	if f := FailureOf(err); f.Cause != Refused || !strings.Contains(f.Text, "upgrade all hosts of the sink") {
		t.Errorf("got %+v, want a refusal", f)
	}
}
