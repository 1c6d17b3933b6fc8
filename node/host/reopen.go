package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file restarts the replicas that a failed system call has stopped (R5 in
// docs/internals/quorum.md). Causes such as a lack of file descriptors or a read-only directory can
// pass. The replica is closed without saving anything and opened as after a crash, while the other
// replicas keep running. Only reconcileLoop calls these methods.

const (
	reopenCheckInterval = 2 * time.Second
	// minReopenInterval limits the cost of replaying the log of a replica that fails again.
	minReopenInterval = 10 * time.Second
)

// reopenStopped tries to reopen the replicas that are due, and reports whether there was one.
func (h *Host) reopenStopped(ctx context.Context) (tried bool) {
	for _, r := range h.replicas.list() {
		if !h.stoppedBySystemCall(r) || time.Since(r.reopenedAt) < minReopenInterval {
			continue
		}
		if err := checkWritable(h.dirOf(r.Group)); err != nil {
			h.log.Debug("reopening replica postponed", "group", r.Group, "err", err)
			continue
		}
		h.log.Info("reopening stopped replica", "group", r.Group)
		if err := h.reopen(ctx, *r); err != nil && ctx.Err() == nil {
			h.log.Error("reopening replica failed", "group", r.Group, "err", err)
		}
		tried = true
	}
	return tried
}

// stoppedBySystemCall reports whether r has stopped, or has failed to open, because of an error from
// the operating system. Reopening does not help against other causes, such as corruption (stopped.go).
func (h *Host) stoppedBySystemCall(r *replica) bool {
	_, is := errors.AsType[syscall.Errno](h.stopCause(r))
	return is
}

// checkWritable writes, syncs and removes a file in dir. Opening a replica does not test that, and
// would create a directory that is missing.
func checkWritable(dir string) error {
	path := filepath.Join(dir, "probe")
	if err := checkfile.Write(path, checkfile.Magic{}, nil); err != nil {
		return err
	}
	return os.Remove(path)
}

// reopen closes a stopped replica and opens it again. If opening fails, the replica becomes faulty.
func (h *Host) reopen(ctx context.Context, r replica) error {
	if r.open.shard != nil {
		r.open.shard.Abandon()
	}
	if r.open.stopWorkers != nil {
		r.open.stopWorkers()
	}
	if err := h.groups.Detach(ctx, r.Group); err != nil {
		return fmt.Errorf("close: %w", err)
	}
	stored, err := h.groups.Stored()
	if err != nil {
		return fmt.Errorf("read the WAL: %w", err)
	}
	for _, s := range stored {
		if s.Group == r.Group {
			r.reopenedAt = time.Now()
			h.attach(ctx, r.step(eventClosed), s.Checkpoint, nil)
			return nil
		}
	}
	return consensus.ErrNoGroup
}
