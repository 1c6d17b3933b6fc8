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
//	dumpStart                     dumpVersion, or dumpIncremental and the index of the base
//	dumpBlock, run                nothing; the earlier runs are complete (only with a base)
//	dumpBlock, run, block number  the run's time window, the block's index entry, and its data
//	dumpDamage, number            damaged ranges (only with a base)
//	the key of a record           its value, such as a table definition
//
// Record keys start with a letter, so they sort last. The last key received is enough to resume.
// A snapshot with a base omits the rows that the receiver has (incremental.go).
const (
	dumpStart       = 1
	dumpBlock       = 2
	dumpDamage      = 3
	dumpVersion     = 1
	dumpIncremental = 2
	runKeyBytes     = 1 + 4
	blockKeyBytes   = runKeyBytes + 4
	damageKeyBytes  = 1 + 4
	rangesPerPair   = 1024
)

// A Dump serializes a View of all series for transfer to another host. It is not safe for
// concurrent use.
type Dump struct {
	view        *View
	selected    selection
	damage      []DamagedRange // the damaged ranges that the receiver must take over
	reader      *Reader        // reads the selected files, oldest first
	catalog     Catalog        // nil until trim needs it
	packedHeads *packing       // combines the unflushed rows into blocks; nil until Walk reaches them
	data        []byte         // reused buffer
	key, value  []byte         // reused buffers
}

// Dump returns a Dump with all rows of v. Closing the Dump closes v.
func (v *View) Dump() *Dump { return v.DumpSince(Base{}) }

// DumpSince is like Dump, for a receiver that has the rows of since.
func (v *View) DumpSince(since Base) *Dump {
	d := &Dump{view: v}
	if since.Index > 0 {
		oldest := v.backdated.oldestAfter(since.Index, since.HLCTime+1)
		d.selected = selection{after: since.Index, oldest: oldest, loadedAt: v.store.cfg.LoadedAt}
		d.damage = v.missedDamage(d.selected)
	}
	files := slices.SortedFunc(slices.Values(v.files), byAge)
	files = slices.DeleteFunc(files, func(f *file) bool { return !d.selected.hasFile(f) })
	d.reader = newReader(nil, files).skipping(v.losses)
	d.reader.sequential = true
	return d
}

// EndsRun reports whether the pair with this key only marks the end of a run. Walk may have read the
// index of a whole file to reach it, so a caller that limits its time should pause here.
func EndsRun(key []byte) bool { return len(key) == runKeyBytes && key[0] == dumpBlock }

// Close closes the dump and its view. It may be called more than once.
func (d *Dump) Close() {
	d.reader.Close()
	d.view.Close()
}

// Bytes returns the approximate size of the dump. With a base, the dump may be much smaller.
func (d *Dump) Bytes() uint64 {
	all := d.view.DiskBytes()
	for i := range d.reader.files {
		all += d.reader.files[i].size
	}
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

// Check returns a *DamageError if the dump has no base and rows are known to be lost. Such a dump
// would replace the receiver's rows, which may be the only intact ones.
func (d *Dump) Check() error {
	if d.selected.after > 0 {
		return nil
	}
	return d.view.CheckComplete()
}

// Walk calls do for each pair whose key is greater than after, or for all pairs if after is empty.
// It stops at the first error. key and value are valid only during the call. Walk verifies the
// checksum of every block that it reads from a file.
func (d *Dump) Walk(ctx context.Context, after []byte, do func(key, value []byte) error) error {
	if err := d.Check(); err != nil {
		return err
	}

	var run, n int // resume at block n of this run
	switch {
	case len(after) == 0:
		if err := do([]byte{dumpStart}, d.header()); err != nil {
			return err
		}
	case after[0] > dumpDamage:
		return d.view.WalkFrom(append(bytes.Clone(after), 0), nil, do)
	case after[0] == dumpDamage && len(after) == damageKeyBytes:
		return d.walkFromDamage(int(binary.BigEndian.Uint32(after[1:]))+1, do)
	case len(after) == blockKeyBytes:
		run, n = int(binary.BigEndian.Uint32(after[1:])), int(binary.BigEndian.Uint32(after[5:]))+1
	case len(after) == runKeyBytes:
		run = int(binary.BigEndian.Uint32(after[1:]))
	case len(after) > 1:
		return fmt.Errorf("%w: invalid snapshot position %x", ErrCorrupt, after)
	}

	for ; run < len(d.reader.files); run, n = run+1, 0 {
		if err := d.walkFile(run, n, do); err != nil {
			return err
		}
	}
	if err := d.walkHeads(ctx, run, n, do); err != nil {
		return err
	}
	return d.walkFromDamage(0, do)
}

// walkFromDamage emits the damaged ranges from pair number n on, and then the records.
func (d *Dump) walkFromDamage(n int, do func(key, value []byte) error) error {
	for ; n*rangesPerPair < len(d.damage); n++ {
		rest := d.damage[n*rangesPerPair:]
		key := binary.BigEndian.AppendUint32([]byte{dumpDamage}, uint32(n))
		if err := do(key, encodeRanges(nil, rest[:min(len(rest), rangesPerPair)])); err != nil {
			return err
		}
	}
	return d.view.Walk(nil, do)
}

// header returns the value of the first pair.
func (d *Dump) header() []byte {
	if d.selected.after == 0 {
		return []byte{dumpVersion}
	}
	return binary.AppendUvarint([]byte{dumpIncremental}, uint64(d.selected.after))
}

// walkFile emits the selected blocks of a file, from block number first on.
func (d *Dump) walkFile(run, first int, do func(key, value []byte) error) error {
	f := &d.reader.files[run]
	// Trimming keeps the blocks sorted only if they do not overlap. That holds unless a Loader wrote the file.
	mayTrim := f.asOf != 0
	err := f.eachBlock(first, func(n int, b *Block) (err error) {
		if !d.selected.hasBlock(b) {
			return nil
		}
		if mayTrim && b.MinHLCTime < d.selected.oldest {
			if b, err = d.trim(b); b == nil || err != nil {
				return err
			}
		}
		return d.emit(run, n, f.window, b, do)
	})
	if err != nil || d.selected.after == 0 {
		return err
	}
	return do(binary.BigEndian.AppendUint32([]byte{dumpBlock}, uint32(run+1)), nil)
}

// trim returns b without the rows that the receiver has, or nil if none is left. It returns b itself
// unless the remaining rows form one smaller block.
func (d *Dump) trim(b *Block) (_ *Block, err error) {
	if d.catalog == nil {
		if d.catalog, err = d.view.store.cfg.Catalog(d.view.Records); err != nil {
			return nil, err
		}
	}
	if err := d.reader.Load(b, &d.data); err != nil {
		return nil, err
	}
	var parts []Block
	only := newReader([]head{{b.Series: {blocks: []Block{*b}}}}, nil)
	err = d.catalog.PackSince(only, b.Series, d.selected.oldest, func(part *Block) error {
		parts = append(parts, part.clone())
		return nil
	})
	switch {
	case err != nil || len(parts) == 0:
		return nil, err
	case len(parts) == 1 && parts[0].Size < b.Size:
		return &parts[0], nil
	}
	return b, nil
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
	for t := fileio.NewThrottle(ctx, s.cfg.Disk.Lull, s.cfg.Disk.lowSpace.Load); err == nil; n++ {
		if err := d.packedHeads.packUntil(n+1, t); err != nil {
			d.packedHeads = nil
			return err
		}
		if n >= len(d.packedHeads.blocks) {
			break
		}
		if b := d.packedHeads.blocks[n]; d.selected.hasBlock(b) {
			err = d.emit(run, n, Span{}, b, do)
		}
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
