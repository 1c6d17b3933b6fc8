package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file measures what a store holds, without reading rows. The index of each file is read once,
// without the store's lock. Files are immutable, so the totals are cached in file.usage, and saved
// with the column times (column_times.go).

const (
	// maxFileOwners bounds the memory of a file's totals. Smaller owners count only towards the sum.
	maxFileOwners = 32
	// headSampleSeries is the number of series from which the owners of unflushed rows are estimated.
	headSampleSeries = 128
)

// An Owner identifies a set of series that are measured together; a vnode uses the ID of their super
// table. Each owner is one of Usage.Parts. The owner of a series must not change.
type Owner uint64

// An OwnerFunc returns the owner of a series.
type OwnerFunc func(Series) Owner

// An Amount is a quantity of stored data.
type Amount struct {
	Bytes int64 // in files
	Rows  int64 // including unflushed rows, and deleted or overwritten rows until they are compacted
}

// Plus returns the sum of a and b.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Rows + b.Rows} }

// Usage is an Amount with estimates of its parts, which need not add up to it.
type Usage[K cmp.Ordered] struct {
	Amount
	Parts      map[K]Amount
	Incomplete bool // some files are missing from Rows and Parts
}

// Add adds other to u.
func (u *Usage[K]) Add(other Usage[K]) {
	u.Amount, u.Incomplete = u.Plus(other.Amount), u.Incomplete || other.Incomplete
	for key, a := range other.Parts {
		u.AddPart(key, a)
	}
}

// AddPart adds a to one part. It does not change the total.
func (u *Usage[K]) AddPart(key K, a Amount) {
	if u.Parts == nil {
		u.Parts = map[K]Amount{}
	}
	u.Parts[key] = u.Parts[key].Plus(a)
}

// Largest returns the keys of the parts by descending bytes, and then by descending rows.
func (u *Usage[K]) Largest() []K {
	return slices.SortedFunc(maps.Keys(u.Parts), func(i, j K) int {
		a, b := u.Parts[i], u.Parts[j]
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Rows, a.Rows), cmp.Compare(i, j))
	})
}

// Trim discards all but the n largest parts.
func (u *Usage[K]) Trim(n int) {
	kept := map[K]Amount{}
	for _, key := range u.Largest()[:min(n, len(u.Parts))] {
		kept[key] = u.Parts[key]
	}
	u.Parts = kept
}

// Usage measures the store. It opens no file after deadline. If it skips a file or cannot read it, the
// result is incomplete, and a later call tries again. The caller must not hold the lock.
func (s *Store) Usage(ctx context.Context, deadline time.Time) (u Usage[Owner]) {
	s.Lock()
	sample := s.head.sample()
	v := s.View(sample, AllTime)
	frozen, headRows := s.frozen, s.pending.rows
	u.Bytes = s.saved.records.DiskBytes()
	s.Unlock()
	defer v.Close()

	ownerOf := s.cfg.Owners(v.Records)
	// A view has a copy of the current head, followed by the frozen head if a flush is running.
	u.Add(v.heads[0].usage(sample, headRows, ownerOf))
	if frozen != nil {
		u.Add(v.heads[1].usage(v.heads[1].sample(), frozen.rows, ownerOf))
	}
	for _, f := range v.files {
		if !f.damaged.Load() && time.Now().Before(deadline) {
			if err := f.measure(ownerOf, ctx.Err); err != nil {
				s.cfg.Log.Debug("measuring a file failed", "file", f.path, "err", err)
			}
		}
		if measured := f.usage.Load(); measured != nil {
			u.Add(*measured)
		} else {
			u.Bytes += f.size
			u.Incomplete = true
		}
	}
	return u
}

// sample returns up to headSampleSeries arbitrary series of h. The result is not nil.
func (h head) sample() []Series {
	list := make([]Series, 0, min(len(h), headSampleSeries))
	for series := range h {
		list = append(list, series)
		if len(list) == headSampleSeries {
			break
		}
	}
	return list
}

// usage divides the rows of a head among the owners, in proportion to their rows in sample.
func (h head) usage(sample []Series, rows int64, ownerOf OwnerFunc) Usage[Owner] {
	u := Usage[Owner]{Amount: Amount{Rows: rows}}
	var sampled int64
	var blocks []Block
	for _, series := range sample {
		blocks = h[series].tail.appendBlocks(append(blocks[:0], h[series].blocks...), AllTime)
		var n int64
		for i := range blocks {
			n += int64(blocks[i].Rows)
		}
		u.AddPart(ownerOf(series), Amount{Rows: n})
		sampled += n
	}
	for owner, a := range u.Parts {
		u.Parts[owner] = Amount{Rows: a.Rows * rows / max(sampled, 1)}
	}
	return u
}

// measure sets f.usage from the index of f, unless it is set. It calls step before each page.
func (f *file) measure(ownerOf OwnerFunc, step func() error) (err error) {
	if f.usage.Load() != nil {
		return nil
	}
	r := newReader(nil, []*file{f})
	defer r.Close()
	c, u := &r.files[0], &Usage[Owner]{Amount: Amount{Bytes: f.size}}
	if c.pageList, err = c.readList(); err != nil {
		return err
	}
	for c.pageIndex = range c.pageList {
		if err := cmp.Or(step(), c.loadPage()); err != nil {
			return err
		}
		for i := range c.blocks {
			b := c.block(&c.blocks[i])
			indexBytes := c.pageList[c.pageIndex].size / len(c.blocks) // the block's share of the index page
			u.Rows += int64(b.Rows)
			u.AddPart(ownerOf(b.Series), Amount{int64(b.Size + indexBytes), int64(b.Rows)})
		}
	}
	u.Trim(maxFileOwners)
	f.usage.Store(u)
	return nil
}

// appendFileUsage appends the usage of a file.
func appendFileUsage(dst []byte, u *Usage[Owner]) []byte {
	dst = binary.AppendUvarint(dst, uint64(u.Rows))
	dst = binary.AppendUvarint(dst, uint64(len(u.Parts)))
	for _, owner := range u.Largest() {
		dst = binary.AppendUvarint(dst, uint64(owner))
		dst = binary.AppendUvarint(dst, uint64(u.Parts[owner].Bytes))
		dst = binary.AppendUvarint(dst, uint64(u.Parts[owner].Rows))
	}
	return dst
}

// readFileUsage reads the output of appendFileUsage for a file of the given size.
func readFileUsage(r *unpack.Reader, size int64) *Usage[Owner] {
	u := &Usage[Owner]{Amount: Amount{size, int64(r.Uvarint())}}
	for range r.Count(maxFileOwners, 3) {
		u.AddPart(Owner(r.Uvarint()), Amount{int64(r.Uvarint()), int64(r.Uvarint())})
	}
	return u
}

// SizeBefore returns the size of the files that have a row before ts. The caller must not hold the lock.
func (s *Store) SizeBefore(ts int64) (bytes int64) {
	s.Lock()
	defer s.Unlock()
	for _, f := range s.files {
		if f.first < ts {
			bytes += f.size
		}
	}
	return bytes
}

// DiskBytesIn is like BytesIn, but includes the block's index entry.
func (b *Block) DiskBytesIn(span Span) int64 {
	return int64(b.BytesIn(span)) * (int64(b.Size) + entryBytes) / int64(b.Size)
}

// WalkBlocks passes the index entries of the series to do. It calls SkipDamage.
func (v *View) WalkBlocks(ctx context.Context, series []Series, do func(*Block)) error {
	v.SkipDamage()
	r := v.Reader()
	defer r.Close()
	for _, of := range series {
		r.Begin(of, AllTime)
		for b, err := r.Next(); b != nil || err != nil; b, err = r.Next() {
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			do(b)
		}
	}
	return nil
}
