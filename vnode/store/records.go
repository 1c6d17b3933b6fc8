package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/google/btree"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file holds the records, which are the key-value half of the store, and their file format.
// The store's lock guards the current records. Views and flushes use copy-on-write clones, which
// need no lock. Every flush writes all records to a new file.

// Records is an in-memory ordered map of small values: the catalog, statement IDs and range
// tombstones. Every key begins with a letter. Returned keys and values must not be modified.
type Records struct {
	tree      *btree.BTreeG[record]
	diskBytes int64 // upper bound of the size on disk
}

// record is a key and its value in one allocation.
type record struct {
	data   []byte
	keyLen int
}

// recordOverhead is the overhead of a record in the records file.
const recordOverhead = 24

func newRecords() Records {
	const degree = 16 // small, because a change copies one node per level while a view shares the tree
	return Records{tree: btree.NewG(degree, func(a, b record) bool { return bytes.Compare(a.data[:a.keyLen], b.data[:b.keyLen]) < 0 })}
}

// clone returns a snapshot in constant time.
func (r Records) clone() Records { return Records{r.tree.Clone(), r.diskBytes} }

// Get returns the value of key, or nil.
func (r Records) Get(key []byte) []byte {
	x, _ := r.tree.Get(record{key, len(key)})
	return x.data[x.keyLen:]
}

// Walk calls do for every key with the prefix, in order. It stops at the first error.
func (r Records) Walk(prefix []byte, do func(key, value []byte) error) error {
	return r.WalkFrom(prefix, prefix, do)
}

// WalkFrom is like Walk but starts at the key from, which must have the prefix.
func (r Records) WalkFrom(from, prefix []byte, do func(key, value []byte) error) (err error) {
	r.tree.AscendGreaterOrEqual(record{from, len(from)}, func(x record) bool {
		key := x.data[:x.keyLen:x.keyLen]
		if !bytes.HasPrefix(key, prefix) {
			return false
		}
		err = do(key, x.data[x.keyLen:])
		return err == nil
	})
	return err
}

// set returns the new record and the replaced one, which is zero if the key is new.
func (r *Records) set(key, value []byte) (x, old record) {
	x = record{append(append(make([]byte, 0, len(key)+len(value)), key...), value...), len(key)}
	r.diskBytes += int64(len(x.data)) + recordOverhead
	return x, r.subtractSize(r.tree.ReplaceOrInsert(x))
}

// subtractSize accounts for the removal of old, if it was in the tree, and returns old.
func (r *Records) subtractSize(old record, was bool) record {
	if was {
		r.diskBytes -= int64(len(old.data)) + recordOverhead
	}
	return old
}

// Set stores a copy of value under key. The caller holds the lock.
func (s *Store) Set(key, value []byte) {
	s.pending.uncommitted = true
	x, old := s.records.set(key, value)
	s.addMemory(s.memoryOf(x) - s.memoryOf(old))
}

// Delete removes a key, if it is there. The caller holds the lock.
func (s *Store) Delete(key []byte) {
	s.pending.uncommitted = true
	old := s.records.subtractSize(s.records.tree.Delete(record{key, len(key)}))
	s.addMemory(-s.memoryOf(old))
}

// RecordMemory returns the sum of Config.RecordMemory over all records. It needs no lock.
func (s *Store) RecordMemory() int64 { return s.recordHeapBytes.Load() }

func (s *Store) memoryOf(x record) int64 {
	if x.keyLen == 0 || s.cfg.RecordMemory == nil {
		return 0
	}
	return s.cfg.RecordMemory(x.data[:x.keyLen], x.data[x.keyLen:])
}

func (s *Store) addMemory(bytes int64) {
	if bytes != 0 {
		s.recordHeapBytes.Add(bytes)
		s.cfg.Disk.recordHeapBytes.Add(bytes)
	}
}

// Records returns the current records. They are valid only while the caller holds the lock.
func (s *Store) Records() Records { return s.records }

// On disk, the records are a sequence of sorted string tables (SSTables) in the format of the
// key-value database Badger. Each is in a checksummed frame, and the file ends with
// an empty frame. Badger's engine is not used because it writes through a memory mapping.
const (
	recordsSuffix = ".records"
	sstableBytes  = 256 << 10
)

var (
	recordsMagic = checkfile.Magic{'T', 'A', 'R', 'R', 'E', 'C', 'S', '1'}
	tableOptions = table.Options{BlockSize: 4 << 10}
)

// write writes the records to a new file and syncs it. It does not sync the directory.
func (r Records) write(path string, t *throttle) error {
	out, err := create(path)
	if err != nil {
		return err
	}
	for from, more := []byte(nil), r.diskBytes > 0; more && err == nil; more = from != nil {
		var content []byte
		content, from = r.encodeSSTable(from)
		err = cmp.Or(out.write(checkfile.Encode(recordsMagic, content)), t.step())
	}
	if err == nil {
		err = out.finish(checkfile.Encode(recordsMagic, nil))
	}
	if err != nil {
		return errors.Join(err, out.discard())
	}
	return nil
}

// encodeSSTable encodes one SSTable of records starting at the key from. next is the first key that did not
// fit, or nil.
func (r Records) encodeSSTable(from []byte) (content, next []byte) {
	b := table.NewTableBuilder(tableOptions)
	defer b.Close()
	var key []byte
	size := 0
	r.tree.AscendGreaterOrEqual(record{from, len(from)}, func(x record) bool {
		if size >= sstableBytes {
			next = x.data[:x.keyLen]
			return false
		}
		key = binary.BigEndian.AppendUint64(append(key[:0], x.data[:x.keyLen]...), 0) // Badger's keys end in a version
		b.Add(key, y.ValueStruct{Value: x.data[x.keyLen:]}, 0)
		size += len(x.data) + recordOverhead
		return true
	})
	return b.Finish(), next
}

// readRecords reads a records file. The error wraps ErrDamaged if it is missing or fails a
// checksum.
func readRecords(path string) (Records, error) {
	r := newRecords()
	rest, err := os.ReadFile(path)
	for err == nil {
		var content []byte
		if content, rest, err = checkfile.Cut(recordsMagic, rest); err == nil && len(content) == 0 {
			return r, nil
		} else if err == nil {
			err = r.addSSTable(bytes.Clone(content)) // the copy is aligned; Badger reads numbers in place
		}
	}
	if errors.Is(err, checkfile.ErrCorrupt) || errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return r, fmt.Errorf("%s: %w", path, err)
}

func (r *Records) addSSTable(content []byte) error {
	t, err := table.OpenInMemoryTable(content, 1, &tableOptions)
	if err != nil {
		return err
	}
	it := t.NewIterator(table.NOCACHE)
	for it.Rewind(); it.Valid(); it.Next() {
		r.set(y.ParseKey(it.Key()), it.Value().Value)
	}
	return it.Close()
}
