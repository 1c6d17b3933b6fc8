package gossip

import (
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/hashicorp/serf/serf"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the table of hosts seen in gossip, and the tags with which they identify
// themselves. A host is identified by the UUID of its data directory, and a start is one run of a
// process on that directory. The goroutine of Gossip.Run owns the table.

// maxHosts limits the size of a hostTable. Only hosts with the gossip key are recorded, and a
// cluster has about four.
const maxHosts = 64

// hostTable holds the last known state of the other hosts. It performs no I/O; its owner passes in the
// updates.
//
// Invariant: an update from an earlier start never replaces one from a later start.
type hostTable struct {
	self  id.UUID
	hosts map[id.UUID]Host
}

func newHostTable(self id.UUID) hostTable { return hostTable{self: self, hosts: map[id.UUID]Host{}} }

// update records the state of a host, and reports whether the table changed.
func (t *hostTable) update(h Host) bool {
	prev, known := t.hosts[h.UUID]
	switch {
	case h.UUID == t.self, h.Start < prev.Start, !known && len(t.hosts) >= maxHosts:
		return false
	case !known && h.State != Alive: // it was gone before this host started listening
		return false
	case h.Start == prev.Start && h.State == prev.State && h.EndPoint == prev.EndPoint && h.Dnode == prev.Dnode:
		return false
	case h.Start > prev.Start && h.State != Alive:
		return false // this start was never seen alive
	}
	t.hosts[h.UUID] = h
	return true
}

func (t *hostTable) alive(u id.UUID) bool { return t.hosts[u].State == Alive }

// The tags that every host carries in gossip. Serf bounds their total at 512
// bytes.
const (
	tagCluster  = "c"
	tagUUID     = "u"
	tagDnode    = "n"
	tagEndPoint = "e"
	tagStart    = "s"
)

// maxEndPointBytes is the maximum length of an endpoint, the same as in consensus/peer.
const maxEndPointBytes = 255

func encodeTags(c Config) map[string]string {
	return map[string]string{
		tagCluster:  strconv.FormatUint(uint64(c.Cluster), 10),
		tagUUID:     c.UUID.String(),
		tagDnode:    strconv.FormatUint(uint64(c.Dnode), 10),
		tagEndPoint: c.EndPoint,
		tagStart:    strconv.FormatUint(c.Start, 10),
	}
}

// parseTags converts gossip tags to a Host. It returns an error unless the host belongs to cluster
// and has a valid identity and endpoint.
func parseTags(tags map[string]string, cluster id.Cluster) (Host, error) {
	if tags[tagCluster] != strconv.FormatUint(uint64(cluster), 10) {
		return Host{}, fmt.Errorf("host belongs to another cluster: %.20q", tags[tagCluster])
	}

	u, err := id.ParseUUID(tags[tagUUID])
	if err != nil {
		return Host{}, err
	}
	dnode, err := strconv.ParseUint(tags[tagDnode], 10, 32)
	if err != nil {
		return Host{}, fmt.Errorf("parse dnode ID: %w", err)
	}
	start, err := strconv.ParseUint(tags[tagStart], 10, 64)
	if err != nil {
		return Host{}, fmt.Errorf("parse start number: %w", err)
	}

	endPoint := tags[tagEndPoint]
	host, port, err := net.SplitHostPort(endPoint)
	if err != nil {
		return Host{}, fmt.Errorf("parse endpoint: %w", err)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" || len(endPoint) > maxEndPointBytes {
		return Host{}, errors.New("invalid endpoint")
	}

	if u.IsZero() || dnode == 0 {
		return Host{}, errors.New("UUID or dnode ID is zero")
	}
	return Host{UUID: u, Dnode: id.Host(dnode), EndPoint: endPoint, Start: start}, nil
}

// mergeDelegate is a serf.MergeDelegate that admits only hosts of the local cluster.
type mergeDelegate struct{ cluster id.Cluster }

// NotifyMerge rejects the whole merge if any member has invalid tags or is from another cluster.
func (m *mergeDelegate) NotifyMerge(members []*serf.Member) error {
	for _, x := range members {
		if _, err := parseTags(x.Tags, m.cluster); err != nil {
			return fmt.Errorf("refuse %s: %w", x.Name, err)
		}
	}
	return nil
}
