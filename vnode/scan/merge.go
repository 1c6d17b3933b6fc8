package scan

import (
	"cmp"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file bounds the number of blocks that a Reader holds decoded. Any number of blocks may overlap,
// and a short, wide one grows a hundredfold when it is decoded. The Reader therefore works like an
// external merge sort: it merges the active blocks early, and encodes the result again. The new blocks
// have no overwritten values and do not overlap each other, so only one of them is active at a time.

// MaxUnmergedBlocks is the number of blocks that may be active, whatever their size.
const MaxUnmergedBlocks = 16

// unmergedLimit returns the bytes above which more active blocks are merged, after c has joined other.
//
// Long blocks with different columns, as from an import of one field after another, get more than a head can
// hold of them. Merging pads their rows, which takes ten times as long as reading them and saves no memory.
func unmergedLimit(c, other *Cursor) int64 {
	const longRows = 64
	needsPadding := !c.layout.covers(other.layout)
	if needsPadding && c.Values.Len() >= longRows {
		return 80 << 20
	}
	return 8 << 20
}

// mergedBlock is a result of mergeActive. It has the columns of its layout and not those of a schema
// version, so only its Reader can decode it.
type mergedBlock struct {
	store.Block
	indexes []int // layout.presentIndexes
}

func (m *mergedBlock) bytes() int64 {
	return alloc.Size[mergedBlock](1) + alloc.Size[int](cap(m.indexes)) + int64(cap(m.Data))
}

// mergeActive moves the remaining rows of the active blocks to r.waiting.
func (r *Reader) mergeActive() error {
	b := &Builder{columns: r.wanted, block: r.active[0].Block}
	b.encode = r.encodeMerged
	ahead := r.ahead
	r.ahead = nil // so that the runs do not stop at it
	for len(r.active) > 0 {
		if err := b.add(r.takeEarliest()); err != nil {
			return err
		}
		r.requeueTaken()
	}
	r.ahead = ahead
	err := b.Flush()
	slices.SortFunc(r.waiting, func(a, b *mergedBlock) int { return cmp.Compare(a.First, b.First) })
	return err
}

// encodeMerged appends the buffered rows of b to r.waiting.
func (r *Reader) encodeMerged(b *Builder) {
	const anySchemaVersion = 1
	at := block.Boundaries(&b.rows, len(b.rows.Columns), math.MaxInt64)
	for i, hi := range at[1:] {
		lo := at[i]
		versions, _ := b.versions.Slice(lo, hi)
		m := &mergedBlock{Block: b.block, indexes: b.layout.presentIndexes()}
		m.First, m.HLCTime, m.Origin = b.rows.Timestamps[lo], versions.All.HLCTime, versions.All.Origin
		m.Data = b.enc.Append(nil, &b.rows, lo, hi, anySchemaVersion, &versions)
		r.waiting = append(r.waiting, m)
		r.waitingBytes += m.bytes()
	}
	r.reportHeld(b.rows.Size() + b.versions.Size())
}

// activateWaiting activates the first block of r.waiting.
func (r *Reader) activateWaiting() (err error) {
	m := r.waiting[0]
	r.waiting[0], r.waiting = nil, r.waiting[1:]
	r.waitingBytes -= m.bytes()
	var l *layout
	if m.indexes != nil {
		l = newLayout(r.wanted, m.indexes)
	}
	c, columns := r.acquire(), l.columnsOf(r.wanted)
	same := make([]int, len(columns))
	for j := range same {
		same[j] = j
	}
	c.Block, c.mapping = m.Block, &columnMapping{columns: columns, layout: l, projection: block.Projection{From: same, To: same}}
	if c.Header, err = block.ParseHeader(m.Data); err != nil {
		return err
	}
	return r.activate(c)
}
