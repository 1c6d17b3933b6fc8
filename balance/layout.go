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

const (
	// replicaBytes is what a replica counts beside its rows: about the memory that it takes.
	// So empty ones are spread by their number.
	replicaBytes = 16 << 20
	// trickle is the bytes a second, to all replicas together, at which writes count half.
	// No host feels so few, and chance decides how they are spread.
	trickle = 64 << 10
	// margin is the least difference of load that matters: a tenth of a fair share.
	margin = 0.1
)

// Layout knows the load of each host while replicas are placed one after the other.
type Layout struct {
	hosts []*host
	byID  map[id.Host]*host
	// perWritten is the load of one byte a second.
	perWritten float64
	// fair is the load of each host if all have the same: 1 for the bytes, and up to 1
	// for the writes.
	fair float64
}

// host is a Host with what it holds.
type host struct {
	Host
	perByte       float64 // the load of one: less on a larger disk
	replicas      int
	bytes, writes float64 // the two parts of its load
	leads         float64 // the load of what it leads; set by Plan and Due
}

func (h *host) load() float64 { return h.bytes + h.writes }

// NewLayout weighs the hosts of c. Replicas on hosts that it does not list are left out.
func NewLayout(c Cluster) *Layout {
	var bytes, written, disks float64
	for _, g := range c.Groups {
		if g.ID != id.Mnode {
			bytes += float64(len(g.Hosts)) * (float64(g.Bytes) + replicaBytes)
			written += float64(len(g.Hosts)) * float64(g.WrittenPerSecond)
		}
	}
	known := true
	for _, h := range c.Hosts {
		disks += float64(h.DiskBytes)
		known = known && h.DiskBytes > 0
	}
	n := float64(len(c.Hosts))
	l := &Layout{byID: map[id.Host]*host{}, perWritten: n / (written + trickle), fair: 1 + written/(written+trickle)}
	for _, h := range c.Hosts {
		parts := n
		if known {
			parts = disks / float64(h.DiskBytes)
		}
		l.byID[h.ID] = &host{Host: h, perByte: parts / max(bytes, replicaBytes)}
		l.hosts = append(l.hosts, l.byID[h.ID])
	}
	for i := range c.Groups {
		for _, n := range c.Groups[i].Hosts {
			if h := l.byID[n]; h != nil {
				l.count(&c.Groups[i], h, +1)
			}
		}
	}
	return l
}

// Load is that of a host, as a multiple of its fair share; zero if it is not listed.
func (l *Layout) Load(n id.Host) float64 {
	if h := l.byID[n]; h != nil {
		return h.load() / l.fair
	}
	return 0
}

// parts is the load that a replica of g puts on h.
func (l *Layout) parts(g *Group, h *host) (bytes, writes float64) {
	if g.ID == id.Mnode {
		return 0, 0
	}
	return (float64(g.Bytes) + replicaBytes) * h.perByte, float64(g.WrittenPerSecond) * l.perWritten
}

func (l *Layout) weight(g *Group, h *host) float64 {
	bytes, writes := l.parts(g, h)
	return bytes + writes
}

// count adds a replica of g to the load of h, or with -1 takes it off.
func (l *Layout) count(g *Group, h *host, sign int) {
	if g.ID == id.Mnode {
		return
	}
	bytes, writes := l.parts(g, h)
	h.replicas += sign
	h.bytes += float64(sign) * bytes
	h.writes += float64(sign) * writes
}

// add and remove are count for a replica that the disk does not show yet, or still does.
func (l *Layout) add(g *Group, h *host) {
	l.count(g, h, +1)
	h.FreeBytes -= min(g.Bytes, h.FreeBytes)
}

func (l *Layout) remove(g *Group, h *host) {
	l.count(g, h, -1)
	h.FreeBytes += g.Bytes
}

// sameSite is how much worse it is to share a site than a rack: more than a group has
// replicas.
const sameSite = 1 << 8

// crowding is how much h has in common with the others, leaving one out; zero: nothing.
func (h *host) crowding(others []*host, but *host) (n int) {
	if h.Site == "" && h.Rack == "" {
		return 0
	}
	for _, x := range others {
		if x == but || x.Site != h.Site {
			continue
		}
		if h.Site != "" {
			n += sameSite
		}
		if h.Rack != "" && x.Rack == h.Rack {
			n++
		}
	}
	return n
}

// Crowding grows with the sites and racks that these hosts share; zero: they share none (M1).
func (l *Layout) Crowding(hosts []id.Host) (n int) {
	list := l.lookUp(hosts)
	for i, h := range list {
		n += h.crowding(list[:i], nil)
	}
	return n
}

// lookUp returns those of the hosts that are listed.
func (l *Layout) lookUp(hosts []id.Host) []*host {
	list := make([]*host, 0, len(hosts))
	for _, n := range hosts {
		if h := l.byID[n]; h != nil {
			list = append(list, h)
		}
	}
	return list
}
