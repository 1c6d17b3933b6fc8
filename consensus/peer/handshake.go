package peer

import (
	"cmp"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file implements the handshake (docs/internals/format/wire.md). It runs on the goroutine that
// dialled or serves the connection, before any other frame. A directory is a peer's identity: the
// key pair of its data directory (key.go). A lineage is that directory's history of process starts
// (lineage.go). A verdict accepts or rejects the other side.
//
// The handshake authenticates both directories and their cluster membership without revealing a
// secret, and derives separate keys for each connection:
//
//	dialler   hello{directory public key, expected peer, ephemeral key}
//	acceptor  hello{the same, verdict on the dialler}, proof, lineage
//	dialler   proof, verdict, lineage
//	acceptor  verdict
//
// Keys and proofs are derived from the transcript and from
//
//   - three Diffie-Hellman secrets: ephemeral with ephemeral, and each ephemeral key with the
//     other side's directory key. Only the two directories can compute them, even if one is not
//     a member (the Noise XX pattern, without identity hiding);
//   - between hosts, the cluster's secret;
//   - between a host and an arbitrator, a fourth Diffie-Hellman secret: the arbitrator's
//     ephemeral key with the cluster's VotesKey, because an arbitrator has no cluster secret;
//   - for a non-member that has one, the admission key.
//
// Lineages and their verdicts (R42 in docs/internals/quorum.md) are encrypted. Unauthenticated
// peers skip that exchange.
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

// pair is the input of one key agreement: a local private key and a public key of the peer.
type pair struct {
	own    *ecdh.PrivateKey
	theirs [32]byte
}

// deriveKeys derives the keys and proofs from the key agreements in pairs, which are in the
// dialler's order, from secret, which may be zero, and from the transcript in messages.
func deriveKeys(pairs []pair, secret Secret, messages ...[]byte) (k keys, err error) {
	shared := make([]byte, 0, 4*32)
	for _, p := range pairs {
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
	return keys{out[:16], out[16:32], out[32:48], out[48:]}, nil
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

var (
	// errSecret means that the peer failed to prove the cluster's secret or the admission key.
	errSecret = errors.New("the peer does not have the cluster's secret")
	// errOtherAdmission and errNoAdmission mean that this side has an admission key, and the peer
	// has a different one or none, respectively.
	errOtherAdmission = fmt.Errorf("%w, but a different one: give both the same key file (enrolKey, joinKey, --enrol-key)", ErrOtherKey)
	errNoAdmission    = fmt.Errorf("%w (enrolKey, joinKey): give it the same key file, with --enrol-key if it is a tarbitrator", ErrOtherKey)
)

// credentials holds the keys and secrets that the dialler can prove.
type credentials struct {
	directory    *ecdh.PrivateKey
	self         Identity
	admissionKey Secret // proved by both sides between non-members; zero means none
}

// keyInputs returns the inputs that the dialler adds to the key derivation, beyond the three key
// agreements of every handshake. They depend on the acceptor's verdict:
//
//	verdict                  acceptor     secret                  extra key agreement
//	verdictMember            host         the cluster's secret    none
//	verdictMember            arbitrator   none                    the cluster's VotesKey
//	verdictIntroduce         arbitrator   admission key, if any   the cluster's VotesKey
//	verdictUnauthenticated   either       admission key, if any   none
//
// During a secret rotation, the acceptor's hello selects the version of the secret. It is an error
// if the verdict is a rejection or does not fit the dialler's hello, if an unexpected peer
// answered, or if only the dialler has an admission key where one applies.
func (c *credentials) keyInputs(own, theirs *hello) (secret Secret, extra []pair, err error) {
	refuse := &refusedError{theirs.verdict, theirs.uuid()}
	toArbitrator := own.votes.Newest != VotesKey{}
	switch v := theirs.verdict; {
	case v >= verdictVersion: // any rejection
		return secret, nil, refuse
	case own.expected != (id.UUID{}) && theirs.uuid() != own.expected:
		return secret, nil, &refusedError{verdictOtherUUID, theirs.uuid()}
	case v == verdictUnauthenticated && own.cluster == 0:
	case v == verdictMember && own.cluster != 0 && !toArbitrator:
		secret, known := c.self.secret(theirs.secretVersion)
		if !known {
			return secret, nil, &refusedError{verdictOldSecret, theirs.uuid()}
		}
		return secret, nil, nil
	case (v == verdictMember || v == verdictIntroduce) && toArbitrator:
		clusterSecret := c.self.Secret
		if theirs.secretVersion != own.secretVersion {
			clusterSecret = c.self.Former
		}
		extra = []pair{{clusterSecret.votesKey(), theirs.ephemeral}}
		if v == verdictMember {
			return secret, extra, nil
		}
	default:
		return secret, nil, refuse
	}
	// The peers are not members of one cluster, so the admission key applies.
	if c.admissionKey != (Secret{}) && !theirs.keyed {
		return secret, nil, errNoAdmission
	}
	if theirs.keyed {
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
	own.keyed = c.admissionKey != (Secret{})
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
	pairs := append([]pair{{ephemeral, theirs.ephemeral}, {ephemeral, theirs.directory}, {c.directory, theirs.ephemeral}}, extra...)
	k, err := deriveKeys(pairs, secret, ownBytes, theirBytes)
	if err != nil {
		return s, err
	}
	var proof [proofBytes]byte
	if _, err := io.ReadFull(rw, proof[:]); err != nil {
		return s, err
	}
	if !hmac.Equal(proof[:], k.acceptorProof) {
		if own.keyed && theirs.keyed {
			return s, errOtherAdmission
		}
		return s, errSecret
	}
	if s.seal, s.open, err = k.newSealers(true); err != nil {
		return s, err
	}
	s.class, s.secretVersion = own.class, theirs.secretVersion
	s.remote = Remote{
		Cluster: own.cluster, UUID: theirs.uuid(), Host: theirs.host, Addr: theirs.addr, Level: theirs.level,
		Introduced: theirs.verdict == verdictIntroduce, Keyed: own.keyed && theirs.keyed,
	}
	if theirs.verdict == verdictUnauthenticated {
		_, err := rw.Write(k.diallerProof)
		return s, err
	}
	return s, lineages.dial(rw, &s, append([]byte(nil), k.diallerProof...))
}

// decision is the acceptor's response to a hello: the verdict and the credentials to be proved.
type decision struct {
	verdict       verdict
	secret        Secret   // zero means none
	secretVersion uint32   // version of secret, or of the secret that votes is derived from
	votes         VotesKey // zero means none
	keyed         bool     // secret is the admission key
}

// acceptHandshake reads the dialler's hello and responds with the verdict of decide. A rejection is
// sent too, so that the dialler can report the reason. Otherwise it sends its proof and verifies
// the dialler's. Members also exchange lineages. The session is valid only if err is nil.
func acceptHandshake(rw io.ReadWriter, own hello, directory *ecdh.PrivateKey, decide func(*hello) decision, lineages lineageExchange) (s session, err error) {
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
	own.verdict, own.secretVersion, own.keyed = decided.verdict, decided.secretVersion, decided.keyed
	answer := own.append(nil)
	if decided.verdict >= verdictVersion { // any rejection
		if _, err := rw.Write(answer); err != nil {
			return s, err
		}
		return s, &refusedError{decided.verdict, theirs.uuid()}
	}
	// These mirror the key agreements of dialHandshake, in the same order, so both sides get the same
	// secrets.
	pairs := []pair{{ephemeral, theirs.ephemeral}, {directory, theirs.ephemeral}, {ephemeral, theirs.directory}}
	if decided.votes != (VotesKey{}) {
		pairs = append(pairs, pair{ephemeral, decided.votes})
	}
	k, err := deriveKeys(pairs, decided.secret, theirBytes, answer)
	if err != nil {
		return s, err
	}
	if s.seal, s.open, err = k.newSealers(false); err != nil {
		return s, err
	}
	unauthenticated := decided.verdict == verdictUnauthenticated
	answer = append(answer, k.acceptorProof...)
	if !unauthenticated {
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
		Cluster: theirs.cluster, UUID: theirs.uuid(), Host: theirs.host, Addr: theirs.addr, Level: theirs.level, Votes: theirs.votes, Proved: decided.votes,
		Introduced: decided.verdict == verdictIntroduce, Keyed: decided.keyed,
	}
	if unauthenticated {
		return s, nil
	}
	return s, lineages.accept(rw, &s)
}

var (
	magic = [4]byte{'T', 'A', 'R', 'B'}

	errNotPeer = errors.New("not a peer: wrong magic bytes")
	errVersion = errors.New("the peer uses a different protocol version")
)

const (
	wireVersion = 3
	maxHello    = 512
	maxAddr     = 255
)

// verdict is the acceptor's response to the dialler's hello. The values are part of the wire
// format.
type verdict uint8

const (
	verdictMember          verdict = 1 // the dialler must prove the secret
	verdictUnauthenticated verdict = 2
	verdictIntroduce       verdict = 3 // the arbitrator does not know the cluster
	// The remaining verdicts are rejections.
	verdictVersion      verdict = 16
	verdictOtherCluster verdict = 17
	verdictNoCluster    verdict = 18 // the acceptor belongs to no cluster
	verdictOtherUUID    verdict = 19 // the acceptor is not the expected directory
	verdictSelf         verdict = 20
	verdictFull         verdict = 21
	verdictNeedsKey     verdict = 22 // the arbitrator requires its enrolment key
	verdictOldSecret    verdict = 23 // one side missed more than one secret rotation
	verdictOtherSecret  verdict = 24 // the arbitrator knows this cluster ID with a different secret
)

var verdictTexts = map[verdict]string{
	verdictMember:          "member",
	verdictUnauthenticated: "unauthenticated peer",
	verdictIntroduce:       "cluster is not enrolled at the arbitrator",
	verdictVersion:         "uses a different protocol version",
	verdictOtherCluster:    "belongs to another cluster",
	verdictNoCluster:       "belongs to no cluster yet",
	verdictOtherUUID:       "another data directory answers at this address",
	verdictSelf:            "the address belongs to this host",
	verdictFull:            "has reached its connection limit",
	verdictNeedsKey:        "requires the enrolment key: set enrolKey to the key file",
	verdictOldSecret:       "the cluster's secret was changed without this host: the host was dropped, or its data directory is stale",
	verdictOtherSecret:     "the arbitrator has a different secret for this cluster ID",
}

func (v verdict) String() string {
	return cmp.Or(verdictTexts[v], fmt.Sprintf("verdict %d", uint8(v)))
}

// hello is the first message from each side.
type hello struct {
	verdict verdict // acceptor only
	class   Class   // dialler only
	// keyed means, from the dialler, that it can prove an admission key. From the acceptor, it
	// means that both sides must prove it.
	keyed         bool
	level         level.Level // the program's feature level
	cluster       id.Cluster
	expected      id.UUID // the expected peer, or zero for any; dialler only
	host          id.Host
	secretVersion uint32    // the dialler's newest, or the one that the acceptor chose
	directory     [32]byte  // public half of the directory's Key
	ephemeral     [32]byte  // X25519 public key for this connection only
	votes         VotesKeys // dialler only, to an arbitrator; Number equals secretVersion
	addr          string
}

// uuid returns the directory that h claims to come from.
func (h *hello) uuid() id.UUID { return directoryUUID(h.directory) }

// helloFixed is the length of a body without the address.
const helloFixed = 1 + 1 + 1 + 8 + 16 + 4 + 4 + 32 + 32 + 32 + 32

// append appends the encoding of h to dst: magic, version, length and body.
func (h *hello) append(dst []byte) []byte {
	body := make([]byte, 0, helloFixed+len(h.addr))
	body = append(body, byte(h.verdict), byte(h.class), bits(h.keyed)|byte(h.level)<<1)
	body = binary.LittleEndian.AppendUint64(body, uint64(h.cluster))
	body = append(body, h.expected[:]...)
	body = binary.LittleEndian.AppendUint32(body, uint32(h.host))
	body = binary.LittleEndian.AppendUint32(body, h.secretVersion)
	body = append(append(body, h.directory[:]...), h.ephemeral[:]...)
	body = append(append(body, h.votes.Newest[:]...), h.votes.Former[:]...)
	body = append(body, h.addr[:min(len(h.addr), maxAddr)]...)
	dst = append(dst, magic[:]...)
	dst = binary.LittleEndian.AppendUint16(dst, wireVersion)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(body)))
	return append(dst, body...)
}

// readHello reads a hello and also returns its raw bytes. For an unsupported version it returns
// errVersion, so that the acceptor can report that to the dialler.
func readHello(r io.Reader) (h hello, raw []byte, err error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:4]); err != nil {
		return h, nil, err
	}
	if [4]byte(head[:4]) != magic {
		return h, nil, errNotPeer
	}
	if _, err := io.ReadFull(r, head[4:]); err != nil {
		return h, nil, err
	}
	n := int(binary.LittleEndian.Uint16(head[6:]))
	if n > maxHello {
		return h, nil, fmt.Errorf("invalid hello length: %d bytes", n)
	}
	raw = append(head[:], make([]byte, n)...)
	if _, err := io.ReadFull(r, raw[8:]); err != nil {
		return h, nil, err
	}
	if v := binary.LittleEndian.Uint16(head[4:]); v != wireVersion {
		return h, raw, fmt.Errorf("%w: got %d, want %d", errVersion, v, wireVersion)
	}
	if n < helloFixed {
		return h, nil, fmt.Errorf("invalid hello length: %d bytes", n)
	}
	return parseHello(raw[8:]), raw, nil
}

// parseHello reads a body of at least helloFixed bytes.
func parseHello(b []byte) (h hello) {
	h.verdict, h.class, h.keyed = verdict(b[0]), Class(b[1]), b[2]&1 != 0
	h.level = level.Level(b[2] >> 1)
	h.cluster = id.Cluster(binary.LittleEndian.Uint64(b[3:]))
	copy(h.expected[:], b[11:])
	h.host = id.Host(binary.LittleEndian.Uint32(b[27:]))
	h.secretVersion = binary.LittleEndian.Uint32(b[31:])
	copy(h.directory[:], b[35:])
	copy(h.ephemeral[:], b[67:])
	h.votes.Number = h.secretVersion
	copy(h.votes.Newest[:], b[99:])
	copy(h.votes.Former[:], b[131:])
	h.addr = string(b[helloFixed:])
	return h
}
