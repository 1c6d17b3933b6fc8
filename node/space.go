package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Room on the disk that is kept for what a host writes although it takes no
// more rows: a segment of the log, and for every replica the rest of a memtable
// and its table. The stores map their files into memory: to write to a page for
// which the disk has no room kills the process, so it must not come to that.
const (
	roomOfLog     = 64 << 20
	roomOfReplica = 32 << 20
	// roomEvery is how often the disk is asked: another program that fills it
	// at 1 GB/s gets through a fraction of the room in that time.
	roomEvery = 25 * time.Millisecond
)

// Less room than this is worth a word before it is too little: a part of the
// whole disk, or a multiple of what must stay free. On a small disk that multiple may
// be more than there is to free: two fifths are enough there.
const (
	nearlyPart  = 20 // a twentieth: 5 %
	nearlyTimes = 4
	smallPart   = 5 // of which two
)

// space tells the groups when to refuse writes: when the log says that it is
// full, and when the disk is nearly so.
type space struct {
	dir      string
	stores   *store.Disk
	replicas func() int
	tell     func(full bool)
	log      *slog.Logger

	mu struct {
		sync.Mutex
		logFull, diskLow bool
		nearly           bool
		free, used, size uint64 // bytes; zero until the disk has been asked
	}
}

// logFull notes what the log says.
func (s *space) logFull(full bool) { s.note(func() { s.mu.logFull = full }) }

func (s *space) note(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.mu.logFull || s.mu.diskLow
	change()
	if full := s.mu.logFull || s.mu.diskLow; full != was {
		s.tell(full) // never waits
	}
}

// run watches the disk until ctx ends. A disk that can't be asked is taken for
// one with room: the log will say if it is not so.
func (s *space) run(ctx context.Context) error {
	ticker := time.NewTicker(roomEvery)
	defer ticker.Stop()
	low, nearly := false, false
	for {
		var fs unix.Statfs_t
		if err := unix.Statfs(s.dir, &fs); err == nil {
			was, free := low, fs.Bavail*uint64(fs.Bsize)
			low = tooLow(free, s.replicas(), was)
			size, used := fs.Blocks*uint64(fs.Bsize), (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)
			nearly = nearlyLow(free, size, s.replicas(), nearly)
			s.note(func() { s.mu.diskLow, s.mu.nearly, s.mu.free, s.mu.used, s.mu.size = low, nearly, free, used, size })
			if low != was {
				s.say(low, free)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// wanted is how much room this many replicas need, beside the metadata.
func wanted(replicas int) uint64 { return roomOfLog + roomOfReplica*uint64(replicas+1) }

// tooLow reports whether writes are to be refused. What was too low has to grow
// by a quarter before it is enough, so that a disk at the edge does not flap.
func tooLow(free uint64, replicas int, was bool) bool {
	if was {
		return free < wanted(replicas)*5/4
	}
	return free < wanted(replicas)
}

// nearlyLow reports whether an operator should hear of it, with the same slack.
func nearlyLow(free, size uint64, replicas int, was bool) bool {
	least := max(size/nearlyPart, min(nearlyTimes*wanted(replicas), 2*size/smallPart))
	if was {
		return free < least*5/4
	}
	return free < least
}

// disk is the room at the last look; zero before the first. As for df, what is reserved
// for others is not part of it.
func (s *space) disk() balance.Disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return balance.Disk{DiskBytes: s.mu.used + s.mu.free, FreeBytes: s.mu.free}
}

// tight reports whether dropped data has to go now: with less room a copy is refused, and
// with half of it rows are.
func (s *space) tight() bool {
	want := wanted(s.replicas()) * 2
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.size > 0 && s.mu.free < want
}

// findings is what is wrong with the disk of a host of this name.
func (s *space) findings(host string) []alarm.Finding {
	s.mu.Lock()
	full, nearly := s.mu.logFull || s.mu.diskLow, s.mu.nearly
	s.mu.Unlock()
	const next = "free space on that disk, but delete nothing in dataDir itself, or make the disk larger; it heals by itself"
	switch {
	case full:
		return []alarm.Finding{{Code: alarm.DiskFull, Object: host, What: "the disk of " + s.dir + " is full: this host takes no more rows", Next: next}}
	case nearly:
		return []alarm.Finding{{Code: alarm.DiskNearlyFull, Object: host, What: "the disk of " + s.dir + " is nearly full", Next: next}}
	}
	return nil
}

// collect writes how long the disk will do.
func (s *space) collect(t *api.MetricText) {
	s.mu.Lock()
	free, size := s.mu.free, s.mu.size
	s.mu.Unlock()
	if size == 0 {
		return
	}
	t.Family("tnode_disk_free_bytes", "gauge", "Free on the disk of dataDir.")
	t.Sample(float64(free))
	t.Family("tnode_disk_size_bytes", "gauge", "Size of that disk.")
	t.Sample(float64(size))
	t.Family("tnode_disk_needed_bytes", "gauge", "With less free than this the host takes no more rows.")
	t.Sample(float64(wanted(s.replicas())))
}

// roomForCopy says why there is no room for more of a copy of a replica. It ends
// before the disk is so full that this host would take no more rows: the copy's
// store wants as much for itself as the rest of a host.
func (s *space) roomForCopy() error {
	var fs unix.Statfs_t
	if err := unix.Statfs(s.dir, &fs); err != nil {
		return nil //nolint:nilerror // see run
	}
	free, want := fs.Bavail*uint64(fs.Bsize), wanted(s.replicas())*2
	if free < want {
		return fmt.Errorf("disk nearly full: %s free in %s, %s wanted: free space on that disk, but delete nothing in dataDir itself", mib(free), s.dir, mib(want))
	}
	return nil
}

func (s *space) say(low bool, free uint64) {
	if !low {
		s.log.Info("disk has room again: rows are taken", "data_dir", s.dir, "free", mib(free))
		return
	}
	s.log.Error("disk nearly full: this host takes no more rows; free space on its disk, but delete nothing in dataDir itself",
		"data_dir", s.dir, "free", mib(free), "wanted", mib(wanted(s.replicas())*5/4))
}

func mib(bytes uint64) string { return fmt.Sprintf("%d MiB", bytes>>20) }

// newDisk is the disk of dir as the stores see it.
func newDisk(dir string) *store.Disk {
	return store.NewDisk(func() (free, size uint64) {
		var fs unix.Statfs_t
		if err := unix.Statfs(dir, &fs); err != nil {
			return 0, 0 // see space.run
		}
		return fs.Bavail * uint64(fs.Bsize), fs.Blocks * uint64(fs.Bsize)
	})
}
