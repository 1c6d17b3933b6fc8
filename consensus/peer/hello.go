package peer

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file defines and encodes the hello, the first message of each side in the handshake
// (handshake.go, docs/internals/format/wire.md). The dialler's hello states its identity. The
// acceptor's also carries a verdict, which accepts or rejects the dialler. A hello is sent in the
// clear, and is not authenticated until the handshake has verified its sender's proof.
//
// A peer is identified by the key of its data directory. A member also proves the cluster's secret,
// which an arbitrator verifies with public keys derived from it (VotesKeys). An admission key is a
// pre-shared key for non-members: a joining host, or a cluster that is new to an arbitrator.
// Users know the arbitrator's admission key as the enrolment key.

var (
	magic = [4]byte{'T', 'A', 'R', 'B'}

	errNotPeer = errors.New("not a peer: wrong magic bytes")
	errVersion = errors.New("the peer uses a different protocol version")
)

const versionRemedy = "a rolling upgrade cannot skip a release; install the one in between first"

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
	verdictUnauthenticated verdict = 2 // the dialler may only call the methods registered with Net.HandleAll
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
	verdictVersion:         "uses a different protocol version: " + versionRemedy,
	verdictOtherCluster:    "belongs to another cluster",
	verdictNoCluster:       "belongs to no cluster yet",
	verdictOtherUUID:       "another data directory answers at this address",
	verdictSelf:            "the address belongs to this host",
	verdictFull:            "has reached its connection limit",
	verdictNeedsKey:        "requires its enrolment key",
	verdictOldSecret:       "the cluster's secret was changed without this host: the host was dropped, or its data directory is stale",
	verdictOtherSecret:     "the arbitrator has a different secret for this cluster ID",
}

// rejects reports whether v refuses the connection.
func (v verdict) rejects() bool { return v >= verdictVersion }

func (v verdict) String() string {
	return cmp.Or(verdictTexts[v], fmt.Sprintf("verdict %d", uint8(v)))
}

// hello is the first message from each side.
type hello struct {
	verdict verdict // acceptor only
	class   Class   // the traffic that the connection carries; dialler only
	// hasAdmissionKey means, from the dialler, that it can prove an admission key. From the acceptor, it
	// means that both sides must prove it.
	hasAdmissionKey bool
	level           level.Level // the program's feature level
	cluster         id.Cluster
	expected        id.UUID // the expected peer, or zero for any; dialler only
	host            id.Host
	secretVersion   uint32    // the dialler's newest, or the one that the acceptor chose
	identityKey     [32]byte  // public half of the directory's Key
	ephemeral       [32]byte  // X25519 public key for this connection only
	votes           VotesKeys // dialler only, to an arbitrator; its SecretVersion equals secretVersion
	addr            string    // the sender's advertised endpoint, host:port
}

// uuid returns the directory that h claims to come from.
func (h *hello) uuid() id.UUID { return directoryUUID(h.identityKey) }

// helloFixed is the length of a body without the address.
const helloFixed = 1 + 1 + 1 + 8 + 16 + 4 + 4 + 32 + 32 + 32 + 32

// append appends the encoding of h to dst: magic, version, length and body.
func (h *hello) append(dst []byte) []byte {
	body := make([]byte, 0, helloFixed+len(h.addr))
	body = append(body, byte(h.verdict), byte(h.class), bits(h.hasAdmissionKey)|byte(h.level)<<1)
	body = binary.LittleEndian.AppendUint64(body, uint64(h.cluster))
	body = append(body, h.expected[:]...)
	body = binary.LittleEndian.AppendUint32(body, uint32(h.host))
	body = binary.LittleEndian.AppendUint32(body, h.secretVersion)
	body = append(append(body, h.identityKey[:]...), h.ephemeral[:]...)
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

	// The version is checked before the minimum length, because another version may have a shorter hello.
	if v := binary.LittleEndian.Uint16(head[4:]); v != wireVersion {
		return h, raw, fmt.Errorf("%w: got %d, want %d", errVersion, v, wireVersion)
	}
	if n < helloFixed {
		return h, nil, fmt.Errorf("invalid hello length: %d bytes", n)
	}

	h = parseHello(raw[8:])
	if !h.level.Has(level.OldestPeer) {
		return h, raw, fmt.Errorf("%w: %s", errVersion, versionRemedy)
	}
	return h, raw, nil
}

// parseHello reads a body of at least helloFixed bytes.
func parseHello(b []byte) (h hello) {
	h.verdict, h.class, h.hasAdmissionKey = verdict(b[0]), Class(b[1]), b[2]&1 != 0
	h.level = level.Level(b[2] >> 1)
	h.cluster = id.Cluster(binary.LittleEndian.Uint64(b[3:]))
	copy(h.expected[:], b[11:])
	h.host = id.Host(binary.LittleEndian.Uint32(b[27:]))
	h.secretVersion = binary.LittleEndian.Uint32(b[31:])
	copy(h.identityKey[:], b[35:])
	copy(h.ephemeral[:], b[67:])
	h.votes.SecretVersion = h.secretVersion
	copy(h.votes.Newest[:], b[99:])
	copy(h.votes.Former[:], b[131:])
	h.addr = string(b[helloFixed:])
	return h
}
