package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file transfers a store to another replica: a Dump reads it, and loader.go rebuilds it. Both
// can resume an interrupted transfer. A run is the blocks of one file, or of all heads (unflushed
// rows); runs are numbered from the oldest file on, and the heads come last.
//
// A snapshot of a store is transferred as key-value pairs, in key order:
//
//	key                           value
//	dumpStart                     dumpVersion
//	dumpBlock, run, block number  the run's time window, the block's index entry, and its data
//	the key of a record           its value, such as a table definition
//
// Record keys start with a letter, so they sort last. The last key received is enough to resume.
const (
	dumpStart     = 1
	dumpBlock     = 2
	dumpVersion   = 1
	blockKeyBytes = 1 + 4 + 4
)

// A Dump serializes a View of the whole store for transfer to another host. It is not safe for
// concurrent use.
type Dump struct {
	view        *View
	reader      *Reader  // reads the files, oldest first
	packedHeads *packing // combines the unflushed rows into blocks; nil until Walk reaches them
	data        []byte   // reused buffer
	key, value  []byte   // reused buffers
}

// Dump returns a Dump of v. Closing the Dump closes v.
func (v *View) Dump() *Dump {
	r := newReader(nil, slices.SortedFunc(slices.Values(v.files), byAge)).skipping(v.losses)
	r.sequential = true
	return &Dump{view: v, reader: r}
}

// Close closes the dump and its view. It may be called more than once.
func (d *Dump) Close() {
	d.reader.Close()
	d.view.Close()
}

// Bytes returns the approximate size of the dump.
func (d *Dump) Bytes() uint64 {
	all := sizeOf(d.view.files) + d.view.DiskBytes()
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

// Walk calls do for each pair whose key is greater than after, or for all pairs if after is empty.
// It stops at the first error. key and value are valid only during the call. Walk verifies the
// checksum of every block that it reads from a file.
func (d *Dump) Walk(ctx context.Context, after []byte, do func(key, value []byte) error) error {
	if err := d.view.CheckComplete(); err != nil {
		return err
	}
	var run, n int // resume at block n of this run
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
		return fmt.Errorf("%w: invalid snapshot position %x", ErrCorrupt, after)
	}
	files := d.reader.files
	for ; run < len(files); run, n = run+1, 0 {
		if err := files[run].eachBlock(n, func(n int, b *Block) error { return d.emit(run, n, files[run].window, b, do) }); err != nil {
			return err
		}
	}
	if err := d.walkHeads(ctx, run, n, do); err != nil {
		return err
	}
	return d.view.Walk(nil, do)
}

// walkHeads emits the heads as one run. It combines their tails (short blocks, mostly single rows)
// into larger blocks on demand, so the work proceeds at the speed of the transfer.
func (d *Dump) walkHeads(ctx context.Context, run, n int, do func(key, value []byte) error) (err error) {
	s := d.view.store
	if d.packedHeads == nil {
		if d.packedHeads, err = s.beginPacking(d.view.heads, d.view.Records); err != nil {
			return err
		}
		d.packedHeads.tailsOnly = true
	}
	for t := fileio.NewThrottle(ctx, s.cfg.Disk.lowSpace.Load); err == nil; n++ {
		if err := d.packedHeads.packUntil(n+1, t); err != nil {
			d.packedHeads = nil
			return err
		}
		if n >= len(d.packedHeads.blocks) {
			break
		}
		err = d.emit(run, n, Span{}, d.packedHeads.blocks[n], do)
	}
	return err
}

func (d *Dump) emit(run, n int, window Span, b *Block, do func(key, value []byte) error) error {
	if err := d.reader.Load(b, &d.data); err != nil {
		return err
	}
	d.key = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(append(d.key[:0], dumpBlock), uint32(run)), uint32(n))
	d.value = binary.AppendVarint(binary.AppendVarint(d.value[:0], window.From), window.To)
	d.value = append(b.appendEntry(d.value, base{}), b.Data...)
	return do(d.key, d.value)
}
