package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file repairs damaged row files; damage.go defines the terms and shows the order of the
// steps. The caller registers the lost parts, fetches their rows from another replica with a
// RepairRequest, and passes them to Fill. After the next flush, Compact rewrites the file without
// the lost parts. The end of this file has the wire format and the responding side.
//
// RegisterDamage, Fill and Reread take the store's lock themselves, but must not be called
// concurrently.

// Damage describes one damaged file.
type Damage struct {
	Reason     string         // the first error found
	More       bool           // lost parts are waiting for RegisterDamage
	Ranges     []DamagedRange // sorted; must not be modified
	MinApplied id.Index       // a replica that has applied this entry can fill Ranges

	file *file
}

// Damage returns the files that must be rewritten.
func (s *Store) Damage() (list []Damage) {
	s.Lock()
	defer s.Unlock()
	for _, f := range s.files {
		if !f.damaged.Load() {
			continue
		}
		d := Damage{file: f}
		d.Reason, d.More = f.finding()
		if l := s.losses[f]; l != nil {
			d.Ranges, d.MinApplied = l.ranges, l.minApplied
		}
		list = append(list, d)
	}
	return list
}

// lossOf returns a copy of the registered damage of f.
func (s *Store) lossOf(f *file) loss {
	s.Lock()
	defer s.Unlock()
	return *cmp.Or(s.losses[f], &loss{minApplied: cmp.Or(f.swept, s.saved.index)})
}

// setLossLocked records l as the damage of f. It does nothing if f has been replaced.
func (s *Store) setLossLocked(f *file, l loss) {
	if !slices.Contains(s.files, f) {
		return
	}
	next := losses{}
	maps.Copy(next, s.losses)
	if next[f], s.losses = &l, next; len(l.ranges) == 0 {
		s.flushSoonLocked()
	}
}

// flushSoonLocked schedules a write of the records and the manifest, even without new entries.
func (s *Store) flushSoonLocked() {
	p := &s.pending
	if p.urgent = true; !p.open {
		s.Commit(p.index, 1, p.oldest)
	}
	s.flushDue.Wake()
}

// RegisterDamage turns the lost parts found in a file into damaged ranges. series lists all
// existing series, sorted. newest is the HLC timestamp of the last statement.
func (s *Store) RegisterDamage(d Damage, series []Series, newest hlc.Timestamp) {
	newest = s.firstDamageHLCTime(d.file, newest)
	l, parts := s.lossOf(d.file), map[int64]part{}
	ranges := slices.Clone(l.ranges)
	for _, p := range d.file.takeFound() {
		if !l.all && !l.has(p.offset) { // older views may report a part again
			parts[p.offset], ranges, l.all = p, p.appendRanges(ranges, series, newest), p.high == math.MaxUint64
		}
	}
	if len(parts) == 0 {
		return
	}
	maps.Copy(parts, l.parts)
	l.parts, l.ranges = parts, mergeRanges(ranges)
	s.Lock()
	defer s.Unlock()
	s.setLossLocked(d.file, l)
}

// Fill adds blocks from another replica to the head and reduces the file's damaged ranges to left.
// That replica must have applied d.MinApplied, and no entry that this store has not applied. Fill
// does nothing if the ranges are unchanged.
func (s *Store) Fill(d *Damage, blocks []Block, left []DamagedRange) (smaller bool, err error) {
	l := s.lossOf(d.file)
	if left = mergeRanges(left); slices.Equal(left, l.ranges) {
		return false, nil
	}
	blocks = s.missingBlocks(blocks)
	s.Throttle()
	s.Lock()
	defer s.Unlock()
	p := &s.pending
	if p.open {
		return false, errors.New("this replica has not applied its log yet")
	}
	if len(blocks) > 0 && s.failed != nil && p.weight >= maxFlushBacklog*s.cfg.Disk.flushBytes() {
		return false, s.failed
	}
	var weight int64
	for i := range blocks {
		b := &blocks[i]
		if s.head[b.Series] == nil {
			s.head[b.Series] = &memSeries{due: firstTail(b.Series)}
		}
		weight += s.head[b.Series].add(b) + int64(b.Size) + entryBytes
	}
	s.Commit(p.index, weight, p.oldest)
	d.Ranges, l.ranges = left, left
	s.setLossLocked(d.file, l)
	return true, nil
}

// missingBlocks filters out the blocks that the store can already read, because the damaged ranges of a
// page or file are wider than the actual loss. A duplicate block would cost space and time, but
// would not change any result.
func (s *Store) missingBlocks(blocks []Block) []Block {
	series := make([]Series, len(blocks))
	for i := range blocks {
		series[i] = blocks[i].Series
	}
	s.Lock()
	v := s.View(slices.Compact(series), Always)
	s.Unlock()
	defer v.Close()
	r := newReader(v.heads, v.files).skipping(v.losses)
	defer r.Close()
	var memory []byte
	return slices.DeleteFunc(blocks, func(b Block) bool {
		r.Begin(b.Series, Span{b.First, b.First + 1})
		for next, err := r.Next(); next != nil && err == nil; next, err = r.Next() {
			if own := *next; own.base() == b.base() && r.Load(&own, &memory) == nil && bytes.Equal(own.Data, b.Data) {
				return true
			}
		}
		return false
	})
}

// Reread reads the lost parts of a file again and reports whether all are intact, for example
// after a cable was reconnected or the file was restored. If so, it clears the damaged ranges.
func (s *Store) Reread(d Damage) bool {
	l, r := s.lossOf(d.file), s.probeReader(d.file)
	defer r.Close()
	for _, p := range l.parts {
		var err error
		if p.high == math.MaxUint64 {
			_, err = r.files[0].readList()
		} else {
			_, err = r.files[0].read(p, nil)
		}
		if err != nil {
			return false
		}
	}
	s.Lock()
	defer s.Unlock()
	s.setLossLocked(d.file, loss{minApplied: l.minApplied})
	return true
}

// Reachable reports whether the store's file system is still accessible. One that was shut down or
// unmounted fails every read, which does not prove that the files are damaged.
func (s *Store) Reachable() bool {
	_, err := os.ReadFile(filepath.Join(s.cfg.Dir, manifestName))
	if errors.Is(err, fs.ErrNotExist) { // there is no manifest before the first flush
		_, err = os.Stat(s.cfg.Dir)
	}
	return err == nil
}

// Outdated reports whether a read that failed with e may get further with a new view.
func (s *Store) Outdated(e *DamageError) bool {
	s.Lock()
	defer s.Unlock()
	return s.losses[e.file] != e.known || !slices.Contains(s.files, e.file)
}

// repairOne examines one damaged file, or rewrites one that has no damaged ranges left. The caller
// holds the compaction token.
func (s *Store) repairOne(p *throttle) (did bool, err error) {
	s.Lock()
	files, saved, known := s.files, s.saved, s.losses
	s.Unlock()
	for _, f := range files {
		if !f.damaged.Load() {
			continue
		}
		if !f.examined.Load() {
			return true, s.examine(f, p)
		}
		reason, more := f.finding()
		if l := saved.losses[f]; more || l != known[f] || l != nil && len(l.ranges) > 0 {
			continue
		}
		if err := s.rewrite(f, saved, p); IsShortage(err) {
			continue // a sweep may free disk space
		} else if err != nil {
			return false, fmt.Errorf("repair %s: %w", f.path, err)
		}
		s.cfg.Disk.repaired.Add(1)
		s.cfg.Log.Warn("damaged file replaced", "detail", reason)
		return true, nil
	}
	return false, nil
}

func (s *Store) rewrite(f *file, saved *generation, p *throttle) error {
	release, err := s.cfg.Disk.reserve(f.size+overhead, 0)
	if err != nil {
		return err
	}
	defer release()
	catalog, err := s.cfg.Catalog(saved.records)
	if err != nil {
		return err
	}
	return s.merge([]*file{f}, catalog, saved, p)
}

// Examine searches the file in damage for other lost parts now, instead of waiting for Compact.
func (s *Store) Examine(ctx context.Context, damage *DamageError) error {
	if damage.file.examined.Load() {
		return nil
	}
	return s.examine(damage.file, newThrottle(ctx, always))
}

// examine finds all lost parts of f. Damage is rarely limited to one part.
func (s *Store) examine(f *file, p *throttle) error {
	reason, _ := f.finding()
	s.cfg.Log.Warn("file is damaged", "detail", reason)
	if err := s.createMarker(f); err != nil {
		s.cfg.Log.Warn("writing damage marker failed: after a restart, a read or scrub must detect the damage again", "err", err)
	}
	known := s.lossOf(f)
	err := f.findDamage(&known, p)
	f.examined.Store(err == nil)
	return err
}

// findDamage reads the whole file and marks its lost parts. It skips those in known, which may be
// nil. Damage is not an error.
func (f *file) findDamage(known *loss, p *throttle) error {
	r := newReader(nil, []*file{f}).skipping(losses{f: known})
	defer r.Close()
	return r.files[0].verify(func(int) error { return p.step() })
}

// A RepairRequest asks another replica for its blocks in damaged ranges. See docs/internals/format/store.md.
type RepairRequest struct {
	Applied id.Index // the replica must have applied this entry
	Ranges  []DamagedRange
}

// RepairData holds the blocks for the first ranges of a RepairRequest.
type RepairData struct {
	Applied  id.Index       // applied index of the responding replica
	Answered int            // number of ranges answered, except for Lost and Rest
	Lost     []DamagedRange // ranges that are damaged on the responding replica too
	Rest     []DamagedRange // ranges that did not fit
	Blocks   []Block        // with Data set
}

const (
	repairVersion = 1
	// maxRepairBytes is the approximate size limit of RepairData, which shares the network with
	// writes.
	maxRepairBytes = 256 << 10
)

// Encode returns the wire encoding of q.
func (q RepairRequest) Encode() []byte {
	return encodeRanges(binary.AppendUvarint([]byte{repairVersion}, uint64(q.Applied)), q.Ranges)
}

// ParseRepairRequest decodes the output of RepairRequest.Encode.
func ParseRepairRequest(src []byte) (RepairRequest, error) {
	r := unpack.From(src)
	version := r.Byte()
	q := RepairRequest{Applied: id.Index(r.Uvarint()), Ranges: decodeRanges(&r)}
	if r.End() != nil || version != repairVersion {
		return q, fmt.Errorf("%w: invalid repair request, version %d", ErrCorrupt, version)
	}
	return q, nil
}

// Encode returns the wire encoding of p.
func (p *RepairData) Encode() []byte {
	dst := binary.AppendUvarint(binary.AppendUvarint(make([]byte, 4), uint64(p.Applied)), uint64(p.Answered))
	dst = encodeRanges(encodeRanges(dst, p.Lost), p.Rest)
	for i := range p.Blocks {
		dst = append(p.Blocks[i].appendEntry(dst, base{}), p.Blocks[i].Data...)
	}
	binary.LittleEndian.PutUint32(dst, checksum(dst[4:]))
	return dst
}

// ParseResponse decodes the response to q. The block data in the result aliases src.
func (q RepairRequest) ParseResponse(src []byte) (*RepairData, error) {
	r := unpack.From(src)
	sum := r.Uint32()
	ok := sum == checksum(r.Rest())
	p := &RepairData{Applied: id.Index(r.Uvarint()), Answered: int(r.UpTo(uint64(len(q.Ranges)))), Lost: decodeRanges(&r), Rest: decodeRanges(&r)}
	for ok && r.Err() == nil && len(r.Rest()) > 0 {
		var b Block
		ok = b.readEntry(&r, base{})
		b.Data = r.Bytes(uint64(b.Size))
		p.Blocks = append(p.Blocks, b)
	}
	if !ok || r.Err() != nil || p.Answered == 0 {
		return nil, fmt.Errorf("%w: invalid repair data from another host", ErrCorrupt)
	}
	return p, nil
}

// ReadRepairData reads the blocks that overlap ranges, up to about maxRepairBytes. The caller sets
// Applied.
func (v *View) ReadRepairData(ranges []DamagedRange) (*RepairData, error) {
	r := v.Reader()
	defer r.Close()
	p := &RepairData{}
	for remaining := maxRepairBytes; p.Answered < len(ranges) && remaining > 0; p.Answered++ {
		if err := p.add(r, ranges[p.Answered], &remaining); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *RepairData) add(r *Reader, g DamagedRange, remaining *int) error {
	for r.Begin(g.Series, g.Span); ; {
		next, err := r.Next()
		if own, ok := errors.AsType[*DamageError](err); ok && own.Range.Series != 0 {
			p.Lost = append(p.Lost, DamagedRange{g.Series, Span{max(g.From, own.Range.From), min(g.To, own.Range.To)}, g.HLCTime})
			continue
		}
		if next == nil {
			return err
		}
		if *remaining <= 0 && next.First > g.From { // split by time, because the next request may see different blocks
			p.Rest = []DamagedRange{{g.Series, Span{next.First, g.To}, g.HLCTime}}
			return nil
		}
		b := *next
		if err := r.Load(&b, new([]byte)); err != nil {
			return err
		}
		p.Blocks, *remaining = append(p.Blocks, b), *remaining-b.Size-entryBytes
	}
}
