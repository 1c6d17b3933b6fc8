package balance

import "github.com/tarbitrator/tarbitrator/internal/id"

// This file defines the input of the package and computes the load of each host. The weight of a
// replica is the load that it adds to its host: one part for its bytes and one for its write rate.
// Crowding is a penalty for replicas of one group that share a site or a rack (invariant M1 in
// doc.go).

// Cluster is the input to placement and balancing. Ties go to the earlier host, and in a plan to
// the group with the lower ID.
type Cluster struct {
	Hosts  []Host
	Groups []Group
}

// Host is a host that may hold replicas.
type Host struct {
	ID id.Host
	// Site and Rack name the host's failure domains; empty means none. Rack names are scoped to
	// their site.
	Site, Rack string
	Disk
	Drained bool // it is about to be switched off
	// Unlabeled marks a host without a site in a cluster of two sites. Place chooses it last.
	Unlabeled bool
	// LeaderRank restricts leader transfers, which stay among hosts of the same rank.
	LeaderRank int
}

// Disk is the disk space of a host. The zero value means unknown and is treated as sufficient.
type Disk struct{ DiskBytes, FreeBytes uint64 }

// A disk accepts replicas up to acceptPercent usage and sheds them above FullPercent. The hysteresis
// keeps a new replica from being moved away again.
const (
	acceptPercent = 80
	FullPercent   = 90
)

// HasSpace reports whether a plan may add more bytes to the disk.
func (d Disk) HasSpace(more uint64) bool { return !d.above(acceptPercent, more) }

// Full reports whether usage would exceed FullPercent after adding more bytes.
func (d Disk) Full(more uint64) bool { return d.above(FullPercent, more) }

func (d Disk) above(percent float64, more uint64) bool {
	used := float64(d.DiskBytes) - float64(d.FreeBytes) + float64(more)
	return d.DiskBytes > 0 && 100*used > percent*float64(d.DiskBytes)
}

// Group describes a Raft group. The metadata group, id.Mnode, has no weight and moves only to
// satisfy M1.
type Group struct {
	ID     id.Group
	Hosts  []id.Host // distinct hosts of its data replicas
	Leader id.Host   // zero: none
	Size
	// Pinned lists the hosts whose replica must not be moved to balance load.
	Pinned       []id.Host
	LeaderPinned bool
}

// Size is the disk usage and write rate of each replica of a group.
type Size struct {
	Bytes            uint64 // on the disk
	WrittenPerSecond uint64 // bytes
}

const (
	// replicaBytes is the fixed cost of a replica, roughly its memory use. It spreads empty
	// replicas evenly by count.
	replicaBytes = 16 << 20
	// halfWeightWriteRate is the total write rate, in bytes per second, at which writes get half
	// their full weight. Lower rates are negligible for a host, and their distribution is mostly
	// noise.
	halfWeightWriteRate = 64 << 10
	// loadMargin is the smallest significant load difference: a tenth of a fair share.
	loadMargin = 0.1
)

// A Layout tracks the load of each host while replicas are placed. It is not safe for concurrent
// use.
type Layout struct {
	hosts []*host
	byID  map[id.Host]*host
	// loadPerWriteRate is the load of a write rate of one byte per second.
	loadPerWriteRate float64
	// fairLoad is the load of each host in a perfectly balanced cluster: 1 for the bytes, plus up to
	// 1 for the writes.
	fairLoad float64
}

// host is a Host with its current load.
type host struct {
	Host
	loadPerByte   float64 // load per byte; lower on a larger disk
	replicas      int
	bytes, writes float64 // the two parts of its load
	leaderLoad    float64 // load of the groups that it leads; set by Plan and Due
}

func (h *host) load() float64 { return h.bytes + h.writes }

// NewLayout computes the load of each host in c. It ignores replicas on hosts not in c.Hosts.
//
// A host whose share of the bytes equals its share of the disk space gets a load of 1 for them. For
// example, a host with a quarter of the disk space and half of the bytes gets 2. If any disk size is
// unknown, all disks count as equal. An equal share of the writes adds up to 1 more.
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
	l := &Layout{
		byID:             map[id.Host]*host{},
		loadPerWriteRate: n / (written + halfWeightWriteRate),
		fairLoad:         1 + written/(written+halfWeightWriteRate),
	}
	for _, h := range c.Hosts {
		parts := n
		if known {
			parts = disks / float64(h.DiskBytes)
		}
		l.byID[h.ID] = &host{Host: h, loadPerByte: parts / max(bytes, replicaBytes)}
		l.hosts = append(l.hosts, l.byID[h.ID])
	}

	for i := range c.Groups {
		for _, n := range c.Groups[i].Hosts {
			if h := l.byID[n]; h != nil {
				l.adjustLoad(&c.Groups[i], h, +1)
			}
		}
	}
	return l
}

// Load returns the load of host n as a multiple of its fair share, or zero for an unknown host.
func (l *Layout) Load(n id.Host) float64 {
	if h := l.byID[n]; h != nil {
		return h.load() / l.fairLoad
	}
	return 0
}

// loadComponents returns the two components of the load that a replica of g puts on h.
func (l *Layout) loadComponents(g *Group, h *host) (bytes, writes float64) {
	if g.ID == id.Mnode {
		return 0, 0
	}
	return (float64(g.Bytes) + replicaBytes) * h.loadPerByte, float64(g.WrittenPerSecond) * l.loadPerWriteRate
}

func (l *Layout) weight(g *Group, h *host) float64 {
	bytes, writes := l.loadComponents(g, h)
	return bytes + writes
}

// adjustLoad adds a replica of g to the load of h if sign is +1, and subtracts it if sign is -1.
func (l *Layout) adjustLoad(g *Group, h *host, sign int) {
	if g.ID == id.Mnode {
		return
	}
	bytes, writes := l.loadComponents(g, h)
	h.replicas += sign
	h.bytes += float64(sign) * bytes
	h.writes += float64(sign) * writes
}

// add and remove are like adjustLoad, but also adjust the free disk space, which does not reflect
// the change yet.
func (l *Layout) add(g *Group, h *host) {
	l.adjustLoad(g, h, +1)
	h.FreeBytes -= min(g.Bytes, h.FreeBytes)
}

func (l *Layout) remove(g *Group, h *host) {
	l.adjustLoad(g, h, -1)
	h.FreeBytes += g.Bytes
}

// sameSitePenalty is the penalty for sharing a site, where sharing a rack costs 1. It exceeds the number
// of replicas in any group.
const sameSitePenalty = 1 << 8

// crowding returns the penalty for the sites and racks that h shares with others, ignoring except.
func (h *host) crowding(others []*host, except *host) (n int) {
	if h.Site == "" && h.Rack == "" {
		return 0
	}
	for _, x := range others {
		if x == except || x.Site != h.Site {
			continue
		}
		if h.Site != "" {
			n += sameSitePenalty
		}
		if h.Rack != "" && x.Rack == h.Rack {
			n++
		}
	}
	return n
}

// Crowding returns the penalty for the sites and racks that hosts share, or zero if they share none
// (M1).
func (l *Layout) Crowding(hosts []id.Host) (n int) {
	list := l.lookup(hosts)
	for i, h := range list {
		n += h.crowding(list[:i], nil)
	}
	return n
}

// lookup returns the entries for hosts, skipping unknown ones.
func (l *Layout) lookup(hosts []id.Host) []*host {
	list := make([]*host, 0, len(hosts))
	for _, n := range hosts {
		if h := l.byID[n]; h != nil {
			list = append(list, h)
		}
	}
	return list
}
