package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/reread"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file sets aside the directories of replaced replicas, and a damaged WAL. These old files may turn out to
// be the only intact copy of some rows. A damaged leader is repaired from them, and tnode salvage reads them if
// the leader is lost. oldfiles.go decides when they are removed.

const (
	setAsideName = "replaced" // in the data directory
	setAsideTime = "20060102T150405.000Z"
	walName      = "wal"
)

// setAsidePattern matches the name of a directory that is set aside, such as 20270102T105246.000Z-0-vnode2. The
// name has the time, the number of the cluster's last recovery, and the former name. An older name lacks the number.
var setAsidePattern = regexp.MustCompile(`^([0-9T.]+Z)-(?:(\d+)-)?(wal|mnode|vnode(\d+))(\.removed)*$`)

// OldFiles describes a directory that is set aside.
type OldFiles struct {
	Dir   string
	Group id.Group // zero unless it is the replica of a vgroup
	WAL   string   // the newest WAL that was set aside until then, which may be Dir; empty if there is none

	since         time.Time
	recoveries    uint64 // meta.History.Number at that time
	partlyRemoved bool   // a crash has interrupted removeDir
}

// LogDir returns the WAL that has the entries after the replica's last flush, or "" if there is none.
func (o OldFiles) LogDir() string {
	own := filepath.Join(o.Dir, walName) // see keepLog
	if _, err := os.Stat(own); err == nil {
		return own
	}
	return o.WAL
}

// predatesRecovery reports whether tnode recover has run since o was set aside. The group may then have
// continued from an incomplete replica, and its log indexes no longer describe the rows of o.
func (o OldFiles) predatesRecovery(rec *record.Record) bool {
	return o.recoveries < uint64(rec.History().Number)
}

// AwaitsSalvage reports whether o is set aside, and stays until the operator has saved its rows and removed it.
func (o OldFiles) AwaitsSalvage(rec *record.Record) bool {
	return !o.since.IsZero() && o.predatesRecovery(rec)
}

// IsOfPredecessor reports whether o was a replica of the stale directory that rec has succeeded.
func (o OldFiles) IsOfPredecessor(rec *record.Record) bool {
	then, _ := record.LoadView(o.Dir) // empty after an error
	d, known := then.Dnode(rec.Identity().Dnode)
	return known && d.UUID != rec.Identity().UUID
}

// ListOldFiles returns the directories that are set aside in dataDir, newest first.
func ListOldFiles(dataDir string) (list []OldFiles, _ error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, setAsideName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the files of replaced replicas: %w", err)
	}

	lastWAL := ""
	for _, e := range entries {
		fields := setAsidePattern.FindStringSubmatch(e.Name())
		if fields == nil {
			continue
		}

		// A field that is absent leaves zero.
		old := OldFiles{Dir: filepath.Join(dataDir, setAsideName, e.Name())}
		old.since, _ = time.Parse(setAsideTime, fields[1])
		old.recoveries, _ = strconv.ParseUint(fields[2], 10, 64)
		group, _ := strconv.ParseUint(fields[4], 10, 32)

		switch {
		case fields[5] != "":
			old.partlyRemoved = true
		case fields[3] == walName:
			lastWAL = old.Dir
		default:
			old.Group = id.Group(group)
		}
		old.WAL = lastWAL
		list = append(list, old)
	}
	slices.Reverse(list)
	return list, nil
}

// setAside durably moves dir, if it exists, to the directories that are set aside in dataDir.
func setAside(dataDir, dir string, rec *record.Record) error {
	return setAsideAt(dataDir, dir, rec, time.Now())
}

func setAsideAt(dataDir, dir string, rec *record.Record, at time.Time) error {
	parent := filepath.Join(dataDir, setAsideName)
	if err := checkfile.MakeDir(parent); err != nil {
		return err
	}
	name := fmt.Sprintf("%s-%d-%s", at.UTC().Format(setAsideTime), rec.History().Number, filepath.Base(dir))
	err := checkfile.Rename(dir, filepath.Join(parent, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return checkfile.SyncDir(filepath.Dir(dir))
}

// Succeed completes the succession of a stopped host, if the cluster has approved one (succession.go). It sets the WAL and
// the replicas aside, and then gives the directory its new identity. After a crash, the next call continues.
func Succeed(dataDir string, rec *record.Record) error {
	at := rec.SuccessorApproved()
	if at.IsZero() {
		return nil
	}

	// The WAL gets an earlier name than the replicas, so that ListOldFiles finds it for them.
	if err := setAsideAt(dataDir, filepath.Join(dataDir, walName), rec, at.Add(-time.Millisecond)); err != nil {
		return err
	}
	if err := setAsideAt(dataDir, ReplicaDir(dataDir, id.Mnode), rec, at); err != nil {
		return err
	}

	// A disk that forgets may have replicas that the Record lacks.
	parent := filepath.Dir(ReplicaDir(dataDir, id.Mnode+1))
	replicas, err := os.ReadDir(parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	then, _ := record.LoadView(dataDir) // see keepView; after an error it is empty
	for _, e := range replicas {
		dir := filepath.Join(parent, e.Name())
		if !e.IsDir() || !strings.HasPrefix(e.Name(), "vnode") {
			continue
		}
		if err := record.SaveView(dir, then); err != nil {
			return err
		}
		if err := setAsideAt(dataDir, dir, rec, at); err != nil {
			return err
		}
	}
	return rec.BecomeSuccessor()
}

// keepLog copies the entries that the files of g lack into its directory, before its log is dropped. A failure
// does not prevent the replacement, because the damage that has stopped the replica may be its cause.
func (h *Host) keepLog(g id.Group) {
	if err := h.groups.CopyLog(g, filepath.Join(h.dirOf(g), walName)); err != nil {
		h.log.Warn("keeping the log of a replaced replica failed", "group", g, "err", err)
	}
}

// keepView copies the View into the directory of vgroup g. The files lack the name and the precision of their database,
// and tnode salvage needs both even after that database was purged. Like keepLog, it may fail.
func (h *Host) keepView(g id.Group) {
	if g == id.Mnode {
		return
	}
	if err := record.SaveView(h.dirOf(g), h.View()); err != nil {
		h.log.Warn("keeping the definition of a replaced replica failed", "group", g, "err", err)
	}
}

// StoppedDirs returns the directories from which rows of g can be repaired, newest first: that of the replica that
// awaits its replacement, and those that are set aside. They may be moved or removed at any time.
func (h *Host) StoppedDirs(g id.Group) (dirs []string, _ error) {
	if r := h.replicas.get(g); r.state == stateFaulty && h.needsReplacement(&r) {
		dirs = append(dirs, h.dirOf(g))
	}

	list, err := ListOldFiles(h.cfg.DataDir)
	for _, old := range list {
		if old.Group == g && !old.predatesRecovery(h.record) {
			dirs = append(dirs, old.Dir)
		}
	}
	return dirs, err
}

// lostWALBatches exceeds the number of batches that one process can write. The numbers of a new WAL
// skip that many, so that peers do not take the directory for an older copy (R42).
const lostWALBatches = 1 << 40

// OpenLog opens the WAL of the host that rec describes. If the WAL is damaged, missing or older than rec, and other hosts have
// all of its groups, OpenLog sets it aside and begins an empty one. Every local replica is then lost: it
// does not run, and waits to be replaced. Otherwise the errors are those of wal.Open. A read error counts as
// damage only if it outlasts retrier.
func OpenLog(
	ctx context.Context, dataDir string, options wal.Options, rec *record.Record, retrier *reread.Retrier, log *slog.Logger,
) (*wal.Log, error) {
	open := func(options wal.Options) (*wal.Log, error) { return consensus.OpenLog(dataDir, options) }
	if !allReplaceable(dataDir, rec) {
		return reread.OpenWAL(ctx, retrier, options, open)
	}

	options.SkipBatches = rec.Lineage().Sequence + lostWALBatches
	l, err := reread.OpenWAL(ctx, retrier, options, open)
	switch damage, isDamaged := errors.AsType[*wal.DamageError](err); {
	case isDamaged:
		log.Error("WAL is damaged; all replicas of this host will be replaced",
			"file", damage.Path, "offset", damage.Offset, "reason", damage.Reason)
	case err == nil && l.StartSequence() < rec.Lineage().Sequence:
		log.Error("WAL has lost writes; all replicas of this host will be replaced",
			"last_batch", l.StartSequence(), "batch_at_last_start", rec.Lineage().Sequence)
		if err := l.Close(); err != nil {
			return nil, err
		}
	default:
		return l, err
	}
	if moveErr := setAside(dataDir, filepath.Join(dataDir, walName), rec); moveErr != nil {
		return nil, errors.Join(err, moveErr)
	}
	return open(options)
}

// OpenSetAsideLog opens the WAL that was set aside in dir, for tnode recover. Any failed read is an error. So is a WAL that
// is older than a start of this host has found it (R42), which wraps record.ErrStaleWAL.
func OpenSetAsideLog(dir string, rec *record.Record) (*wal.Log, error) {
	files, err := wal.DirFS(dir)
	if err != nil {
		return nil, err
	}

	options := wal.OptionsFor(dir)
	options.TermOf, options.StrictReads = core.TermOf, true
	options.CheckSequence = func(sequence uint64) error {
		lineage := rec.Lineage()
		for _, s := range append(slices.Clone(lineage.History), lineage.Start) {
			hadThisWAL := s.Sequence < sequence+lostWALBatches/2 // the starts with a later WAL have skipped further
			if hadThisWAL && s.Sequence > sequence {
				return fmt.Errorf("it ends at batch %d, but start %d found batch %d: %w", sequence, s.Boot, s.Sequence, record.ErrStaleWAL)
			}
		}
		return nil
	}
	return wal.Open(files, options)
}

// allReplaceable reports whether the host has replicas, and its newest View lists a voter on another host for each.
func allReplaceable(dataDir string, rec *record.Record) bool {
	if rec.StaleReason() != "" || !rec.Level().Has(level.Fourth) {
		return false
	}

	// The power cut that has damaged the WAL may have done the same to either file. The mnode's checkpoint has a mirror.
	v, _ := record.LoadView(dataDir) // empty after an error, and then lists no voter
	if checkpoint, err := mnode.ReadCheckpoint(ReplicaDir(dataDir, id.Mnode)); err == nil && checkpoint.After(v) {
		v = checkpoint
	}

	for _, e := range rec.Replicas() {
		g, _ := v.Group(e.Group)
		if e.Phase == record.PhaseCreated && !v.HasOtherVoter(g, rec.Identity().Dnode) {
			return false
		}
	}
	return len(rec.Replicas()) > 0
}
