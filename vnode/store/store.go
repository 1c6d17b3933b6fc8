package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file holds the state of a Store and its two background loops, flush and compaction. New rows
// are in memory, in the head, until a flush writes them to files. The manifest lists those files
// (manifest.go). An obsolete file is removed after the last view that uses it is closed.
//
// Besides rows, a store has records: key-value pairs such as table definitions. A generation is the head
// and the records that one flush writes. Weight is the cost of unflushed data in log space, replay time
// and memory, and decides when to flush (disk.go).

// Config configures a store. All fields but RecordMemory are required.
type Config struct {
	Dir     string // must exist; unrelated files in it are ignored
	Disk    *Disk
	Catalog func(Records) (Catalog, error) // interprets blocks and records for flushes and compactions
	Log     *slog.Logger
	// RecordMemory estimates the heap bytes of a record, including any data that the caller
	// derives from it. It must depend only on its arguments. If nil, nothing is counted.
	RecordMemory func(key, value []byte) int64
}

// A Store holds the blocks and records of one replica. The goroutine that applies the log holds
// the store's lock from the first change of a batch until Commit, so views and flushes never see
// a partly applied entry.
//
// A channel that "holds a token" is a lock that may be held during I/O; no mutex is. The lock order is
// flushing or Disk.compacting, then manifestToken, then the embedded mutex, then obsolete.
type Store struct {
	sync.Mutex
	contents // guarded by the embedded mutex

	cfg           Config
	number        atomic.Uint64 // most recently allocated file number
	memory        atomic.Int64  // estimated heap bytes of the records
	flushing      chan struct{} // holds a token during a flush
	manifestToken chan struct{} // holds a token while the manifest is replaced
	flushDue      loop.Waker
	compactionDue loop.Waker
	garbageScan   garbageScan // guarded by the Disk.compacting token
	obsolete      struct {
		sync.Mutex
		paths []string // obsolete files waiting for removal
	}
}

// contents is the part of a Store that its mutex guards.
type contents struct {
	records Records // the current key-value records
	head    head    // the rows added since a flush last froze the head
	pending pending
	frozen  *generation // being flushed, or nil
	saved   *generation // the generation in the manifest
	files   []*file     // the files in the manifest, by first timestamp; copy-on-write
	losses  losses      // registered damage in files
	failed  error       // error of the last flush
	tails   Reader      // reused by packTail
}

// pending describes the changes applied since the current head was created.
type pending struct {
	index          id.Index  // last log entry passed to Commit
	oldest         int64     // oldest retained timestamp
	lastDeletion   id.Index  // last entry that deleted or dropped rows
	weight         int64     // in bytes; zero if there is nothing to flush
	decoded        int64     // part of weight that is memory for decoded blocks
	appliedAtStart int64     // Disk.appliedWeight at the head's first Commit
	since          time.Time // time of the head's first Commit
	records        int64     // record bytes already counted in Disk.recordDiskBytes
	urgent         bool      // a repair or an over-budget log is waiting for the flush

	// State since the last Commit:
	uncommitted bool  // there are uncommitted changes
	hasGarbage  bool  // MarkGarbage was called
	extra       int64 // weight of the added blocks, beyond their size in the log
}

// Open opens the store in cfg.Dir, or starts an empty one. It writes nothing and reads no rows.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		cfg: cfg, flushing: make(chan struct{}, 1), manifestToken: make(chan struct{}, 1),
		flushDue: loop.NewWaker(), compactionDue: loop.NewWaker(), contents: contents{records: newRecords(), head: head{}},
	}
	m, err := readManifest(cfg.Dir)
	if err == nil && m.records != 0 {
		s.records, err = readRecords(numberedPath(cfg.Dir, m.records, recordsSuffix))
		err = errors.Join(err, checkfile.SyncDir(cfg.Dir)) // the manifest's writer may have crashed before this sync
	}
	var highest uint64
	if err == nil {
		s.obsolete.paths, highest, err = m.orphans(cfg.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err) // err includes the path
	}
	s.number.Store(highest)
	s.files, s.pending = m.open(cfg.Dir), pending{index: m.index, oldest: math.MinInt64, records: s.records.bytes}
	s.saved = &generation{index: m.index, records: s.records.clone(), number: m.records}
	s.loadMarkers()
	cfg.Disk.recordDiskBytes.Add(s.records.bytes)
	s.records.tree.Ascend(func(x record) bool {
		s.addMemory(s.memoryOf(x))
		return true
	})
	return s, nil
}

// MarkGarbage notes that the current batch drops or deletes rows, so that their disk space is
// reclaimed soon. The caller holds the lock.
func (s *Store) MarkGarbage() { s.pending.hasGarbage = true }

// Commit ends a batch: the store now contains the entries up to index. weight is their cost in
// log space and replay, in bytes. oldest is the oldest retained timestamp. Uncommitted changes
// are never flushed. The caller holds the lock.
func (s *Store) Commit(index id.Index, weight, oldest int64) {
	p, d := &s.pending, s.cfg.Disk
	if p.weight == 0 {
		p.appliedAtStart, p.since = d.appliedWeight.Load(), time.Now()
	}
	if p.hasGarbage {
		p.lastDeletion = index
	}
	weight += p.extra
	d.unflushedWeight.Add(weight)
	d.recordDiskBytes.Add(s.records.bytes - p.records)
	p.index, p.oldest, p.weight, p.records = index, oldest, p.weight+weight, s.records.bytes
	p.uncommitted, p.hasGarbage, p.extra = false, false, 0
	if d.appliedWeight.Add(weight)-p.appliedAtStart >= d.flushBytes() && s.failed == nil {
		s.flushDue.Wake()
	}
}

// Durable returns the index up to which the store is durable without the log. It also returns
// the error of the last flush, unless IsShortage is true for that error.
func (s *Store) Durable() (id.Index, error) {
	s.Lock()
	defer s.Unlock()
	if IsShortage(s.failed) {
		return s.saved.index, nil
	}
	return s.saved.index, s.failed
}

// Size returns the size of the files plus an estimate for unflushed data, in bytes.
func (s *Store) Size() uint64 {
	s.Lock()
	defer s.Unlock()
	return uint64(sizeOf(s.files) + s.unflushedLocked())
}

func (s *Store) unflushedLocked() int64 {
	if s.frozen != nil {
		return s.frozen.weight + s.pending.weight
	}
	return s.pending.weight
}

// Run flushes, compacts and removes files until ctx ends.
func (s *Store) Run(ctx context.Context) {
	var both sync.WaitGroup
	both.Go(func() { s.repeat(ctx, "flush", s.flushDue, s.flushIfDue) })
	both.Go(func() { s.repeat(ctx, "compaction", s.compactionDue, s.Compact) })
	both.Wait()
}

// repeat calls work every second and whenever due is woken. A failure loses no data, so the work
// is simply retried.
func (s *Store) repeat(ctx context.Context, name string, due loop.Waker, work func(context.Context) error) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for failing := false; ; {
		err := errors.Join(s.removeObsolete(ctx), work(ctx))
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && !failing:
			s.cfg.Log.Warn("background task failed", "task", name, "err", err)
		case err == nil && failing:
			s.cfg.Log.Info("background task recovered", "task", name)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-due:
		}
	}
}

// Close discards unflushed data. No other method may be running.
func (s *Store) Close() {
	s.Lock()
	defer s.Unlock()
	s.cfg.Disk.unflushedWeight.Add(-s.unflushedLocked())
	s.cfg.Disk.recordDiskBytes.Add(-s.pending.records)
	s.addMemory(-s.memory.Load())
	s.head, s.frozen, s.pending = nil, nil, pending{}
}

func (s *Store) newWriter(template fileInfo) *writer {
	return &writer{dir: s.cfg.Dir, template: template, limit: s.cfg.Disk.fileBytes(), number: func() uint64 { return s.number.Add(1) }}
}

// release drops one reference to each file and schedules unreferenced files for removal.
func (s *Store) release(files []*file) {
	for _, f := range files {
		if f.refs.Add(-1) == 0 {
			s.cfg.Disk.obsoleteInUse.Add(-1)
			s.removeLater(f.path)
			if f.damaged.Load() {
				s.removeLater(numberedPath(s.cfg.Dir, f.number, markerSuffix))
			}
		}
	}
}

// removeLater schedules a file for removal in the background.
func (s *Store) removeLater(path string) {
	s.obsolete.Lock()
	defer s.obsolete.Unlock()
	s.obsolete.paths = append(s.obsolete.paths, path)
}

// removeObsolete removes obsolete files. Any that it misses are removed after the next Open.
func (s *Store) removeObsolete(ctx context.Context) (failed error) {
	s.obsolete.Lock()
	paths := s.obsolete.paths
	s.obsolete.paths = nil
	s.obsolete.Unlock()
	t := newThrottle(ctx, s.cfg.Disk.lowSpace.Load)
	for _, path := range paths {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
		if err := t.step(); err != nil {
			return err
		}
	}
	return failed
}
