package meta

import (
	"net"
	"net/netip"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file formats and parses the proofs with which an operator admits a new host. It has no
// state.
//
// A joining host receives the cluster secret and all password hashes, so an operator must identify
// it. The new host logs the proof of its data directory, and the operator passes that to CREATE DNODE.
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

// ParseProof validates a proof entered by an operator and returns its hexadecimal digits.
func ParseProof(input string) (digits string, err error) {
	digits = strings.ToLower(strings.NewReplacer("-", "", " ", "", ":", "").Replace(input))
	if len(digits) < minProofDigits || len(digits) > 2*len(id.UUID{}) || strings.Trim(digits, "0123456789abcdef") != "" {
		return "", Errorf(errcode.Invalid,
			"Invalid parameters: PROOF '%s' is malformed: enter it as shown in the log of the new host", input)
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

// ProofClause returns the PROOF clause of CREATE DNODE for the host with
// directory u at endPoint. It returns "" for a loopback address, which needs no proof.
func ProofClause(endPoint string, u id.UUID) string {
	if Loopback(endPoint) {
		return ""
	}
	return " PROOF '" + Proof(u) + "'"
}
