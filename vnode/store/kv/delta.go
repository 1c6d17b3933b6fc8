package kv

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// An encoded Delta is a sequence of sorted string tables (SSTables) in the format of the key-value
// database Badger. Each is in a checksummed frame, and an empty frame ends the sequence. Badger's
// engine is not used because it writes through a memory mapping.
//
// Badger allocates 3 MiB for each SSTable that it builds, so smaller ones cause much more garbage.
const sstableBytes = 1 << 20

// The values of Badger's meta byte.
const (
	metaSet    = 0
	metaDelete = 1
)

var (
	magic        = checkfile.Magic{'T', 'A', 'R', 'R', 'E', 'C', 'S', '1'}
	tableOptions = table.Options{BlockSize: 4 << 10}
)

// Delta is the changes that turn one snapshot into another. If From is zero, it is all records of To.
//
// The changes are found by comparing the snapshots, so writers need not track them. An unchanged
// record has the same address in both, and its bytes are not read.
type Delta struct{ From, To Map }

// changes yields each change and its meta byte, in key order.
func (d Delta) changes(yield func(record, byte) bool) {
	from, to := cursor{m: d.From}, cursor{m: d.To}
	from.fill(nil)
	to.fill(nil)
	for more := true; more && len(from.rest)+len(to.rest) > 0; {
		switch order := from.compare(&to); {
		case order < 0:
			more = yield(keyOnly(from.next().key()), metaDelete)
		case order > 0:
			more = yield(to.next(), metaSet)
		default:
			old, x := from.next(), to.next()
			more = bytes.Equal(old.value(), x.value()) || yield(x, metaSet)
		}
	}
}

// cursor reads a Map in key order. It reads in batches, because the tree has no pull iterator.
type cursor struct {
	m     Map
	batch [256]record
	rest  []record // the unread part of batch; empty only at the end of m
}

func (c *cursor) fill(from []byte) {
	c.rest = c.batch[:0]
	if c.m.tree == nil {
		return
	}
	c.m.tree.AscendGreaterOrEqual(keyOnly(from), func(x record) bool {
		c.rest = append(c.rest, x)
		return len(c.rest) < len(c.batch)
	})
}

func (c *cursor) next() record {
	x := c.rest[0]
	c.rest = c.rest[1:]
	if len(c.rest) == 0 {
		c.fill(append(x.key(), 0))
	}
	return x
}

// compare orders two cursors by their next keys. A cursor at its end sorts last.
func (c *cursor) compare(o *cursor) int {
	if len(c.rest) == 0 || len(o.rest) == 0 {
		return len(o.rest) - len(c.rest)
	}
	return bytes.Compare(c.rest[0].key(), o.rest[0].key())
}

// DiskBytes returns an upper bound of the encoded size of the changes.
func (d Delta) DiskBytes() (n int64) {
	for x := range d.changes {
		n += x.diskBytes()
	}
	return n
}

// Encode passes the encoded changes to write, about 1 MiB at a time. It stops at the first error.
func (d Delta) Encode(write func([]byte) error) error {
	b := table.NewTableBuilder(tableOptions)
	defer func() { b.Close() }()
	var key []byte
	var size int64
	for x, meta := range d.changes {
		if size >= sstableBytes {
			if err := write(checkfile.Encode(magic, b.Finish())); err != nil {
				return err
			}
			b.Close()
			b, size = table.NewTableBuilder(tableOptions), 0
		}
		key = binary.BigEndian.AppendUint64(append(key[:0], x.key()...), 0) // Badger's keys end in a version
		b.Add(key, y.ValueStruct{Meta: meta, Value: x.value()}, 0)
		size += x.diskBytes()
	}
	var last []byte
	if size > 0 {
		last = checkfile.Encode(magic, b.Finish())
	}
	return write(append(last, checkfile.Encode(magic, nil)...))
}

// Verify returns checkfile.ErrCorrupt if an encoded Delta is truncated or fails a checksum.
func Verify(encoded []byte) error {
	return eachSSTable(bytes.NewReader(encoded), func([]byte) error { return nil })
}

// eachSSTable calls do for each SSTable in r. The content is valid only during the call. It is aligned,
// because Badger reads numbers in place.
func eachSSTable(r io.Reader, do func(content []byte) error) error {
	var buf bytes.Buffer
	for {
		content, err := checkfile.ReadNext(r, magic, &buf)
		if err != nil || len(content) == 0 {
			return err
		}
		if err := do(content); err != nil {
			return err
		}
	}
}

// Apply reads an encoded Delta and applies it. It fails like Verify or with the error of r, and may
// then have applied a part.
func (e *Editor) Apply(r io.Reader) error { return eachSSTable(r, e.applySSTable) }

func (e *Editor) applySSTable(content []byte) error {
	t, err := table.OpenInMemoryTable(content, 1, &tableOptions)
	if err != nil {
		return err
	}
	it := t.NewIterator(table.NOCACHE)
	for it.Rewind(); it.Valid(); it.Next() {
		if key, v := y.ParseKey(it.Key()), it.Value(); v.Meta == metaDelete {
			e.Delete(key)
		} else {
			e.Set(key, v.Value)
		}
	}
	return it.Close()
}
