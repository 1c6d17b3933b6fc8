// Package kv holds the key-value records of a store: an ordered map in memory with constant-time
// snapshots, and the encoding of the changes between two snapshots. It does no I/O and takes no locks.
package kv

import (
	"bytes"

	"github.com/google/btree"
)

// Map is read-only access to records. The bytes of a returned key or value never change, so callers
// may retain them, and must not modify them.
type Map struct {
	tree      *btree.BTreeG[record]
	diskBytes int64
}

// record is a key and its value in one allocation.
type record struct {
	data   []byte
	keyLen int
}

func (x record) key() []byte   { return x.data[:x.keyLen:x.keyLen] }
func (x record) value() []byte { return x.data[x.keyLen:] }

// recordOverhead is an upper bound of the encoded size of a record, without its key and value.
const recordOverhead = 24

func (x record) diskBytes() int64 { return int64(len(x.data)) + recordOverhead }

// DiskBytes returns an upper bound of the encoded size of all records.
func (m Map) DiskBytes() int64 { return m.diskBytes }

// Get returns the value of key, or nil.
func (m Map) Get(key []byte) []byte {
	x, _ := m.tree.Get(record{key, len(key)})
	return x.value()
}

// Walk calls do for every key with the prefix, in order. It stops at the first error.
func (m Map) Walk(prefix []byte, do func(key, value []byte) error) error {
	return m.WalkFrom(prefix, prefix, do)
}

// WalkFrom is like Walk but starts at the key from, which must have the prefix.
func (m Map) WalkFrom(from, prefix []byte, do func(key, value []byte) error) (err error) {
	m.tree.AscendGreaterOrEqual(record{from, len(from)}, func(x record) bool {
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
	const degree = 16 // small, because a change copies one node per level while a snapshot shares the tree
	return Editor{Map{tree: btree.NewG(degree, func(a, b record) bool { return bytes.Compare(a.key(), b.key()) < 0 })}}
}

// Snapshot returns a copy in constant time. The copy may be read while e changes.
func (e *Editor) Snapshot() Map { return Map{e.tree.Clone(), e.diskBytes} }

// Set stores a copy of value under key. It returns the copy, and the previous value or nil.
func (e *Editor) Set(key, value []byte) (stored, old []byte) {
	x := record{append(append(make([]byte, 0, len(key)+len(value)), key...), value...), len(key)}
	e.diskBytes += x.diskBytes()
	return x.value(), e.subtract(e.tree.ReplaceOrInsert(x))
}

// Delete removes a key. It returns the previous value or nil.
func (e *Editor) Delete(key []byte) (old []byte) {
	return e.subtract(e.tree.Delete(record{key, len(key)}))
}

// subtract accounts for the removal of old, if it was in the tree, and returns its value.
func (e *Editor) subtract(old record, found bool) []byte {
	if found {
		e.diskBytes -= old.diskBytes()
	}
	return old.value()
}
