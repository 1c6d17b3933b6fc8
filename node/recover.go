package node

import (
	"context"
	"errors"
	"log/slog"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/data/recovery"
)

// This file lets a host take part in a tnode recover that runs on another host (R35 in
// docs/internals/quorum.md). The handler only wakes the goroutine of Run, which closes the Node,
// hands the data directory to package recovery, and then starts a new Node.

// serveRecover implements recovery.Method.
func (n *Node) serveRecover(_ context.Context, from id.UUID, body []byte) ([]byte, error) {
	reply, err := recovery.AnswerRunning(n.record, n.wal, n.host.View(), from, body)
	if errors.Is(err, recovery.ErrMustPause) {
		n.pause.Wake()
	}
	return reply, err
}

// awaitRecovery takes part in a recovery, and blocks until the host may run again. No Node may be open.
func awaitRecovery(ctx context.Context, config Config, log *slog.Logger) error {
	config.Ready()
	return recovery.Participate(ctx, config.Config, func() {
		if config.Heartbeat != nil {
			config.Heartbeat("paused for tnode recover")
		}
	}, log)
}
