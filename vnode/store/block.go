package store

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the Block, the unit in which the store holds rows, and the encoding of its
// index entry. The store never decodes the data of a block. When it must combine blocks or omit
// deleted rows (garbage), it calls the Catalog or the Packer that its owner provides.

// A Series identifies the rows written to one table. Zero is not a valid series.
type Series uint64

// A Block is a group of rows of one series. The fields from Series to MinHLCTime are its index entry,
// which lets a reader select blocks without loading their Data.
type Block struct {
	Series      Series
	First, Last int64 // timestamps of the first and the last row
	Rows        int
	Size        int           // of Data, in bytes; until Reader.Load, without the sections that it shares
	HLCTime     hlc.Timestamp // HLC timestamp of the newest value
	Origin      id.Cluster    // the cluster in which the newest value was first written
	MinHLCTime  hlc.Timestamp // lower bound of the values' HLC timestamps
	Data        []byte        // the encoded rows; nil for a block in a file until Reader.Load
	Decoded     DecodedSize   // set by the caller of Store.Add, to account for memory

	// Where Reader.Load finds the Data of a block that is in a file:
	cursor *fileCursor // reads that file
	offset int64       // position of Data in the file
	sum    uint32      // CRC-32C of Data

	damage    *DamageError // if set, the block stands for lost rows, and Reader.Next returns this error
	immutable bool         // Data is never overwritten, so copies of the block may share it
}

// DecodedSize is the memory that a decoded block takes.
type DecodedSize struct {
	Bytes     int
	TextBytes int // the part of Bytes that dictionaries expand to
}

// maxBlockBytes limits allocations whose size is read from an index.
const maxBlockBytes = 64 << 20

// Large reports whether b is large enough to be left as it is: its header and index entry are less
// than a tenth of its size, and decoding it costs more than finding it.
func (b *Block) Large() bool { return b.Rows >= 512 || b.Size >= 4<<10 }

// base holds the values against which a block's index entry is delta-encoded.
type base struct {
	series  Series
	first   int64
	hlcTime hlc.Timestamp
	origin  id.Cluster
}

func (b *Block) base() base { return base{b.Series, b.First, b.HLCTime, b.Origin} }

// appendEntry appends the index entry of b, without its data and offset.
func (b *Block) appendEntry(dst []byte, from base) []byte {
	dst = binary.AppendUvarint(dst, uint64(b.Series-from.series))
	dst = binary.AppendVarint(dst, b.First-from.first)
	dst = binary.AppendUvarint(dst, uint64(b.Last-b.First))
	dst = binary.AppendUvarint(dst, uint64(b.Rows))
	dst = binary.AppendUvarint(dst, uint64(b.Size))
	dst = binary.AppendVarint(dst, int64(b.HLCTime-from.hlcTime))
	dst = binary.AppendUvarint(dst, uint64(b.Origin^from.origin))
	return binary.AppendUvarint(dst, uint64(b.HLCTime-b.MinHLCTime))
}

// readEntry decodes the output of appendEntry and reports whether it is a valid block.
func (b *Block) readEntry(r *unpack.Reader, from base) bool {
	b.Series = from.series + Series(r.Uvarint())
	b.First = from.first + r.Varint()
	b.Last = b.First + int64(r.Uvarint())
	b.Rows, b.Size = int(r.Uvarint()), int(r.Uvarint())
	b.HLCTime = from.hlcTime + hlc.Timestamp(r.Varint())
	b.Origin = from.origin ^ id.Cluster(r.Uvarint())
	b.MinHLCTime = b.HLCTime - hlc.Timestamp(r.Uvarint())
	return b.Series > 0 && b.First <= b.Last && b.Rows > 0 && b.Size > 0 && b.Size <= maxBlockBytes
}

// BytesIn estimates how many bytes of b belong to rows in span.
func (b *Block) BytesIn(span Span) int {
	if !span.overlaps(b.First, b.Last) {
		return 0
	}
	inside := uint64(min(b.Last, span.To-1) - max(b.First, span.From))
	return int(float64(b.Size) * ((float64(inside) + 1) / (float64(uint64(b.Last-b.First)) + 1)))
}

// A Catalog tells a flush or compaction which rows are still needed. The store's owner builds it
// from a snapshot of the key-value Records, which hold the table definitions and tombstones. It is
// used by one goroutine at a time.
type Catalog interface {
	// Retention returns the oldest retained timestamp and the width of a time window.
	Retention() (oldest, window int64)
	// Garbage estimates how many bytes of b were dropped, or were deleted by entries after the
	// given index.
	Garbage(b *Block, after id.Index) (int, error)
	// Pack emits the rows of a series in large blocks, without the deleted and expired ones.
	Pack(r *Reader, series Series, emit func(*Block) error) error
	// PackSince emits the rows of a series that have a value with the HLC timestamp oldest or a later one.
	PackSince(r *Reader, series Series, oldest hlc.Timestamp, emit func(*Block) error) error
	// RaiseTimes raises newest[id] to the last timestamp of each block of a series that has a value in
	// the column with that ID. It calls step after each block. exists is false if the series was purged.
	RaiseTimes(r *Reader, series Series, newest map[uint16]int64, step func() error) (exists bool, err error)
}

// A Packer reads a series and emits its rows in time order, in as few blocks as it can. The Data
// of each block is set and is valid until emit returns.
type Packer func(r *Reader, series Series, emit func(*Block) error) error
