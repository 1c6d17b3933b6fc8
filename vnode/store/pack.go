package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file packs unflushed rows for a flush or a snapshot (Dump): it combines them into large blocks, sorted by
// series (the rows of one table) and time. The input is immutable heads, so no lock is needed. In a
// head, each series has a list of blocks and a tail, the buffer of its latest short blocks (head.go).
// A packing belongs to one goroutine.

// packing packs the rows of one or more heads into large blocks, one series at a time.
//
// Call beginPacking, optionally set tailsOnly, then call packUntil and read blocks. A flush packs
// everything in one call. A Dump asks for one more block at a time, as the transfer proceeds.
type packing struct {
	catalog Catalog
	reader  *Reader
	left    []Series // series that are not packed yet, ascending
	blocks  []*Block // output so far; read-only, because with tailsOnly some point into the heads
	// tailsOnly packs only the tails and leaves other blocks unchanged, which bounds the work per
	// series. A Dump sets it. The unchanged blocks may still hold deleted or expired rows.
	tailsOnly bool
}

// beginPacking prepares to pack heads. records holds the table definitions and tombstones of the same
// moment. The Catalog that is built from them encodes the blocks and omits deleted and expired rows.
func (s *Store) beginPacking(heads []head, records Records) (*packing, error) {
	catalog, err := s.cfg.Catalog(records)
	if err != nil {
		return nil, err
	}
	var series []Series
	for _, h := range heads {
		series = slices.AppendSeq(series, maps.Keys(h))
	}
	slices.Sort(series)
	return &packing{catalog: catalog, reader: newReader(heads, nil), left: slices.Compact(series)}, nil
}

// packUntil packs until there are at least n blocks or no series is left. After an error, p must not
// be used.
func (p *packing) packUntil(n int, t *fileio.Throttle) (err error) {
	keep := func(b *Block) error {
		own := b.clone() // b.Data is valid only during this call
		p.blocks = append(p.blocks, &own)
		return t.Step()
	}
	for ; len(p.blocks) < n && len(p.left) > 0 && err == nil; p.left = p.left[1:] {
		if p.tailsOnly {
			err = p.packTails(p.left[0], keep)
		} else {
			err = p.catalog.Pack(p.reader, p.left[0], keep)
		}
	}
	return err
}

// packTails packs the tails of a series, and adds its other blocks to the output unchanged.
func (p *packing) packTails(series Series, keep func(*Block) error) error {
	at := len(p.blocks)
	var tails []head
	for _, h := range p.reader.heads {
		if x := h[series]; x != nil {
			tails = append(tails, head{series: {tail: x.tail}})
			for i := range x.blocks {
				p.blocks = append(p.blocks, &x.blocks[i])
			}
		}
	}
	err := p.catalog.Pack(newReader(tails, nil), series, keep)
	slices.SortStableFunc(p.blocks[at:], func(a, b *Block) int { return cmp.Compare(a.First, b.First) })
	return err
}
