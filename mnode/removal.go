package mnode

import "fmt"

// Removal says whether the cluster has dropped a dnode by itself, after offlineThreshold
// (A27), and whether an operator has dealt with that. It stays with the tombstone, so every
// host raises the alarm, whoever is master.
//
//	none ── away for too long ──▶ unacknowledged ── DROP DNODE, or CREATE DNODE ──▶ acknowledged
//	                                                of its end point
type Removal uint8

// The numbers are part of the format.
const (
	RemovalNone Removal = iota // a member, or dropped by an operator
	RemovalUnacknowledged
	RemovalAcknowledged
)

// acknowledgeRemovalAt ends the alarm of the dnodes that were removed from an end point.
func (v *View) acknowledgeRemovalAt(endPoint string) {
	for i, d := range v.Dnodes {
		if d.EndPoint == endPoint && d.Removal == RemovalUnacknowledged {
			v.Dnodes[i].Removal = RemovalAcknowledged
		}
	}
}

// whyDropped tells a host that comes back at an end point what it was, and how it gets in again.
func (d Dnode) whyDropped(endPoint string) string {
	why := "dropped"
	if d.Removal != RemovalNone {
		why = "dropped after it had been away for longer than offlineThreshold"
	}
	return fmt.Sprintf("%s: to let it in as another one, stop it, move what is in its dataDir aside, start it and type CREATE DNODE '%s'", why, endPoint)
}
