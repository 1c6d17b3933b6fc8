package peer

import (
	"errors"
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file is the last phase of the handshake, in which each side checks that the other's data
// directory is not stale, that is, restored from an old copy or cloned. A lineage is a directory's
// history of process starts (lineage.go). A verdict is the text of a rejection, or empty. The
// exchange runs on the goroutine of the handshake. Rules such as R42 are in
// docs/internals/quorum.md.

// lineageExchange is the last phase of a handshake. Each side sends its lineage, verifies the peer's,
// and sends its verdict (R42):
//
//	acceptor  its lineage
//	dialler   verdict on the acceptor, its lineage
//	acceptor  verdict on the dialler
//
// The exchange continues after a rejection, because both sides may be stale. Its frames are
// authenticated with the session's keys, so that an attacker without the cluster's secret cannot
// make one member reject another.
type lineageExchange struct {
	own    Lineage
	verify func(Remote, Lineage) error // nil accepts every peer
}

// Size limits in bytes for the lineage and the verdict that a peer sends.
const (
	// A lineage has a varint of up to 10 bytes for Boot and one byte for the length and Stale. Each
	// start, including the current one, adds an 8-byte nonce and a varint.
	maxLineage      = 10 + 1 + (MaxHistory+1)*(8+10)
	maxVerdictBytes = 512
)

// staleError reports that a handshake failed because at least one side has a stale data directory.
type staleError struct {
	remote         Remote // the peer
	rejectedByPeer bool   // the peer rejected this side
	peerVerdict    string // why the peer rejected this side; empty unless rejectedByPeer is set
	ownVerdict     error  // why this side rejected the peer, or nil
}

func (e *staleError) Error() string {
	switch {
	case e.ownVerdict == nil:
		return fmt.Sprintf("%s refuses this data directory: %s", e.remote.UUID.Short(), e.peerVerdict)
	case e.rejectedByPeer:
		return fmt.Sprintf("%v; and it refuses this data directory: %s", e.ownVerdict, e.peerVerdict)
	}
	return e.ownVerdict.Error()
}

func (e *staleError) Unwrap() error { return e.ownVerdict }

// Is matches ErrOutdated if that is the peer's verdict.
func (e *staleError) Is(target error) bool {
	return target == ErrOutdated && e.rejectedByPeer && CauseOf(e.peerVerdict) == Outdated
}

// kind returns a description of e that is stable across attempts.
func (e *staleError) kind() string {
	var clone *cloneError
	switch {
	case e.ownVerdict == nil:
		return "the peer refuses this data directory as stale"
	case errors.As(e.ownVerdict, &clone):
		return "a clone of the peer's data directory is running at this address"
	}
	return "the peer's data directory is stale"
}

// appendLineage appends a frame with the local lineage.
func (a lineageExchange) appendLineage(b []byte, seal *sealer) []byte {
	b, start := beginFrame(b, frameLineage)
	return seal.end(AppendLineage(b, &a.own), start)
}

// appendVerdict appends a frame with the text of ownVerdict. An empty frame accepts the peer.
func appendVerdict(b []byte, seal *sealer, ownVerdict error) []byte {
	b, start := beginFrame(b, frameVerdict)
	if ownVerdict != nil {
		text := ownVerdict.Error()
		b = append(b, text[:min(len(text), maxVerdictBytes)]...)
	}
	return seal.end(b, start)
}

// dial runs the dialler's side. unsent holds earlier handshake bytes, which are written first.
func (a lineageExchange) dial(rw io.ReadWriter, s *session, unsent []byte) error {
	ownVerdict, err := a.verifyNext(rw, s)
	if err != nil {
		return err
	}

	unsent = appendVerdict(unsent, s.seal, ownVerdict)
	if _, err := rw.Write(a.appendLineage(unsent, s.seal)); err != nil {
		return err
	}

	peerVerdict, err := readVerdict(rw, s)
	if err != nil {
		return errors.Join(verdictError(s, ownVerdict, ""), err)
	}
	return verdictError(s, ownVerdict, peerVerdict)
}

// accept runs the acceptor's side, after the acceptor has sent its lineage.
func (a lineageExchange) accept(rw io.ReadWriter, s *session) error {
	peerVerdict, err := readVerdict(rw, s)
	if err != nil {
		return err
	}

	ownVerdict, err := a.verifyNext(rw, s)
	if err != nil {
		return errors.Join(verdictError(s, nil, peerVerdict), err)
	}

	if _, err := rw.Write(appendVerdict(nil, s.seal, ownVerdict)); err != nil {
		return errors.Join(verdictError(s, ownVerdict, peerVerdict), err)
	}
	return verdictError(s, ownVerdict, peerVerdict)
}

// verifyNext reads the peer's lineage and verifies it. A nil ownVerdict accepts the peer.
// err is set if the lineage could not be read.
func (a lineageExchange) verifyNext(r io.Reader, s *session) (ownVerdict, err error) {
	kind, payload, err := s.open.readFrame(r, maxLineage)
	if err != nil {
		return nil, err
	}
	if kind != frameLineage {
		return nil, fmt.Errorf("got frame type %d, want a lineage", kind)
	}

	l, err := DecodeLineage(payload)
	if err != nil {
		return nil, err
	}

	s.remote.Start = l.Start
	if a.verify == nil {
		return nil, nil
	}
	return a.verify(s.remote, l), nil
}

func readVerdict(r io.Reader, s *session) (string, error) {
	kind, payload, err := s.open.readFrame(r, maxVerdictBytes)
	if err != nil {
		return "", err
	}
	if kind != frameVerdict {
		return "", fmt.Errorf("got frame type %d, want a verdict", kind)
	}
	return printable.Replace(string(payload), ' '), nil
}

// verdictError combines this side's verdict on the peer with the verdict that the peer
// sent. It returns nil if both sides were accepted.
func verdictError(s *session, ownVerdict error, peerVerdict string) error {
	if ownVerdict == nil && peerVerdict == "" {
		return nil
	}
	return &staleError{remote: s.remote, rejectedByPeer: peerVerdict != "", peerVerdict: peerVerdict, ownVerdict: ownVerdict}
}

// notifyIfStale calls OnRejectedAsStale if err shows that the peer rejected this directory as stale. It
// ignores a peer that has not proved the secret, as is the case when an arbitrator does not know the
// cluster yet (Remote.Introduced).
func (n *Net) notifyIfStale(err error) {
	stale, ok := errors.AsType[*staleError](err)
	if ok && stale.rejectedByPeer && !stale.remote.Introduced && n.cfg.OnRejectedAsStale != nil {
		n.cfg.OnRejectedAsStale(stale.remote, CauseOf(stale.peerVerdict), stale.peerVerdict)
	}
}
