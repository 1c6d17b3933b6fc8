package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
)

// A store travels as pairs of key and value, in order of their keys:
//
//	1                 ──▶ version
//	2 run, number     ──▶ window, entry, data: a block of a file or of the head
//	a letter, ...     ──▶ a record
const (
	dumpStart     = 1
	dumpBlock     = 2
	dumpVersion   = 1
	blockKeyBytes = 1 + 4 + 4
)

// Dump is a view of all series on its way to another host. It belongs to one goroutine.
type Dump struct {
	view       *View
	reader     *Reader  // of the files, the oldest first
	recent     *packing // of the heads; nil until it is their turn
	data       []byte   // memory
	key, value []byte   // likewise
}

// Dump begins to read a view. Closing the dump closes the view.
func (v *View) Dump() *Dump {
	r := newReader(nil, slices.SortedFunc(slices.Values(v.files), byAge)).around(v.losses)
	r.sequential = true
	return &Dump{view: v, reader: r}
}

// Close may be called twice.
func (d *Dump) Close() {
	d.reader.Close()
	d.view.Close()
}

// Bytes is about how much there is to read.
func (d *Dump) Bytes() uint64 {
	all := sizeOf(d.view.files) + d.view.bytes
	for _, h := range d.view.heads {
		for _, x := range h {
			all += int64(len(x.tail.bytes) / 2)
			for i := range x.blocks {
				all += int64(x.blocks[i].Size)
			}
		}
	}
	return uint64(all)
}

// Walk calls do for the pairs behind a key, all if it is empty, until do fails. They are valid
// until it returns. Every block is checked.
func (d *Dump) Walk(ctx context.Context, after []byte, do func(key, value []byte) error) error {
	if err := d.view.Complete(); err != nil {
		return err
	}
	var run, n int
	switch {
	case len(after) == 0:
		if err := do([]byte{dumpStart}, []byte{dumpVersion}); err != nil {
			return err
		}
	case after[0] > dumpBlock:
		return d.view.WalkFrom(append(bytes.Clone(after), 0), nil, do)
	case len(after) == blockKeyBytes:
		run, n = int(binary.BigEndian.Uint32(after[1:])), int(binary.BigEndian.Uint32(after[5:]))+1
	case len(after) > 1:
		return fmt.Errorf("%w: position %x of a copy", ErrCorrupt, after)
	}
	files := d.reader.files
	for ; run < len(files); run, n = run+1, 0 {
		if err := files[run].each(n, func(n int, b *Block) error { return d.give(run, n, files[run].window, b, do) }); err != nil {
			return err
		}
	}
	if err := d.walkHeads(ctx, run, n, do); err != nil {
		return err
	}
	return d.view.Walk(nil, do)
}

// walkHeads gives the heads as one run. Their tails are packed as they are asked for, so at the pace of
// the copy.
func (d *Dump) walkHeads(ctx context.Context, run, n int, do func(key, value []byte) error) (err error) {
	s := d.view.store
	if d.recent == nil {
		if d.recent, err = s.beginPacking(d.view.heads, d.view.Records); err != nil {
			return err
		}
		d.recent.tailsOnly = true
	}
	for p := newPacer(ctx, s.cfg.Disk.tight.Load); err == nil; n++ {
		if err := d.recent.reach(n+1, p); err != nil {
			d.recent = nil
			return err
		}
		if n >= len(d.recent.blocks) {
			break
		}
		err = d.give(run, n, Span{}, d.recent.blocks[n], do)
	}
	return err
}

func (d *Dump) give(run, n int, window Span, b *Block, do func(key, value []byte) error) error {
	if err := d.reader.Load(b, &d.data); err != nil {
		return err
	}
	d.key = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(append(d.key[:0], dumpBlock), uint32(run)), uint32(n))
	d.value = binary.AppendVarint(binary.AppendVarint(d.value[:0], window.From), window.To)
	d.value = append(b.appendEntry(d.value, base{}), b.Data...)
	return do(d.key, d.value)
}
