package peer

import (
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements the handshake (docs/internals/format/wire.md). It authenticates both peers and
// their cluster membership without revealing a secret, and derives the connection's encryption keys.
// It runs on the goroutine that dialled or serves the connection, before any other frame.
//
// Each peer proves the identity key of its data directory (key.go). The other credentials depend on
// the connection, and deriveKeys combines them:
//
//	dialler   acceptor     credential
//	Member    Member       the cluster's secret
//	Client    Arbitrator   the cluster's VotesKey, derived from its secret; before the cluster is
//	                       enrolled, also the admission key if there is one
//	Stranger  Stranger     the admission key if there is one
//
// The names are those of Role (role.go), which is decided only here and in admission.go.
//
// In the messages below, a verdict accepts or rejects the peer (hello.go), and a lineage is a data
// directory's history of process starts (lineage.go):
//
//	dialler   hello{public identity key, expected peer, ephemeral key}
//	acceptor  hello{the same, verdict on the dialler}, proof, lineage
//	dialler   proof, verdict on the acceptor's lineage, lineage
//	acceptor  verdict on the dialler's lineage
//
// Lineages and their verdicts (R42 in docs/internals/quorum.md) are encrypted. Unauthenticated
// peers skip that exchange.

// The sizes of a proof and of a frame encryption key.
const (
	proofBytes = 16
	keyBytes   = 16
)

// session is the outcome of a handshake.
type session struct {
	remote        Remote
	class         Class
	secretVersion uint32  // version of the secret that both sides proved; hosts only
	seal, open    *sealer // seal encrypts outgoing frames, and open decrypts incoming ones
}

// keys holds the values that both sides derive from the handshake.
type keys struct {
	dialler, acceptor           []byte // frame encryption keys
	diallerProof, acceptorProof []byte
}

// keyAgreement is the input of one key agreement: a local private key and a public key of the peer.
type keyAgreement struct {
	own    *ecdh.PrivateKey
	theirs [32]byte
}

// deriveKeys derives the keys and proofs from the key agreements, which are in the
// dialler's order, from secret, which may be zero, and from the transcript in messages.
//
// The agreements and the secret are:
//
//   - three Diffie-Hellman secrets: ephemeral with ephemeral, and each ephemeral key with the
//     other side's identity key. Only the two peers can compute them, even if one is not
//     a member (the Noise IX pattern, without identity hiding);
//   - between hosts, the cluster's secret;
//   - between a host and an arbitrator, a fourth Diffie-Hellman secret: the arbitrator's
//     ephemeral key with the cluster's VotesKey. That public key is derived from the cluster's
//     secret, and an arbitrator stores it instead of the secret;
//   - for a non-member that has one, the admission key (the enrolKey file).
func deriveKeys(agreements []keyAgreement, secret Secret, messages ...[]byte) (k keys, err error) {
	shared := make([]byte, 0, 4*32)
	for _, p := range agreements {
		public, err := ecdh.X25519().NewPublicKey(p.theirs[:])
		if err != nil {
			return k, fmt.Errorf("read public key: %w", err)
		}
		s, err := p.own.ECDH(public)
		if err != nil {
			return k, fmt.Errorf("agree on a key: %w", err)
		}
		shared = append(shared, s...)
	}

	transcript := sha256.New()
	for _, s := range messages {
		transcript.Write(s)
	}
	info := "tarbitrator wire 2 " + string(transcript.Sum(nil))
	out, err := hkdf.Key(sha256.New, shared, secret[:], info, 2*keyBytes+2*proofBytes)
	if err != nil {
		return k, fmt.Errorf("derive keys: %w", err)
	}
	return keys{out[:16], out[16:32], out[32:48], out[48:64]}, nil
}

func (k keys) newSealers(dialler bool) (seal, open *sealer, err error) {
	d, err := newSealer(k.dialler)
	if err != nil {
		return nil, nil, err
	}
	a, err := newSealer(k.acceptor)
	if err != nil {
		return nil, nil, err
	}
	if dialler {
		return d, a, nil
	}
	return a, d, nil
}

// refusedError reports that either side rejected the handshake.
type refusedError struct {
	verdict verdict
	uuid    id.UUID // the peer's directory
}

func (e *refusedError) Error() string {
	if e.verdict == verdictOtherUUID {
		return fmt.Sprintf("%v (%s)", e.verdict, e.uuid.Short())
	}
	return e.verdict.String()
}

// Is makes errors.Is(err, ErrSelf) and the like work.
func (e *refusedError) Is(target error) bool {
	switch e.verdict {
	case verdictSelf:
		return target == ErrSelf
	case verdictNeedsKey:
		return target == ErrNeedsKey
	case verdictOtherCluster:
		return target == ErrOtherCluster
	case verdictOtherSecret:
		return target == ErrOtherSecret
	}
	return false
}

var (
	// errSecret means that the peer failed to prove the cluster's secret or the admission key.
	errSecret = errors.New("the peer does not have the cluster's secret")
	// errOtherAdmission and errNoAdmission mean that this side has an admission key, and the peer
	// has a different one or none, respectively.
	errOtherAdmission = fmt.Errorf("%w, but a different one: give both the same key", ErrOtherKey)
	errNoAdmission    = fmt.Errorf("%w: it has none", ErrOtherKey)
)

// credentials holds the keys and secrets that the dialler can prove.
type credentials struct {
	identityKey  *ecdh.PrivateKey
	self         Identity
	admissionKey Secret // proved by both sides between non-members; zero means none
}

// acceptorRole returns the role that the acceptor must prove to the sender of h. The acceptor has no say in it.
func (h *hello) acceptorRole() Role {
	switch {
	case h.cluster == 0:
		return Stranger
	case h.votes.Newest != VotesKey{}:
		return Arbitrator
	}
	return Member
}

// keyInputs returns the inputs that the dialler adds to the key derivation, beyond the three key
// agreements of every handshake. They depend on the acceptor's role and verdict:
//
//	role         verdict                  secret                  extra key agreement
//	Member       verdictMember            the cluster's secret    none
//	Arbitrator   verdictMember            none                    the cluster's VotesKey
//	Arbitrator   verdictIntroduce         admission key, if any   the cluster's VotesKey
//	Stranger     verdictUnauthenticated   admission key, if any   none
//
// verdictIntroduce means that the cluster is not enrolled at the arbitrator yet.
//
// During a secret rotation, the acceptor's hello selects the version of the secret. It is an error
// if the verdict is a rejection or does not fit the dialler's hello, if an unexpected peer
// answered, or if only the dialler has an admission key where one applies.
func (c *credentials) keyInputs(own, theirs *hello) (secret Secret, extra []keyAgreement, err error) {
	refuse := &refusedError{theirs.verdict, theirs.uuid()}
	role := own.acceptorRole()

	switch v := theirs.verdict; {
	case v.rejects():
		return secret, nil, refuse
	case own.expected != (id.UUID{}) && theirs.uuid() != own.expected:
		return secret, nil, &refusedError{verdictOtherUUID, theirs.uuid()}
	case role == Stranger && v == verdictUnauthenticated:
	case role == Member && v == verdictMember:
		secret, known := c.self.secret(theirs.secretVersion)
		if !known {
			return secret, nil, &refusedError{verdictOldSecret, theirs.uuid()}
		}
		return secret, nil, nil
	case role == Arbitrator && (v == verdictMember || v == verdictIntroduce):
		clusterSecret := c.self.Secret
		if theirs.secretVersion != own.secretVersion {
			clusterSecret = c.self.PreviousSecret
		}
		extra = []keyAgreement{{clusterSecret.votesKey(), theirs.ephemeral}}
		if v == verdictMember {
			return secret, extra, nil
		}
	default:
		return secret, nil, refuse
	}

	// The peers are not members of one cluster, so the admission key applies.
	if c.admissionKey != (Secret{}) && !theirs.hasAdmissionKey {
		return secret, nil, errNoAdmission
	}
	if theirs.hasAdmissionKey {
		secret = c.admissionKey
	}
	return secret, extra, nil
}

// dialHandshake sends own, derives the keys from the acceptor's hello, and verifies the acceptor's
// proof before it sends its own. Members then exchange lineages. The session is valid only if err
// is nil.
func dialHandshake(rw io.ReadWriter, own hello, c credentials, lineages lineageExchange) (s session, err error) {
	ephemeral, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return s, fmt.Errorf("generate key: %w", err)
	}
	copy(own.ephemeral[:], ephemeral.PublicKey().Bytes())
	own.hasAdmissionKey = c.admissionKey != (Secret{})
	ownBytes := own.append(nil)
	if _, err := rw.Write(ownBytes); err != nil {
		return s, err
	}

	theirs, theirBytes, err := readHello(rw)
	if err != nil {
		return s, err
	}
	secret, extra, err := c.keyInputs(&own, &theirs)
	if err != nil {
		return s, err
	}

	agreements := append([]keyAgreement{
		{ephemeral, theirs.ephemeral},
		{ephemeral, theirs.identityKey},
		{c.identityKey, theirs.ephemeral},
	}, extra...)
	k, err := deriveKeys(agreements, secret, ownBytes, theirBytes)
	if err != nil {
		return s, err
	}

	var proof [proofBytes]byte
	if _, err := io.ReadFull(rw, proof[:]); err != nil {
		return s, err
	}
	if !hmac.Equal(proof[:], k.acceptorProof) {
		if own.hasAdmissionKey && theirs.hasAdmissionKey {
			return s, errOtherAdmission
		}
		return s, errSecret
	}

	if s.seal, s.open, err = k.newSealers(true); err != nil {
		return s, err
	}
	s.class, s.secretVersion = own.class, theirs.secretVersion
	s.remote = Remote{
		Role: own.acceptorRole(), Cluster: own.cluster, UUID: theirs.uuid(), Level: theirs.level,
		Introduced: theirs.verdict == verdictIntroduce, Keyed: own.hasAdmissionKey && theirs.hasAdmissionKey,
	}
	if s.remote.Role == Member { // a link dials the stated endpoint first, so no other peer may choose it
		s.remote.Host, s.remote.Addr = theirs.host, theirs.addr
	}

	if s.remote.Role == Stranger {
		_, err := rw.Write(k.diallerProof)
		return s, err
	}

	// The exchange sets s.remote.Start, so it must finish before s is copied into the result.
	err = lineages.dial(rw, &s, append([]byte(nil), k.diallerProof...))
	return s, err
}

// decision is the acceptor's response to a hello: the verdict and the credentials to be proved.
type decision struct {
	verdict         verdict
	role            Role     // of the dialler, once it has proved the credentials
	secret          Secret   // zero means none
	secretVersion   uint32   // version of secret, or of the secret that votes is derived from
	votes           VotesKey // zero means none
	hasAdmissionKey bool     // secret is the admission key
}

// acceptHandshake reads the dialler's hello and responds with the verdict of decide. A rejection is
// sent too, so that the dialler can report the reason. Otherwise it sends its proof and verifies
// the dialler's. Members also exchange lineages. The session is valid only if err is nil.
func acceptHandshake(
	rw io.ReadWriter, own hello, identityKey *ecdh.PrivateKey, decide func(*hello) decision, lineages lineageExchange,
) (s session, err error) {
	theirs, theirBytes, err := readHello(rw)
	var decided decision
	switch {
	case err == nil:
		decided = decide(&theirs)
	case errors.Is(err, errVersion):
		decided.verdict = verdictVersion
	default:
		return s, err
	}

	ephemeral, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return s, fmt.Errorf("generate key: %w", err)
	}
	copy(own.ephemeral[:], ephemeral.PublicKey().Bytes())
	own.verdict, own.secretVersion, own.hasAdmissionKey = decided.verdict, decided.secretVersion, decided.hasAdmissionKey
	answer := own.append(nil)

	if decided.verdict.rejects() {
		if _, err := rw.Write(answer); err != nil {
			return s, err
		}
		return s, &refusedError{decided.verdict, theirs.uuid()}
	}

	// These mirror the key agreements of dialHandshake, in the same order, so both sides get the same
	// secrets.
	agreements := []keyAgreement{{ephemeral, theirs.ephemeral}, {identityKey, theirs.ephemeral}, {ephemeral, theirs.identityKey}}
	if decided.votes != (VotesKey{}) {
		agreements = append(agreements, keyAgreement{ephemeral, decided.votes})
	}
	k, err := deriveKeys(agreements, decided.secret, theirBytes, answer)
	if err != nil {
		return s, err
	}
	if s.seal, s.open, err = k.newSealers(false); err != nil {
		return s, err
	}

	answer = append(answer, k.acceptorProof...)
	if decided.role != Stranger {
		answer = lineages.appendLineage(answer, s.seal)
	}
	if _, err := rw.Write(answer); err != nil {
		return s, err
	}

	var proof [proofBytes]byte
	if _, err := io.ReadFull(rw, proof[:]); err != nil {
		return s, err
	}
	if !hmac.Equal(proof[:], k.diallerProof) {
		return s, errSecret
	}

	s.class, s.secretVersion = theirs.class, decided.secretVersion
	s.remote = Remote{
		Role:       decided.role,
		Cluster:    theirs.cluster,
		UUID:       theirs.uuid(),
		Host:       theirs.host,
		Addr:       theirs.addr,
		Level:      theirs.level,
		VotesKeys:  theirs.votes,
		Proved:     decided.votes,
		Introduced: decided.verdict == verdictIntroduce,
		Keyed:      decided.hasAdmissionKey,
	}

	if decided.role == Stranger {
		return s, nil
	}

	// The exchange sets s.remote.Start, so it must finish before s is copied into the result.
	err = lineages.accept(rw, &s)
	return s, err
}
