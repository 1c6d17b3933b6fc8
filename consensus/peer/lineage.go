package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file detects a data directory that was restored from a copy or cloned. Such a directory may
// have lost votes and acknowledged entries (R42 in docs/internals/quorum.md). In the handshake,
// each side presents its Lineage, the history of its process starts, and the other side compares it
// with its LastSeen record. These are plain values, which the owner of the Net stores.
//
// clone.go detects a clone whose original is still running, with a liveness probe.

// MaxHistory is the maximum number of earlier starts in a Lineage.
const MaxHistory = 64

// A Start is one start of a process on a data directory.
type Start struct {
	Boot     uint64 // counts the starts of the directory, from 1
	Nonce    uint64 // random; distinguishes copies of a directory with the same Boot
	Sequence uint64 // WAL sequence number at this start; grows with every batch, never decreases
}

// A Lineage is the start history of a directory: the current start and those before it (R42). It
// is sent before any message, and is fixed for the life of the process.
//
// Sequence is the value at startup, not the current one. A restored directory also writes (a vote
// is enough), and would soon reach the sequence number that its peers remember.
//
// Invariants, verified by Check: History is in start order and has no gaps up to the current
// start; sequence numbers do not decrease.
type Lineage struct {
	Start
	Stale   bool    `json:"OldCopy"` // the directory is known to be stale; peers reject it and do not record this start
	History []Start // the last MaxHistory starts before this one, oldest first
}

// Check returns an error for the first invariant that l violates.
func (l *Lineage) Check() error {
	if l.Boot == 0 {
		return errors.New("lineage of start 0: starts count from 1")
	}
	if len(l.History) > MaxHistory || uint64(len(l.History)) >= l.Boot {
		return fmt.Errorf("lineage of start %d lists %d earlier starts", l.Boot, len(l.History))
	}

	for i, s := range l.History {
		next := l.Start
		if i+1 < len(l.History) {
			next = l.History[i+1]
		}
		if next.Boot != s.Boot+1 || next.Sequence < s.Sequence {
			return fmt.Errorf("start %d at %d is followed by start %d at %d", s.Boot, s.Sequence, next.Boot, next.Sequence)
		}
	}
	return nil
}

// Next returns the lineage for the start after l, with at most MaxHistory earlier starts. It
// preserves Stale. The zero Lineage stands for a directory that was never started.
func (l *Lineage) Next(nonce, sequence uint64) Lineage {
	next := Lineage{Start: Start{Boot: l.Boot + 1, Nonce: nonce, Sequence: sequence}, Stale: l.Stale}
	if l.Boot == 0 {
		return next
	}
	kept := l.History[max(0, len(l.History)+1-MaxHistory):]
	next.History = append(append(make([]Start, 0, len(kept)+1), kept...), l.Start)
	return next
}

// LastSeen is a directory's record of a peer: the newest start seen, and the highest WAL sequence
// number known for it. The zero value means that the peer was never seen.
type LastSeen struct {
	Start
	Highest uint64 // WAL sequence number
}

// A StaleDirError reports a stale data directory: its lineage contradicts earlier observations, so
// it was restored from an old copy or cloned.
type StaleDirError struct {
	Seen    LastSeen
	Offered Start // the start that contradicts Seen
	Known   bool  // the directory declared itself stale; Offered need not contradict Seen
}

// Error describes the contradiction.
func (e *StaleDirError) Error() string {
	if e.Known {
		return "stale data directory: already marked as stale"
	}
	if e.Offered.Boot > e.Seen.Boot {
		return fmt.Sprintf("stale data directory: start %d had written up to %d, but the next start (%d) found only %d",
			e.Seen.Boot, e.Seen.Highest, e.Offered.Boot, e.Offered.Sequence)
	}
	if e.Offered.Boot < e.Seen.Boot {
		return fmt.Sprintf("stale data directory: start %d was already seen, but this is start %d", e.Seen.Boot, e.Offered.Boot)
	}
	return fmt.Sprintf("stale data directory: start %d was already seen from a different process", e.Seen.Boot)
}

// Verify checks the lineage of a directory against s. It returns the updated record, or a
// *StaleDirError (R42).
//
// Comparing (Boot, Sequence) as an ordered pair is not enough: a copy of start 5 starts as 6,
// which looks newer. It is detected because the start that follows the last one seen
//
//   - has a different predecessor (another nonce with the same Boot), or
//   - found a lower sequence number than the last start seen is known to have written.
//
// If that start is no longer in History, the oldest one in History is checked instead. Sequence
// numbers only grow, so one that is too low still proves staleness. A high one proves nothing,
// and is accepted.
func (s LastSeen) Verify(l Lineage) (LastSeen, error) {
	if l.Stale {
		return s, &StaleDirError{Seen: s, Offered: l.Start, Known: true}
	}
	if s.Boot == 0 {
		return LastSeen{Start: l.Start, Highest: l.Sequence}, nil
	}
	if l.Boot < s.Boot {
		return s, &StaleDirError{Seen: s, Offered: l.Start}
	}

	for _, x := range l.History {
		if err := s.contradicts(x); err != nil {
			return s, err
		}
		if x.Boot > s.Boot {
			break // later starts cannot have lower sequence numbers
		}
	}
	if err := s.contradicts(l.Start); err != nil {
		return s, err
	}
	return LastSeen{Start: l.Start, Highest: max(s.Highest, l.Sequence)}, nil
}

// contradicts returns a *StaleDirError if x is inconsistent with s.
func (s LastSeen) contradicts(x Start) error {
	if x.Boot == s.Boot && x.Nonce != s.Nonce || x.Boot > s.Boot && x.Sequence < s.Highest {
		return &StaleDirError{Seen: s, Offered: x}
	}
	return nil
}

// ObserveSequence records a WAL sequence number announced by start x, and reports whether s changed. It
// ignores all starts except the last one seen.
func (s *LastSeen) ObserveSequence(x Start, sequence uint64) bool {
	if s.Boot != x.Boot || s.Nonce != x.Nonce || sequence <= s.Highest {
		return false
	}
	s.Highest = sequence
	return true
}

// ---- encoding (docs/internals/format/wire.md) ----

// AppendLineage appends the encoding of l, which must pass Check, to dst. An arbitrator also uses
// it to store its own lineage.
func AppendLineage(dst []byte, l *Lineage) []byte {
	dst = binary.AppendUvarint(dst, l.Boot)
	dst = append(dst, byte(len(l.History))|bits(l.Stale)<<7)

	before := uint64(0)
	for i := range len(l.History) + 1 {
		x := l.Start
		if i < len(l.History) {
			x = l.History[i]
		}
		dst = binary.LittleEndian.AppendUint64(dst, x.Nonce)
		dst = binary.AppendUvarint(dst, x.Sequence-before)
		before = x.Sequence
	}
	return dst
}

// DecodeLineage decodes the output of AppendLineage. A lineage that it returns passes Check.
func DecodeLineage(b []byte) (Lineage, error) {
	d := unpack.From(b)
	var l Lineage
	l.Boot = d.Uvarint()
	head := d.Byte()
	earlier := uint64(head & 0x7f)
	l.Stale = head>>7 != 0
	if d.Err() == nil && (l.Boot == 0 || earlier > MaxHistory || earlier >= l.Boot) {
		return Lineage{}, fmt.Errorf("decode lineage: start %d with %d earlier ones", l.Boot, earlier)
	}

	if earlier > 0 && d.Err() == nil {
		l.History = make([]Start, 0, earlier)
	}
	at := uint64(0)
	for i := range earlier + 1 {
		nonce := d.Bytes(8)
		more := d.Uvarint()
		if more > math.MaxUint64-at {
			d.Fail(errors.New("sequence is too large"))
		}
		if d.Err() != nil {
			return Lineage{}, fmt.Errorf("decode lineage: %w", d.Err())
		}

		at += more
		x := Start{Boot: l.Boot - earlier + i, Nonce: binary.LittleEndian.Uint64(nonce), Sequence: at}
		if i == earlier {
			l.Start = x
		} else {
			l.History = append(l.History, x)
		}
	}

	if err := d.End(); err != nil {
		return Lineage{}, fmt.Errorf("decode lineage: %w", err)
	}
	return l, nil
}
