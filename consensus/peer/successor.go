package peer

import (
	"crypto/hmac"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lets a directory that has taken a new identity prove which one it had before (R57 in
// docs/internals/quorum.md). A Key is an X25519 key, which cannot sign. The former key therefore
// endorses the new UUID for one verifier at a time, with a MAC that only those two keys can compute:
//
//	verifier    challenge: the public half of a new Key
//	successor   endorsement: the public half of the former Key, and the MAC
//
// An endorsement is valid for one challenge and one UUID. A machine that relays it can therefore
// only make the verifier accept the true successor, which every later handshake authenticates.

// Public returns the public half of k.
func (k Key) Public() []byte { return k.private().PublicKey().Bytes() }

// Endorse states that the directory successor has replaced the directory of k. challenge is Public of the verifier's key.
func (k Key) Endorse(successor id.UUID, challenge []byte) (endorsement []byte, _ error) {
	if len(challenge) != len(Key{}) {
		return nil, errors.New("endorse successor: the challenge is no public key")
	}
	mac, err := endorsementMAC(keyAgreement{k.private(), [32]byte(challenge)}, k.UUID(), successor)
	if err != nil {
		return nil, err
	}
	return append(k.Public(), mac...), nil
}

// Endorser returns the directory that has endorsed successor in response to the challenge k.Public.
// It returns zero if endorsement is empty or invalid.
func (k Key) Endorser(successor id.UUID, endorsement []byte) id.UUID {
	if len(endorsement) != len(Key{})+proofBytes {
		return id.UUID{}
	}
	public, mac := [32]byte(endorsement), endorsement[len(Key{}):]

	former := directoryUUID(public)
	want, err := endorsementMAC(keyAgreement{k.private(), public}, former, successor)
	if err != nil || !hmac.Equal(mac, want) {
		return id.UUID{}
	}
	return former
}

// endorsementMAC derives the MAC like a proof of the handshake. The transcript of a handshake begins
// with the magic bytes, so neither can stand in for the other.
func endorsementMAC(agreement keyAgreement, former, successor id.UUID) ([]byte, error) {
	k, err := deriveKeys([]keyAgreement{agreement}, Secret{}, []byte("successor "), former[:], successor[:])
	return k.acceptorProof, err
}
