package node

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file keeps the data disk from filling up completely. A diskMonitor maps the free space to a
// spaceLevel. The level determines whether the host frees space or rejects writes.
//
// The monitor's goroutine records the measurements, and the WAL writer reports failed writes. Both
// change the state under diskMonitor.mu, and onChange is called with that lock held.

// spaceLevel is the free space level of a disk. As the disk fills, the host sheds work in stages, so
// that there is always space for the statements that free space (docs/internals/decisions/0018-disk-space.md).
type spaceLevel uint8

const (
	spaceAmple spaceLevel = iota // enough space, or not measured yet
	spaceLow                     // an alarm is raised
	spaceTight                   // retained WAL and the trash are freed; stores reclaim space sooner
	spaceFull                    // rows are rejected for every vgroup with an in-sync replica here
	spaceNone                    // no log entry is accepted; the groups continue without this host
)

// watermarks holds the thresholds of a disk: a level begins when the free bytes fall below its mark.
type watermarks struct {
	below [spaceNone + 1]uint64
	// step is how many bytes may still arrive until a level takes effect on all hosts.
	step uint64
}

// watermarksFor returns the watermarks for a disk of the given size. segment is the WAL segment size,
// and stores is the space that the stores need for their next flush and compaction, all in bytes.
func watermarksFor(size, segment, stores uint64) watermarks {
	const smallFiles = 16 << 20 // metadata, manifests
	m := watermarks{step: min(max(size/32, 16<<20), 256<<20)}
	m.below[spaceNone] = smallFiles + 3*segment // one for the WAL, two to flush its contents
	m.below[spaceFull] = m.below[spaceNone] + stores + m.step
	m.below[spaceTight] = m.below[spaceFull] + 3*m.step // freeing the WAL takes a few seconds
	m.below[spaceLow] = max(m.below[spaceTight]*3/2, size/20)
	return m
}

// recoveryMark returns the free bytes at which level r ends. It is above the mark at which r begins;
// the hysteresis prevents flapping.
func (m watermarks) recoveryMark(r spaceLevel) uint64 { return m.below[r] + m.below[r]/8 }

// level returns the level for the given free bytes and previous level.
func (m watermarks) level(free uint64, prev spaceLevel) spaceLevel {
	for r := spaceNone; r > spaceAmple; r-- {
		if free < m.below[r] || r <= prev && free < m.recoveryMark(r) {
			return r
		}
	}
	return spaceAmple
}

// snapshotReserve returns the bytes that an incoming snapshot must leave free, so that it does not cause
// rows to be rejected.
func (m watermarks) snapshotReserve() uint64 { return m.below[spaceFull] + m.step }

const (
	// diskCheckInterval is the interval between disk measurements. Another program that writes 1 GB/s
	// uses only a fraction of the reserve in that time.
	diskCheckInterval = 25 * time.Millisecond
	// peerDiskInterval is the interval between checks of the other hosts' reports.
	peerDiskInterval = 100 * time.Millisecond
	// snapshotRetryWindow is longer than the pause between two attempts to send a snapshot.
	snapshotRetryWindow = 90 * time.Second
)

// Remedies for a full disk, used in alarms and errors.
const (
	remedyFreeDisk   = "make the disk larger, or free space on it, but delete nothing in dataDir itself"
	remedyDeleteRows = remedyFreeDisk + "; or delete rows permanently: ALTER DATABASE db KEEP days, DELETE FROM tb WHERE ts < time, " +
		"DROP TABLE or DROP DATABASE; see docs/guides/disks.md#the-disk-is-full-of-my-data"
)

// diskMonitor monitors the free space of the data disk and notifies the components that write to it.
type diskMonitor struct {
	dir      string
	segment  uint64 // WAL segment size in bytes
	stores   *store.Disk
	onChange func(spaceLevel) // called on each level change, in order; must not block
	log      *slog.Logger

	// fullMembers maps each vgroup that rejects rows to the other host whose disk is full.
	fullMembers atomic.Pointer[map[id.Group]id.Host]

	mu struct {
		sync.Mutex
		diskState
	}
}

// diskState is the last known state of a disk. It is zero until the first measurement.
type diskState struct {
	disk               balance.Disk
	marks              watermarks
	measured           spaceLevel
	walFull            bool      // the WAL writer reports a full disk
	snapshotRejectedAt time.Time // when a snapshot chunk was rejected; zero if the last one fitted
}

func (s diskState) level() spaceLevel {
	if s.walFull {
		return spaceNone
	}
	return s.measured
}

func newDiskMonitor(dir string, segment uint64, onChange func(spaceLevel), log *slog.Logger) *diskMonitor {
	s := &diskMonitor{dir: dir, segment: segment, onChange: onChange, log: log}
	s.stores = store.NewDisk(s.measure)
	return s
}

// measure returns the free and total bytes of the disk, or zeros on error. Like df, it excludes
// the space reserved for root.
func (s *diskMonitor) measure() (free, size uint64) {
	var fs unix.Statfs_t
	if unix.Statfs(s.dir, &fs) != nil {
		return 0, 0
	}
	return fs.Bavail * uint64(fs.Bsize), (fs.Blocks - fs.Bfree + fs.Bavail) * uint64(fs.Bsize)
}

func (s *diskMonitor) run(ctx context.Context) error {
	for loop.Pause(ctx, diskCheckInterval) == nil {
		s.record(s.measure())
	}
	return nil
}

// record records a measurement. A failed measurement leaves the state unchanged; the WAL still
// reports a full disk.
func (s *diskMonitor) record(free, size uint64) {
	if size == 0 {
		return
	}
	m := watermarksFor(size, s.segment, s.stores.Needed())
	s.update(func(st *diskState) {
		st.disk, st.marks, st.measured = balance.Disk{DiskBytes: size, FreeBytes: free}, m, m.level(free, st.measured)
	})
}

// setWALFull records whether the WAL writer has run out of space.
func (s *diskMonitor) setWALFull(full bool) { s.update(func(st *diskState) { st.walFull = full }) }

// update applies change under the lock. If the level changes, it notifies the stores and calls
// s.onChange.
func (s *diskMonitor) update(change func(*diskState)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	prev := s.mu.level()
	change(&s.mu.diskState)
	if now := s.mu.level(); now != prev {
		s.stores.SetLowSpace(now >= spaceTight)
		s.onChange(now)
		s.logChange(prev, s.mu.diskState)
	}
}

// logChange logs a level change.
func (s *diskMonitor) logChange(prev spaceLevel, st diskState) {
	log := s.log.With("data_dir", s.dir, "free", mib(st.disk.FreeBytes))
	switch now := st.level(); {
	case now == spaceNone:
		log.Error("disk full: this host has stopped all writes; "+remedyFreeDisk, "needed", mib(st.marks.recoveryMark(spaceFull)))
	case now == spaceFull:
		log.Error("disk full: rows are refused; "+remedyDeleteRows, "needed", mib(st.marks.recoveryMark(spaceFull)))
	case prev >= spaceFull:
		log.Info("disk space recovered: rows are accepted again")
	case now == spaceTight:
		log.Warn("disk nearly full: deleting WAL retained for offline hosts and pipes, then the trash")
	}
}

func (s *diskMonitor) state() diskState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.diskState
}

func (s *diskMonitor) level() spaceLevel  { return s.state().level() }
func (s *diskMonitor) disk() balance.Disk { return s.state().disk }

// report returns the disk state for this host's status report.
func (s *diskMonitor) report() mnode.DiskPressure {
	st := s.state()
	return mnode.DiskPressure{RejectsRows: st.level() == spaceFull, ReserveBytes: st.marks.recoveryMark(spaceTight)}
}

// findings returns the disk space finding for the named host, if there is one.
func (s *diskMonitor) findings(host string) []alarm.Finding {
	st := s.state()
	f := alarm.Finding{Code: alarm.DiskFull, Object: host, Description: "the disk of " + s.dir, Action: remedyDeleteRows}
	switch st.level() {
	case spaceAmple:
		return nil
	case spaceLow, spaceTight:
		f.Code, f.Description = alarm.DiskNearlyFull, f.Description+" is nearly full"
	case spaceFull:
		f.Description += " is full: rows are refused"
	case spaceNone:
		f.Description, f.Action = f.Description+" is full: this host has stopped all writes", remedyFreeDisk+"; see docs/guides/disks.md#the-disk-is-full-of-my-data"
	}
	if time.Since(st.snapshotRejectedAt) < snapshotRetryWindow {
		f.Description += ", and there is no space for a snapshot that this host needs to catch up"
		f.Action = remedyFreeDisk + "; or see docs/guides/disks.md#a-host-that-was-offline"
	}
	return []alarm.Finding{f}
}

// admitSnapshotChunk returns an error if there is not enough space for another snapshot chunk.
func (s *diskMonitor) admitSnapshotChunk() (err error) {
	s.update(func(st *diskState) {
		st.snapshotRejectedAt = time.Time{}
		if free, want := st.disk.FreeBytes, st.marks.snapshotReserve(); free < want {
			st.snapshotRejectedAt = time.Now()
			err = fmt.Errorf("disk nearly full: %s free in %s, %s needed: %s", mib(free), s.dir, mib(want), remedyFreeDisk)
		}
	})
	return err
}

// backupDisk returns the space that a backup must leave free on this disk. A backup stops where
// DISK_NEARLY_FULL would begin, which is well before the trash is purged.
func (s *diskMonitor) backupDisk() backup.Disk {
	dir, _ := filepath.Abs(s.dir) // fails only without a working directory; the tool then finds no disk
	return backup.Disk{DataDir: dir, ReserveBytes: s.state().marks.below[spaceLow]}
}

func mib(bytes uint64) string { return fmt.Sprintf("%d MiB", bytes>>20) }
