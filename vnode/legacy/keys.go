package legacy

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// The keys that only the old store has. All others are records, as they are today.
const (
	keyValues     = 'B' // place, then as keyBlock: the values of a long block
	keyBarrier    = 'b' // up to where no entry may be applied again
	keyBlock      = 'd' // table, first timestamp, version: a block, or what comes before its values
	keyCheckpoint = 'm' // up to where everything has survived
	keySpan       = 'w' // table, class: no row lies 2^class or more behind the first of its block
	keyEnd        = 0xff

	keyApplied = 'a'            // a record that begins with the last index applied
	knownKeys  = "Babcdemnrswx" // to older programs
)

// The kinds of version in the key of a block.
const (
	blockLocal   = 0 // stamp
	blockForeign = 1 // stamp, origin, and from level.Restored on a place in the log
	blockMerged  = 2 // any number: the version is not in the key
)

// The first byte of what is not simply a block.
const (
	formApart   = 2 // place and length of the values, then the rest of the block
	formPartial = 3 // stamp, origin, then a block of level.Files; only in copies between newer programs
)

func appendNumbers(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	return dst
}

func readNumber(r *unpack.Reader) uint64 { return bits.ReverseBytes64(r.Uint64()) }

// timeKey is where the blocks of a series that start at ts begin.
func timeKey(of store.Series, ts int64) []byte {
	return appendNumbers([]byte{keyBlock}, uint64(of), uint64(ts)^1<<63)
}

// stored is a block as far as its key and the value there tell.
type stored struct {
	store.Block        // Data may lack its end
	home        []byte // the key that has its values
}

func parseStored(key, value []byte, local id.Cluster) (stored, error) {
	k, v := unpack.From(key[1:]), unpack.From(value)
	s := stored{home: key, Block: store.Block{Series: store.Series(readNumber(&k)), First: int64(readNumber(&k) ^ 1<<63), Origin: local}}
	kind, stamp := k.Byte(), hlc.Stamp(readNumber(&k))
	switch s.Stamp, s.Oldest = stamp, stamp; kind {
	case blockForeign:
		s.Origin = id.Cluster(readNumber(&k))
	case blockMerged:
		s.Stamp, s.Oldest = store.UnknownStamp, 0
	}
	switch v.Byte() {
	case formApart:
		s.home = append(appendNumbers([]byte{keyValues}, readNumber(&v)), key[1:]...)
		s.Size = int(v.UpTo(math.MaxInt32))
		value = v.Rest()
	case formPartial:
		s.Stamp, s.Origin = hlc.Stamp(readNumber(&v)), id.Cluster(readNumber(&v))
		value = v.Rest()
	}
	if k.Err() != nil || v.Err() != nil || kind > blockMerged {
		return s, fmt.Errorf("%w: block %x of the old store", store.ErrCorrupt, key)
	}
	s.Data, s.Size = value, s.Size+len(value)
	return s, nil
}

// joined is the whole of a block whose values lie apart.
func (s *stored) joined(values []byte) ([]byte, error) {
	if len(s.Data)+len(values) != s.Size {
		return nil, fmt.Errorf("%w: the values %x of the old store are not there", store.ErrDamaged, s.home)
	}
	return slices.Concat(s.Data, values), nil
}
