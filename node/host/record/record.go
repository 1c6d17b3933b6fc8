package record

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file reads and writes the Record, and locks the data directory against a second process.
// Every change goes through Record.update, which publishes the new contents only once they are
// durable. Rules such as R42 are in docs/internals/quorum.md.

var (
	recordMagic = checkfile.Magic{'T', 'A', 'R', 'H', 'O', 'S', 'T', '3'}
	viewMagic   = checkfile.Magic{'T', 'A', 'R', 'V', 'I', 'E', 'W', '1'}
)

const (
	recordName = "host"
	lockName   = "lock"
	viewName   = "view"
)

// Phase is the durable life cycle stage of a local replica.
type Phase uint8

// The phases of a replica. Their values are stored on disk.
const (
	PhaseCreating Phase = 0 // being created; not reported yet
	PhaseCreated  Phase = 1 // created and durable; if it is missing, it is lost
	PhaseRemoving Phase = 2 // being removed; parts may remain
)

// Entry is the Record's entry for one local replica.
type Entry struct {
	Group   id.Group
	Replica id.Replica
	Epoch   uint64 // index of the metadata entry that created its group
	Phase   Phase
	// SetAside is set in PhaseRemoving if the replica's directory is to be kept for a while (R23).
	SetAside bool `json:",omitzero"`
	// Database and Options allow opening the shard without a View.
	Database string
	Options  meta.Options
}

// recordData is the JSON payload of the Record's file.
type recordData struct {
	Identity          Identity
	Level             level.Level  `json:",omitzero"` // cluster feature level; older binaries refuse to start
	Starts            peer.Lineage // this start and earlier ones (R42); Starts.Boot counts them
	StaleReason       string       `json:"OldCopy,omitempty"` // why this directory is stale, and which peer detected it
	DetectedBy        id.UUID      `json:"Finder,omitzero"`   // the arbitrator that detected it; zero for a data host
	DivergedFrom      id.UUID      `json:",omitzero"`         // set while StaleReason is a conflict with that directory
	DivergedPeer      id.UUID      `json:",omitzero"`         // the last directory whose log conflicted with this one's (R53)
	IgnoredArbitrator id.UUID      `json:"Unheeded,omitzero"` // an arbitrator whose rejections are ignored
	Retired           bool         `json:",omitzero"`         // see Record.Retired
	Replicas          []Entry      // sorted by Group
	Recovery          *Recovery    `json:",omitempty"` // the last tnode recover on this host (R35); nil if none
	History           meta.History `json:",omitzero"`  // identifies the cluster's last recovery, on any host
	LostWrites        []LostWrites `json:",omitempty"` // at most one for each machine
	Succession        *Succession  `json:",omitempty"` // nil unless this directory has asked for a successor
}

// A Record is the file that stores a host's identity and its list of replicas. The host must not
// lose it. Every change is durable when the method returns. A Record is safe for concurrent use.
type Record struct {
	path  string
	nonce uint64   // random; identifies this start
	lock  *os.File // held until Close: one process per directory

	// writeMu serializes changes. Unlike other locks it is held during file I/O, but readers do
	// not take it.
	writeMu sync.Mutex
	current atomic.Pointer[recordData] // copy-on-write; nil until first read or written
}

// get returns the current contents, which the caller must not modify.
func (r *Record) get() *recordData {
	if c := r.current.Load(); c != nil {
		return c
	}
	return &recordData{}
}

// Open locks the data directory dir and reads its Record. In an empty directory it creates
// a Record with a new UUID. It must be called before anything else accesses dir, and be followed
// by Begin.
func Open(dir string) (*Record, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, explainPermission(dir, err)
	}
	r := &Record{path: filepath.Join(dir, recordName), nonce: randomUint64(), lock: lock}
	if err := r.read(dir); err != nil {
		return nil, errors.Join(explainPermission(dir, err), r.Close())
	}
	return r, nil
}

// explainPermission adds a remedy to a permission error. The usual cause is that root has copied the directory.
func explainPermission(dir string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: everything in the data directory must belong to the user who runs tnode: chown -R USER %s", err, dir)
}

// ReadIdentity returns the identity stored in the data directory dir. It modifies nothing, and
// works while the host is running.
func ReadIdentity(dir string) (Identity, error) {
	b, err := checkfile.ReadMirrored(filepath.Join(dir, recordName), checkfile.Reader(recordMagic))
	if err != nil {
		return Identity{}, fmt.Errorf("read host record: %w", err)
	}
	c, err := decodeRecord(b)
	return c.Identity, err
}

// Close unlocks the data directory.
func (r *Record) Close() error { return r.lock.Close() }

// lockDir takes an exclusive lock on dir. Without it, two processes could overwrite each other's
// changes to the Record before any other lock stopped them.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("data directory %s is in use by another process: stop it first; two hosts cannot share a dataDir (%w)",
			dir, err)
	}
	return f, nil
}

// read loads the Record, or creates it in an empty directory.
func (r *Record) read(dir string) error {
	b, err := checkfile.ReadMirrored(r.path, checkfile.Reader(recordMagic))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := checkEmpty(dir); err != nil {
			return err
		}
		return r.update(func(c *recordData) {
			c.Identity.Key = peer.NewKey()
			c.Identity.UUID = c.Identity.Key.UUID()
		})
	case err != nil:
		return fmt.Errorf("open host record: %w", err)
	}
	c, err := decodeRecord(b)
	if err != nil {
		return err
	}
	r.current.Store(&c)
	return checkRelease(dir, c.Level)
}

// checkRelease refuses a directory that an unsupported release has written, unless later releases have
// replaced all of its metadata. Other errors are left to the code that uses the files.
func checkRelease(dir string, recorded level.Level) error {
	_, cacheErr := LoadView(dir)
	_, checkpointErr := mnode.ReadCheckpoint(filepath.Join(dir, "mnode"))
	if recorded.IsRetired() || errors.Is(cacheErr, meta.ErrOlder) || errors.Is(checkpointErr, meta.ErrOlder) {
		return fmt.Errorf("data directory %s was left unchanged: %w", dir, meta.ErrOlder)
	}
	return nil
}

// checkEmpty rejects a directory that has data but no Record: treating it as a new host would
// forget acknowledged writes. It also rejects an arbitrator's directory, which holds only a WAL.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	for _, e := range entries {
		name := e.Name()
		if filepath.Ext(name) == wal.SegmentSuffix {
			return fmt.Errorf("data directory %s belongs to a tarbitrator: give this host its own dataDir", dir)
		}
		if name == "wal" || name == "mnode" || name == "vnode" {
			return fmt.Errorf("data directory %s contains %s but not the identity file %q: "+
				"restore that file; a new host needs its own dataDir", dir, name, recordName)
		}
	}
	return mounts.Check(dir)
}

// decodeRecord parses and validates the payload of the Record's file.
func decodeRecord(b []byte) (recordData, error) {
	var c recordData
	if err := json.Unmarshal(b, &c); err != nil {
		return c, fmt.Errorf("read host record: %w", err)
	}
	if c.Identity.Key == (peer.Key{}) {
		return c, errors.New("read host record: key is missing")
	}
	if !level.Newest.Has(c.Level) {
		return c, fmt.Errorf("this program is too old for the data directory: it supports feature level %d, and the cluster has level %d; "+
			"install the version that the other hosts run, and start it again", level.Newest, c.Level)
	}

	c.Identity.UUID = c.Identity.Key.UUID()
	if (c.Identity.Cluster == 0) != (c.Identity.Dnode == 0) {
		return c, errors.New("read host record: cluster ID or dnode ID is missing")
	}
	if c.Starts.Boot > 0 {
		if err := c.Starts.Check(); err != nil {
			return c, fmt.Errorf("read host record: %w", err)
		}
	}

	for i, r := range c.Replicas {
		outOfOrder := i > 0 && r.Group <= c.Replicas[i-1].Group
		if r.Group == 0 || r.Replica == 0 || r.Phase > PhaseRemoving || outOfOrder {
			return c, fmt.Errorf("read host record: replica %d of group %d is invalid or out of order", r.Replica, r.Group)
		}
	}
	return c, nil
}

// Nonce returns the random number that identifies this start. It is the first half of every
// statement ID (R46).
func (r *Record) Nonce() uint64 { return r.nonce }

// update applies edit to a copy of the contents and replaces the file atomically. On error, the
// contents are unchanged.
func (r *Record) update(edit func(c *recordData)) error {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	next := *r.get()
	next.Replicas = slices.Clone(next.Replicas)
	edit(&next)
	return r.writeLocked(&next)
}

// writeLocked makes c the durable contents. The caller holds writeMu.
func (r *Record) writeLocked(c *recordData) error {
	b, err := json.Marshal(c)
	if err != nil {
		return fmt.Errorf("write host record: %w", err)
	}
	if err := checkfile.WriteMirrored(r.path, recordMagic, b); err != nil {
		return fmt.Errorf("write host record: %w", err)
	}
	r.current.Store(c)
	return nil
}

// RepairFile rewrites the Record's file from memory if necessary; see checkfile.RepairMirrored.
func (r *Record) RepairFile() (damage error) {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	return checkfile.RepairMirrored(r.path, recordMagic, func() error { return r.writeLocked(r.get()) })
}

// Replicas returns the local replicas, sorted by group.
func (r *Record) Replicas() []Entry {
	return slices.Clone(r.get().Replicas)
}

// PutReplicas adds or updates replicas in one write.
func (r *Record) PutReplicas(list ...Entry) error {
	if len(list) == 0 {
		return nil
	}
	return r.update(func(c *recordData) {
		for _, x := range list {
			i, found := slices.BinarySearchFunc(c.Replicas, x.Group, func(r Entry, g id.Group) int { return int(r.Group) - int(g) })
			if found {
				c.Replicas[i] = x
			} else {
				c.Replicas = slices.Insert(c.Replicas, i, x)
			}
		}
	})
}

// DeleteReplica removes the entry of a replica whose data has been deleted.
func (r *Record) DeleteReplica(g id.Group) error {
	return r.update(func(c *recordData) {
		c.Replicas = slices.DeleteFunc(c.Replicas, func(x Entry) bool { return x.Group == g })
	})
}

func randomUint64() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails (crypto/rand, Go 1.24)
	return binary.LittleEndian.Uint64(b[:])
}
