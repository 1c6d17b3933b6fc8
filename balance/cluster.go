package balance

import "github.com/tarbitrator/tarbitrator/internal/id"

// Cluster is what there is to decide about. Of equal hosts or groups the earlier is taken.
type Cluster struct {
	Hosts  []Host
	Groups []Group
}

// Host is a host that may hold replicas.
type Host struct {
	ID id.Host
	// Site and Rack name what fails together with it; empty: nothing does. A rack is
	// part of its site.
	Site, Rack string
	Disk
	Drained bool // it is about to be switched off
}

// Disk is the room of a host. Zero: not known, and taken to be enough.
type Disk struct{ DiskBytes, FreeBytes uint64 }

// A disk takes replicas until it is roomy no more, and loses some once it is full. The
// gap keeps a replica that has just come from being sent away.
const (
	roomyPercent = 80
	FullPercent  = 90
)

// Takes reports whether a plan may put so many bytes more on the disk.
func (d Disk) Takes(more uint64) bool { return !d.above(roomyPercent, more) }

// Full reports whether more than FullPercent of the disk is in use with so many bytes more.
func (d Disk) Full(more uint64) bool { return d.above(FullPercent, more) }

func (d Disk) above(percent float64, more uint64) bool {
	used := float64(d.DiskBytes) - float64(d.FreeBytes) + float64(more)
	return d.DiskBytes > 0 && 100*used > percent*float64(d.DiskBytes)
}

// Group is a replicated log. The one of the metadata, id.Mnode, weighs nothing and moves
// for M1 alone.
type Group struct {
	ID     id.Group
	Hosts  []id.Host // of its data replicas, none twice
	Leader id.Host   // zero: none
	Size
	// Pinned are the hosts whose replica is not moved for the sake of load.
	Pinned       []id.Host
	LeaderPinned bool
}

// Size is what each replica of a group costs its host.
type Size struct {
	Bytes            uint64 // on the disk
	WrittenPerSecond uint64 // bytes
}
