package disk

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file keeps the data disk from filling up completely. A Monitor maps the free space to a
// SpaceLevel. The level determines whether the host frees space or rejects writes.
//
// The monitor's goroutine records the measurements, and the WAL writer reports failed writes. Both
// change the state under Monitor.mu, and onChange is called with that lock held.

// SpaceLevel is the free space level of a disk. As the disk fills, the host sheds work in stages, so
// that there is always space for the statements that free space.
type SpaceLevel uint8

// The levels, in order of decreasing free space.
const (
	SpaceAmple SpaceLevel = iota // enough space, or not measured yet
	SpaceLow                     // an alarm is raised
	SpaceTight                   // retained WAL and the trash are freed; stores reclaim space sooner
	SpaceFull                    // rows are rejected for every vgroup with an in-sync replica here
	SpaceNone                    // no log entry is accepted; the groups continue without this host
)

// watermarks holds the thresholds of a disk: a level begins when the free bytes fall below its mark.
type watermarks struct {
	below [SpaceNone + 1]uint64
	// inFlight is how many bytes may still arrive until a level takes effect on all hosts.
	inFlight uint64
}

// watermarksFor returns the watermarks for a disk of the given size. segment is the WAL segment size,
// and stores is the space that the stores need for their next flush and compaction, all in bytes.
func watermarksFor(size, segment, stores uint64) watermarks {
	const smallFiles = 16 << 20 // metadata, manifests
	m := watermarks{inFlight: min(max(size/32, 16<<20), 256<<20)}
	m.below[SpaceNone] = smallFiles + 3*segment // one for the WAL, two to flush its contents
	m.below[SpaceFull] = m.below[SpaceNone] + stores + m.inFlight
	m.below[SpaceTight] = m.below[SpaceFull] + m.tightMargin()
	m.below[SpaceLow] = max(m.below[SpaceTight]*3/2, size/20)
	return m
}

// tightMargin returns the distance from SpaceTight to SpaceFull. Freeing the WAL takes a few seconds.
func (w watermarks) tightMargin() uint64 { return 3 * w.inFlight }

// shortage returns how many bytes must be freed to end a level. It is at least 1.
func (w watermarks) shortage(level SpaceLevel, free uint64) int64 {
	return max(1, int64(w.recoveryMark(level))-int64(free))
}

// ShortageOfPeer is Monitor.Shortage for another host at SpaceFull. reserveBytes is that of its Pressure.
func ShortageOfPeer(d balance.Disk, reserveBytes uint64) int64 {
	w := watermarksFor(d.DiskBytes, 0, 0)
	tight := reserveBytes - reserveBytes/9 // the inverse of recoveryMark
	w.below[SpaceFull] = tight - min(tight, w.tightMargin())
	return w.shortage(SpaceFull, d.FreeBytes)
}

// recoveryMark returns the free bytes at which a level ends. It is above the mark at which it begins;
// the hysteresis prevents flapping.
func (w watermarks) recoveryMark(level SpaceLevel) uint64 { return w.below[level] + w.below[level]/8 }

// level returns the level for the given free bytes and previous level.
func (w watermarks) level(free uint64, prev SpaceLevel) SpaceLevel {
	for level := SpaceNone; level > SpaceAmple; level-- {
		persists := level <= prev && free < w.recoveryMark(level)
		if free < w.below[level] || persists {
			return level
		}
	}
	return SpaceAmple
}

// snapshotReserve returns the bytes that an incoming snapshot must leave free, so that it does not cause
// rows to be rejected.
func (w watermarks) snapshotReserve() uint64 { return w.below[SpaceFull] + w.inFlight }

const (
	// checkInterval is the interval between disk measurements. Another program that writes 1 GB/s
	// uses only a fraction of the reserve in that time.
	checkInterval = 25 * time.Millisecond
	// relaxedInterval replaces checkInterval while the disk is more than relaxedHeadroomBytes away
	// from SpaceTight. Such a program needs eight intervals to use that up.
	relaxedInterval      = 250 * time.Millisecond
	relaxedHeadroomBytes = 2 << 30
	// snapshotRetryWindow is longer than the pause between two attempts to send a snapshot.
	snapshotRetryWindow = 90 * time.Second
)

// Remedies for a full disk, used in alarms and errors.
const (
	RemedyFreeDisk   = "make the disk larger, or free space on it, but delete nothing in dataDir itself"
	RemedyDeleteRows = RemedyFreeDisk + "; or delete rows permanently: ALTER DATABASE db KEEP days, DELETE FROM tb WHERE ts < time, " +
		"DROP TABLE or DROP DATABASE; see tnode help repair/disks#the-disk-is-full-of-my-data"
)

// A Monitor measures the free space of the data disk and notifies the components that write to it.
// It is safe for concurrent use.
type Monitor struct {
	dir      string
	segment  uint64 // WAL segment size in bytes
	stores   *store.Disk
	onChange func(SpaceLevel) // called on each level change, in order; must not block
	log      *slog.Logger

	mu struct {
		sync.Mutex
		diskState
	}
}

// diskState is the last known state of a disk. It is zero until the first measurement.
type diskState struct {
	disk               balance.Disk // total and free bytes
	marks              watermarks
	measured           SpaceLevel // the level that follows from disk and marks; walFull overrides it
	walFull            bool       // the WAL writer reports a full disk
	levelSince         time.Time  // when level last changed
	snapshotRejectedAt time.Time  // when a snapshot chunk was rejected; zero if the last one fitted
}

func (s diskState) level() SpaceLevel {
	if s.walFull {
		return SpaceNone
	}
	return s.measured
}

// interval returns the time between measurements of a disk in this state.
func (s diskState) interval() time.Duration {
	if s.disk.FreeBytes > s.marks.below[SpaceTight]+relaxedHeadroomBytes {
		return relaxedInterval
	}
	return checkInterval
}

// NewMonitor returns a Monitor for the disk that holds dir. segment is the WAL segment size in
// bytes. onChange is called on each level change with the Monitor's lock held, so it must not block
// or read the Monitor's state.
func NewMonitor(dir string, segment uint64, onChange func(SpaceLevel), log *slog.Logger) *Monitor {
	m := &Monitor{dir: dir, segment: segment, onChange: onChange, log: log}
	m.stores = store.NewDisk(m.measure)
	return m
}

// measure returns the free and total bytes of the disk, or zeros on error. Like df, it excludes
// the space reserved for root.
func (m *Monitor) measure() (free, size uint64) {
	var fs unix.Statfs_t
	if unix.Statfs(m.dir, &fs) != nil {
		return 0, 0
	}
	return fs.Bavail * uint64(fs.Bsize), (fs.Blocks - fs.Bfree + fs.Bavail) * uint64(fs.Bsize)
}

// Run measures the disk periodically until ctx ends. It always returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	for loop.Tick(ctx, m.state().interval()) == nil {
		m.Refresh()
	}
	return nil
}

// Refresh measures the disk now.
func (m *Monitor) Refresh() { m.record(m.measure()) }

// record records a measurement. A failed measurement leaves the state unchanged; the WAL still
// reports a full disk.
func (m *Monitor) record(free, size uint64) {
	if size == 0 {
		return
	}
	marks := watermarksFor(size, m.segment, m.stores.Needed())
	m.update(func(st *diskState) {
		st.disk = balance.Disk{DiskBytes: size, FreeBytes: free}
		st.marks = marks
		st.measured = marks.level(free, st.measured)
	})
}

// SetWALFull records whether the WAL writer has run out of space.
func (m *Monitor) SetWALFull(full bool) { m.update(func(st *diskState) { st.walFull = full }) }

// update applies change under the lock. If the level changes, it notifies the stores and calls
// m.onChange.
func (m *Monitor) update(change func(*diskState)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	prev := m.mu.level()
	change(&m.mu.diskState)
	if now := m.mu.level(); now != prev {
		m.mu.levelSince = time.Now()
		m.stores.SetLowSpace(now >= SpaceTight)
		m.onChange(now)
		m.logChange(prev, m.mu.diskState)
	}
}

// logChange logs a level change.
func (m *Monitor) logChange(prev SpaceLevel, st diskState) {
	log := m.log.With("data_dir", m.dir, "free", humanize.IBytes(st.disk.FreeBytes))
	switch now := st.level(); {
	case now == SpaceNone:
		log.Error("disk full: this host has stopped all writes; "+RemedyFreeDisk,
			"needed", humanize.IBytes(st.marks.recoveryMark(SpaceFull)))
	case now == SpaceFull:
		log.Error("disk full: rows are refused; "+RemedyDeleteRows, "needed", humanize.IBytes(st.marks.recoveryMark(SpaceFull)))
	case prev >= SpaceFull:
		log.Info("disk space recovered: rows are accepted again")
	case now == SpaceTight:
		log.Warn("disk nearly full: deleting WAL retained for offline hosts and pipes, then the trash if that frees enough")
	}
}

func (m *Monitor) state() diskState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.diskState
}

// Level returns the current level. It is SpaceNone while the WAL writer reports a full disk.
func (m *Monitor) Level() SpaceLevel { return m.state().level() }

// Shortage returns how many bytes must be freed to end SpaceTight or SpaceFull. It returns zero at the
// other levels: at SpaceNone the WAL could not take a PURGE.
func (m *Monitor) Shortage() int64 {
	st := m.state()
	if level := st.level(); level == SpaceTight || level == SpaceFull {
		return st.marks.shortage(level, st.disk.FreeBytes)
	}
	return 0
}

// IsShort reports whether there is a Shortage, or a snapshot waits for disk space.
func (m *Monitor) IsShort() bool {
	return m.Shortage() > 0 || time.Since(m.state().snapshotRejectedAt) < snapshotRetryWindow
}

// Usage returns the last measured size and free space. Both are zero before the first measurement.
func (m *Monitor) Usage() balance.Disk { return m.state().disk }

// FullBelowBytes returns the free space below which this host rejects rows.
func (m *Monitor) FullBelowBytes() uint64 { return m.state().marks.below[SpaceFull] }

// SegmentBytes returns the WAL segment size that was passed to NewMonitor.
func (m *Monitor) SegmentBytes() uint64 { return m.segment }

// Stores returns the accounting that all stores on this disk share.
func (m *Monitor) Stores() *store.Disk { return m.stores }

// Pressure returns the disk state for this host's status report.
func (m *Monitor) Pressure() plan.DiskPressure {
	st := m.state()
	p := plan.DiskPressure{RejectsRows: st.level() == SpaceFull, ReserveBytes: st.marks.recoveryMark(SpaceTight)}
	if st.level() == SpaceNone {
		p.UnwritableFor = time.Since(st.levelSince)
	}
	return p
}

// Findings returns the disk space finding for the named host, if there is one.
func (m *Monitor) Findings(host string) []alarm.Finding {
	st := m.state()
	f := alarm.Finding{Code: alarm.DiskFull, Object: host, Description: "the disk of " + m.dir, Action: RemedyDeleteRows}
	switch st.level() {
	case SpaceAmple:
		return nil
	case SpaceLow, SpaceTight:
		f.Code, f.Description = alarm.DiskNearlyFull, f.Description+" is nearly full"
	case SpaceFull:
		f.Description += " is full: rows are refused"
	case SpaceNone:
		f.Description += " is full: this host has stopped all writes"
		f.Action = RemedyFreeDisk + "; see tnode help repair/disks#the-disk-is-full-of-my-data"
	}
	if time.Since(st.snapshotRejectedAt) < snapshotRetryWindow {
		f.Description += ", and there is no space for a snapshot that this host needs to catch up"
		f.Action = RemedyFreeDisk + "; or see tnode help reference/disk-space#a-host-that-was-offline"
	}
	return []alarm.Finding{f}
}

// AdmitSnapshotChunk returns an error if there is not enough space for another snapshot chunk.
func (m *Monitor) AdmitSnapshotChunk() (err error) {
	m.update(func(st *diskState) {
		st.snapshotRejectedAt = time.Time{}
		if free, want := st.disk.FreeBytes, st.marks.snapshotReserve(); free < want {
			st.snapshotRejectedAt = time.Now()
			err = fmt.Errorf("disk nearly full: %s free in %s, %s needed: %s",
				humanize.IBytes(free), m.dir, humanize.IBytes(want), RemedyFreeDisk)
		}
	})
	return err
}

// BackupDisk returns the space that a backup must leave free on this disk. A backup stops where
// DISK_NEARLY_FULL would begin, which is well before the trash is purged.
func (m *Monitor) BackupDisk() backup.Disk {
	dir, _ := filepath.Abs(m.dir) // fails only without a working directory; the tool then finds no disk
	return backup.Disk{DataDir: dir, ReserveBytes: m.state().marks.below[SpaceLow]}
}
