package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file maintains View.Spare, in an unpublished View that the caller owns. The spare is the
// configured arbitrator that is not the current one, so SetArbitrator determines its end point.

// TrialWitness is enrolled at a new spare and then retired. That tests its disk, and registers the
// cluster there. It never votes, because it has the ID of the cluster's first data replica.
var TrialWitness = peer.WitnessReplica{Group: id.Mnode, Replica: 1}

// UpdateSpare records the directory that responds at the spare's end point, and the replica IDs
// that this directory has retired. It is idempotent.
type UpdateSpare struct {
	EndPoint string
	UUID     id.UUID
	Retired  []peer.WitnessReplica `json:",omitempty"`
}

func (c UpdateSpare) apply(v *meta.View, _ time.Time) meta.Result {
	s := &v.Spare
	if s.EndPoint == "" || s.EndPoint != c.EndPoint {
		return Reject(errcode.Conflict, "%s is not the spare arbitrator", c.EndPoint)
	}

	if s.UUID != c.UUID {
		s.UUID, s.Unretired = c.UUID, []peer.WitnessReplica{TrialWitness}
	}
	s.Unretired = slices.DeleteFunc(s.Unretired, func(r peer.WitnessReplica) bool { return slices.Contains(c.Retired, r) })
	if len(s.Unretired) == 0 {
		s.Unretired = nil // equal states must have equal encodings
	}
	return meta.Result{}
}

// assignSpare updates the spare after the current arbitrator has changed from was.
func assignSpare(v *meta.View, was meta.Arbitrator) {
	current := v.Arbitrator.EndPoint
	configured := conf.Arbitrators(v.Arbitrator.Configured)
	if current == "" || len(configured) < 2 {
		v.Spare = meta.Spare{}
		return
	}

	others := slices.DeleteFunc(configured, func(endPoint string) bool { return endPoint == current })
	switch {
	case slices.Contains(others, v.Spare.EndPoint): // unchanged
	case slices.Contains(others, was.EndPoint):
		v.Spare = meta.Spare{EndPoint: was.EndPoint, UUID: was.UUID}
	case len(others) > 0:
		v.Spare = meta.Spare{EndPoint: others[0]}
	}
}

// deferRetirement adds the spare's witnesses among the deleted members of group g to Spare.Unretired.
// That list is bounded, because no group adds a witness on the spare.
func deferRetirement(v *meta.View, g id.Group, deleted ...meta.Member) {
	for _, m := range deleted {
		if m.Witness && v.HasSpare() && m.UUID == v.Spare.UUID {
			v.Spare.Unretired = append(v.Spare.Unretired, peer.WitnessReplica{Group: g, Replica: m.Replica})
		}
	}
}
