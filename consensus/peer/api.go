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
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Identity says which member of which cluster this process is. The zero
// Identity is a guest: it may only make calls that are open to guests.
type Identity struct {
	Cluster id.Cluster
	Host    id.Host
	Secret  Secret
	// While a secret is changed two are valid: Former is zero when that is over.
	Number uint32 // of Secret: it counts the changes
	Former Secret
}

// Keyring is an arbitrator's memory of clusters. It must answer without I/O.
type Keyring interface {
	VotesKeys(c id.Cluster) (VotesKeys, bool)
}

// Config is fixed once NewNet has returned.
type Config struct {
	Key  Key    // of the own data directory
	Addr string // own end point, host:port, as told to others
	// AdmissionKey is what strangers may prove to know: clusters that an arbitrator does
	// not know yet must, if there is one; hosts that ask to join may. Zero: none.
	AdmissionKey Secret
	// Keys makes this an arbitrator: it accepts every cluster, dials nobody,
	// and lets a cluster that Keys does not know introduce itself. Nil on hosts.
	Keys Keyring
	// Lineage is what this directory says of itself in every handshake (R42). The
	// zero Lineage is that of a first start.
	Lineage Lineage
	// Verify decides whether a directory continues what was seen of it (R42). An
	// error refuses the connection; the other side is told its text. It is
	// called by handshakes, several at once, and must not wait for a disk. Nil
	// believes everybody.
	Verify func(c id.Cluster, u id.UUID, l Lineage) error
	// OnRefusedAsCopy tells that another directory has refused this one as an
	// old copy of itself. It is called at every attempt to connect, several at
	// once, and must not block.
	OnRefusedAsCopy func(by Remote, why string)
	// OnSequence tells how far the log of a directory has come, as its
	// TellSequence says. It is called like OnFrame.
	OnSequence func(from Remote, sequence uint64)
	// OnFrame receives the messages of one frame. It is called by the reader of
	// one connection at a time: while it blocks, that connection is held back
	// and no other.
	OnFrame func(from Remote, class Class, msgs []Message)
	// OnLink tells when the Beats connection to a directory comes and goes.
	// Calls about one directory come in order, and must not block for long.
	OnLink func(remote Remote, state LinkState)
	// Dial replaces the TCP dialler; nil means TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// MaxConns bounds the accepted connections; default 4,096. Beyond it a few hosts of
	// each cluster that is known come in all the same. Of those, at
	// most 64 may not yet have proved who they are.
	MaxConns int
}

// Remote is who a connection has proved to lead to.
type Remote struct {
	Cluster    id.Cluster // zero: a guest
	UUID       id.UUID
	Host       id.Host     // zero: an arbitrator, or not admitted yet
	Addr       string      // the end point that it tells others to use
	Level      level.Level // what its program can read: an arbitrator is told nothing above it
	Start      Start       // of its process
	Votes      VotesKeys   // what a host has shown to an arbitrator
	Proved     VotesKey    // the one of them that it has proved
	Introduced bool        // the arbitrator did not know the cluster
	Keyed      bool        // both have proved to know the admission key
	Source     netip.Addr  // the address that it has connected from; zero if this side has dialled
	Local      bool        // it has connected from this machine
}

// LinkState is what is known about the way to a directory.
type LinkState uint8

// The states of a link. Silence is not one of them: the receiver measures it.
const (
	LinkDown    LinkState = iota // lost; nothing more is known
	LinkUp                       // connected and identified
	LinkRefused                  // lost, and a redial of its own end point was refused: the process is gone (R15, R32)
)

func (s LinkState) String() string {
	return [...]string{"down", "up", "refused"}[s]
}

// Peer is a directory to keep connections to.
type Peer struct {
	UUID       id.UUID  // never zero
	Addrs      []string // end points to try in turn: last known, configured, gossiped
	Arbitrator bool     // Beats only, and a slower keep-alive
	// AdmissionKey is proved to an arbitrator that does not know the cluster yet, and
	// must be proved by it. Zero: none is asked for.
	AdmissionKey Secret
}

// Link is the state of the connections to one directory, for status screens.
type Link struct {
	Remote   Remote
	State    LinkState
	Classes  [3]bool // connected: Beats, Bulk, calls
	Secret   uint32  // number of the one that both have proved on Beats
	Err      string  // of the last attempt, while down
	Cause    error   // the same, for errors.Is
	Answered id.UUID // the other directory that answered at the address, if one did
	Sent     uint64  // bytes since this link was first connected
	Received uint64
}

// Handler runs one call of a member. An error that is or wraps a
// *CallError reaches the caller as such; any other as a CallError of code zero.
// ctx ends when the caller gives up or its connection breaks.
type Handler func(ctx context.Context, from id.UUID, req []byte) ([]byte, error)

// OpenHandler runs one call of anybody: from.Cluster is zero for a guest. Its
// directory is proved all the same.
type OpenHandler func(ctx context.Context, from Remote, req []byte) ([]byte, error)

// CallError is a handler's refusal as its caller sees it.
type CallError struct {
	Code uint16
	Text string
}

func (e *CallError) Error() string {
	if e.Code == 0 {
		return e.Text
	}
	return fmt.Sprintf("0x%04x: %s", e.Code, e.Text)
}

// The errors that a caller must tell apart.
var (
	// ErrSelf means that an address leads back to this very directory.
	ErrSelf = errors.New("this is our own address")
	// ErrNeedsKey means that the other side serves only those who have its key.
	ErrNeedsKey = errors.New("it wants a key that this side does not have")
	// ErrOtherKey means that both sides insist on a key, and it is not the same, or that
	// this one does and the other has none.
	ErrOtherKey = errors.New("it does not have the key of this side")
	// ErrOtherSecret means that an arbitrator knows the cluster's number with another
	// secret.
	ErrOtherSecret = errors.New("it knows this cluster's number with another secret")
	// ErrUnreachable means that there is no connection: the call did not run.
	ErrUnreachable = errors.New("not connected")
	// ErrBroken means that the connection broke while the call was under way:
	// it may or may not have run, and may still run.
	ErrBroken = errors.New("connection broke: the call may or may not have run")
	// ErrBusy means that the other side runs as many calls as it allows: the
	// call did not run.
	ErrBusy = errors.New("too many calls under way")
	// ErrNoMethod means that the other side offers no such call to this caller:
	// it did not run.
	ErrNoMethod = errors.New("no such call")
	// ErrTooLarge means that a body is above MaxBody: the call did not run, or
	// its answer could not be sent.
	ErrTooLarge = errors.New("body of a call is too large")
)

// MaxBody bounds the request and the answer of a call.
const MaxBody = 32 << 20

// CallClock asks a host or an arbitrator what its wall clock shows. Older programs say ErrNoMethod.
const CallClock = "clock"

// AnswerClock is the OpenHandler of CallClock.
func AnswerClock(context.Context, Remote, []byte) ([]byte, error) {
	return binary.AppendVarint(nil, time.Now().UnixNano()), nil
}

// ParseClock reads its answer: the time since 1970.
func ParseClock(answer []byte) (time.Duration, error) {
	r := unpack.From(answer)
	return time.Duration(r.Varint()), r.End()
}
