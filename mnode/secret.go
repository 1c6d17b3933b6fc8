package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// The secret of the cluster is changed while it serves. Two are valid meanwhile, so that
// whoever has not heard of the new one yet still gets in, and is told:
//
//	one secret ── ALTER CLUSTER SECRET ──▶ two
//	    ▲                                   │
//	    └── every dnode and the arbitrator ─┘
//	          know the newer one
//
// Invariant: the older one never ends before that. A host that has only an ended secret is
// outside for good: it was dropped, or its directory was copied.

// ChangeSecret draws a line between the hosts that there are and those that were.
type ChangeSecret struct{ Secret peer.Secret }

// EndSecret says that everybody knows the secret with this number: the one before is
// not valid any more.
type EndSecret struct{ Number uint32 }

func (c ChangeSecret) apply(v *View, _ time.Time) Result {
	switch now := &v.Cluster; {
	case c.Secret == peer.Secret{}:
		return refuse(CodeParameter, "Invalid parameters: a secret of zeros")
	case now.Former != peer.Secret{}:
		return refuse(CodeConflict, "the secret is being changed already: SHOW TRANSACTIONS says whom that waits for")
	default:
		now.Secret, now.Former = c.Secret, now.Secret
		now.SecretNumber++
		v.reencryptPasswords()
		return Result{Number: uint64(now.SecretNumber)}
	}
}

func (c EndSecret) apply(v *View, _ time.Time) Result {
	if c.Number != v.Cluster.SecretNumber {
		return refuse(CodeConflict, "secret %d is not the newest", c.Number)
	}
	v.Cluster.Former = peer.Secret{}
	return Result{Number: uint64(c.Number)}
}

// secret ends the older secret once nobody needs it.
func (p *planner) secret() {
	c := &p.v.Cluster
	if c.Former == (peer.Secret{}) {
		return
	}
	wait := func(format string, args ...any) {
		p.tasks = append(p.tasks, Task{What: "change secret", Waiting: fmt.Sprintf(format, args...)})
	}
	for _, d := range p.v.Live() {
		if d.UUID.IsZero() {
			continue // it will be told the newest
		}
		if r, ok := p.f.Fresh(p.now, d.ID); !ok || r.UUID != d.UUID || r.Secret != c.SecretNumber {
			wait("dnode %d has not heard of the new one: bring it back; if it is lost for good, RESTORE or DROP DNODE %d", d.ID, d.ID)
			return
		}
	}
	// Also one that nobody needs now: once it is needed again it is to know the cluster.
	if arb := p.v.Arbitrator; !arb.UUID.IsZero() && !p.arbitratorKnows() {
		wait("the arbitrator %s has not heard of the new one: start it, or name another one with ALTER CLUSTER ARBITRATOR", arb.EndPoint)
		return
	}
	if len(p.v.Former) > 0 {
		wait("the cluster is leaving the arbitrator %s", p.v.Former[0].EndPoint)
		return
	}
	p.do(Decide{EndSecret{Number: c.SecretNumber}})
}

// arbitratorKnows reports whether a host has proved the newest secret to the arbitrator.
func (p *planner) arbitratorKnows() bool {
	return slices.ContainsFunc(p.v.Live(), func(d Dnode) bool {
		r, ok := p.f.Fresh(p.now, d.ID)
		return ok && r.Arbitrator == p.v.Arbitrator.UUID && r.ArbitratorSecret == p.v.Cluster.SecretNumber
	})
}
