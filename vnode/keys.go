package vnode

import (
	"encoding/binary"
	"math/bits"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The keys of the store; docs/format/vnode.md describes them with their values.
// Numbers in keys are big-endian, so that keys sort as they do. Old values come
// before everything that is written now: Badger merges what lies between the first
// and the last key of what is new.
const (
	keyValues     = 'B' // place, then as keyBlock: values of a block (see apart.go)
	keyApplied    = 'a' // how far the log is applied
	keyBarrier    = 'b' // up to where no entry is applied again (see barrier.go)
	keyObject     = 'c' // id: a table or super table
	keyExecuted   = 'e' // number: a numbered statement that was carried out
	keyBlock      = 'd' // table, first timestamp, version: a block
	keyNote       = 'n' // key: a note
	keyCheckpoint = 'm' // up to where everything survives a power cut
	keyDedup      = 'r' // index: the statement ids of an entry (R46)
	keySplit      = 's' // the seal, and the last shipment (see seal.go)
	keySpan       = 'w' // table, class: there may be a block of this length
	keyDropped    = 'x' // id: a dropped object whose blocks may still be there
)

// The kinds of block key, the byte behind the timestamp.
const (
	blockLocal   = 0 // stamp: written in this cluster
	blockForeign = 1 // stamp, origin, place in the log: written in another one, or put back from a backup
	blockMerged  = 2 // random: rows carry their stamps themselves
)

func appendObjectKey(dst []byte, prefix byte, of objectID) []byte {
	return binary.BigEndian.AppendUint64(append(dst, prefix), uint64(of))
}

// appendSpanKey appends the key that says how long blocks of a table may be.
func appendSpanKey(dst []byte, table objectID, class uint32) []byte {
	return append(appendObjectKey(dst, keySpan, table), byte(class))
}

// spanClass is the power of two that no row of the block lies so far from the
// first.
func spanClass(first, last int64) uint32 { return uint32(bits.Len64(uint64(last) - uint64(first))) }

// spanStart is where a block may start that reaches ts.
func spanStart(ts int64, class uint32) int64 {
	if class >= 63 || ts < -1<<63+int64(1)<<class {
		return -1 << 63
	}
	return ts - int64(1)<<class
}

// sortable maps timestamps to numbers that sort alike without a sign.
func sortable(ts int64) uint64 { return uint64(ts) ^ 1<<63 }

// appendTimeKey appends where the blocks of a table that start at ts begin.
func appendTimeKey(dst []byte, table objectID, ts int64) []byte {
	return binary.BigEndian.AppendUint64(appendObjectKey(dst, keyBlock, table), sortable(ts))
}

// appendBlockKey appends the key of a block as it was written. A block that is
// written again, by a replay, has the same key.
//
// place is zero for what is written here. Rows that bring their version along may come
// twice, cut into other blocks: by its place in the log no block takes that of another.
func appendBlockKey(dst []byte, table objectID, first int64, v version, place objectID, local id.Cluster) []byte {
	dst = appendTimeKey(dst, table, first)
	if v.origin == local && place == 0 {
		return binary.BigEndian.AppendUint64(append(dst, blockLocal), uint64(v.stamp))
	}
	dst = binary.BigEndian.AppendUint64(append(dst, blockForeign), uint64(v.stamp))
	dst = binary.BigEndian.AppendUint64(dst, uint64(v.origin))
	if place == 0 { // as the first versions wrote them
		return dst
	}
	return binary.BigEndian.AppendUint64(dst, uint64(place))
}

// appendMergedKey appends the key of a merged block. It can't be that of any
// other block: a replay may write the blocks that it was merged from once more.
func appendMergedKey(dst []byte, table objectID, first int64, random uint64) []byte {
	dst = append(appendTimeKey(dst, table, first), blockMerged)
	return binary.BigEndian.AppendUint64(dst, random)
}

const (
	tableKeyBytes = 1 + 8         // a block key up to its table
	timeKeyBytes  = 1 + 8 + 8     // up to its first timestamp
	blockKeyBytes = 1 + 8 + 8 + 9 // of a block of this cluster
)

// blockKey is what a block's key says.
type blockKey struct {
	table   objectID
	first   int64
	kind    byte
	version version  // not of merged blocks
	place   objectID // of foreign blocks
	random  uint64   // of merged blocks
}

// parseBlockKey reads the key of a block.
func parseBlockKey(key []byte, local id.Cluster) (blockKey, error) {
	if len(key) < blockKeyBytes || key[0] != keyBlock {
		return blockKey{}, corruptf("block key %x", key)
	}
	k := blockKey{
		table: objectID(binary.BigEndian.Uint64(key[1:])),
		first: int64(binary.BigEndian.Uint64(key[tableKeyBytes:]) ^ 1<<63),
		kind:  key[timeKeyBytes],
	}
	rest := key[timeKeyBytes+1:]
	switch {
	case k.kind == blockLocal && len(rest) == 8:
		k.version = version{stamp: hlc.Stamp(binary.BigEndian.Uint64(rest)), origin: local}
	case k.kind == blockForeign && (len(rest) == 16 || len(rest) == 24):
		k.version = version{
			stamp:  hlc.Stamp(binary.BigEndian.Uint64(rest)),
			origin: id.Cluster(binary.BigEndian.Uint64(rest[8:])),
		}
		if len(rest) == 24 {
			k.place = objectID(binary.BigEndian.Uint64(rest[16:]))
		}
	case k.kind == blockMerged && len(rest) == 8:
		k.random = binary.BigEndian.Uint64(rest)
	default:
		return blockKey{}, corruptf("block key %x", key)
	}
	return k, nil
}

// append appends the key that k was read from.
func (k *blockKey) append(dst []byte, local id.Cluster) []byte {
	if k.kind == blockMerged {
		return appendMergedKey(dst, k.table, k.first, k.random)
	}
	return appendBlockKey(dst, k.table, k.first, k.version, k.place, local)
}
