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
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// room is how a disk stands. As it fills, a host gives up one thing after the other, so that
// there is always room for the statements that make room (docs/decisions/0018-room.md).
type room uint8

const (
	roomAmple room = iota // or not known
	roomLow               // an operator hears of it
	roomTight             // the log kept for others goes, and the trash; stores hurry
	roomFull              // rows are refused, for every vgroup that is in sync here
	roomNone              // no entry is taken: the others go on without this host
)

// marks are the free bytes below which a disk has each kind of room.
type marks struct {
	below [roomNone + 1]uint64
	// step is what may still arrive while a measure takes effect, here and on other hosts.
	step uint64
}

// marksOf is those of a disk of a size, whose log has such segments and whose stores need
// so many bytes for their next flush and sweep.
func marksOf(size, segment, stores uint64) marks {
	const smallFiles = 16 << 20 // metadata, manifests
	m := marks{step: min(max(size/32, 16<<20), 256<<20)}
	m.below[roomNone] = smallFiles + 3*segment // one for the log, two to flush what it holds
	m.below[roomFull] = m.below[roomNone] + stores + m.step
	m.below[roomTight] = m.below[roomFull] + 3*m.step // the log takes some seconds to go
	m.below[roomLow] = max(m.below[roomTight]*3/2, size/20)
	return m
}

// ends is how much has to be free for r to be over: more than began it, so that a disk at
// the edge does not flap.
func (m marks) ends(r room) uint64 { return m.below[r] + m.below[r]/8 }

// room is how a disk stands that has so much free, and stood at was.
func (m marks) room(free uint64, was room) room {
	for r := roomNone; r > roomAmple; r-- {
		if free < m.below[r] || r <= was && free < m.ends(r) {
			return r
		}
	}
	return roomAmple
}

// forCopy is what a copy leaves free: it must not be why rows are refused.
func (m marks) forCopy() uint64 { return m.below[roomFull] + m.step }

const (
	// roomEvery is how often the disk is asked: another program that fills it
	// at 1 GB/s gets through a fraction of the room in that time.
	roomEvery = 25 * time.Millisecond
	// othersEvery is how often the reports of other hosts are looked at.
	othersEvery = 100 * time.Millisecond
	// copyRetriedWithin is longer than the pause between two tries of a copy.
	copyRetriedWithin = 90 * time.Second
)

// What an operator can do about a disk.
const (
	freeOthers = "make the disk larger, or free space on it, but delete nothing in dataDir itself"
	freeRows   = freeOthers + "; or give up rows for good: ALTER DATABASE db KEEP days, DELETE FROM tb WHERE ts < time, " +
		"DROP TABLE or DROP DATABASE; see docs/operate/disk-full.md"
)

// space watches the disk of a host, and tells those who write to it how it stands.
type space struct {
	dir     string
	segment uint64 // bytes of one of the log
	stores  *store.Disk
	tell    func(room) // of each change, in order; it never waits
	log     *slog.Logger

	// fullMembers holds the vgroups that take no rows, and whose disk that is for.
	fullMembers atomic.Pointer[map[id.Group]id.Host]

	mu struct {
		sync.Mutex
		standing
	}
}

// standing is what is known of a disk; zero until it has been asked.
type standing struct {
	disk        balance.Disk
	marks       marks
	measured    room
	logFull     bool      // the log says so
	copyRefused time.Time // zero: the last piece of a copy found room
}

func (s standing) room() room {
	if s.logFull {
		return roomNone
	}
	return s.measured
}

func newSpace(dir string, segment uint64, tell func(room), log *slog.Logger) *space {
	s := &space{dir: dir, segment: segment, tell: tell, log: log}
	s.stores = store.NewDisk(s.measure)
	return s
}

// measure asks the disk; zeros if it does not say. As for df, what is reserved for root is
// not part of it.
func (s *space) measure() (free, size uint64) {
	var fs unix.Statfs_t
	if unix.Statfs(s.dir, &fs) != nil {
		return 0, 0
	}
	return fs.Bavail * uint64(fs.Bsize), (fs.Blocks - fs.Bfree + fs.Bavail) * uint64(fs.Bsize)
}

func (s *space) run(ctx context.Context) error {
	for loop.Pause(ctx, roomEvery) == nil {
		s.look(s.measure())
	}
	return nil
}

// look notes a measurement. A disk that can't be asked stays what it was: the log will say
// if it is full.
func (s *space) look(free, size uint64) {
	if size == 0 {
		return
	}
	m := marksOf(size, s.segment, s.stores.Needed())
	s.note(func(st *standing) {
		st.disk, st.marks, st.measured = balance.Disk{DiskBytes: size, FreeBytes: free}, m, m.room(free, st.measured)
	})
}

// logFull notes what the log says.
func (s *space) logFull(full bool) { s.note(func(st *standing) { st.logFull = full }) }

func (s *space) note(change func(*standing)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.mu.room()
	change(&s.mu.standing)
	if now := s.mu.room(); now != was {
		s.stores.SetTight(now >= roomTight)
		s.tell(now)
		s.say(was, s.mu.standing)
	}
}

func (s *space) say(was room, st standing) {
	log := s.log.With("data_dir", s.dir, "free", mib(st.disk.FreeBytes))
	switch now := st.room(); {
	case now == roomNone:
		log.Error("disk full: this host stores nothing more; "+freeOthers, "wanted", mib(st.marks.ends(roomFull)))
	case now == roomFull:
		log.Error("disk full: rows are refused; "+freeRows, "wanted", mib(st.marks.ends(roomFull)))
	case was >= roomFull:
		log.Info("disk has room again: rows are taken")
	case now == roomTight:
		log.Warn("disk nearly full: the log that is kept for absent hosts and for pipes goes, then the trash")
	}
}

func (s *space) standing() standing {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.standing
}

func (s *space) room() room         { return s.standing().room() }
func (s *space) disk() balance.Disk { return s.standing().disk }

// report is what other hosts have to know.
func (s *space) report() mnode.Room {
	st := s.standing()
	return mnode.Room{RefusesRows: st.room() == roomFull, ReserveBytes: st.marks.ends(roomTight)}
}

// findings is what is wrong with the disk of a host of this name.
func (s *space) findings(host string) []alarm.Finding {
	st := s.standing()
	f := alarm.Finding{Code: alarm.DiskFull, Object: host, What: "the disk of " + s.dir, Next: freeRows}
	switch st.room() {
	case roomAmple:
		return nil
	case roomLow, roomTight:
		f.Code, f.What = alarm.DiskNearlyFull, f.What+" is nearly full"
	case roomFull:
		f.What += " is full: rows are refused"
	case roomNone:
		f.What, f.Next = f.What+" is full: this host stores nothing more", freeOthers+"; see docs/operate/disk-full.md"
	}
	if time.Since(st.copyRefused) < copyRetriedWithin {
		f.What += ", and a copy that this host needs to catch up finds no room"
		f.Next = freeOthers + "; or see docs/operate/disk-full.md#a-host-that-was-away"
	}
	return []alarm.Finding{f}
}

// collect writes how long the disk will do.
func (s *space) collect(t *api.MetricText) {
	st := s.standing()
	if st.disk.DiskBytes == 0 {
		return
	}
	t.Family("tnode_disk_free_bytes", "gauge", "Free on the disk of dataDir.")
	t.Sample(float64(st.disk.FreeBytes))
	t.Family("tnode_disk_size_bytes", "gauge", "Size of that disk.")
	t.Sample(float64(st.disk.DiskBytes))
	t.Family("tnode_disk_needed_bytes", "gauge", "With less free than this the host takes no more rows.")
	t.Sample(float64(st.marks.below[roomFull]))
}

// roomForCopy says why there is no room for more of a copy of a replica.
func (s *space) roomForCopy() (err error) {
	s.note(func(st *standing) {
		st.copyRefused = time.Time{}
		if free, want := st.disk.FreeBytes, st.marks.forCopy(); free < want {
			st.copyRefused = time.Now()
			err = fmt.Errorf("disk nearly full: %s free in %s, %s wanted: %s", mib(free), s.dir, mib(want), freeOthers)
		}
	})
	return err
}

// backupDisk returns what a backup must leave free on this disk. It stops where
// DISK_NEARLY_FULL would begin, which is well before the trash is purged.
func (s *space) backupDisk() backup.Disk {
	dir, _ := filepath.Abs(s.dir) // fails only without a working directory; the tool then finds no disk
	return backup.Disk{DataDir: dir, ReserveBytes: s.standing().marks.below[roomLow]}
}

func mib(bytes uint64) string { return fmt.Sprintf("%d MiB", bytes>>20) }

// roomChanged tells the groups and the other hosts.
func (n *Node) roomChanged(now room) {
	var keepBytes uint64
	if now >= roomTight { // half a segment in all, which the log takes anyway
		keepBytes = n.space.segment / 2 / uint64(len(n.wal.Groups())+1)
	}
	n.groups.DiskTight(keepBytes)
	n.groups.DiskSpace(now == roomNone)
	n.host.ReportSoon()
}

// watchOthers keeps fullMembers up to date.
func (n *Node) watchOthers(ctx context.Context) error {
	for loop.Pause(ctx, othersEvery) == nil {
		full := n.host.FullMembers()
		n.space.fullMembers.Store(&full)
	}
	return nil
}

// roomForRows says why a vgroup that this host leads takes no rows. A member whose disk is
// full stops them, too: left behind, it would never get the statement that makes room.
func (n *Node) roomForRows(g id.Group) error {
	var full id.Host
	if n.space.room() == roomFull {
		full = n.host.Dnode()
	} else if members := n.space.fullMembers.Load(); members != nil {
		full = (*members)[g]
	}
	if full == 0 {
		return nil
	}
	return fmt.Errorf("%w: the disk of dnode %d is full: %s", vnode.ErrNoRoom, full, freeRows)
}
