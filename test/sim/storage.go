package main

import (
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// realLog is the part of wal.Log that the simulation uses. The real code runs on a simulated disk
// that models process death and power loss.
type realLog interface {
	core.LogReader
	Append([]wal.Op) error
	Flush() error
	Sync() error
	Maintain() (bool, error)
	Full() bool
	Sequence() uint64
	StartSequence() uint64
	LastDataSequence() uint64
	CheckInvariants() error
	Close() error
}

// storage is a host's disk and log, with shadows of their expected content. It syncs one batch at
// a time, as wal.Writer does.
type storage struct {
	h    *host
	disk *waltest.Disk
	log  realLog

	written  shadows // all that was appended
	durable  shadows // all that was synced
	unsynced []step  // the difference, oldest first
	flushed  int     // how many of unsynced have reached the kernel

	appended uint64 // Seq of the last Write that was appended
	syncing  bool
	sequence uint64 // the log's sequence at the last sync or open

	slow      time.Duration // added to every sync
	hungUntil time.Duration // no sync finishes before this time
	waiting   []core.Write  // writes not yet appended because the log was full, in order
	full      bool          // as last reported to the machine
	stuck     bool          // the last flush failed because the disk was full
}

// logOptions configures a small log, so that a run fills and recycles segments and reads entries
// from disk.
var logOptions = wal.Options{SegmentBytes: 64 << 10, CacheBytes: 64 << 10, ID: 1}

func (s *storage) init(h *host) {
	s.h = h
	s.disk = waltest.NewDisk(h.cluster.rng.Uint64())
	s.durable = shadows{}
}

// open recovers the log and checks its content. From then on that content counts as durable, as
// wal.Open promises.
func (s *storage) open() bool {
	cl := s.h.cluster
	log, err := wal.Open(s.disk, logOptions)
	if !s.ok("open the log", err) {
		return false
	}
	got, err := read(log)
	if err == nil {
		err = checkRecovered(s.durable, s.unsynced, got)
	}
	if err != nil {
		cl.fail("disk", "%s: recovery: %v", s.h.name, err)
	}
	if seq := log.Sequence(); seq < s.sequence {
		cl.fail("disk", "%s: the log's sequence went from %d to %d", s.h.name, s.sequence, seq)
	}
	s.log, s.durable, s.written, s.unsynced, s.flushed = log, got, cloneShadows(got), nil, 0
	s.appended, s.syncing, s.sequence = 0, false, log.Sequence()
	s.waiting, s.full, s.stuck = nil, false, false
	return true
}

func cloneShadows(all shadows) shadows {
	c := shadows{}
	for g, s := range all {
		d := *s
		d.entries = append([]entry(nil), s.entries...)
		c[g] = &d
	}
	return c
}

// holds reports whether the log has a record of the group.
func (s *storage) holds(g id.Group) bool { return s.written[g] != nil }

// write appends to the log and schedules a sync.
func (s *storage) write(e core.Write) {
	s.waiting = append(s.waiting, e)
	s.appendWaiting()
	if !s.syncing {
		s.syncing = true
		s.h.later(s.h.cluster.between(time.Microsecond, 10*time.Microsecond), s.sync)
	}
}

// appendWaiting appends waiting writes until the log is full.
func (s *storage) appendWaiting() {
	cl := s.h.cluster
	for len(s.waiting) > 0 {
		e := s.waiting[0]
		if e.Seq != s.appended+1 {
			cl.fail("face", "%s: Write %d after %d", s.h.name, e.Seq, s.appended)
		}
		err := s.log.Append(e.Ops)
		if errors.Is(err, wal.ErrFull) {
			return
		}
		s.must("append", err)
		s.waiting, s.appended = s.waiting[1:], e.Seq
		for i := range e.Ops {
			cl.checkOp(s.h, s.written[e.Ops[i].Group], &e.Ops[i])
			old := len(s.unsynced)
			s.unsynced = appendSteps(s.unsynced, &e.Ops[i])
			s.written.apply(s.unsynced[old:])
		}
	}
}

// sync flushes to the kernel and waits for the disk. The data becomes durable at the start or the
// end of that wait, at random.
func (s *storage) sync() {
	cl := s.h.cluster
	if s.h.paused { // the goroutine is frozen too
		s.h.later(time.Millisecond, s.sync)
		return
	}
	s.appendWaiting()
	target := s.appended
	err := s.log.Flush()
	if s.stuck = errors.Is(err, wal.ErrFull); s.stuck {
		s.retryFullDisk()
		return
	}
	if !s.ok("flush", err) {
		return
	}
	s.flushed = len(s.unsynced)
	early := cl.chance(0.5) && s.hungUntil <= cl.now
	if early && !s.synced() {
		return
	}
	took := s.slow + cl.between(60*time.Microsecond, 300*time.Microsecond)
	if cl.chance(0.002) {
		took += cl.between(0, 20*time.Millisecond)
	}
	s.finish(took, target, early)
}

// retryFullDisk retries after a second, as wal.Writer does.
func (s *storage) retryFullDisk() {
	if s.watchSpace(); !s.h.up {
		return
	}
	s.h.later(time.Second, func() {
		_, err := s.log.Maintain()
		if s.ok("maintain", err) {
			s.sync()
		}
	})
}

func (s *storage) finish(wait time.Duration, target uint64, early bool) {
	s.h.later(wait, func() {
		cl := s.h.cluster
		if more := s.hungUntil - cl.now; more > 0 {
			s.finish(min(more, 50*time.Millisecond), target, early)
			return
		}
		if !early && !s.synced() {
			return
		}
		s.syncing = false
		s.h.post(core.Written{Seq: target})
		if s.watchSpace(); !s.h.up {
			return
		}
		switch {
		case len(s.waiting) > 0:
			s.syncing = true
			s.retryFullDisk()
			return
		case s.appended > target:
			s.syncing = true
			s.h.later(cl.between(time.Microsecond, 10*time.Microsecond), s.sync)
			return
		}
		if cl.chance(0.3) {
			_, err := s.log.Maintain()
			s.ok("maintain", err)
		}
	})
}

// synced makes all flushed data durable. It returns false if the host died.
func (s *storage) synced() bool {
	s.h.cluster.checkInvariants(s.h.name, s.log)
	if !s.ok("sync", s.log.Sync()) {
		return false
	}
	s.durable.apply(s.unsynced[:s.flushed])
	s.sequence = s.log.Sequence()
	for _, g := range s.h.cluster.groups {
		if slices.ContainsFunc(s.unsynced[:s.flushed], func(st step) bool { return st.group == g.id }) {
			g.checkWitnessNotAhead(s.h)
		}
	}
	s.unsynced, s.flushed = slices.Delete(s.unsynced, 0, s.flushed), 0
	return true
}

// ok reports whether a disk operation succeeded. If the operation hit the point set by dieAfter,
// the host dies. Any other error fails the run.
func (s *storage) ok(act string, err error) bool {
	if errors.Is(err, waltest.ErrDead) {
		s.h.die(s.h.cluster.chance(0.5))
		return false
	}
	s.must(act, err)
	return true
}

func (s *storage) must(act string, err error) {
	if err != nil {
		s.h.cluster.fail("disk", "%s: %s: %v", s.h.name, act, err)
	}
}

// watchSpace notifies the machine when the log becomes full or has space again. A full log is
// maintained until no work is left, as in wal.Writer.
func (s *storage) watchSpace() {
	for did := s.full; did; {
		var err error
		if did, err = s.log.Maintain(); !s.ok("maintain", err) {
			return
		}
	}
	if full := s.stuck || s.log.Full(); full != s.full {
		s.full = full
		s.h.post(core.DiskSpace{Full: full})
	}
}

// die applies a process kill or a power loss to the disk.
func (s *storage) die(process bool) {
	if process {
		s.disk.Kill()
	} else {
		s.disk.PowerOff()
	}
	s.log = nil
	s.syncing = false
}

// hang blocks all syncs for d.
func (h *host) hang(d time.Duration) {
	h.cluster.tracef("%s: disk hangs for %v", h.name, d)
	h.store.hungUntil = max(h.store.hungUntil, h.cluster.now+d)
}

// dropGroup removes one group from a dead host's log, as a careless operator might.
func (s *storage) dropGroup(g id.Group) {
	s.must("open", s.editOffline(func(log realLog) error {
		return log.Append([]wal.Op{{Group: g, Drop: true}})
	}))
	delete(s.durable, g)
}

// editOffline opens the log of a dead host, calls do and syncs the changes.
func (s *storage) editOffline(do func(realLog) error) error {
	log, err := wal.Open(s.disk, logOptions)
	if err != nil {
		return err
	}
	if s.durable, err = read(log); err != nil {
		return err
	}
	s.unsynced = nil
	if err := do(log); err != nil {
		return err
	}
	if err := log.Flush(); err != nil {
		return err
	}
	if err := log.Sync(); err != nil {
		return err
	}
	return log.Close()
}

// replace replaces the disk of a dead host.
func (s *storage) replace(disk *waltest.Disk) {
	log, err := wal.Open(disk.Clone(1), logOptions) // use a clone, because Open writes
	s.must("open the copy", err)
	s.durable, err = read(log)
	s.must("read the copy", err)
	s.disk, s.sequence, s.unsynced = disk, 0, nil
}
