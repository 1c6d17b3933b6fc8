package mnode

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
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

// A host is let in with the cluster's secret and everybody's password hashes, so an
// operator says which one is meant: the new host prints the proof of its directory,
// and CREATE DNODE repeats it. A proof is the beginning of the directory's UUID, which
// is the hash of a key (consensus/peer), in groups that can be read aloud.

const (
	proofDigits = 20 // 80 bits: nobody finds another key with the same
	leastDigits = 16
	proofGroup  = 4
)

// Proof is what an operator types to let in the host with directory u.
func Proof(u id.UUID) string {
	digits := u.String()[:proofDigits]
	var groups []string
	for i := 0; i < len(digits); i += proofGroup {
		groups = append(groups, digits[i:i+proofGroup])
	}
	return strings.Join(groups, "-")
}

// readProof returns the hexadecimal digits of a proof as somebody has typed it.
func readProof(typed string) (digits string, err error) {
	digits = strings.ToLower(strings.NewReplacer("-", "", " ", "", ":", "").Replace(typed))
	if len(digits) < leastDigits || len(digits) > 2*len(id.UUID{}) || strings.Trim(digits, "0123456789abcdef") != "" {
		return "", fail(CodeParameter, "Invalid parameters: PROOF '%s' is none: type it as the new host prints it, in its log and in tnode status there", typed)
	}
	return digits, nil
}

// Loopback reports whether an end point is on the machine itself, where nobody else
// can be mistaken for it.
func Loopback(endPoint string) bool {
	host, _, err := net.SplitHostPort(endPoint)
	if err != nil {
		return false
	}
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.Unmap().IsLoopback()
}

// Introduction is what follows CREATE DNODE or RESTORE DNODE for the host with
// directory u at endPoint: empty if no proof is needed there.
func Introduction(endPoint string, u id.UUID) string {
	if Loopback(endPoint) {
		return ""
	}
	return " PROOF '" + Proof(u) + "'"
}

// admits reports why directory u may not take the place of d; nil: it may.
func (d *Dnode) admits(u id.UUID, vouched bool) error {
	switch {
	case d.Proof != "" && !strings.HasPrefix(u.String(), d.Proof):
		return fail(CodeRefused, "dnode %d is to be another directory than the one at %s: compare the proof there (%s) with the one that was typed", d.ID, d.EndPoint, Proof(u))
	case d.Proof == "" && !vouched:
		return fail(CodeNoDnode, "dnode %d was created without the proof of its directory", d.ID)
	}
	return nil
}
