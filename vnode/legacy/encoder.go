package legacy

import (
	"maps"
	"math"
	"math/bits"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// IsCopy reports whether a copy that begins with this key has the old form.
func IsCopy(key []byte) bool { return len(key) > 0 && key[0] >= keyValues }

// IsKnown reports whether older programs know a pair of a copy.
func IsKnown(key, value []byte) bool {
	return strings.IndexByte(knownKeys, key[0]) >= 0 && (key[0] != keyBlock || len(value) == 0 || value[0] != formPartial)
}

// Encoder makes a copy of the old form. It belongs to one goroutine.
type Encoder struct {
	Config
	Places  bool // the receiver has level.Restored
	Records store.Records
	Series  []store.Series // rising
	// Pack emits the same blocks each time, in order. Only partial ones may begin at the same time.
	Pack func(of store.Series, emit func(*store.Block) error) error

	classes map[store.Series]byte // of the series that were walked
}

// Walk calls do for the pairs behind a key that it has given, or for all.
func (e *Encoder) Walk(after []byte, do func(key, value []byte) error) error {
	if e.classes == nil {
		e.classes = map[store.Series]byte{}
	}
	give := func(key, value []byte) error {
		if below(after, key) {
			return do(key, value)
		}
		return nil
	}
	for kind := byte('a'); kind <= 'z'; kind++ {
		var err error
		switch kind {
		case KeyOrigin:
		case keyBlock:
			err = e.blocks(after, give)
		case keySpan:
			err = e.spans(give)
		default:
			err = e.Records.Walk([]byte{kind}, give)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *Encoder) blocks(after []byte, give func(key, value []byte) error) error {
	for _, of := range e.Series {
		if !below(after, timeKey(of+1, math.MinInt64)) {
			continue
		}
		// The UNDROP of older programs joins two tables: their keys must differ.
		unique := uint64(checksum(timeKey(of, 0))) << 32
		err := e.Pack(of, func(b *store.Block) error {
			h, err := e.Head(b.Data)
			if err != nil {
				return err
			}
			unique++
			e.classes[of] = max(e.classes[of], byte(bits.Len64(uint64(b.Last-b.First))))
			return give(e.pair(timeKey(of, b.First), b, h, unique))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *Encoder) pair(start []byte, b *store.Block, h Head, unique uint64) (key, value []byte) {
	stamp, origin := uint64(b.Stamp), uint64(b.Origin)
	switch {
	case h.Partial:
		return appendNumbers(append(start, blockMerged), unique), append(appendNumbers([]byte{formPartial}, stamp, origin), b.Data...)
	case h.Stamped:
		return appendNumbers(append(start, blockMerged), unique), b.Data
	case e.Places:
		return appendNumbers(append(start, blockForeign), stamp, origin, unique), b.Data
	case b.Origin != e.Cluster:
		return appendNumbers(append(start, blockForeign), stamp, origin), b.Data
	}
	return appendNumbers(append(start, blockLocal), stamp), b.Data
}

func (e *Encoder) spans(give func(key, value []byte) error) error {
	for _, of := range slices.Sorted(maps.Keys(e.classes)) {
		if err := give(append(appendNumbers([]byte{keySpan}, uint64(of)), e.classes[of]), nil); err != nil {
			return err
		}
	}
	return nil
}
