package host

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// reachability describes the response at a member's address. Zero means that there is none.
type reachability uint8

const (
	reachConnected      reachability = iota + 1 // the member is connected
	reachOtherDirectory                         // a process with another directory answers; the member's is lost or moved
	reachRejected                               // the arbitrator answers, but rejects this cluster
)

// links maps each peer's directory to its reachability.
type links map[id.UUID]reachability

// connected reports whether the directory itself is connected.
func (l links) connected(u id.UUID) bool { return l[u] == reachConnected }

// linkStates returns the current reachability of all peers.
func (h *Host) linkStates() links {
	out := links{}
	for _, l := range h.net.Links() {
		switch {
		case l.State == peer.LinkUp:
			out[l.Remote.UUID] = reachConnected
		case !l.Answered.IsZero():
			out[l.Remote.UUID] = reachOtherDirectory
		case authError(l.Cause) != nil:
			out[l.Remote.UUID] = reachRejected
		}
	}
	return out
}

// waitsFor returns the names of the members that a leaderless group is waiting for: those that
// are not connected to this host. It returns "" if all are connected and only an election is needed.
//
// If the arbitrator is connected, the named host is certainly needed: the arbitrator would have
// voted for this host if it had all acknowledged entries.
func (h *Host) waitsFor(g mnode.Group) string {
	return missingMembers(g, h.Self(), h.linkStates(), func(d id.Host) string {
		at, _ := h.View().Dnode(d)
		return at.EndPoint
	}, h.View().Arbitrator.EndPoint)
}

func missingMembers(g mnode.Group, self id.UUID, linked links, endPoint func(id.Host) string, arbitrator string) string {
	var missing []string
	for _, m := range g.Members {
		switch {
		case m.UUID == self || linked.connected(m.UUID):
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

// cutOff reports whether there are other hosts, and nothing answers at their addresses or at the
// arbitrator's.
func (h *Host) cutOff() bool {
	at := h.linkStates()
	others := false
	for _, d := range h.View().Live() {
		if d.UUID.IsZero() || d.UUID == h.Self() {
			continue
		}
		if at[d.UUID] != 0 {
			return false
		}
		others = true
	}
	if at[h.View().Arbitrator.UUID] != 0 {
		return false
	}
	return others
}

// authError returns the key or secret mismatch that err wraps, or nil if there is none. These are
// the errors that an operator can fix.
func authError(err error) error {
	for _, why := range []error{peer.ErrNeedsKey, peer.ErrOtherKey, peer.ErrOtherSecret} {
		if errors.Is(err, why) {
			return why
		}
	}
	return nil
}

// unresolved returns the reason for a DNS failure, or zero if err is not one.
func unresolved(err error) mnode.Unready {
	dns, ok := errors.AsType[*net.DNSError](err)
	if !ok {
		return mnode.Unready{}
	}
	return mnode.Unready{Cause: mnode.Unresolved, Detail: dns.Name, Reason: "the name " + dns.Name + " does not resolve"}
}
