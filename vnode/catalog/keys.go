package catalog

import (
	"encoding/binary"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Besides rows, a replica's store holds key-value records. This file assigns the first byte of every
// key, including those of the records that package apply encodes. These bytes must never change.

// The key prefixes of the records. Numbers in keys are big-endian, so keys sort in numeric order.
//
// Each comment has the form "rest of the key: value". Without a colon, the prefix is the whole key.
// A series is the ID under which a table's rows are stored. A range tombstone records a DELETE, and a
// table tombstone a DROP.
const (
	KeyApplied         = 'a' // the applied log position
	KeyObject          = 'c' // id: a table or super table
	KeyExecuted        = 'e' // number: the outcome of a statement that the mnode sends to all vgroups
	KeySeries          = 'j' // id, series: an additional series of a table
	KeySkips           = 'k' // the checksum of the skipped entries (see vnode/skip.go)
	KeyDedup           = 'r' // index: the statement ids of an entry (see vnode/apply/dedup.go)
	KeySplit           = 's' // the seal and the last batch of a split (see vnode/apply/split.go)
	KeyExpiryMark      = 'x' // id: the statement that marked the table (see vnode/apply/expire.go)
	KeyRangeTombstones = 'z' // series: its range tombstones

	// Records for UNDELETE (deletion.go).
	KeyDeletion  = 'd' // id, time: a Deletion
	KeyHolds     = 'u' // series: its Holds
	KeyHoldsUsed = 'w' // empty; the vgroup has had a Deletion

	// The records of DayVersions (changes.go).
	KeyDayVersion = 'D' // end of a range of days: the entry that last changed them

	// Records of rollups (vnode/apply/rollup.go).
	KeyRollup = 'R' // rollup: the time ranges that it has yet to compute
	KeyFence  = 'F' // id: the fencing tokens for writes into a super table

	// Records of replication between clusters.
	KeyTableTombstone        = 'h' // name and kind of a table: its DropRecord, with the table tombstone
	KeyStreamCheckpoint      = 'i' // incoming stream: how much of its log has arrived
	KeyPipeState             = 'p' // the state of pipes (see vnode/apply/pipe_state.go)
	KeySenderState           = 'q' // pipe: the progress that its sender has saved
	KeyUnstored              = 'v' // entry and statement: its rows were not stored
	KeySharedRangeTombstones = 'y' // id: the range tombstones of a table that pipes replicate
)

// objectKeyBytes is the length of a key with one number.
const objectKeyBytes = 1 + 8

// ObjectKey returns the key that consists of a prefix and a number.
func ObjectKey(prefix byte, of ObjectID) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, objectKeyBytes), prefix), uint64(of))
}

// WalkObjects calls do, in key order, for every record whose key is prefix followed by a number.
func WalkObjects(records store.Records, prefix []byte, do func(of ObjectID, value []byte) error) error {
	return records.Walk(prefix, func(key, value []byte) error {
		if len(key) != len(prefix)+8 {
			return unpack.Corruptf("invalid key %.40x", key)
		}
		return do(ObjectID(binary.BigEndian.Uint64(key[len(prefix):])), value)
	})
}

var errFound = errors.New("record found")

// HasRecords reports whether any record has the given key prefix.
func HasRecords(records store.Records, prefix byte) bool {
	return records.Walk([]byte{prefix}, func(_, _ []byte) error { return errFound }) != nil
}
