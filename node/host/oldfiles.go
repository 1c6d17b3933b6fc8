package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file removes the directories that are set aside (setaside.go). No other code does.
//
// Invariant: the old files of a vgroup are removed only after replicas that have all its rows have just read all
// their files without damage. Those are two voters, or the leader alone if the disk has no space for the old files.
// Time and a shortage of space only make that check due. After tnode recover, no replica is known to have all
// rows, so only the operator removes the files. The alarm OLD_FILES_KEPT names the files that fail the check.

// errRecovered is the one reason to keep old files that does not end by itself.
var errRecovered = errors.New("tnode recover has continued without them")

// oldFilesLoop removes the old files that are no longer needed. A failed check may have read whole replicas, so
// the pause after a pass is at least as long as the pass.
func (h *Host) oldFilesLoop(ctx context.Context) error {
	for pause := replaceCheckInterval; loop.Pause(ctx, pause) == nil; {
		began := time.Now()
		if err := h.removeOldFiles(ctx); err != nil {
			h.log.Debug("removing the files of replaced replicas failed", "err", err)
		}
		pause = max(replaceCheckInterval, time.Since(began))
	}
	return nil
}

// removeOldFiles makes one pass over the old files, and publishes the findings for those that must stay.
func (h *Host) removeOldFiles(ctx context.Context) error {
	list, err := ListOldFiles(h.cfg.DataDir)
	var kept []alarm.Finding
	for _, old := range list {
		grace, diskIsShort := h.cfg.Retention() // each removal may end the shortage
		isDue := diskIsShort || time.Since(old.since).Abs() >= grace

		var obstacle error
		switch {
		case old.partlyRemoved:
		case old.Group != 0 && old.predatesRecovery(h.record):
			obstacle = errRecovered
		case !isDue:
			continue
		case old.Group != 0:
			obstacle = h.verifyCopies(ctx, old.Group, diskIsShort)
		case h.needsOldLogs(list):
			continue
		}
		if obstacle != nil {
			h.log.Debug("files of a replaced replica kept", "dir", old.Dir, "reason", obstacle)
			kept = append(kept, h.keptFinding(old, obstacle))
			continue
		}

		if removeErr := removeDir(old.Dir); removeErr != nil {
			err = errors.Join(err, removeErr)
			continue
		}
		h.log.Info("files of a replaced replica removed", "dir", old.Dir)
	}
	h.keptFiles.Store(&kept)
	return err
}

// needsOldLogs reports whether an old WAL or old metadata must stay. The WAL has the newest rows of the replicas
// that are in list, or are still to be set aside.
func (h *Host) needsOldLogs(list []OldFiles) bool {
	v := h.View()
	mnode, _ := v.Group(id.Mnode)
	return slices.ContainsFunc(list, func(old OldFiles) bool { return old.Group != 0 }) ||
		slices.ContainsFunc(h.replicas.list(), func(r *replica) bool { return r.SetAside || h.stopCause(r) != nil }) ||
		slices.ContainsFunc(mnode.Members, func(m meta.Member) bool { return m.Dnode == h.Dnode() && v.DirectoryLost(m) })
}

// verifyCopies returns nil if the old files of a vgroup are not needed. It takes as long as reading that vgroup.
func (h *Host) verifyCopies(ctx context.Context, group id.Group, diskIsShort bool) error {
	v := h.View()
	g, known := v.Group(group)
	if wasPurged := !known && group < v.NextGroup; wasPurged {
		return nil
	}

	copies := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.Joining || v.DirectoryLost(m) })
	needed := 2
	if v.DesiredReplicas(g) == 1 {
		needed = 1
	}
	if diskIsShort { // the new replica may need the space of the old one
		copies = slices.DeleteFunc(copies, func(m meta.Member) bool { return !h.isIntactLeader(ctx, group, m.UUID) })
		needed = 1
	}
	if len(copies) < needed {
		return fmt.Errorf("%d of %d replicas are complete", len(copies), needed)
	}

	// Ask every host before any reads its files, so that an offline or damaged replica costs no I/O.
	for _, reads := range []bool{false, true} {
		for _, m := range copies {
			if err := h.verifyCopy(ctx, group, m.UUID, verifyRequest{Replica: m.Replica, Reads: reads}); err != nil {
				return fmt.Errorf("verify the replica on dnode %d: %w", m.Dnode, err)
			}
		}
	}
	return nil
}

// isIntactLeader reports whether host leads g, and has applied every acknowledged write.
func (h *Host) isIntactLeader(ctx context.Context, g id.Group, host id.UUID) bool {
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	_, err := h.try(ctx, host, g, methodIntact, nil)
	return err == nil
}

// verifyRequest is the request of methodVerify.
type verifyRequest struct {
	Replica id.Replica // the caller's View may be so old that it lists the predecessor of the receiver's replica
	Reads   bool       // read all files; otherwise only known damage counts
}

// verifyCopy runs methodVerify on host. It has no timeout, because a large replica takes hours.
func (h *Host) verifyCopy(ctx context.Context, g id.Group, host id.UUID, q verifyRequest) error {
	ask := h.Ask
	if host == h.Self() {
		ask = h.try
	}
	_, err := methodVerify.Ask(ctx, ask, host, g, q)
	return err
}

// serveVerify succeeds if the requested replica runs here, and has no damaged file. Damage that it finds is
// repaired like any other, from the caller's old files if necessary.
func (h *Host) serveVerify(ctx context.Context, g id.Group, q verifyRequest) (none rpc.None, err error) {
	r := h.replicas.get(g)
	shard, runs := h.Shard(g)
	if !runs || r.Replica != q.Replica || h.stopCause(&r) != nil {
		return none, fmt.Errorf("replica %d is not running", q.Replica)
	}

	if q.Reads {
		err = shard.Scrub(ctx, 0, func(ctx context.Context, _ uint64, bytes int) error { return h.groups.ThrottleWork(ctx, bytes, 0) })
	}
	if shard.IsDamaged() {
		return none, errors.New("its files are damaged")
	}
	return none, err
}

// keptFinding describes old files that must stay because of obstacle.
func (h *Host) keptFinding(old OldFiles, obstacle error) alarm.Finding {
	reason := "a replica is incomplete, offline or damaged"
	action := "clear the other alarms: the host then removes the files. If the master's data is lost, see"
	if errors.Is(obstacle, errRecovered) {
		reason = errRecovered.Error()
		action = "save their rows with tnode salvage, restore them, and only then remove that directory; see"
	}
	return alarm.Finding{
		Code:        alarm.OldFilesKept,
		Object:      fmt.Sprintf("vgroup %d on %s", old.Group, h.Name()),
		Description: fmt.Sprintf("the files in %s may be the only copy of some rows: %s", old.Dir, reason),
		Action:      action + " tnode help reference/rare-failures#rows-in-old-files",
	}
}

// OldFileFindings returns a finding for each replaced replica whose files are due for removal, but may be needed.
func (h *Host) OldFileFindings() []alarm.Finding {
	if kept := h.keptFiles.Load(); kept != nil {
		return *kept
	}
	return nil
}
