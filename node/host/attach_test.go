package host

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// shardAt is a state machine with a fixed applied index.
type shardAt struct {
	consensus.StateMachine
	applied id.Index
}

func (s shardAt) Applied() id.Index { return s.applied }

// A replica that fails to open because the host is shutting down is not marked as faulty.
func TestShutdownIsNotReplicaFault(t *testing.T) {
	var log strings.Builder
	h := &Host{log: slog.New(slog.NewTextHandler(&log, nil))}
	ctx, stop := context.WithCancel(t.Context())
	stored := func(g id.Group) replica {
		return initialReplica(record.Entry{Group: g, Replica: 1, Phase: record.PhaseCreated}, true)
	}
	h.recordFault(ctx, stored(2), "open: no such file")
	if r := h.replicas.get(2); r.fault == "" {
		t.Error("the fault was not recorded")
	}
	stop()
	h.recordFault(ctx, stored(3), "open: context canceled")
	if r := h.replicas.get(3); r.fault != "" {
		t.Errorf("got fault %q during shutdown, want none", r.fault)
	}
	if text := log.String(); !strings.Contains(text, "group=2") || strings.Contains(text, "group=3") {
		t.Errorf("logged %q, want a line about group 2 only", text)
	}
}

// A replica whose directory is lost must not start as if it had all its data.
func TestCheckApplied(t *testing.T) {
	for _, c := range []struct {
		applied, checkpointed id.Index
		ok                    bool
	}{
		{0, 1, true}, // newly created
		{9, 9, true}, {20, 9, true},
		{0, 9, false}, {8, 9, false},
	} {
		if err := checkApplied(shardAt{applied: c.applied}, c.checkpointed); (err == nil) != c.ok {
			t.Errorf("state up to %d, durable up to %d: got %v", c.applied, c.checkpointed, err)
		}
	}
}
