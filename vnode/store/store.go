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

// Config configures a store. All fields but RecordMemory are required.
type Config struct {
	Dir     string // it exists; files of other kinds in it are left alone
	Disk    *Disk
	Catalog func(Records) (Catalog, error)
	Log     *slog.Logger
	// RecordMemory estimates the heap bytes that a record costs, with what the caller derives from
	// it. It must depend on its arguments only. Nil counts nothing.
	RecordMemory func(key, value []byte) int64
}

// Store is the blocks and records of one replica. Whoever applies the log holds its lock from the
// first change of a batch to Commit, so a view and a flush see entries wholly or not at all.
//
// Lock order: flushing or Disk.merging, naming, the lock, dead. Locks are never held over I/O.
type Store struct {
	sync.Mutex
	contents // guarded by the lock

	cfg      Config
	number   atomic.Uint64 // of the last file that was begun
	memory   atomic.Int64  // see RecordMemory
	flushing chan struct{} // holds a token during a flush
	naming   chan struct{} // and while the manifest is replaced
	flushDue loop.Bell
	mergeDue loop.Bell
	survey   survey // owned by who has the turn to merge
	dead     struct {
		sync.Mutex
		paths []string // that nobody needs any more
	}
}

type contents struct {
	records Records
	head    head
	pending pending
	frozen  *generation // on its way to the disk; nil: none is
	saved   *generation // what the manifest names
	files   []*file     // likewise, in order of their first timestamp; replaced, never changed
	losses  losses      // of these
	failed  error       // of the last flush
	tails   Reader      // memory
}

// pending describes what was applied since the head began.
type pending struct {
	index   id.Index
	oldest  int64    // timestamp that is kept
	garbage id.Index // the last entry that made some
	weight  int64    // zero: there is nothing to flush
	decoded int64    // the part of the weight that is memory for decoded blocks
	clock   int64    // of the disk, when it began
	since   time.Time
	records int64 // bytes that the disk knows of
	urgent  bool  // a repair, or a log beyond its budget, waits for the flush

	// Since the last Commit:
	open     bool // something was changed
	littered bool
	extra    int64 // weight
}

// Open opens the store in a directory, or begins one. It writes nothing, and reads no rows.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		cfg: cfg, flushing: make(chan struct{}, 1), naming: make(chan struct{}, 1),
		flushDue: loop.NewBell(), mergeDue: loop.NewBell(), contents: contents{records: newRecords(), head: head{}},
	}
	m, err := readManifest(cfg.Dir)
	if err == nil && m.records != 0 {
		s.records, err = readRecords(numbered(cfg.Dir, m.records, recordsSuffix))
		err = errors.Join(err, checkfile.SyncDir(cfg.Dir)) // who wrote the manifest may have died before
	}
	var highest uint64
	if err == nil {
		s.dead.paths, highest, err = m.orphans(cfg.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err) // it names a file there
	}
	s.number.Store(highest)
	s.files, s.pending = m.open(cfg.Dir), pending{index: m.index, oldest: math.MinInt64, records: s.records.bytes}
	s.saved = &generation{index: m.index, records: s.records.clone(), number: m.records}
	s.recallMarks()
	cfg.Disk.records.Add(s.records.bytes)
	s.records.tree.Ascend(func(x record) bool {
		s.addMemory(s.memoryOf(x))
		return true
	})
	return s, nil
}

// Litter says that the batch at hand drops or erases rows: their room is freed soon. The caller
// holds the lock.
func (s *Store) Litter() { s.pending.littered = true }

// Commit ends a batch: the store holds the entries up to index. weight is what they cost to keep
// in the log and to replay, in bytes; oldest is the smallest timestamp that is kept. Changes
// without a Commit are never flushed. The caller holds the lock.
func (s *Store) Commit(index id.Index, weight, oldest int64) {
	p, d := &s.pending, s.cfg.Disk
	if p.weight == 0 {
		p.clock, p.since = d.clock.Load(), time.Now()
	}
	if p.littered {
		p.garbage = index
	}
	weight += p.extra
	d.heads.Add(weight)
	d.records.Add(s.records.bytes - p.records)
	p.index, p.oldest, p.weight, p.records = index, oldest, p.weight+weight, s.records.bytes
	p.open, p.littered, p.extra = false, false, 0
	if d.clock.Add(weight)-p.clock >= d.flushBytes() && s.failed == nil {
		s.flushDue.Ring()
	}
}

// Durable is the index up to which the store needs no log. The error says why it can't get
// further, unless that is a shortage.
func (s *Store) Durable() (id.Index, error) {
	s.Lock()
	defer s.Unlock()
	if IsShortage(s.failed) {
		return s.saved.index, nil
	}
	return s.saved.index, s.failed
}

// Size is how many bytes the files take, and about how many the head will.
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
	both.Go(func() { s.repeat(ctx, "merge", s.mergeDue, s.Compact) })
	both.Wait()
}

// repeat works every second, and when a bell rings. After a failure the data is safe.
func (s *Store) repeat(ctx context.Context, name string, bell loop.Bell, work func(context.Context) error) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for failing := false; ; {
		err := errors.Join(s.removeDead(ctx), work(ctx))
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && !failing:
			s.cfg.Log.Warn("background work fails", "work", name, "err", err)
		case err == nil && failing:
			s.cfg.Log.Info("background work goes on", "work", name)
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

// Close gives up what was not flushed. Nothing else runs any more.
func (s *Store) Close() {
	s.Lock()
	defer s.Unlock()
	s.cfg.Disk.heads.Add(-s.unflushedLocked())
	s.cfg.Disk.records.Add(-s.pending.records)
	s.addMemory(-s.memory.Load())
	s.head, s.frozen, s.pending = nil, nil, pending{}
}

func (s *Store) newWriter(like fileInfo) *writer {
	return &writer{dir: s.cfg.Dir, like: like, limit: s.cfg.Disk.fileBytes(), number: func() uint64 { return s.number.Add(1) }}
}

// release ends one use of each of some files.
func (s *Store) release(files []*file) {
	for _, f := range files {
		if f.users.Add(-1) == 0 {
			s.cfg.Disk.lingering.Add(-1)
			s.removeLater(f.path)
			if f.damaged.Load() {
				s.removeLater(numbered(s.cfg.Dir, f.number, markSuffix))
			}
		}
	}
}

// removeLater has a file removed in the background.
func (s *Store) removeLater(path string) {
	s.dead.Lock()
	defer s.dead.Unlock()
	s.dead.paths = append(s.dead.paths, path)
}

// removeDead removes the files that nobody needs. What it does not get to goes after the next start.
func (s *Store) removeDead(ctx context.Context) (failed error) {
	s.dead.Lock()
	paths := s.dead.paths
	s.dead.paths = nil
	s.dead.Unlock()
	p := newPacer(ctx, s.cfg.Disk.tight.Load)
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

// manifest says which files are the store.
type manifest struct {
	index   id.Index // they hold the entries up to here, and no others
	records uint64   // number of their file; zero: nothing was ever flushed
	files   []fileInfo
}

func (m *manifest) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.index)), m.records)
	for _, f := range m.files {
		for _, n := range [...]uint64{f.number, f.born, uint64(f.size), uint64(f.swept)} {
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
			number: r.Uvarint(), born: r.Uvarint(), size: int64(r.Uvarint()), swept: id.Index(r.Uvarint()),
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

// errInDoubt says that a start may find the manifest that failed, or the one before. The files
// of both must stay.
var errInDoubt = errors.New("the manifest may have been replaced")

// write makes m the manifest of a directory, in which its files are synced.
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

// open is the files that m names, in order of their first timestamp.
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

// orphans is the files of a store in dir that m does not name, and the highest number in use.
func (m *manifest) orphans(dir string) (paths []string, highest uint64, err error) {
	named, highest := map[uint64]bool{m.records: true}, m.records
	for _, f := range m.files {
		named[f.number], highest = true, max(highest, f.number)
	}
	names, err := os.ReadDir(dir)
	for _, name := range names {
		suffix := filepath.Ext(name.Name())
		n, bad := strconv.ParseUint(strings.TrimSuffix(name.Name(), suffix), 10, 64)
		if bad == nil && (suffix == rowsSuffix || suffix == recordsSuffix || suffix == markSuffix) && !named[n] {
			paths, highest = append(paths, filepath.Join(dir, name.Name())), max(highest, n)
		}
	}
	return paths, highest, err
}

// replace puts what w has written in the place of some files, on the disk and then for readers.
// A flush also names its generation. After an error the store is as it was.
func (s *Store) replace(gone []*file, w *writer, flushed *generation) error {
	s.naming <- struct{}{}
	defer func() { <-s.naming }()
	s.Lock()
	files, was := slices.Concat(s.files, w.done), s.saved
	s.Unlock()
	files = slices.DeleteFunc(files, func(f *file) bool { return slices.Contains(gone, f) })
	slices.SortFunc(files, byFirst)
	now := cmp.Or(flushed, was)
	m := manifest{index: now.index, records: now.number, files: infos(files)}
	if err := m.write(s.cfg.Dir); errors.Is(err, errInDoubt) {
		return err // the next start removes the orphans
	} else if err != nil {
		return errors.Join(err, w.discard())
	}
	s.cfg.Disk.written.Add(sizeOf(w.done))
	s.cfg.Disk.lingering.Add(int64(len(gone)))
	s.Lock()
	s.files, s.losses = files, s.losses.without(gone)
	if flushed != nil {
		saved := *flushed
		saved.head = nil
		s.saved, s.frozen = &saved, nil
	}
	s.Unlock()
	if s.release(gone); now.number != was.number && was.number != 0 {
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
