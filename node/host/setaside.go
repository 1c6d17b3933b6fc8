package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file keeps the directories of replaced replicas, and a damaged WAL, until they are no longer needed.
// If the leader's copy turns out to be damaged while the new replica receives it, it is repaired from them.
//
// Invariant: time alone removes none of them. See checkReplaced.

const (
	// setAsideName is the directory in the data directory. Each entry is named by a time, a hyphen and its former name.
	setAsideName = "replaced"
	setAsideTime = "20060102T150405.000Z"
	walName      = "wal"
)

// setAside durably moves dir, if it exists, to the directories that are set aside in dataDir.
func setAside(dataDir, dir string) error {
	parent := filepath.Join(dataDir, setAsideName)
	if err := checkfile.MakeDir(parent); err != nil {
		return err
	}
	name := time.Now().UTC().Format(setAsideTime) + "-" + filepath.Base(dir)
	err := checkfile.Rename(dir, filepath.Join(parent, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return checkfile.SyncDir(filepath.Dir(dir))
}

// SetAsideWAL returns the directory of the WAL that OpenLog has last set aside in dataDir, or "" if there is none.
func SetAsideWAL(dataDir string) (string, error) { return lastSetAside(dataDir, walName) }

// StoppedDir returns the directory of the replica of g that awaits its replacement, or else that of the last
// one that was replaced. It returns "" if there is none. The directory may be moved or removed at any time.
func (h *Host) StoppedDir(g id.Group) (string, error) {
	if r := h.replicas.get(g); r.state == stateFaulty && h.needsReplacement(&r) {
		return h.dirOf(g), nil
	}
	return lastSetAside(h.cfg.DataDir, filepath.Base(h.dirOf(g)))
}

func lastSetAside(dataDir, formerName string) (string, error) {
	entries, err := readSetAside(dataDir)
	for _, e := range slices.Backward(entries) {
		if strings.HasSuffix(e.Name(), "-"+formerName) {
			return filepath.Join(dataDir, setAsideName, e.Name()), nil
		}
	}
	return "", err
}

// readSetAside lists the directories that are set aside, oldest first.
func readSetAside(dataDir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, setAsideName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// removeSetAside removes the directories whose grace period has ended, or all if disk space is short.
func (h *Host) removeSetAside(ctx context.Context) error {
	entries, err := readSetAside(h.cfg.DataDir)
	if err != nil || len(entries) == 0 {
		return err
	}
	grace, diskIsShort := h.cfg.Retention()
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		text, _, _ := strings.Cut(e.Name(), "-")
		at, err := time.Parse(setAsideTime, text)
		expired := diskIsShort || time.Since(at) >= grace
		return err != nil || !expired
	})
	if len(entries) == 0 {
		return nil
	}
	if err := h.checkReplaced(ctx, diskIsShort); err != nil {
		return err
	}
	for _, e := range entries {
		dir := filepath.Join(h.cfg.DataDir, setAsideName, e.Name())
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		h.log.Info("files of a replaced replica removed", "dir", dir)
	}
	return nil
}

// checkReplaced returns nil if no local replica is stopped, and all successors have become voters. If disk
// space is short, a successor may need that of its predecessor. The leader's confirmation then suffices.
func (h *Host) checkReplaced(ctx context.Context, diskIsShort bool) error {
	for _, r := range h.replicas.list() {
		if h.stopCause(r) != nil {
			return fmt.Errorf("the replica of group %d is stopped", r.Group)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	v := h.View()
	awaitsSuccessor := func(m meta.Member) bool { return m.Dnode == h.Dnode() && v.DirectoryLost(m) }
	for _, g := range v.Groups {
		if !slices.ContainsFunc(g.Members, awaitsSuccessor) {
			continue
		}
		if !diskIsShort {
			return fmt.Errorf("the new replica of group %d is incomplete", g.ID)
		}
		if err := h.confirmOtherCopy(ctx, g); err != nil {
			return err
		}
	}
	return nil
}

// lostWALBatches exceeds the number of batches that one process can write. The numbers of a new WAL
// skip that many, so that peers do not take the directory for an older copy (R42).
const lostWALBatches = 1 << 40

// OpenLog opens the WAL of the host that rec describes. If the WAL is damaged or missing, and other hosts have
// all of its groups, OpenLog sets it aside and begins an empty one. Every local replica is then lost: it
// does not run, and waits to be replaced. Otherwise the errors are those of wal.Open.
func OpenLog(dataDir string, options wal.Options, rec *record.Record, log *slog.Logger) (*wal.Log, error) {
	if !allReplaceable(dataDir, rec) {
		return consensus.OpenLog(dataDir, options)
	}
	options.SkipBatches = rec.Lineage().Sequence + lostWALBatches
	l, err := consensus.OpenLog(dataDir, options)
	damage, isDamaged := errors.AsType[*wal.DamageError](err)
	if !isDamaged {
		return l, err
	}
	log.Error("WAL is damaged; all replicas of this host will be replaced", "file", damage.Path, "offset", damage.Offset, "reason", damage.Reason)
	if err := setAside(dataDir, filepath.Join(dataDir, walName)); err != nil {
		return nil, errors.Join(damage, err)
	}
	return consensus.OpenLog(dataDir, options)
}

// allReplaceable reports whether the host has replicas, and the cached View lists a voter on another host for each.
func allReplaceable(dataDir string, rec *record.Record) bool {
	if rec.StaleReason() != "" || !rec.Level().Has(level.Fourth) {
		return false
	}
	v, err := record.LoadView(dataDir)
	if err != nil {
		return false
	}
	for _, e := range rec.Replicas() {
		g, _ := v.Group(e.Group)
		if e.Phase == record.PhaseCreated && !v.HasOtherVoter(g, rec.Identity().Dnode) {
			return false
		}
	}
	return len(rec.Replicas()) > 0
}
