package vnode

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A long block lies in the store in two parts. Under the key of the block, among
// those of its table, is what comes before its values: enough to find it and to
// aggregate it. The values lie apart, in the order in which blocks were written:
//
//	d table first version        ──▶ place, head, directory
//	B place table first version  ──▶ values
//
// New blocks fall between the old ones of all tables, and when Badger merges its own
// tables it writes again what lies there. Behind the values of old blocks nothing
// is written any more, so they are left alone.
//
// Invariant: both parts are written in one transaction, and deleted in one. (Where a
// statement does not fit into one, values are there before what names them.)

const (
	// apartBytes is from how many bytes of values on they lie apart. A replay must
	// decide as the first time did, or the values of then stay for ever.
	apartBytes = 4 << 10

	apartVersion = 2 // the first byte of a record whose values lie apart
)

// stored is what the store has under the key of a block.
type stored struct {
	block []byte    // all of it, or what comes before its values
	place hlc.Stamp // of the values that lie apart
	apart int       // their bytes; zero: the block is whole
}

func parseStored(record []byte) (stored, error) {
	if len(record) == 0 || record[0] != apartVersion {
		return stored{block: record}, nil // parseHead says what is wrong with it
	}
	d := decoder{src: record[1:]}
	s := stored{place: hlc.Stamp(d.uint64()), apart: d.size()}
	if d.err == nil && s.apart == 0 {
		d.fail("no values apart")
	}
	s.block = d.src
	return s, d.err
}

func (s *stored) head() (blockHead, error) {
	h, err := parseHead(s.block)
	h.size += s.apart
	return h, err
}

// storedHead is the head of a block in the store.
func storedHead(record []byte) (blockHead, error) {
	s, err := parseStored(record)
	if err != nil {
		return blockHead{}, err
	}
	return s.head()
}

func (s *stored) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, apartVersion), uint64(s.place))
	return append(binary.AppendUvarint(dst, uint64(s.apart)), s.block...)
}

// appendValuesKey appends the key of the values of the block under key.
func appendValuesKey(dst []byte, place hlc.Stamp, key []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, keyValues), uint64(place))
	return append(dst, key[1:]...)
}

// valuesKey is the key of the values that belong to a record, nil if they do not
// lie apart. Of a record that can't be read nothing is known to lie apart.
func valuesKey(key, record []byte) []byte {
	if key[0] != keyBlock {
		return nil
	}
	s, err := parseStored(record)
	if err != nil || s.apart == 0 {
		return nil
	}
	return appendValuesKey(nil, s.place, key)
}

// putRows stores a block of an insert with everything else that b writes. v is the
// version of its rows, and place as for appendBlockKey.
func (s *state) putRows(b *batch, dir *directory, t *Table, v version, place objectID, block []byte, h *blockHead) error {
	if class := spanClass(h.first, h.last); t.widen(class) {
		if err := b.set(appendSpanKey(b.key(), t.id, class), nil); err != nil {
			return err
		}
	}
	s.compactor.noteBlock(t, h)
	var key []byte
	if h.stamped { // shipped: v is the newest of its versions
		key = appendMergedKey(b.key(), t.id, h.first, uint64(place))
	} else {
		key = appendBlockKey(b.key(), t.id, h.first, v, place, s.cfg.Cluster)
	}
	return putBlock(b.set, dir, key, block, h, t.Schema().at(h.schema), v.stamp)
}

// putBlock stores a block, whose head is h, under key. columns are those of its
// schema version; place is about when it is written, and the same in a replay.
// set must not change before the commit what it is given.
func putBlock(set func(key, value []byte) error, dir *directory, key, block []byte, h *blockHead, columns []sql.Column, place hlc.Stamp) error {
	if len(block) < apartBytes {
		return set(key, block)
	}
	values := h.body
	if !h.oneRow {
		if err := dir.parse(h, columns); err != nil {
			return set(key, block) // its reader says what is wrong with it
		}
		values = dir.rest
	}
	if len(values) < apartBytes {
		return set(key, block)
	}
	s := stored{block: block[:len(block)-len(values)], place: place, apart: len(values)}
	return errors.Join(set(appendValuesKey(nil, place, key), values), set(key, s.append(nil)))
}

// join reads the values of a block that lie apart.
func (c *cursor) join(txn *badger.Txn, key []byte) error {
	item, err := txn.Get(appendValuesKey(nil, c.place, key))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return corruptf("the values of block %x are not there", key)
	}
	if err != nil {
		return fmt.Errorf("read values: %w", err)
	}
	behind := len(c.raw) - len(c.head.body)
	err = item.Value(func(values []byte) error {
		if len(values) != c.apart {
			return corruptf("%d bytes of values, want %d", len(values), c.apart)
		}
		c.raw = append(c.raw, values...)
		return nil
	})
	c.head.body = c.raw[behind:]
	return err
}
