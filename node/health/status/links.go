package status

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file interprets the state of a host's connections: which peers it reaches, which ones a
// group without a leader is waiting for, and why a connection has failed. It keeps no state. A peer
// is identified by the UUID of its data directory, so a process at the right address can still be
// the wrong peer. R41 is a rule of docs/internals/quorum.md.

// reachability describes the response at a member's address. Zero means that there is none.
type reachability uint8

const (
	reachConnected      reachability = iota + 1 // the member is connected
	reachOtherDirectory                         // a process with another directory answers; the member's is lost or moved
	reachRejected                               // the arbitrator answers, but rejects this cluster
)

// Links maps each peer's directory to its reachability.
type Links map[id.UUID]reachability

// NewLinks summarizes the connections of the transport.
func NewLinks(list []peer.Link) Links {
	out := Links{}
	for _, l := range list {
		switch {
		case l.State == peer.LinkUp:
			out[l.Remote.UUID] = reachConnected
		case !l.Answered.IsZero():
			out[l.Remote.UUID] = reachOtherDirectory
		case AuthError(l.Cause) != nil:
			out[l.Remote.UUID] = reachRejected
		}
	}
	return out
}

// Connected reports whether the directory itself is connected.
func (l Links) Connected(u id.UUID) bool { return l[u] == reachConnected }

// WaitingFor returns the names of the members that a leaderless group is waiting for: those that
// are not connected to this host. It returns "" if all are connected and only an election is needed.
//
// If the arbitrator is connected, the named host is certainly needed: the arbitrator would have
// voted for this host if it had all acknowledged entries.
func (l Links) WaitingFor(g meta.Group, v *meta.View, self id.UUID) string {
	return missingMembers(g, self, l, func(d id.Host) string {
		at, _ := v.Dnode(d)
		return at.EndPoint
	}, v.Arbitrator.EndPoint)
}

func missingMembers(g meta.Group, self id.UUID, linked Links, endPoint func(id.Host) string, arbitrator string) string {
	var missing []string
	for _, m := range g.Members {
		switch {
		case m.UUID == self || linked.Connected(m.UUID):
		case m.Witness:
			missing = append(missing, arbitratorName(arbitrator, linked[m.UUID] == reachOtherDirectory))
		default:
			missing = append(missing, fmt.Sprintf("dnode %d (%s)", m.Dnode, endPoint(m.Dnode)))
		}
	}
	return strings.Join(missing, " or ")
}

// arbitratorName returns the name of an arbitrator that is being waited for. If it was emptied,
// its process is running but its original directory is missing (R41).
func arbitratorName(endPoint string, emptied bool) string {
	if emptied {
		return fmt.Sprintf("the original data directory of the arbitrator (%s)", endPoint)
	}
	return fmt.Sprintf("the arbitrator (%s)", endPoint)
}

// CutOff reports whether there are other hosts, and nothing answers at their addresses or at the
// arbitrator's.
func (l Links) CutOff(v *meta.View, self id.UUID) bool {
	others := false
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() || d.UUID == self {
			continue
		}
		if l[d.UUID] != 0 {
			return false
		}
		others = true
	}
	if l[v.Arbitrator.UUID] != 0 {
		return false
	}
	return others
}

// AuthError returns the key or secret mismatch that err wraps, or nil if there is none. These are
// the errors that an operator can fix.
func AuthError(err error) error {
	for _, why := range []error{peer.ErrNeedsKey, peer.ErrOtherKey, peer.ErrOtherSecret, peer.ErrOtherCluster} {
		if errors.Is(err, why) {
			return why
		}
	}
	return nil
}

// DNSFailure converts a DNS error into the reason that a peer is not ready. It returns the zero
// value for any other error.
func DNSFailure(err error) plan.Unready {
	dns, ok := errors.AsType[*net.DNSError](err)
	if !ok {
		return plan.Unready{}
	}
	return plan.Unready{Cause: plan.Unresolved, Detail: dns.Name, Reason: "the name " + dns.Name + " does not resolve"}
}
