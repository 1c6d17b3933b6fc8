package wal

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements Open. Recovery finds the newest segment that has a complete summary
// (summary.go), rebuilds the groups from it, indexes the older segments that it lists, and replays
// the records after it. Writing then continues in a fresh segment, never in the recovered one. All
// of this runs in the caller's goroutine.
//
// A segment is one WAL file, and its summary is the state of all groups at its start. A batch is a
// numbered set of records that are written together. A torn tail is a write that a crash cut short.
// A commit mark ends a batch, and is unrelated to a Raft commit. A spare is a segment ready for use.

// Open opens the log in fs, or creates one. It returns once all data in the log is durable.
//
// Open discards a torn tail, but only if it cannot contain acknowledged data. Each batch records
// the last batch that was durable when it was written. A bad record that a later batch proves
// durable, or that is in an older segment, is corruption. Open then returns a *DamageError, unless only
// checkpointed entries are lost (damage.go). It also does so if the newest segment is missing or truncated (newest.go).
//
// The writes of a killed process may exist only in the page cache. Syncing the same file again
// proves nothing, because after a failed sync the kernel marks the pages clean and later syncs
// succeed. Open therefore copies all data not known to be durable to a fresh segment and syncs it.
func Open(fs FS, opt Options) (*Log, error) {
	opt = opt.withDefaults()
	if opt.SegmentBytes < minSegmentBytes || opt.SegmentBytes%recordAlign != 0 {
		return nil, fmt.Errorf("invalid segment size of %d bytes: must be at least %d and a multiple of %d",
			opt.SegmentBytes, minSegmentBytes, recordAlign)
	}

	lock, err := fs.Lock()
	if err != nil {
		return nil, err
	}

	l := &Log{fs: fs, opt: opt, lock: lock, id: opt.ID}
	l.mu.groups = make(map[id.Group]*group)
	r := recovery{Log: l, reads: new(readWatch)}
	if err := r.run(); err != nil {
		return nil, errors.Join(cmp.Or(r.reads.err(), err), r.closeFiles()) // damage may only be the effect of a failed read
	}
	return l, nil
}

// recovery is a Log that is being opened. It is not shared yet, so it needs no locking.
type recovery struct {
	*Log                  // provides fs, opt, id, start and the state in mu, which recovery fills in
	unused     []*segment // segments that are not part of the log, by number
	newest     *segment   // nil if there is no log yet
	headerless *segment   // the last segment of whose header nothing is left, or nil
	summary    *summary   // of newest
	durableEnd int64      // offset up to which newest is known to be durable
	free       [][]byte   // reusable scanner buffers
	reads      *readWatch // watches the segments if Options.StrictReads is set

	preallocated int64 // no segment was smaller than this, in bytes
}

// scan returns a scanner of the records of s. Pass it to releaseScanner to reuse its buffer.
func (r *recovery) scan(s *segment, limit int64) *scanner {
	sc := newScanner(s, limit)
	if n := len(r.free); n > 0 {
		sc.buf, r.free = r.free[n-1][:0], r.free[:n-1]
	}
	return sc
}

func (r *recovery) releaseScanner(sc *scanner) { r.free = append(r.free, sc.buf) }

// run rebuilds the groups from the newest segment, if there is one, turns unused segments into
// spares, and makes the recovered state durable in a fresh segment.
func (r *recovery) run() error {
	segments, err := r.openSegments()
	if err != nil {
		return err
	}
	if err := r.findNewest(segments); err != nil {
		return err
	}
	if s := r.headerless; s != nil && (r.newest == nil || s.number > r.newest.number) {
		return s.damage // it may have been the newest
	}
	if err := r.checkMarker(); err != nil {
		return err
	}

	// Rebuild the groups. A new log has none, and numbers its batches after SkipBatches.
	r.start = r.opt.SkipBatches
	seq := r.start + 1
	if r.newest != nil {
		if err := r.loadGroups(); err != nil {
			return err
		}
		if seq, err = r.replay(); err != nil {
			return err
		}
		r.start = seq - 2 // the last complete batch; replay skips one number for a torn batch
	}

	for _, g := range r.groupsLocked() {
		if err := r.discardLost(g); err != nil {
			return err
		}
	}
	r.markUnreadable(segments)
	r.mu.tail.lastNonEmpty, r.mu.tail.lastDurableData = r.start, r.start

	// No segment has been changed so far.
	if err := r.reads.err(); err != nil {
		return err
	}
	if r.opt.CheckSequence != nil {
		if err := r.opt.CheckSequence(r.start); err != nil {
			return err
		}
	}

	if err := r.collectSpares(); err != nil {
		return err
	}
	if err := r.startFreshSegment(seq); err != nil {
		return err
	}
	return r.confirm()
}

// openSegments opens all segments in order of number and removes any unfinished spare.
func (r *recovery) openSegments() ([]*segment, error) {
	files, err := r.fs.List()
	if err != nil {
		return nil, fmt.Errorf("list WAL directory: %w", err)
	}
	r.loadMarker(files)

	for _, f := range files {
		if f.Name == newSpareName {
			if err := r.fs.Remove(f.Name); err != nil {
				return nil, fmt.Errorf("remove an unfinished segment: %w", err)
			}
		}

		number, ok := parseName(f.Name)
		if !ok {
			if strings.HasSuffix(f.Name, SegmentSuffix) {
				return nil, fmt.Errorf("%s is not a valid segment name: move the file elsewhere if it does not belong to the WAL",
					r.fs.Path(f.Name))
			}
			continue
		}

		file, err := r.fs.Open(f.Name)
		if err != nil {
			return nil, fmt.Errorf("open segment: %w", err)
		}
		if r.opt.StrictReads {
			file = watchedFile{file, r.reads}
		}
		r.unused = append(r.unused, &segment{number: number, file: file, size: f.Size})
	}
	return r.readHeaders()
}

// readHeaders sets the ID of the log and the salt of each segment. It returns the segments that were not
// being recycled. A header only repeats the ID and the file name, so a segment is usable without it.
func (r *recovery) readHeaders() (own []*segment, _ error) {
	var first *segment // with an intact header
	for _, s := range r.unused {
		logID, number, err := readHeader(s)
		switch {
		case errors.Is(err, errNoHeader):
			r.headerless = s
			fallthrough
		case errors.Is(err, errHeader):
			r.markDamaged(s, 0, err)
			number = s.number
		case err != nil:
			return nil, fmt.Errorf("read segment %s: %w", r.fs.Path(s.name()), err)
		case first == nil:
			first, r.id = s, logID
		case logID != r.id:
			return nil, fmt.Errorf("segments %s and %s belong to different WALs: move the misplaced one out of the directory",
				r.fs.Path(first.name()), r.fs.Path(s.name()))
		}
		if number == s.number {
			own = append(own, s)
		}
	}

	if first == nil && len(own) > 0 { // without the ID, no record can be verified
		return nil, own[0].damage
	}

	for _, s := range r.unused {
		s.salt = newSalt(r.id, s.number)
		r.mu.pool.next = max(r.mu.pool.next, s.number+1)
	}
	return own, nil
}

var errNoHeader = errors.New("the segment header is missing")

func readHeader(s *segment) (logID, number uint64, err error) {
	b := make([]byte, headerBytes)
	if _, err := s.file.ReadAt(b, 0); err != nil {
		return 0, 0, fmt.Errorf("%w: %w", errNoHeader, err)
	}
	hasNumber := binary.LittleEndian.Uint64(b[24:]) == s.number
	if string(b[:len(magic)]) != magic && !hasNumber {
		return 0, 0, errNoHeader
	}
	return parseHeader(b)
}

// findNewest finds the last segment with a complete summary. Later segments are unused, or were
// started but not synced.
func (r *recovery) findNewest(segments []*segment) error {
	for i := len(segments) - 1; i >= 0; i-- {
		s := segments[i]
		sc := r.scan(s, s.size)
		found, err := readSummary(sc)
		switch {
		case err == nil:
			r.newest, r.summary = s, found
			r.markUsed(s)
		case sc.err == nil:
			err = r.checkMissingSummary(sc, segments[:i], err)
		}
		r.releaseScanner(sc)
		if err != nil || r.newest != nil {
			return err
		}
	}
	return nil
}

// checkMissingSummary returns a *DamageError if the segment of sc has a corrupt summary, and nil if it is
// unused or was never synced. reason is the error that stopped sc, and below lists the preceding
// segments.
func (r *recovery) checkMissingSummary(sc *scanner, below []*segment, reason error) error {
	if err := r.checkSize(sc); err != nil {
		return err
	}
	if n := len(below); n > 0 {
		// Only the first segment without a summary can have been in use.
		before := r.scan(below[n-1], below[n-1].size)
		_, err := readSummary(before)
		r.releaseScanner(before)
		if err != nil && before.err == nil {
			return nil
		}
	}

	at := sc.off
	// The summary is in the segment's first batch. Look for proof that this batch was durable.
	_, found := sc.findCommit(func(m commitMark) bool { return m.durable >= m.first })
	if sc.err != nil {
		return sc.err
	}
	if found || errors.Is(reason, errUnreadable) {
		return &DamageError{Path: r.fs.Path(sc.seg.name()), Offset: at, Reason: reason.Error()}
	}
	return nil
}

func (r *recovery) markUsed(s *segment) {
	r.unused = slices.DeleteFunc(r.unused, func(other *segment) bool { return other == s })
}

// loadGroups rebuilds the groups from the summary and indexes their entries in older segments.
func (r *recovery) loadGroups() error {
	locals := map[uint64]*segmentIndex{r.newest.number: &r.summary.copied}
	segments := map[uint64]*segment{r.newest.number: r.newest}
	for _, want := range r.summary.segments {
		s, local := r.loadOlder(want)
		locals[want.number], segments[want.number] = local, s
	}

	for i := range r.summary.groups {
		c := &r.summary.groups[i]
		g := &group{
			id: c.state.Group, hard: c.state.Hard, start: c.state.Start, last: c.state.Last,
			checkpoint: c.state.Checkpoint, meta: c.state.Meta,
		}

		for _, want := range c.runs {
			local := locals[want.segment]
			if local == nil {
				return r.missingEntriesError(g.id, want)
			}
			s := segments[want.segment]
			extents, complete := local.of(g.id).between(want.lo, want.hi)
			if !complete && !s.damaged() {
				return r.missingEntriesError(g.id, want)
			}
			for j := range extents {
				g.index.addLiveBytes(s, int64(extents[j].bytes))
			}
			g.index.runs = append(g.index.runs, run{seg: s, extents: extents})
		}

		g.index.sealed = true
		r.mu.groups[g.id] = g
	}
	return nil
}

func (r *recovery) missingEntriesError(g id.Group, want runRange) error {
	return &DamageError{
		Path:   r.fs.Path(segmentName(want.segment)),
		Reason: fmt.Sprintf("entries %d to %d of group %d are missing, but are listed in %s", want.lo, want.hi, g, r.newest.name()),
	}
}

// loadOlder adds a segment older than the newest to the log, and indexes its readable records. All of it was
// durable before the newest segment was started. A missing file yields a damaged segment without records.
func (r *recovery) loadOlder(want segmentEnd) (*segment, *segmentIndex) {
	s, local := &segment{number: want.number}, &segmentIndex{}
	if i := slices.IndexFunc(r.unused, func(s *segment) bool { return s.number == want.number }); i >= 0 {
		s = r.unused[i]
		r.mu.older = append(r.mu.older, s)
		r.markUsed(s)
	}
	s.end = want.end
	if s.end > s.size {
		r.markDamaged(s, s.size, errMissing)
	}

	sc := r.scan(s, min(s.end, s.size))
	defer r.releaseScanner(sc)
	for sc.off < sc.limit {
		rec, p, err := sc.next()
		if err != nil {
			r.markDamaged(s, sc.off, err)
			sc.skip()
		} else if err := local.replay(rec, p); err != nil {
			r.markDamaged(s, p.off, err)
		}
	}
	return s, local
}

// replay applies the records after the summary of the newest segment and returns the number of the
// next batch. It sets r.durableEnd.
func (r *recovery) replay() (uint64, error) {
	s := r.newest
	sc := r.scan(s, s.size)
	defer r.releaseScanner(sc)
	sc.off, sc.base = r.summary.end, r.summary.end
	seq := r.summary.ready.first
	var ends []int64 // end offsets of the batches, starting with ready.first
	var durable uint64

	for {
		rec, p, err := sc.next()
		if err == nil {
			err = r.replayRecord(rec, p)
		}
		if sc.err != nil {
			return 0, sc.err
		}
		if err != nil {
			s.end = sc.off
			if p.bytes > 0 { // the checksum is valid, so this is not a torn write
				return 0, &DamageError{Path: r.fs.Path(s.name()), Offset: p.off, Reason: err.Error()}
			}
			if errors.Is(err, errUnreadable) { // the sector may hide synced batches, and also the proof of that
				return 0, &DamageError{Path: r.fs.Path(s.name()), Offset: sc.off, Reason: err.Error()}
			}
			if err := r.checkTorn(sc, seq, err); err != nil {
				return 0, err
			}
			break
		}

		if rec.kind == kindCommit {
			m, err := parseCommit(rec.body)
			if err != nil || m.seq != seq || m.durable >= seq {
				return 0, &DamageError{
					Path:   r.fs.Path(s.name()),
					Offset: p.off,
					Reason: fmt.Sprintf("batch %d follows batch %d", m.seq, seq-1),
				}
			}
			ends = append(ends, sc.off)
			durable = max(durable, m.durable)
			seq++
		}
	}

	if first := r.summary.ready.first; durable >= first {
		r.durableEnd = ends[durable-first]
	}
	r.mu.tail.durable = durable
	return seq + 1, nil // batch seq may have been partly written
}

// replayRecord applies one record.
func (r *recovery) replayRecord(rec record, p location) error {
	switch rec.kind {
	case kindCommit:
		return nil
	case kindChange, kindCopied:
	default:
		return fmt.Errorf("record of kind %d after the summary", rec.kind)
	}

	c, err := parseChange(rec)
	if err != nil {
		return err
	}
	g := r.groupForLocked(rec.group, &c)
	if rec.kind == kindCopied {
		e := &c.entries
		if g == nil || c.flags != hasEntries || e.first <= g.start.Index || e.last() > g.last.Index {
			return fmt.Errorf("entries %d to %d of group %d were carried forward, but are not in the log", e.first, e.last(), rec.group)
		}
		g.index.relocate(p.seg, e, p.off, p.bytes)
		return nil
	}

	if g == nil {
		return nil
	}
	if err := g.check(&c); err != nil {
		return err
	}
	r.applyLocked(g, &c, p)
	return nil
}

// checkTorn distinguishes a torn tail from corruption. It returns a *DamageError if the file is
// truncated, or a later batch proves that batch bad was durable.
func (r *recovery) checkTorn(sc *scanner, bad uint64, reason error) error {
	if err := r.checkSize(sc); err != nil {
		return err
	}

	at := sc.off
	proof, found := sc.findCommit(func(m commitMark) bool { return m.durable >= bad })
	if sc.err != nil {
		return sc.err
	}
	if !found {
		return nil
	}
	return &DamageError{
		Path: r.fs.Path(r.newest.name()), Offset: at,
		Reason: fmt.Sprintf("%s, and the record at %d proves that it was durable", reason, proof),
	}
}

// collectSpares recycles the segments that are not part of the log. Their new numbers invalidate
// all old content, including writes interrupted by a crash. Obsolete older segments are kept if the
// summary that makes them obsolete is not known to be durable.
func (r *recovery) collectSpares() error {
	r.mu.pool.next = max(r.mu.pool.next, 1)
	if r.id == 0 {
		var b [8]byte
		rand.Read(b[:])
		r.id = binary.LittleEndian.Uint64(b[:])
	}

	rest := r.unused
	r.unused = nil
	for i, s := range rest {
		// A power failure could still lose the summary of the newest segment, and the next Open would then need s.
		if r.newest != nil && s.number < r.newest.number && r.durableEnd == 0 {
			r.mu.pool.retiring = append(r.mu.pool.retiring, s)
			continue
		}
		if !r.reusable(s) || len(r.mu.pool.spares) > r.opt.Reserve+1 {
			r.mu.pool.dead = append(r.mu.pool.dead, s)
			continue
		}
		if err := r.recycle(s); err != nil {
			r.unused = rest[i:] // so that closeFiles closes them
			return err
		}
	}

	// startFreshSegment needs one spare.
	for len(r.mu.pool.spares) == 0 {
		if dead := r.mu.pool.takeDead(); dead != nil { // its disk space may be all that is available
			if err := r.remove(dead); err != nil {
				return err
			}
			continue
		}
		did, err := r.makeSpare()
		if err != nil {
			return err
		}
		if !did {
			return fmt.Errorf("open WAL: %w: free at least %d bytes", ErrFull, r.opt.SegmentBytes)
		}
	}
	return nil
}

// startFreshSegment starts a fresh segment and copies into it all data that is not known to be durable.
func (r *recovery) startFreshSegment(seq uint64) error {
	next := r.mu.pool.spares[0]
	r.mu.pool.spares = r.mu.pool.spares[1:]
	r.mu.tail.seq = seq
	old := r.newest
	r.startLocked(next)
	r.mu.pool.retireSeq = seq

	if old != nil {
		after := r.durableEnd
		// Copy a nearly empty segment completely, so that repeated restarts do not each leave a segment behind.
		if old.live <= r.opt.SegmentBytes/nearlyEmptyDivisor {
			after = 0
		}
		if err := r.copyForward(old, r.extentsInLocked(old, after), true); err != nil {
			return err
		}
		// The new summary must not list bytes that a power failure could still lose.
		old.end = max(r.durableEnd, headerBytes)
		r.retireLocked(old)
		r.newest = nil
	}

	r.summarizeLocked()
	return nil
}

// confirm makes the active segment durable and then writes a second batch that records this, so
// that corruption of the earlier data cannot be mistaken for a torn tail.
func (l *Log) confirm() error {
	for range 2 {
		if err := l.Append(nil); err != nil {
			return err
		}
		if err := l.Flush(); err != nil {
			return err
		}
		if err := l.Sync(); err != nil {
			return err
		}
	}
	return l.advanceMarker()
}

func (r *recovery) closeFiles() error {
	var errs []error
	for _, s := range r.unused {
		errs = append(errs, s.file.Close())
	}
	if r.newest != nil {
		errs = append(errs, r.newest.file.Close())
	}
	return errors.Join(append(errs, r.Log.closeFiles())...)
}
