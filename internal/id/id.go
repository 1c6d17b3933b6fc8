// Package id defines the identifiers of clusters, hosts, groups, replicas and data directories,
// and log indexes and terms. Each has its own type, so that the compiler rejects a mix-up.
//
// Tags such as R38 cite the rules in docs/internals/quorum.md.
package id

import (
	"encoding/hex"
	"fmt"
)

type (
	// Cluster identifies a cluster for its lifetime. It is chosen at random at bootstrap. It is
	// never zero, and is positive as a signed 64-bit number because SQL shows it as a BIGINT.
	Cluster uint64
	// Host identifies a dnode. The mnode assigns it on admission, counting from 1, and never
	// reuses it. Zero means "not admitted yet", or the arbitrator's row in SHOW DNODES.
	Host uint32
	// Group identifies a replicated log for the lifetime of the cluster. 1 is the mnode, and
	// larger values are vgroups. Zero means no group.
	Group uint32
	// Replica is the Raft ID of one member of a group. IDs count from 1 in each group, and are
	// never reused or assigned to another directory (R38).
	Replica uint64
	// Index is the position of an entry in a group's log, from 1. Zero means none.
	Index uint64
	// Term is the Raft term of a group. It never decreases.
	Term uint64
)

// Mnode is the group of the cluster's metadata.
const Mnode Group = 1

// A UUID identifies the data directory of a host or an arbitrator for its lifetime. It is a hash
// of the directory's public key (consensus/peer), so wiping a directory yields a new UUID. A peer
// is always identified by its directory, never by its address (R29, R31).
type UUID [16]byte

// ParseUUID parses the output of UUID.String.
func ParseUUID(s string) (UUID, error) {
	var u UUID
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(u) {
		return u, fmt.Errorf("identity %q: want %d hexadecimal digits", s, 2*len(u))
	}
	copy(u[:], b)
	return u, nil
}

// IsZero reports whether u is the zero UUID, which identifies no directory.
func (u UUID) IsZero() bool { return u == UUID{} }

// String returns u as 32 hexadecimal digits.
func (u UUID) String() string { return hex.EncodeToString(u[:]) }

// Short returns the first 8 digits of u, for logs and status lines.
func (u UUID) Short() string { return hex.EncodeToString(u[:4]) }

// MarshalText returns the same text as String, for JSON and logs.
func (u UUID) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// UnmarshalText parses the output of MarshalText.
func (u *UUID) UnmarshalText(b []byte) error {
	v, err := ParseUUID(string(b))
	if err == nil {
		*u = v
	}
	return err
}

// MaxClusterNameBytes limits the name that an operator may give to a cluster.
const MaxClusterNameBytes = 64
