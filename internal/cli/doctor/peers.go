package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// otherHost tries the way to another data host and back, and compares that host with this one.
func (h Host) otherHost(ctx context.Context, endPoint string, joinKey peer.Secret) []Finding {
	name := hostOf(endPoint)
	took, err := roundTrip(ctx, endPoint)
	if err != nil {
		return []Finding{unreachable("other host", endPoint, "tnode", err)}
	}
	list := []Finding{h.distance(name, took)}

	var a probe.Answer
	request := probe.NewRequest(h.Config)
	err = call(ctx, endPoint, joinKey, probe.Method, request, &a)
	if errors.Is(err, peer.ErrOtherKey) {
		list = append(list, Finding{"keys", h.keyLevel(), name + " has another joinKey, or none: neither host lets the other in", "copy the file of joinKey from one host to the other, and restart tnode there"})
		err = call(ctx, endPoint, peer.Secret{}, probe.Method, request, &a)
	}
	switch {
	case errors.Is(err, peer.ErrNoMethod):
		return append(list, warning("other host", "upgrade it, or correct firstEp and secondEp", "%s is an older tnode, or an arbitrator: the way back, its clock and its keys are not checked", endPoint))
	case err != nil:
		return append(list, critical("other host", "correct firstEp and secondEp, or read the log of that host", "%s does not answer as a data host: %v", endPoint, err))
	}
	list = append(list, clock(name, time.Until(a.Time)+took/2), settings(name, a))
	for _, port := range []uint16{a.GossipPort, a.HTTPPort} {
		if _, err := reach(ctx, onPort(name, port)); err != nil {
			f := unreachable("other host", onPort(name, port), "tnode", err)
			f.Level = Warning // replication needs neither
			list = append(list, f)
		}
	}
	return append(append(list, wayBack(name, a.Back)...), h.oneCluster(name, a)...)
}

// keyLevel is how bad a wrong joinKey or enrolKey is. A member of a cluster does not need them
// until a machine is replaced.
func (h Host) keyLevel() Level {
	if h.Cluster != 0 {
		return Warning
	}
	return Critical
}

// distance holds the round trip to another data host against the shortest timer.
func (h Host) distance(name string, took time.Duration) Finding {
	limit := h.Config.WaitReplicaTimeout
	if took < limit/2 {
		return fine("other host", "%s answers, %v away", name, took.Round(10*time.Microsecond))
	}
	ms := took.Milliseconds()
	f := warning("other host", fmt.Sprintf("use a faster link, or set waitReplicaTimeout %dms and electionTimeout %dms on all hosts", 4*ms, max(8*ms, h.Config.ElectionTimeout.Milliseconds())),
		"a round trip to %s takes %dms, and after %v of silence a host counts as away", name, ms, limit)
	if took >= limit {
		f.Level = Critical
	}
	return f
}

// maxSkew is where NOW begins to differ so much that users see it. Nothing breaks beyond.
const maxSkew = 2 * time.Second

func clock(name string, ahead time.Duration) Finding {
	if ahead.Abs() > maxSkew {
		return warning("clock", "run a time service on all machines, chrony for example",
			"%s is %v off: NOW depends on the host that takes a statement", name, ahead.Round(time.Second))
	}
	return fine("clock", "within %v of that of %s", maxSkew, name)
}

// settings says which of the keys that must be equal are not.
func settings(name string, a probe.Answer) Finding {
	switch {
	case len(a.Back) == 0:
		return fine("settings", "not compared, and the way back not tried: %s was not started with this host as firstEp or secondEp", name)
	case len(a.Differ) > 0:
		return warning("settings", "make them equal in both files (tnode start -C prints them), and restart the host that was changed",
			"%s runs with another %s", name, strings.Join(a.Differ, ", "))
	}
	return fine("settings", "those that must be equal are as on %s", name)
}

// wayBack reads what came of another host's attempts to connect to this one.
func wayBack(name string, dials []probe.Dial) (list []Finding) {
	for i, d := range dials {
		f := fine("way back", "%s reaches %s", name, d.Address)
		if d.Error != "" {
			f = warning("way back", "open that port in the firewall of this machine and of those on the way; look where the name leads on "+name,
				"%s does not reach %s: %s", name, d.Address, d.Error)
			if i == 0 { // serverPort
				f.Level = Critical
			}
		}
		list = append(list, f)
	}
	return list
}

// oneCluster looks whether two hosts that are to be one cluster are two, or are about to be.
func (h Host) oneCluster(name string, a probe.Answer) []Finding {
	switch {
	case h.Cluster != 0 && a.Cluster != 0 && h.Cluster != a.Cluster:
		return []Finding{critical("cluster", "docs/operate/alerts.md#two_clusters says how to make one of them and lose nothing",
			"this host and %s have each bootstrapped a cluster of their own (%d and %d)", name, h.Cluster, a.Cluster)}
	case h.Cluster == 0 && a.Bootstraps && h.Config.FirstEp == h.Config.EndPoint():
		return []Finding{critical("cluster", "give tnode init the hosts in the same order as on "+name,
			"this host and %s both have themselves as firstEp: only one can bootstrap the cluster", name)}
	}
	return nil
}
