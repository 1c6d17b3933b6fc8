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

// This file has two subjects: the rotation of the cluster secret, with which peers authenticate,
// and the proofs that admit a new host.

// The cluster secret is rotated online. Both secrets are valid during a rotation, so that a peer
// with the old one can still connect and receive the new one:
//
//	one secret ── ALTER CLUSTER SECRET ──▶ two
//	    ▲                                   │
//	    └── every dnode and the arbitrator ─┘
//	          have the new secret
//
// Invariant: the old secret stays valid until then. Afterwards, a host with only the old secret,
// such as a dropped dnode or a copied directory, is locked out permanently.

// ChangeSecret starts a rotation of the cluster secret, which locks out former members.
type ChangeSecret struct{ Secret peer.Secret }

// EndSecret invalidates the previous secret once all members have the secret with this number.
type EndSecret struct{ Number uint32 }

func (c ChangeSecret) apply(v *View, _ time.Time) Result {
	switch now := &v.Cluster; {
	case c.Secret == peer.Secret{}:
		return reject(CodeParameter, "Invalid parameters: the secret must not be all zeros")
	case now.Former != peer.Secret{}:
		return reject(CodeConflict, "a secret change is already in progress: SHOW TRANSACTIONS shows what it is waiting for")
	default:
		now.Secret, now.Former = c.Secret, now.Secret
		now.SecretNumber++
		reencryptPasswords(v)
		return Result{Number: uint64(now.SecretNumber)}
	}
}

func (c EndSecret) apply(v *View, _ time.Time) Result {
	if c.Number != v.Cluster.SecretNumber {
		return reject(CodeConflict, "secret %d is not the newest", c.Number)
	}
	v.Cluster.Former = peer.Secret{}
	return Result{Number: uint64(c.Number)}
}

// secret completes a rotation once all dnodes and the arbitrator have the new secret.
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
			continue // it receives the new secret when it joins
		}
		if r, ok := p.f.Fresh(p.now, d.ID); !ok || r.UUID != d.UUID || r.Secret != c.SecretNumber {
			wait("dnode %d has not received the new secret: bring it back online; if it is permanently lost, run RESTORE or DROP DNODE %d", d.ID, d.ID)
			return
		}
	}
	// Wait even for an unused arbitrator: it must recognize the cluster when it is needed again.
	if arb := p.v.Arbitrator; !arb.UUID.IsZero() && !p.arbitratorHasSecret() {
		wait("the arbitrator %s has not received the new secret: start it, or replace it with ALTER CLUSTER ARBITRATOR", arb.EndPoint)
		return
	}
	if len(p.v.Former) > 0 {
		wait("the former arbitrator %s is still being removed", p.v.Former[0].EndPoint)
		return
	}
	p.addAction(Propose{EndSecret{Number: c.SecretNumber}})
}

// arbitratorHasSecret reports whether a host has authenticated to the arbitrator with the newest
// secret.
func (p *planner) arbitratorHasSecret() bool {
	return slices.ContainsFunc(p.v.Live(), func(d Dnode) bool {
		r, ok := p.f.Fresh(p.now, d.ID)
		return ok && r.Arbitrator == p.v.Arbitrator.UUID && r.ArbitratorSecret == p.v.Cluster.SecretNumber
	})
}

// A joining host receives the cluster secret and all password hashes, so an operator must identify
// it. The new host prints the proof of its directory, and the operator passes that to CREATE DNODE.
// A proof is a fingerprint: a prefix of the directory's UUID, which is the hash of a key
// (consensus/peer), in groups of digits that can be read aloud.

const (
	proofDigits    = 20 // 80 bits: finding another key with this prefix is infeasible
	minProofDigits = 16
	proofGroup     = 4
)

// Proof returns the fingerprint that an operator enters to admit the host with directory u.
func Proof(u id.UUID) string {
	digits := u.String()[:proofDigits]
	var groups []string
	for i := 0; i < len(digits); i += proofGroup {
		groups = append(groups, digits[i:i+proofGroup])
	}
	return strings.Join(groups, "-")
}

// parseProof validates a proof entered by an operator and returns its hexadecimal digits.
func parseProof(input string) (digits string, err error) {
	digits = strings.ToLower(strings.NewReplacer("-", "", " ", "", ":", "").Replace(input))
	if len(digits) < minProofDigits || len(digits) > 2*len(id.UUID{}) || strings.Trim(digits, "0123456789abcdef") != "" {
		return "", fail(CodeParameter, "Invalid parameters: PROOF '%s' is malformed: enter it as shown in the log of the new host, or by tnode status on that host", input)
	}
	return digits, nil
}

// Loopback reports whether endPoint is a loopback address, which no other machine can impersonate.
func Loopback(endPoint string) bool {
	host, _, err := net.SplitHostPort(endPoint)
	if err != nil {
		return false
	}
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.Unmap().IsLoopback()
}

// ProofClause returns the PROOF clause of CREATE DNODE or RESTORE DNODE for the host with
// directory u at endPoint. It returns "" for a loopback address, which needs no proof.
func ProofClause(endPoint string, u id.UUID) string {
	if Loopback(endPoint) {
		return ""
	}
	return " PROOF '" + Proof(u) + "'"
}

// checkAdmission returns an error if directory u may not join as d.
func checkAdmission(d Dnode, u id.UUID, vouched bool) error {
	switch {
	case d.Proof != "" && !strings.HasPrefix(u.String(), d.Proof):
		return fail(CodeRefused, "dnode %d expects a different directory than the one at %s: compare the proof of that host (%s) with the PROOF in the statement", d.ID, d.EndPoint, Proof(u))
	case d.Proof == "" && !vouched:
		return fail(CodeNoDnode, "dnode %d was created without the proof of its directory", d.ID)
	}
	return nil
}
