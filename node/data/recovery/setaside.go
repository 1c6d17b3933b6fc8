package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file lets tnode recover continue from a WAL that the host has set aside because of read errors, and
// that is readable again. It runs in the goroutine that owns the StoppedHost.
//
// The host has declared those replicas lost, and the others may have acted on that. They must therefore never run
// under their old IDs. The tool only reads the old WAL until it has saved its plan. The host then cannot start before
// the replicas have new IDs (R35 in docs/internals/quorum.md). The tool copies them into the current WAL
// instead of moving the old one back, so the numbers of the batches continue, and R42 applies as at any start.

// useSetAsideLog makes h read the WAL that was set aside, if that is intact and no replica has been replaced since.
// It fails if that WAL is stale, or cannot be opened for another reason than damage.
func (h *StoppedHost) useSetAsideLog() error {
	_, interrupted := h.record.PendingRecovery() // that run may have copied a part of the old WAL
	if len(h.groups) > 0 && !interrupted {
		return nil
	}
	list, err := host.ListOldFiles(h.config.DataDir)
	if err != nil {
		return err
	}

	// Each start with a failing disk sets a WAL aside, and only the first of those has the replicas.
	var obstacle error
	for _, old := range list {
		if old.Dir != old.WAL {
			continue
		}
		used, err := h.tryLog(old.Dir)
		if used {
			return nil
		}
		if _, isDamaged := errors.AsType[*wal.DamageError](err); err != nil && !isDamaged {
			obstacle = fmt.Errorf("open the WAL that was set aside in %s: %w", old.Dir, err)
		}
	}
	return obstacle
}

// tryLog makes h read the WAL in dir, if that has exactly the replicas that the Record lists.
func (h *StoppedHost) tryLog(dir string) (used bool, _ error) {
	log, err := host.OpenSetAsideLog(dir, h.record)
	if err != nil {
		return false, err
	}
	groups, err := consensus.ReadRecoveryStates(log)

	// A replica that is replaced is first marked as being removed, and its successor has another ID.
	isUnchanged := func(e record.Entry, g consensus.RecoveryState) bool {
		return e.Group == g.Group && e.Replica == g.Replica && e.Phase != record.PhaseRemoving
	}
	if err != nil || len(groups) == 0 || !slices.EqualFunc(h.record.Replicas(), groups, isUnchanged) {
		return false, errors.Join(err, log.Close())
	}

	h.oldLog, h.oldLogDir, h.groups = log, dir, groups
	return true, nil
}

// source returns the WAL that h.groups describes.
func (h *StoppedHost) source() *wal.Log { return cmp.Or(h.oldLog, h.wal) }

// SetAsideLog returns the directory of the WAL that the recovery uses in place of the current one, or "".
func (h *StoppedHost) SetAsideLog() string { return h.oldLogDir }

// copyChosenReplicas copies the replicas from which plan continues to the current WAL, unless h reads that already.
// It is idempotent.
func (h *StoppedHost) copyChosenReplicas(plan record.Recovery) error {
	if h.oldLog == nil {
		return nil
	}

	states := h.oldLog.Groups()
	for _, n := range plan.Replicas {
		i := slices.IndexFunc(states, func(s wal.GroupState) bool { return s.Group == n.Group })
		if i < 0 || !plan.Local(n) {
			continue
		}
		if err := consensus.CopyGroup(h.wal, h.oldLog, states[i]); err != nil {
			return fmt.Errorf("copy the log of group %d from %s: %w", n.Group, h.oldLogDir, err)
		}
	}
	return nil
}
