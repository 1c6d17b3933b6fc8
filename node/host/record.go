package host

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
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
)

var (
	recordMagic = checkfile.Magic{'T', 'A', 'R', 'H', 'O', 'S', 'T', '3'}
	viewMagic   = checkfile.Magic{'T', 'A', 'R', 'V', 'I', 'E', 'W', '1'}
)

const (
	recordName = "host"
	lockName   = "lock"
	viewName   = "view"
)

// Identity is who this host is. The Key is made with the directory; the rest is
// empty until the host has bootstrapped or joined a cluster.
type Identity struct {
	Key           peer.Key
	UUID          id.UUID `json:"-"` // of Key
	Cluster       id.Cluster
	Dnode         id.Host
	Secret        peer.Secret
	Number        uint32      `json:",omitempty"` // of Secret, and the one before while it is valid:
	Former        peer.Secret `json:",omitzero"`  // mnode.Cluster's
	Bootstrapping bool        `json:"Founding"`   // it has begun; its first command is not known to be in the log
}

// Peer is the same for the network.
func (i *Identity) Peer() peer.Identity {
	return peer.Identity{
		Cluster: i.Cluster, Host: i.Dnode, Secret: i.Secret, Number: i.Number, Former: i.Former,
	}
}

// phase says how far a replica's life on this host has come.
type phase uint8

const (
	phaseCreating phase = 0 // about to be made; nobody was told of it yet
	phaseMade     phase = 1 // made and durable: if it is gone, it is lost
	phaseRemoving phase = 2 // to be removed, whatever is left of it
)

// replicaRecord is one replica that this host has, or had.
type replicaRecord struct {
	Group   id.Group
	Replica id.Replica
	Epoch   uint64
	Phase   phase
	// Database and Options open the shard without asking anybody.
	Database string
	Options  mnode.Options
}

// contents is the file.
type contents struct {
	Identity Identity
	Level    level.Level     `json:",omitzero"` // a program that can't read it does not begin here
	Starts   peer.Lineage    // this start and those before it (R42)
	OldCopy  string          `json:",omitempty"` // who has found this directory to be an old copy, and why
	Finder   id.UUID         `json:",omitzero"`  // the arbitrator that has; zero: a data host
	Unheeded id.UUID         `json:",omitzero"`  // an arbitrator whose word about this directory does not count
	Replicas []replicaRecord // by Group
	Recovery *Recovery       `json:",omitempty"` // the last one (R35)
	History  mnode.History   `json:",omitzero"`  // see Host.Origin
}

// Record is the file that a host must not lose: who it is and what it holds.
// Every change is durable when the method returns.
type Record struct {
	path string
	boot uint64   // drawn at this start
	lock *os.File // held until Close: one process per directory

	// writing, unlike other locks, is held while the file is replaced: two changes must
	// not overtake each other. A reader never waits for the disk.
	writing sync.Mutex
	now     atomic.Pointer[contents] // replaced, never changed; nil: nothing yet
}

// get is what the record says; nobody changes it.
func (r *Record) get() *contents {
	if c := r.now.Load(); c != nil {
		return c
	}
	return &contents{}
}

// OpenRecord reads the record in dir, a host's dataDir. In an empty directory it
// makes one with a new UUID. It must be the first to touch dataDir; Begin comes
// next.
func OpenRecord(dir string) (*Record, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, foreign(dir, err)
	}
	r := &Record{path: filepath.Join(dir, recordName), boot: randomUint64(), lock: lock}
	if err := r.read(dir); err != nil {
		return nil, errors.Join(foreign(dir, err), r.Close())
	}
	return r, nil
}

// foreign says what to do about files that another user has made, as root did who
// copied the directory.
func foreign(dir string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: everything in the data directory must belong to the user who runs tnode: chown -R USER %s", err, dir)
}

// ReadIdentity returns whose data directory dir is, also while its host runs. It
// changes nothing there.
func ReadIdentity(dir string) (Identity, error) {
	b, err := readRecord(filepath.Join(dir, recordName))
	if err != nil {
		return Identity{}, fmt.Errorf("read the record of this host: %w", err)
	}
	c, err := decodeRecord(b)
	return c.Identity, err
}

// errDevelopmentBuild rejects a data directory in a format from before the first release.
var errDevelopmentBuild = errors.New("the data directory was written by an earlier development build, and this version cannot read it. " +
	"Nothing was changed. To keep the data, run tnode backup with that build, start this version with an empty dataDir, and run tnode restore")

// readRecord returns the payload of the host record at path.
func readRecord(path string) ([]byte, error) {
	b, err := checkfile.Read(path, recordMagic)
	if errors.Is(err, checkfile.ErrCorrupt) {
		for _, version := range []byte{'1', '2'} {
			if _, err := checkfile.Read(path, checkfile.Magic{'T', 'A', 'R', 'H', 'O', 'S', 'T', version}); err == nil {
				return nil, fmt.Errorf("%s: %w", path, errDevelopmentBuild)
			}
		}
	}
	return b, err
}

// Close lets another process have the directory.
func (r *Record) Close() error { return r.lock.Close() }

// lockDir makes this process the only one in dir. Two of them would undo each
// other's changes of the record before any other lock could stop them.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("data directory %s is in use by another process: stop it, or give this one its own dataDir (%w)", dir, err)
	}
	return f, nil
}

// read reads the file, or makes it in an empty directory.
func (r *Record) read(dir string) error {
	b, err := readRecord(r.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := checkEmpty(dir); err != nil {
			return err
		}
		return r.change(func(c *contents) {
			c.Identity.Key = peer.NewKey()
			c.Identity.UUID = c.Identity.Key.UUID()
		})
	case err != nil:
		return fmt.Errorf("open the record of this host: %w", err)
	}
	c, err := decodeRecord(b)
	r.now.Store(&c)
	return err
}

// Begin counts this start, of which sequence is the last batch that it found in
// its log. Nothing may be said to anybody before it has returned (R42).
func (r *Record) Begin(sequence uint64) error {
	if last := r.Lineage(); sequence < last.Sequence {
		return fmt.Errorf("the log in the data directory ends at batch %d, and start %d of this host had found batch %d there: part of the directory was put back from an old copy; put the rest back, too. Only if it is lost for good, move what is in dataDir aside, start tnode and type RESTORE DNODE with its number on another host",
			sequence, last.Boot, last.Sequence)
	}
	return r.change(func(c *contents) { c.Starts = c.Starts.Next(r.boot, sequence) })
}

// Lineage is what this directory says of its starts.
func (r *Record) Lineage() peer.Lineage { return r.get().Starts }

// OldCopy says why this directory may serve nothing, ever again: it was found to
// be an old copy of itself. Empty: it was not.
func (r *Record) OldCopy() string { return r.get().OldCopy }

// Finder is the arbitrator that has found this directory to be an old copy; zero: it was a
// data host, or nobody.
func (r *Record) Finder() id.UUID { return r.get().Finder }

// MarkOldCopy notes it for all later starts: whoever noticed may not be there
// then. The first reason stays. arbitrator is who has found it, zero for a data host.
func (r *Record) MarkOldCopy(why string, arbitrator id.UUID) error {
	if r.OldCopy() != "" {
		return nil
	}
	return r.change(func(c *contents) { c.OldCopy, c.Finder = why, arbitrator })
}

// Trust takes back that this directory is an old copy, on an operator's word, if nobody
// but an arbitrator says so. A data host has rows to compare with, so its word stays.
func (r *Record) Trust() error {
	now := r.get()
	why, finder := now.OldCopy, now.Finder
	switch {
	case why == "":
		return nil
	case finder.IsZero():
		return fmt.Errorf("a data host has found this directory to be an old copy (%s): that can't be taken back; put the true directory here", why)
	}
	return r.change(func(c *contents) { c.OldCopy, c.Finder, c.Unheeded = "", id.UUID{}, finder })
}

// checkEmpty refuses a directory that has lost its record but not its data:
// taking it for a new host would forget what it has acknowledged. Nor does a host
// begin in an arbitrator's directory, which is a log and nothing else.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	for _, e := range entries {
		name := e.Name()
		if filepath.Ext(name) == wal.SegmentSuffix {
			return fmt.Errorf("data directory %s is that of a tarbitrator: give this host its own dataDir", dir)
		}
		if name == "wal" || name == "mnode" || name == "vnode" {
			return fmt.Errorf("data directory %s holds %s but not the file %q that says whose it is: put that file back; a new host needs a dataDir of its own", dir, name, recordName)
		}
	}
	return mounts.Check(dir)
}

func decodeRecord(b []byte) (contents, error) {
	var c contents
	if err := json.Unmarshal(b, &c); err != nil {
		return c, fmt.Errorf("read the record of this host: %w", err)
	}
	if c.Identity.Key == (peer.Key{}) {
		return c, errors.New("read the record of this host: it has no key")
	}
	if !level.Newest.Has(c.Level) {
		return c, fmt.Errorf("this program is too old for the data directory: it reads level %d, and the cluster has level %d; install the version that the other hosts run, and start it again", level.Newest, c.Level)
	}
	c.Identity.UUID = c.Identity.Key.UUID()
	if (c.Identity.Cluster == 0) != (c.Identity.Dnode == 0) {
		return c, errors.New("read the record of this host: it names nobody")
	}
	if c.Starts.Boot > 0 {
		if err := c.Starts.Check(); err != nil {
			return c, fmt.Errorf("read the record of this host: %w", err)
		}
	}
	for i, r := range c.Replicas {
		if r.Group == 0 || r.Replica == 0 || r.Phase > phaseRemoving || i > 0 && r.Group <= c.Replicas[i-1].Group {
			return c, fmt.Errorf("read the record of this host: replica %d of group %d is out of place", r.Replica, r.Group)
		}
	}
	return c, nil
}

// Identity returns who this host is.
func (r *Record) Identity() Identity { return r.get().Identity }

// level is that of the cluster, as far as this directory knows.
func (r *Record) level() level.Level { return r.get().Level }

// Boot is a number drawn at this start: with a counter it names statements
// (R46).
func (r *Record) Boot() uint64 { return r.boot }

// change replaces the file. When it fails the contents are as they were.
func (r *Record) change(edit func(c *contents)) error {
	r.writing.Lock()
	defer r.writing.Unlock()
	next := *r.get()
	next.Replicas = slices.Clone(next.Replicas)
	edit(&next)
	b, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("write the record of this host: %w", err)
	}
	if err := checkfile.Write(r.path, recordMagic, b); err != nil {
		return fmt.Errorf("write the record of this host: %w", err)
	}
	r.now.Store(&next)
	return nil
}

// replicas returns what this host holds, by group.
func (r *Record) replicas() []replicaRecord {
	return slices.Clone(r.get().Replicas)
}

// put notes replicas, in one write.
func (r *Record) put(list ...replicaRecord) error {
	if len(list) == 0 {
		return nil
	}
	return r.change(func(c *contents) {
		for _, x := range list {
			i, found := slices.BinarySearchFunc(c.Replicas, x.Group, func(r replicaRecord, g id.Group) int { return int(r.Group) - int(g) })
			if found {
				c.Replicas[i] = x
			} else {
				c.Replicas = slices.Insert(c.Replicas, i, x)
			}
		}
	})
}

// forget strikes out a replica of which nothing is left.
func (r *Record) forget(g id.Group) error {
	return r.change(func(c *contents) {
		c.Replicas = slices.DeleteFunc(c.Replicas, func(x replicaRecord) bool { return x.Group == g })
	})
}

// loadView reads the View that this host had last; an empty one if there is
// none that can be read: it is only a copy.
func loadView(dir string) (*mnode.View, error) {
	b, err := checkfile.Read(filepath.Join(dir, viewName), viewMagic)
	if errors.Is(err, fs.ErrNotExist) {
		return &mnode.View{}, nil
	}
	if err == nil {
		var v *mnode.View
		if v, err = mnode.DecodeView(b); err == nil {
			return v, nil
		}
	}
	return &mnode.View{}, fmt.Errorf("read the cached view: %w", err)
}

func saveView(dir string, v *mnode.View) error {
	b, err := mnode.EncodeView(v)
	if err == nil {
		err = checkfile.Write(filepath.Join(dir, viewName), viewMagic, b)
	}
	if err != nil {
		return fmt.Errorf("write the cached view: %w", err)
	}
	return nil
}

func randomUint64() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails (crypto/rand, Go 1.24)
	return binary.LittleEndian.Uint64(b[:])
}

// Recovery is what an operator has decided on this host: it goes on alone, and
// the other data hosts are given up (R35). Their directories are never let in
// again.
type Recovery struct {
	At       time.Time
	On       string // this host's end point
	Survivor id.Host
	Replicas []mnode.Renumbered
	GivenUp  []id.UUID
	History  mnode.History `json:",omitzero"` // the one that begins
	// Over: another host had gone on alone before, and an operator called it lost.
	// It has given this one up, too; if it comes back, its word does not count.
	Over bool `json:",omitempty"`
	// Done is false while the log is being rewritten: nothing may start from a
	// directory that is half one thing and half another.
	Done bool
}

// maxGivenUp bounds the directories that are remembered, the newest first.
const maxGivenUp = 64

// Recovery returns the last one, if there was any.
func (r *Record) Recovery() (Recovery, bool) {
	last := r.get().Recovery
	if last == nil {
		return Recovery{}, false
	}
	return *last, true
}

// BeginRecovery notes what is about to be done to the log. From here on the
// directory starts only once EndRecovery has returned.
func (r *Record) BeginRecovery(plan Recovery) error {
	return r.change(func(c *contents) {
		if c.Recovery != nil {
			plan.GivenUp = append(plan.GivenUp, c.Recovery.GivenUp...)
		}
		plan.GivenUp = plan.GivenUp[:min(len(plan.GivenUp), maxGivenUp)]
		plan.Done = false
		c.Recovery = &plan
	})
}

// EndRecovery notes that the log is rewritten, and whether the host goes on over
// another survivor.
func (r *Record) EndRecovery(over bool) error {
	return r.change(func(c *contents) {
		done := *c.Recovery
		done.Done, done.Over = true, over
		c.Recovery, c.History = &done, c.History.Later(done.History)
		c.OldCopy = "" // it was given up, or the recovery had not begun
		for i, x := range c.Replicas {
			at := slices.IndexFunc(done.Replicas, func(n mnode.Renumbered) bool { return n.Group == x.Group && n.From == x.Replica })
			if at >= 0 {
				c.Replicas[i].Replica = done.Replicas[at].To
			}
		}
	})
}

// MayRecover refuses a directory that is an old copy. One that was only given up
// may go on once the arbitrator gives leave.
func (r *Record) MayRecover() error {
	if why := r.OldCopy(); why != "" && peer.CauseOf(why) != peer.Abandoned {
		return fmt.Errorf("this directory is an old copy (%s): it must not go on", why)
	}
	return nil
}

// Whole refuses a directory whose recovery was interrupted.
func (r *Record) Whole() error {
	if plan, was := r.Recovery(); was && !plan.Done {
		return fmt.Errorf("tnode recover was interrupted on %s: run it again, it ends what it began", plan.At.Format(time.RFC3339))
	}
	return nil
}

// Overrules reports whether this host goes on although that directory, which was
// given up, may say the same of it, or an arbitrator that an operator does not believe.
func (r *Record) Overrules(u id.UUID) bool {
	if !u.IsZero() && u == r.get().Unheeded {
		return true
	}
	plan, _ := r.Recovery()
	return plan.Over && r.GivenUp(u) != nil
}

// GivenUp refuses the directories that were given up on this host.
func (r *Record) GivenUp(u id.UUID) error {
	plan, was := r.Recovery()
	if !was || !plan.Done || !slices.Contains(plan.GivenUp, u) {
		return nil
	}
	return fmt.Errorf("%s on %s at %s", peer.GivenUp, plan.On, plan.At.UTC().Format(time.RFC3339))
}
