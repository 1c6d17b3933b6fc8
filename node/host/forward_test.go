package host

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// A busy error means only that this attempt had no effect. If an earlier attempt may have run, the
// search must continue instead of reporting that nothing was done.
func TestBusyAfterAnUnknownOutcome(t *testing.T) {
	for _, refusal := range []error{consensus.ErrBusy, consensus.ErrDiskFull} {
		_, err := outcome.Decode(1, outcome.Encode(nil, refusal))
		s := leaderSearch{}
		if s.retry(err) {
			t.Errorf("%v: retried although no attempt had any effect", err)
		}
		if !s.retry(consensus.ErrUnknownOutcome) || !s.retry(err) || !s.mayHaveRun {
			t.Errorf("%v ends the search for an unknown outcome", err)
		}
	}
}

// If the response to a metadata statement is lost, the retry carries the same ID. The leader
// detects the duplicate instead of reporting that the database does not exist.
func TestRepeatedStatementIsDoneOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		createDemo(t, a, 1)
		asked := a
		if s, _ := a.groups.Status(id.Mnode); s.Leader == a.Self() {
			asked = b
		}
		asked.mu.Lock()
		asked.dropReply = callPrefix + methodExec
		asked.mu.Unlock()
		if err := asked.Exec(t.Context(), command.DropDatabase{Name: "demo"}); err != nil {
			t.Errorf("drop database: got %v, want nil", err)
		}
		if asked.mu.Lock(); asked.dropReply != "" {
			t.Error("no answer was lost")
		}
		asked.mu.Unlock()
	})
}

func TestRetryAfterUnknownOutcomeUsesResentVariant(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		createDemo(t, a, 1)
		for _, h := range []*Host{a.Host, b.Host} {
			h.Handle("fatal", func(context.Context, id.UUID, id.Group, []byte) ([]byte, error) {
				return nil, consensus.ErrUnknownOutcome
			})
			h.Handle("fatal"+rpc.Resent, func(context.Context, id.UUID, id.Group, []byte) ([]byte, error) { return []byte("resent"), nil })
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, h := range []*Host{a.Host, b.Host} {
			if got, err := h.Forward(ctx, id.Mnode, "fatal", nil); string(got) != "resent" {
				t.Errorf("got %q, %v", got, err)
			}
		}
	})
}

// One host is the leader and runs the handler directly, and the other forwards to it.
func TestPanicFailsOnlyItsRequest(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		for _, h := range []*Host{a.Host, b.Host} {
			h.Handle("bug", func(context.Context, id.UUID, id.Group, []byte) ([]byte, error) { panic("bug") })
		}
		for _, h := range []*Host{a.Host, b.Host} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := h.Forward(ctx, id.Mnode, "bug", nil)
			cancel()
			if !errors.Is(err, consensus.ErrUnknownOutcome) {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		}
		createDemo(t, a, 1)
	})
}
