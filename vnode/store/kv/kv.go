// Package kv holds the key-value records of a store: an ordered map in memory with constant-time
// snapshots, and the encoding of the changes between two snapshots. It opens no files and takes no locks.
package kv

import (
	"bytes"
	"unsafe"

	"github.com/google/btree"
)

// Map is read-only access to records. The bytes of a returned key or value never change, so callers
// may retain them, and must not modify them.
type Map struct {
	tree      *btree.BTreeG[record]
	diskBytes int64
}

// record is a key and its value in one allocation. A slice and an int would double the size of the tree.
type record struct {
	data         *byte
	keyLen, size uint32
}

// newRecord returns the record whose key is data[:keyLen] and whose value is the rest. It does not copy.
func newRecord(data []byte, keyLen int) record {
	return record{unsafe.SliceData(data), uint32(keyLen), uint32(len(data))}
}

// keyOnly returns a record without a value.
func keyOnly(key []byte) record { return newRecord(key, len(key)) }

func (x record) key() []byte   { return unsafe.Slice(x.data, x.keyLen) }
func (x record) value() []byte { return unsafe.Slice(x.data, x.size)[x.keyLen:] }

// recordOverhead is an upper bound of the encoded size of a record, without its key and value.
const recordOverhead = 24

func (x record) diskBytes() int64 { return int64(x.size) + recordOverhead }

// DiskBytes returns an upper bound of the encoded size of all records.
func (m Map) DiskBytes() int64 { return m.diskBytes }

// Get returns the value of key, or nil.
func (m Map) Get(key []byte) []byte {
	x, _ := m.tree.Get(keyOnly(key))
	return x.value()
}

// Walk calls do for every key with the prefix, in order. It stops at the first error.
func (m Map) Walk(prefix []byte, do func(key, value []byte) error) error {
	return m.WalkFrom(prefix, prefix, do)
}

// WalkFrom is like Walk but starts at the key from, which must have the prefix.
func (m Map) WalkFrom(from, prefix []byte, do func(key, value []byte) error) (err error) {
	m.tree.AscendGreaterOrEqual(keyOnly(from), func(x record) bool {
		key := x.key()
		if !bytes.HasPrefix(key, prefix) {
			return false
		}
		err = do(key, x.value())
		return err == nil
	})
	return err
}

// Editor is a Map with the methods that change it. It is not safe for concurrent use.
type Editor struct{ Map }

// New returns an Editor without records.
func New() Editor {
	// The degree is small, because a change copies one node per level while a snapshot shares the tree.
	// At 18, the array of a split node doubles once until the node is full. At 16 it doubles twice.
	const degree = 18
	return Editor{Map{tree: btree.NewG(degree, func(a, b record) bool { return bytes.Compare(a.key(), b.key()) < 0 })}}
}

// Snapshot returns a copy in constant time. The copy may be read while e changes.
func (e *Editor) Snapshot() Map { return Map{e.tree.Clone(), e.diskBytes} }

// Set stores a copy of value under key. It returns the copy, and the previous value or nil.
func (e *Editor) Set(key, value []byte) (stored, old []byte) {
	x := newRecord(append(append(make([]byte, 0, len(key)+len(value)), key...), value...), len(key))
	e.diskBytes += x.diskBytes()
	return x.value(), e.subtract(e.tree.ReplaceOrInsert(x))
}

// Delete removes a key. It returns the previous value or nil.
func (e *Editor) Delete(key []byte) (old []byte) {
	return e.subtract(e.tree.Delete(keyOnly(key)))
}

// subtract accounts for the removal of old, if it was in the tree, and returns its value.
func (e *Editor) subtract(old record, found bool) []byte {
	if found {
		e.diskBytes -= old.diskBytes()
	}
	return old.value()
}
