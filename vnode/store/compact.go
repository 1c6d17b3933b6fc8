package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file implements compaction. Each step first tries to repair one damaged file, if there is one
// (repair.go), and then does the first of these that applies:
//
//  1. Remove the files in which all rows have expired.
//  2. Rewrite a file that has much garbage: rows that were deleted or dropped, or have expired. A scan
//     of the indexes of the files that a deletion or expiry has touched estimates the garbage.
//  3. Merge files of one time window, so that reads open fewer files and merge fewer blocks.
//  4. Read new files, to find when each column last had a value (column_times.go).
//
// policy.go holds the thresholds. Compaction uses the tables and tombstones of the last flush
// (Store.saved), never newer ones, because a restart returns to that state.
//
// Each step holds Disk.compactionToken, which also guards Store.garbageScan. It takes the
// store's lock only to read and to replace the list of files.

// garbageScan is the result of the last scan for garbage in the files.
type garbageScan struct {
	garbage      map[*file]int64 // bytes per file; nil before the first scan
	index        id.Index        // log index as of which the scan ran
	lowSpace     bool            // disk space was low during the scan
	ended        time.Time
	took         time.Duration
	noWorkAt     *generation // Store.saved when no work was left; compaction is skipped until a flush or scan
	overlapBytes int64       // of all files at the last step; a change also ends that pause
}

const (
	// scanInterval is the interval between scans for expired rows. lowSpaceScanInterval applies when
	// disk space is low.
	scanInterval         = time.Hour
	lowSpaceScanInterval = 10 * time.Second
	// scanPauseFactor is the minimum pause after a scan, as a multiple of its duration. A scan may
	// read every index, which is a thousandth of the store or more.
	scanPauseFactor = 10
	// mergeHeadroom is the size of a WAL segment. A large merge must leave space for one, on top of
	// twice the space that flushes and rewrites need (Disk.Needed).
	mergeHeadroom = 64 << 20
)

// Compact replaces damaged files, removes expired files, reclaims garbage and merges files until no
// worthwhile work is left. Run calls it. Only one store per host compacts at a time.
func (s *Store) Compact(ctx context.Context) error {
	d := s.cfg.Disk
	for more := true; more; {
		select {
		case d.compactionToken <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		t := fileio.NewThrottle(ctx, d.Lull, d.lowSpace.Load)
		repaired, repairErr := s.repairOne(t)
		compacted, err := s.compactOnce(t)
		if !compacted && err == nil {
			compacted, err = s.coverFiles(t)
		}
		more = repaired || compacted
		err = errors.Join(repairErr, err, s.removeObsolete(ctx)) // the next step may need the disk space
		<-d.compactionToken
		if err != nil {
			return err
		}
	}
	return nil
}

// compactOnce performs the most urgent compaction step, if any. The caller holds the compaction
// token, so no other goroutine removes files.
func (s *Store) compactOnce(t *fileio.Throttle) (did bool, err error) {
	s.Lock()
	files, saved := s.files, s.saved
	s.Unlock()

	lowSpace := s.cfg.Disk.lowSpace.Load()
	scanDue := s.garbageScan.isDue(saved, lowSpace)
	// If the last step found no work, only a flush, a new scan or a read of overlapping blocks can change that.
	overlapBytes := overlapBytesOf(files)
	unchanged := s.garbageScan.noWorkAt == saved && s.garbageScan.overlapBytes == overlapBytes
	if len(files) == 0 || unchanged && !scanDue {
		return false, nil
	}
	s.garbageScan.noWorkAt, s.garbageScan.overlapBytes = nil, overlapBytes

	catalog, err := s.cfg.Catalog(saved.records)
	if err != nil {
		return false, err
	}
	oldest, _ := catalog.Retention()
	if expired := slices.DeleteFunc(slices.Clone(files), func(f *file) bool { return f.last >= oldest }); len(expired) > 0 {
		return true, s.replace(expired, &writer{}, nil)
	}

	if scanDue {
		if err := s.garbageScan.run(files, catalog, saved, lowSpace, t); err != nil {
			return false, fmt.Errorf("scan for garbage: %w", err)
		}
	}

	inputs, release := s.chooseCompaction(files, saved, lowSpace)
	if inputs == nil {
		return false, nil
	}
	defer release()
	return true, s.merge(inputs, catalog, saved, t)
}

// merge rewrites the live rows of files into one file. The files must belong to one window and be
// ordered oldest first.
func (s *Store) merge(files []*file, catalog Catalog, saved *generation, t *fileio.Throttle) error {
	w := s.newWriter(fileInfo{window: files[0].window, firstNumber: files[0].firstNumber, asOf: saved.index})
	w.limit = math.MaxInt64 // must reduce the number of files, or merging would never end
	r := newReader(nil, slices.SortedFunc(slices.Values(files), byFirst)).skipping(saved.losses)
	defer r.Close()
	r.sequential = true
	series, err := r.nextSeries(0)
	for err == nil && series != 0 {
		if err = catalog.Pack(r, series, func(b *Block) error { return cmp.Or(w.add(b), t.Step()) }); err == nil {
			series, err = r.nextSeries(series)
		}
	}
	if err == nil {
		err = w.finishFile()
	}
	if err != nil {
		return fmt.Errorf("compact %d files: %w", len(files), errors.Join(err, w.discard()))
	}
	return s.replace(files, w, nil)
}

// chooseCompaction picks the most urgent rewrite or merge that fits on the disk and reserves space for it.
//
// It tries, in order, to rewrite the file with the largest share of garbage, to merge files up to
// the full file size, and to merge only small files. The large merge frees no space, so it must
// leave headroom on the disk. files is nil if there is nothing to do or nothing fits.
func (s *Store) chooseCompaction(all []*file, saved *generation, lowSpace bool) (files []*file, release func()) {
	type job struct {
		files          []*file
		garbage, spare int64 // bytes that the output omits, and bytes that must stay free
	}

	disk := s.cfg.Disk
	headroom := 2*int64(disk.Needed()) + mergeHeadroom
	var rewrite job
	if f := s.garbageScan.dirtiest(all, lowSpace); f != nil {
		rewrite = job{files: []*file{f}, garbage: s.garbageScan.garbage[f]}
	} else {
		s.collectedIndex.Store(uint64(s.garbageScan.index))
	}

	jobs := []job{
		rewrite,
		{files: chooseMerge(all, disk.maxFileBytes(), s.lastFileNumber.Load()), spare: headroom},
		// Low disk space causes many small files.
		{files: chooseMerge(all, min(disk.maxFileBytes(), maxMergeFiles*smallFile), s.lastFileNumber.Load())},
	}
	jobs = slices.DeleteFunc(jobs, func(j job) bool { return j.files == nil })
	if len(jobs) == 0 {
		s.garbageScan.noWorkAt = saved
	}

	for _, j := range jobs {
		// The inputs are not freed while a reader holds them, possibly for hours. If readers already
		// hold other replaced files, require headroom, so that the copies cannot fill the disk.
		if disk.obsoleteInUse.Load() > 0 && slices.ContainsFunc(j.files, func(f *file) bool { return f.refs.Load() > 1 }) {
			j.spare = headroom
		}
		if release, err := disk.reserve(sizeOf(j.files)-j.garbage+overhead, j.spare); err == nil {
			return j.files, release
		}
	}
	return nil, nil
}

// isDue reports whether to scan again: at the start, when disk space becomes low, after a flush
// that created garbage, and otherwise periodically for expired rows.
func (g *garbageScan) isDue(saved *generation, lowSpace bool) bool {
	switch sinceScan := time.Since(g.ended); {
	case g.garbage == nil, lowSpace && !g.lowSpace:
		return true
	case saved.lastDeletion > g.index:
		// Rows were deleted since the last scan. Pause first only if that scan took 100 ms or more.
		return lowSpace || g.took < time.Second/scanPauseFactor || sinceScan >= scanPauseFactor*g.took
	default:
		// Rows expire only through log entries, so nothing has changed unless there was a flush.
		return saved.index > g.index && (sinceScan >= scanInterval || lowSpace && sinceScan >= lowSpaceScanInterval)
	}
}

// run estimates the garbage of each file from its index alone. If 30% of the bytes in a file's blocks
// are deleted or expired, 30% of the file's size counts as garbage.
//
// It skips the files whose garbage cannot have grown since the last scan. Estimates that were too small for
// a rewrite do not survive a restart, so it visits all files when disk space becomes low.
func (g *garbageScan) run(files []*file, catalog Catalog, saved *generation, lowSpace bool, t *fileio.Throttle) error {
	touched := saved.garbage.after(g.index)
	if lowSpace && !g.lowSpace {
		touched = Spans{AllTime}
	}

	found, began := map[*file]int64{}, time.Now()
	oldest, windowWidth := catalog.Retention()
	r := newReader(nil, files)
	defer r.Close()

	for i, f := range files {
		expired := Span{From: math.MinInt64, To: oldest}
		// If the whole file expires within two windows, removing it then is cheaper than rewriting it now.
		// Do not count its expired rows.
		if f.last-2*windowWidth < oldest && !lowSpace {
			expired.To = math.MinInt64
		}
		if !touched.Overlaps(Span{f.first, f.last + 1}) && !expired.overlaps(f.first, f.last) {
			found[f] = g.garbage[f]
			continue
		}

		var blockBytes, garbageBytes float64
		err := r.files[i].eachBlock(0, func(_ int, b *Block) error {
			garbage, err := catalog.Garbage(b, f.asOf)
			blockBytes += float64(b.Size)
			garbageBytes += float64(max(garbage, b.BytesIn(expired)))
			return cmp.Or(err, t.Step())
		})
		if err != nil && !errors.Is(err, ErrDamaged) { // a damaged file is already marked; continue with the others
			return err
		}
		if err == nil && garbageBytes > 0 {
			found[f] = int64(float64(f.size) * (garbageBytes / blockBytes))
		}
	}

	*g = garbageScan{garbage: found, index: saved.index, lowSpace: lowSpace, ended: time.Now(), took: time.Since(began)}
	return nil
}

// dirtiest returns the file with the largest share of garbage, or nil if none is worth rewriting.
func (g *garbageScan) dirtiest(files []*file, lowSpace bool) (best *file) {
	share := func(f *file) float64 { return float64(g.garbage[f]) / float64(f.size) }
	for _, f := range files {
		if worthRewriting(f.size, g.garbage[f], lowSpace) && !f.damaged.Load() && (best == nil || share(f) > share(best)) {
			best = f
		}
	}
	return best
}
