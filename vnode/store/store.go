package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file holds the state of a Store, its background loops, and the manifest, which lists the
// files that make up the store. Flushes and compactions change that list only through replace. An
// obsolete file is removed after the last view that uses it is closed.

// Config configures a store. All fields but RecordMemory are required.
type Config struct {
	Dir     string // must exist; unrelated files in it are ignored
	Disk    *Disk
	Catalog func(Records) (Catalog, error)
	Log     *slog.Logger
	// RecordMemory estimates the heap bytes of a record, including any data that the caller
	// derives from it. It must depend only on its arguments. If nil, nothing is counted.
	RecordMemory func(key, value []byte) int64
}

// A Store holds the blocks and records of one replica. The goroutine that applies the log holds
// the store's lock from the first change of a batch until Commit, so views and flushes never see
// a partly applied entry.
//
// Lock order: flushing or Disk.merging, manifestToken, the embedded mutex, dead. No mutex is held
// during I/O.
type Store struct {
	sync.Mutex
	contents // guarded by the embedded mutex

	cfg           Config
	number        atomic.Uint64 // most recently allocated file number
	memory        atomic.Int64  // see RecordMemory
	flushing      chan struct{} // holds a token during a flush
	manifestToken chan struct{} // holds a token while the manifest is replaced
	flushDue      loop.Waker
	mergeDue      loop.Waker
	garbageScan   garbageScan // guarded by the Disk.merging token
	dead          struct {
		sync.Mutex
		paths []string // obsolete files waiting for removal
	}
}

type contents struct {
	records Records
	head    head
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
	index   id.Index
	oldest  int64    // oldest retained timestamp
	garbage id.Index // last entry that created garbage
	weight  int64    // in bytes; zero if there is nothing to flush
	decoded int64    // part of weight that is memory for decoded blocks
	clock   int64    // Disk.clock at the head's first Commit
	since   time.Time
	records int64 // record bytes already counted in Disk.records
	urgent  bool  // a repair or an over-budget log is waiting for the flush

	// State since the last Commit:
	open       bool // there are uncommitted changes
	hasGarbage bool
	extra      int64 // additional weight
}

// Open opens the store in cfg.Dir, or starts an empty one. It writes nothing and reads no rows.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		cfg: cfg, flushing: make(chan struct{}, 1), manifestToken: make(chan struct{}, 1),
		flushDue: loop.NewWaker(), mergeDue: loop.NewWaker(), contents: contents{records: newRecords(), head: head{}},
	}
	m, err := readManifest(cfg.Dir)
	if err == nil && m.records != 0 {
		s.records, err = readRecords(numbered(cfg.Dir, m.records, recordsSuffix))
		err = errors.Join(err, checkfile.SyncDir(cfg.Dir)) // the manifest's writer may have crashed before this sync
	}
	var highest uint64
	if err == nil {
		s.dead.paths, highest, err = m.orphans(cfg.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err) // err includes the path
	}
	s.number.Store(highest)
	s.files, s.pending = m.open(cfg.Dir), pending{index: m.index, oldest: math.MinInt64, records: s.records.bytes}
	s.saved = &generation{index: m.index, records: s.records.clone(), number: m.records}
	s.loadMarkers()
	cfg.Disk.records.Add(s.records.bytes)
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
		p.clock, p.since = d.clock.Load(), time.Now()
	}
	if p.hasGarbage {
		p.garbage = index
	}
	weight += p.extra
	d.heads.Add(weight)
	d.records.Add(s.records.bytes - p.records)
	p.index, p.oldest, p.weight, p.records = index, oldest, p.weight+weight, s.records.bytes
	p.open, p.hasGarbage, p.extra = false, false, 0
	if d.clock.Add(weight)-p.clock >= d.flushBytes() && s.failed == nil {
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

// Run flushes, merges, sweeps and removes files until ctx ends.
func (s *Store) Run(ctx context.Context) {
	var both sync.WaitGroup
	both.Go(func() { s.repeat(ctx, "flush", s.flushDue, s.flushIfDue) })
	both.Go(func() { s.repeat(ctx, "compaction", s.mergeDue, s.Compact) })
	both.Wait()
}

// repeat calls work every second and whenever bell is woken. A failure loses no data, so the work
// is simply retried.
func (s *Store) repeat(ctx context.Context, name string, bell loop.Waker, work func(context.Context) error) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for failing := false; ; {
		err := errors.Join(s.removeDead(ctx), work(ctx))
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
		case <-bell:
		}
	}
}

// Close discards unflushed data. No other method may be running.
func (s *Store) Close() {
	s.Lock()
	defer s.Unlock()
	s.cfg.Disk.heads.Add(-s.unflushedLocked())
	s.cfg.Disk.records.Add(-s.pending.records)
	s.addMemory(-s.memory.Load())
	s.head, s.frozen, s.pending = nil, nil, pending{}
}

func (s *Store) newWriter(template fileInfo) *writer {
	return &writer{dir: s.cfg.Dir, template: template, limit: s.cfg.Disk.fileBytes(), number: func() uint64 { return s.number.Add(1) }}
}

// release drops one reference to each file and schedules unreferenced files for removal.
func (s *Store) release(files []*file) {
	for _, f := range files {
		if f.users.Add(-1) == 0 {
			s.cfg.Disk.obsoleteInUse.Add(-1)
			s.removeLater(f.path)
			if f.damaged.Load() {
				s.removeLater(numbered(s.cfg.Dir, f.number, markerSuffix))
			}
		}
	}
}

// removeLater schedules a file for removal in the background.
func (s *Store) removeLater(path string) {
	s.dead.Lock()
	defer s.dead.Unlock()
	s.dead.paths = append(s.dead.paths, path)
}

// removeDead removes obsolete files. Any that it misses are removed after the next Open.
func (s *Store) removeDead(ctx context.Context) (failed error) {
	s.dead.Lock()
	paths := s.dead.paths
	s.dead.paths = nil
	s.dead.Unlock()
	p := newThrottle(ctx, s.cfg.Disk.lowSpace.Load)
	for _, path := range paths {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
		if err := p.step(); err != nil {
			return err
		}
	}
	return failed
}

const manifestName = "store.manifest"

var manifestMagic = checkfile.Magic{'T', 'A', 'R', 'S', 'T', 'O', 'R', '1'}

// manifest lists the files that make up the store.
type manifest struct {
	index   id.Index // the files contain exactly the entries up to this index
	records uint64   // number of the records file; zero before the first flush
	files   []fileInfo
}

func (m *manifest) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.index)), m.records)
	for _, f := range m.files {
		for _, n := range [...]uint64{f.number, f.firstNumber, uint64(f.size), uint64(f.swept)} {
			dst = binary.AppendUvarint(dst, n)
		}
		for _, ts := range [...]int64{f.window.From, f.window.To, f.first, f.last} {
			dst = binary.AppendVarint(dst, ts)
		}
	}
	return dst
}

func parseManifest(src []byte) (manifest, error) {
	r := unpack.From(src)
	m := manifest{index: id.Index(r.Uvarint()), records: r.Uvarint()}
	for len(r.Rest()) > 0 && r.Err() == nil {
		m.files = append(m.files, fileInfo{
			number: r.Uvarint(), firstNumber: r.Uvarint(), size: int64(r.Uvarint()), swept: id.Index(r.Uvarint()),
			window: Span{r.Varint(), r.Varint()}, first: r.Varint(), last: r.Varint(),
		})
	}
	if r.Err() != nil {
		return m, fmt.Errorf("%w: manifest: %w", ErrCorrupt, r.Err())
	}
	return m, nil
}

func readManifest(dir string) (manifest, error) {
	content, err := checkfile.Read(filepath.Join(dir, manifestName), manifestMagic)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return manifest{}, nil
	case errors.Is(err, checkfile.ErrCorrupt):
		return manifest{}, fmt.Errorf("%w: %w", ErrDamaged, err)
	case err != nil:
		return manifest{}, err
	}
	return parseManifest(content)
}

// errInDoubt means that the next Open may find either the new manifest or the previous one.
// The files of both must be kept.
var errInDoubt = errors.New("the manifest may have been replaced")

// write installs m as the manifest of dir. The files that m lists must already be synced.
func (m *manifest) write(dir string) error {
	if err := checkfile.SyncDir(dir); err != nil {
		return err
	}
	path, content := filepath.Join(dir, manifestName), m.append(nil)
	failed := checkfile.Write(path, manifestMagic, content)
	if failed == nil {
		return nil
	}
	if there, err := checkfile.Read(path, manifestMagic); errors.Is(err, fs.ErrNotExist) || err == nil && !bytes.Equal(there, content) {
		return failed
	}
	return fmt.Errorf("%w: %w", errInDoubt, failed)
}

// open returns the files listed in m, sorted by first timestamp.
func (m *manifest) open(dir string) []*file {
	files := make([]*file, len(m.files))
	for i, info := range m.files {
		files[i] = newFile(dir, info)
	}
	slices.SortFunc(files, byFirst)
	return files
}

func byFirst(a, b *file) int { return cmp.Compare(a.first, b.first) }

func infos(files []*file) []fileInfo {
	list := make([]fileInfo, len(files))
	for i, f := range files {
		list[i] = f.fileInfo
	}
	return list
}

// orphans returns the store files in dir that m does not list, and the highest file number in use.
func (m *manifest) orphans(dir string) (paths []string, highest uint64, err error) {
	named, highest := map[uint64]bool{m.records: true}, m.records
	for _, f := range m.files {
		named[f.number], highest = true, max(highest, f.number)
	}
	names, err := os.ReadDir(dir)
	for _, name := range names {
		suffix := filepath.Ext(name.Name())
		n, bad := strconv.ParseUint(strings.TrimSuffix(name.Name(), suffix), 10, 64)
		if bad == nil && (suffix == rowsSuffix || suffix == recordsSuffix || suffix == markerSuffix) && !named[n] {
			paths, highest = append(paths, filepath.Join(dir, name.Name())), max(highest, n)
		}
	}
	return paths, highest, err
}

// replace replaces the files in obsolete with those written by w, first in the manifest and then
// for readers. A flush also passes its generation. On error the in-memory state is unchanged.
func (s *Store) replace(obsolete []*file, w *writer, flushed *generation) error {
	s.manifestToken <- struct{}{}
	defer func() { <-s.manifestToken }()
	s.Lock()
	files, was := slices.Concat(s.files, w.done), s.saved
	s.Unlock()
	files = slices.DeleteFunc(files, func(f *file) bool { return slices.Contains(obsolete, f) })
	slices.SortFunc(files, byFirst)
	now := cmp.Or(flushed, was)
	m := manifest{index: now.index, records: now.number, files: infos(files)}
	if err := m.write(s.cfg.Dir); errors.Is(err, errInDoubt) {
		return err // the next Open finds the orphans
	} else if err != nil {
		return errors.Join(err, w.discard())
	}
	s.cfg.Disk.written.Add(sizeOf(w.done))
	s.cfg.Disk.obsoleteInUse.Add(int64(len(obsolete)))
	s.Lock()
	s.files, s.losses = files, s.losses.without(obsolete)
	if flushed != nil {
		saved := *flushed
		saved.head = nil
		s.saved, s.frozen = &saved, nil
	}
	s.Unlock()
	if s.release(obsolete); now.number != was.number && was.number != 0 {
		s.removeLater(numbered(s.cfg.Dir, was.number, recordsSuffix))
	}
	return nil
}

func sizeOf(files []*file) (bytes int64) {
	for _, f := range files {
		bytes += f.size
	}
	return bytes
}
