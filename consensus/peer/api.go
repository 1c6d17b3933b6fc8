package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the configuration, callbacks, status and errors of a Net (net.go). A peer is
// identified by the UUID of its data directory. The credentials are described in key.go. Rules such
// as R42 are in docs/internals/quorum.md.
//
// A stale directory was restored from an old copy or cloned. Beats is the connection that carries
// votes and heartbeats. To prove a key is to show possession of it in the handshake.

// An Identity is the cluster membership of this process. The zero Identity is unauthenticated, and
// may only call methods registered with HandleAll.
type Identity struct {
	Cluster id.Cluster
	Host    id.Host
	Secret  Secret
	// During a secret rotation both Secret and PreviousSecret are valid. Afterwards PreviousSecret is zero.
	SecretVersion  uint32 // version of Secret; incremented by each rotation
	PreviousSecret Secret
}

// A Keyring holds the keys of the clusters that an arbitrator knows. It must not perform I/O.
type Keyring interface {
	VotesKeys(c id.Cluster) (VotesKeys, bool)
	// Admission returns the admission key that non-members must prove, or zero, and whether an unknown
	// cluster may introduce itself.
	Admission() (key Secret, open bool)
}

// Config configures a Net. It must not change after NewNet returns.
type Config struct {
	Key  Key    // key of the local data directory
	Addr string // advertised endpoint, host:port
	// Version, if set, is the version of this program. A host sends it to each arbitrator that it dials.
	Version string
	// Storage is that of an arbitrator's data directory. It is sent to each host that connects.
	Storage mounts.Storage
	// AdmissionKey is a pre-shared key that a host which asks to join may prove. Zero means none.
	AdmissionKey Secret
	// Keys, if set, makes the Net an arbitrator: it serves many clusters and never dials. It is nil on hosts.
	Keys Keyring
	// Lineage is the start history that this directory presents in every handshake (R42). The zero
	// value stands for a first start.
	Lineage Lineage
	// Verify checks that a directory's lineage is consistent with earlier observations (R42). An
	// error rejects the connection, and its text is sent to the peer. Verify is called
	// concurrently by handshakes and must not wait for a disk. Nil accepts every lineage.
	Verify func(c id.Cluster, u id.UUID, l Lineage) error
	// OnRejectedAsStale is called when a peer rejects this data directory as stale. It is called on
	// every connection attempt, possibly concurrently, and must not block.
	OnRejectedAsStale func(by Remote, cause StaleCause, why string)
	// OnSequence receives the WAL sequence number that a peer announced with AnnounceSequence. It
	// is called in the same way as OnFrame.
	OnSequence func(from Remote, sequence uint64)
	// OnFrame receives the messages of one frame. It is called by each connection's reader, so
	// blocking in it stalls only that connection.
	OnFrame func(from Remote, class Class, msgs []Message)
	// MessageCost, if set, limits each connection of a cluster to one incoming message per the
	// returned time, after a burst of one second. Excess messages are delayed, not dropped. The
	// messages of an Arbitrator always have such a limit.
	MessageCost func(id.Cluster) time.Duration
	// OnLink is called when the state of the Beats connection to a directory changes, and with
	// LinkUnreachable. Calls for one directory are ordered. It must not block for long.
	OnLink func(remote Remote, state LinkState)
	// Dial replaces the TCP dialler; nil means TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// MaxConns limits the accepted connections; the default is 4,096. A few hosts of each known
	// cluster are admitted beyond the limit. Connections in the handshake and unauthenticated
	// connections have separate limits (maxHandshakes and maxUnauthConns).
	MaxConns int
}

// Remote describes the peer of a connection, as established by the handshake.
type Remote struct {
	Role       Role
	Cluster    id.Cluster // zero for a Stranger
	UUID       id.UUID
	Host       id.Host     // the number that it states; zero if this side dialled a peer that is no Member
	Addr       string      // the endpoint that it states; empty in the same case
	Level      level.Level // its feature level; an arbitrator is sent nothing above it
	Start      Start       // the start of its current process
	VotesKeys  VotesKeys   // the cluster's public keys, as a host presented them to an arbitrator
	Proved     VotesKey    // the key in VotesKeys that the host proved
	Introduced bool        // the arbitrator did not know the cluster
	Keyed      bool        // both sides proved the admission key
	Source     netip.Addr  // its source address; zero if this side dialled
	Local      bool        // it connected from a loopback address
	// ClusterName is the Peer.ClusterName that a host has sent, as one printable line. It is set only for OnFrame and OnSequence.
	ClusterName string
}

// LinkState is the state of the link to a directory.
type LinkState uint8

// The states of a link. Silence is not a state; the receiver of the messages measures it.
const (
	LinkDown    LinkState = iota // connection lost, cause unknown
	LinkUp                       // connected and authenticated
	LinkRefused                  // connection lost and redial refused: the process has exited (R15, R32)

	// LinkUnreachable is only passed to Config.OnLink, with no more than Remote.UUID; the state stays LinkDown. It means
	// that dials to a data host have failed at all addresses (R60). It is reported once after the start and after each loss.
	LinkUnreachable
)

// String returns "down", "up", "refused" or "unreachable".
func (s LinkState) String() string {
	return [...]string{"down", "up", "refused", "unreachable"}[s]
}

// A Peer is a directory that a Net keeps connections to.
type Peer struct {
	UUID       id.UUID  // never zero
	Addrs      []string // endpoints to try in order: last known, configured, gossiped
	Arbitrator bool     // Beats only, and a slower keep-alive
	// AdmissionKey is proved by both sides if the arbitrator does not know the cluster yet. Zero
	// means that none is required.
	AdmissionKey Secret
	// ClusterName is sent to an arbitrator, which displays it.
	ClusterName string
}

// Link describes the connections to one directory, for status output.
type Link struct {
	Remote   Remote
	State    LinkState
	Classes  [3]bool // connected: Beats, Bulk, calls
	Silent   bool    // Beats is not connected, or received nothing in the last keep-alive interval
	Secret   uint32  // version of the secret that both sides proved on Beats
	Version  string  // Config.Version of a connected host, as one printable line; set only on an arbitrator
	Dialled  string  // the element of Peer.Addrs at which the last connection was made, if any
	Err      string  // error of the last attempt, while the link is down
	Cause    error   // the same error, for errors.Is
	Answered id.UUID // the unexpected directory that answered at the address, if any
	Sent     uint64  // bytes since this link was first connected
	Received uint64

	Storage  mounts.Storage // Config.Storage of a connected arbitrator
	Alerting Alerting       // of an arbitrator; while the link is down, the last known value
}

// A Handler serves a call from a cluster member. If its error is or wraps a *CallError, the caller
// receives that. Any other error arrives as a CallError with code zero. ctx is cancelled when the
// caller cancels or the connection breaks.
type Handler func(ctx context.Context, from id.UUID, req []byte) ([]byte, error)

// An OpenHandler serves a call from a peer that need not be a Member. from.UUID is always verified.
type OpenHandler func(ctx context.Context, from Remote, req []byte) ([]byte, error)

// A CallError is an error that a remote handler returned.
type CallError struct {
	Code uint16
	Text string
}

// Error returns the text, preceded by the code if there is one.
func (e *CallError) Error() string {
	if e.Code == 0 {
		return e.Text
	}
	return fmt.Sprintf("0x%04x: %s", e.Code, e.Text)
}

// Errors that callers must distinguish.
var (
	// ErrSelf means that an address leads to the local directory.
	ErrSelf = errors.New("the address belongs to this host")
	// ErrNeedsKey means that the peer requires an admission key and this side has none.
	ErrNeedsKey = errors.New("the peer requires a key, and none is configured here")
	// ErrOtherKey means that this side requires an admission key, and the peer has a different
	// one or none.
	ErrOtherKey = errors.New("the peer does not have the key that is configured here")
	// ErrOtherSecret means that the arbitrator knows this cluster ID with a different secret.
	ErrOtherSecret = errors.New("the arbitrator has a different secret for this cluster ID")
	// ErrOtherCluster means that the peer serves another cluster: it is a host of that cluster, or an
	// arbitrator without an admission key.
	ErrOtherCluster = errors.New("the peer serves another cluster")
	// ErrOutdated means that the peer has seen a later state of this data directory (R42).
	ErrOutdated = errors.New("the peer refuses this data directory as stale")
	// ErrUnreachable means that there is no connection. The call did not run.
	ErrUnreachable = errors.New("not connected")
	// ErrBroken means that the connection broke during the call. The call may or may not have
	// run, and may still be running.
	ErrBroken = errors.New("connection broke: the call may or may not have run")
	// ErrBusy means that the limit on concurrent calls was reached. The call did not run.
	ErrBusy = errors.New("too many calls in progress")
	// ErrNoMethod means that the peer does not offer the method to this caller. The call did not
	// run.
	ErrNoMethod = errors.New("no such call")
	// ErrTooLarge means that a body exceeds MaxBody. Either the call did not run, or its response
	// could not be sent.
	ErrTooLarge = errors.New("body of a call is too large")
)

// ExplainRejection returns why an arbitrator rejects this cluster, and the remedy. ok is false if err is no such rejection.
func ExplainRejection(err error) (description, action string, ok bool) {
	const shareKey = "run tarbitrator key there, and then the command that it prints"
	switch {
	case errors.Is(err, ErrNeedsKey):
		return "requires an enrolment key, and this host has none", shareKey, true
	case errors.Is(err, ErrOtherKey):
		return "has a different enrolment key than this host, or none", "if it is your arbitrator, " + shareKey, true
	case errors.Is(err, ErrOtherCluster):
		return "has no enrolment key, and so serves only its first cluster",
			"to share it, " + shareKey + "; if its cluster no longer exists, run tarbitrator forget there", true
	case errors.Is(err, ErrOtherSecret):
		return "has a different secret for this cluster ID: " +
				"another party has enrolled that ID, or the arbitrator missed a change of the secret",
			"while all data hosts are up, stop it, move the contents of its data directory aside and start it; then see tnode status", true
	case errors.Is(err, ErrOutdated):
		return "refuses the data directory of this host as stale",
			"--trust-directory does not change that; see tnode help reference/alarms#arbitrator_refuses", true
	}
	return "", "", false
}

// MaxBody is the maximum size in bytes of a request or a response.
const MaxBody = 32 << 20

// CallLookup is the method that asks a host or an arbitrator which cluster has a given endpoint. It needs no cluster secret.
const CallLookup = "cluster.lookup"

// CallClock is the method that reads the wall clock of a host or an arbitrator.
const CallClock = "clock"

// AnswerClock is the OpenHandler for CallClock.
func AnswerClock(context.Context, Remote, []byte) ([]byte, error) {
	return binary.AppendVarint(nil, time.Now().UnixNano()), nil
}

// ParseClock decodes a response to CallClock as the time since the Unix epoch.
func ParseClock(answer []byte) (time.Duration, error) {
	r := unpack.From(answer)
	return time.Duration(r.Varint()), r.End()
}
