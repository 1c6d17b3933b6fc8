package store

import (
	"errors"
	"slices"
)

// Rows that are sent again, late or in random order make the blocks of a series overlap. A reader must then
// decode and merge them, which is many times slower than reading separate blocks. This file makes
// the readers' work lead to a lasting merge, so writes to series that are never read do not pay for it:
//
//   - In the head, the first query merges the blocks and leaves the result there (MergeHead).
//   - For files, readers count the overlapping bytes (NoteOverlap). Compaction merges the files once
//     readers have merged as many bytes as that takes (worthMerging).

// maxOverlapShare is the inverse of the share of a series' rows in the head that may be in overlapping
// blocks before MergeHead merges them. It bounds how often a row is rewritten.
const maxOverlapShare = 16

// errHeadGrows ends a merge whose result would take more memory than the head's weight allows for.
var errHeadGrows = errors.New("merged blocks are too large")

// MergeHead merges the unflushed blocks of a series, including its tail, if many of them overlap. The
// result replaces them in the view and in the store, so that later reads find it too.
//
// The caller must be the only user of v, and must not hold the store's lock. pack runs without it.
func (v *View) MergeHead(series Series, pack Packer) error {
	x := v.heads[0][series]
	if x == nil || x.overlappingRows == 0 || x.overlappingRows < x.rows/maxOverlapShare {
		return nil
	}

	old, merged := *x, memSeries{}
	budget := len(old.tail.bytes) + overlapWeight*old.overlappingRows
	for i := range old.blocks {
		budget += old.blocks[i].Size
	}
	err := pack(newReader([]head{{series: &old}}, nil), series, func(b *Block) error {
		budget -= b.Size
		if budget < 0 {
			return errHeadGrows
		}
		merged.add(b)
		return nil
	})
	if errors.Is(err, errHeadGrows) { // keep the blocks, and wait for further overlaps
		merged = old
		merged.blocks, merged.tail.bytes = slices.Clip(old.blocks), slices.Clip(old.tail.bytes)
	} else if err != nil {
		return err
	}

	merged.overlappingRows = 0
	*x = merged
	v.store.replaceSeries(series, &old, merged)
	return nil
}

// replaceSeries replaces old, an earlier state of a series in the head, with merged, which has the same rows.
// It keeps what was added since. It does nothing if any block of old has been packed, merged or frozen.
func (s *Store) replaceSeries(series Series, old *memSeries, merged memSeries) {
	s.Lock()
	defer s.Unlock()
	x, n := s.head[series], len(old.blocks)
	sameBlock := func(a, b Block) bool { return &a.Data[0] == &b.Data[0] } // Add copies the data of each block
	if x == nil || len(x.blocks) < n || !slices.EqualFunc(x.blocks[:n], old.blocks, sameBlock) || !x.tail.startsWith(&old.tail) {
		return
	}
	for i := n; i < len(x.blocks); i++ {
		merged.add(&x.blocks[i])
	}
	merged.tail.addAfter(&x.tail, len(old.tail.bytes))
	merged.series, merged.slot = x.series, x.slot
	merged.rowsUntilPack, merged.shared = x.rowsUntilPack, true
	*x = merged
}

// NoteOverlap records that a reader has had to merge two blocks from Reader.Next. It ignores blocks that no
// compaction would bring together.
func NoteOverlap(a, b *Block) {
	if a.cursor == nil || b.cursor == nil {
		return
	}
	if f, g := a.cursor.file, b.cursor.file; f != g && f.window == g.window {
		f.overlapBytes.Add(int64(a.Size))
		g.overlapBytes.Add(int64(min(a.Size, b.Size))) // b may meet many short blocks
	}
}

// overlapBytesOf returns the sum of the files' overlapBytes.
func overlapBytesOf(files []*file) (bytes int64) {
	for _, f := range files {
		bytes += f.overlapBytes.Load()
	}
	return bytes
}
