package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// MaxHistory is how many earlier starts a Lineage tells of.
const MaxHistory = 64

// Start is one start of a process over a data directory.
type Start struct {
	Boot     uint64 // counts the starts of the directory, from 1
	Nonce    uint64 // drawn at this start: two directories that call it by the same number differ here
	Sequence uint64 // of the directory's log as this start found it; grows with every batch, never goes back
}

// Lineage tells which starts of a directory followed each other: this one and the
// ones before it (R42). A directory says it before anything else. It is fixed for the life of the process.
//
// Sequence is the one at start, not the current one: a copy that is put back
// writes too (a vote is enough), and would soon have caught up with what others
// remember.
//
// Invariants, checked by Check: History is in the order of the starts, without
// a gap up to the current one; sequences do not go back.
type Lineage struct {
	Start
	OldCopy bool    // this directory is known to be one: nobody lets it in, nor remembers this start
	History []Start // the last MaxHistory starts before this one, oldest first
}

// Check reports the first broken invariant of l.
func (l *Lineage) Check() error {
	if l.Boot == 0 {
		return errors.New("lineage of start 0: starts count from 1")
	}
	if len(l.History) > MaxHistory || uint64(len(l.History)) >= l.Boot {
		return fmt.Errorf("lineage of start %d tells of %d earlier ones", l.Boot, len(l.History))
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

// Next returns the lineage of the start that follows l, with at most MaxHistory
// starts before it. What was known to be an old copy stays one. The zero Lineage is
// that of a directory which was never started.
func (l *Lineage) Next(nonce, sequence uint64) Lineage {
	next := Lineage{Start: Start{Boot: l.Boot + 1, Nonce: nonce, Sequence: sequence}, OldCopy: l.OldCopy}
	if l.Boot == 0 {
		return next
	}
	kept := l.History[max(0, len(l.History)+1-MaxHistory):]
	next.History = append(append(make([]Start, 0, len(kept)+1), kept...), l.Start)
	return next
}

// LastSeen is what one directory remembers of another: the newest start that it
// has met, and how far that one's log was known to have come. The zero LastSeen
// remembers nothing.
type LastSeen struct {
	Start
	Highest uint64 // sequence
}

// OldCopyError says that a directory does not continue what was seen of it: it
// is an old copy that was put back, or a clone.
type OldCopyError struct {
	Seen    LastSeen
	Offered Start // the one that contradicts Seen
	Known   bool  // the directory says itself that it is one; nothing here need contradict
}

func (e *OldCopyError) Error() string {
	if e.Known {
		return "old copy of the directory: it was found to be one before"
	}
	if e.Offered.Boot > e.Seen.Boot {
		return fmt.Sprintf("old copy of the directory: start %d had written up to %d, the start after it (%d) found only %d",
			e.Seen.Boot, e.Seen.Highest, e.Offered.Boot, e.Offered.Sequence)
	}
	if e.Offered.Boot < e.Seen.Boot {
		return fmt.Sprintf("old copy of the directory: start %d was seen already, this is start %d", e.Seen.Boot, e.Offered.Boot)
	}
	return fmt.Sprintf("old copy of the directory: start %d was seen from another start", e.Seen.Boot)
}

// Verify compares the lineage of a directory with what was seen of it. It returns
// what to remember from now on, or an *OldCopyError (R42).
//
// The parts are compared one by one, not as a pair in order: a copy of start 5
// starts as 6, which looks newer. What betrays it is that the start after the
// newest one that was seen
//
//   - is not preceded by that very start (another nonce under its number), or
//   - found less in its log than that start was known to have written.
//
// When more starts lie between than History holds, the oldest of it stands for
// the missing ones, as sequences only grow: too small a sequence still is proof,
// a large one no longer proves that all is well, and passes.
func (s LastSeen) Verify(l Lineage) (LastSeen, error) {
	if l.OldCopy {
		return s, &OldCopyError{Seen: s, Offered: l.Start, Known: true}
	}
	if s.Boot == 0 {
		return LastSeen{Start: l.Start, Highest: l.Sequence}, nil
	}
	if l.Boot < s.Boot {
		return s, &OldCopyError{Seen: s, Offered: l.Start}
	}
	for _, x := range l.History {
		if err := s.contradicts(x); err != nil {
			return s, err
		}
		if x.Boot > s.Boot {
			break // sequences only grow from here
		}
	}
	if err := s.contradicts(l.Start); err != nil {
		return s, err
	}
	return LastSeen{Start: l.Start, Highest: max(s.Highest, l.Sequence)}, nil
}

// contradicts compares one start with what was seen.
func (s LastSeen) contradicts(x Start) error {
	if x.Boot == s.Boot && x.Nonce != s.Nonce || x.Boot > s.Boot && x.Sequence < s.Highest {
		return &OldCopyError{Seen: s, Offered: x}
	}
	return nil
}

// Heard notes how far the log of a start has come. It reports whether that is
// news; of a start other than the one seen last it never is.
func (s *LastSeen) Heard(x Start, sequence uint64) bool {
	if s.Boot != x.Boot || s.Nonce != x.Nonce || sequence <= s.Highest {
		return false
	}
	s.Highest = sequence
	return true
}

// ---- bytes (docs/format/wire.md) ----

// AppendLineage appends l, which must pass Check, to dst. It is also how an
// arbitrator keeps its own starts.
func AppendLineage(dst []byte, l *Lineage) []byte {
	dst = binary.AppendUvarint(dst, l.Boot)
	dst = append(dst, byte(len(l.History))|bits(l.OldCopy)<<7)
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

// DecodeLineage reads what AppendLineage wrote. What it returns passes Check.
func DecodeLineage(b []byte) (Lineage, error) {
	d := unpack.From(b)
	var l Lineage
	l.Boot = d.Uvarint()
	head := d.Byte()
	earlier := uint64(head & 0x7f)
	l.OldCopy = head>>7 != 0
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

// Somebody has copied a data directory and started the copy on another machine. To
// others that looks like a restart: a newer start of the same directory. What tells the
// two apart is the process that was there before: if it still answers, it has not been
// restarted. Then whoever comes second stays outside, before its lineage is verified: the first
// one must not be taken for an old copy of it.

// aliveWithin is how long a process has to answer. One that is frozen, or cut off, is
// not there.
const aliveWithin = time.Second

// cloneError refuses the second process with one directory.
type cloneError struct{ first string }

func (e *cloneError) Error() string { return RunsElsewhere + e.first }

// verifyLineage is what an admission asks about a directory.
func (n *Net) verifyLineage(r Remote, l Lineage) error {
	if n.cfg.Verify == nil {
		return nil
	}
	if err := n.beside(r); err != nil {
		return err
	}
	return n.cfg.Verify(r.Cluster, r.UUID, l)
}

// beside refuses a start of a directory of which an earlier one still answers here.
func (n *Net) beside(r Remote) error {
	n.mu.Lock()
	first := n.connLocked(linkKey{r.Cluster, r.UUID}, Beats)
	n.mu.Unlock()
	if first == nil || first.remote.Start == r.Start || !first.alive(aliveWithin) {
		return nil
	}
	at := first.remote.Addr
	if host, _, err := net.SplitHostPort(first.RemoteAddr().String()); err == nil {
		at += " (" + host + ")"
	}
	return &cloneError{at}
}

// alive reports whether the process at the other end answers what it is asked now.
func (c *conn) alive(within time.Duration) bool {
	answer := make(chan struct{})
	c.mu.Lock()
	c.mu.asked++
	number := c.mu.asked
	if c.mu.questions == nil {
		c.mu.questions = map[uint64]chan struct{}{}
	}
	c.mu.questions[number] = answer // as many as there are handshakes
	c.mu.Unlock()
	c.queueControl(control{kind: frameAlive, id: number})
	select {
	case <-answer:
		return true
	case <-c.closing:
	case <-time.After(within):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.questions, number)
	return false
}

// aliveFrame takes the question whether this process lives, or the answer to one.
func (c *conn) aliveFrame(kind frameType, payload []byte) error {
	number, n := binary.Uvarint(payload)
	switch {
	case n != len(payload) || n == 0:
		return errNotPeer
	case kind == frameAlive && c.unread() > maxUnread:
		return errUnread
	case kind == frameAlive:
		c.queueControl(control{kind: frameLives, id: number})
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if answer := c.mu.questions[number]; answer != nil {
		close(answer)
		delete(c.mu.questions, number)
	}
	return nil
}
