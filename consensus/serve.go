package consensus

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

const (
	// readIdle is how long an opened snapshot waits for its reader, with the log
	// behind it: longer than a reader waits after a failure.
	readIdle = time.Minute
	// sweepEvery is how often somebody looks for those that nobody reads, or that hold room.
	sweepEvery = time.Second
	// answerBytes ends the answer to one copy.read. One is under way at a time, so
	// a reader that is far away gets no more than this in each round trip.
	answerBytes = 256 << 10
)

// reading is a snapshot that another host reads here. It stays open when all was
// read: what the reader made of it may be lost until its log has named the copy.
// It ends when that host is back in the log, reads another one, or has got no
// further for readIdle: a reader that has no room for it, or finds each copy damaged, would
// have the log kept until the disk here is full.
type reading struct {
	openedCopy
	replica  *replica
	by       id.UUID
	progress *progress
	holder   RoomHolder // snap, if it is one

	// turn holds a token while nobody uses snap.
	turn chan struct{}

	// ---- owned by whoever has the turn ----
	snap  Snapshot // nil once closed
	after []byte   // the furthest position that was read
	again bool     // it is read anew from the start: another one would do as well

	mu struct {
		sync.Mutex
		used   time.Time               // when it was last of use
		cancel context.CancelCauseFunc // of whoever has the turn
		ended  error                   // why nobody reads on; nil: somebody may
	}
}

// use calls f with the snapshot, one call after another. It ends f when the
// reading ends.
func (s *reading) use(ctx context.Context, f func(context.Context, Snapshot) error) error {
	select {
	case <-s.turn:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { s.turn <- struct{}{} }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mu.Lock()
	ended := s.mu.ended
	s.mu.cancel = cancel
	s.mu.Unlock()
	if ended != nil {
		return ended
	}
	return f(ctx, s.snap)
}

// helped notes that the reader has got further. Whoever calls it has the turn.
func (s *reading) helped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.again {
		s.mu.used = time.Now()
	}
}

// end lets nobody read on, and says why. It does not wait for who does.
func (s *reading) end(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended = cmp.Or(s.mu.ended, why)
	if s.mu.cancel != nil {
		s.mu.cancel(why)
	}
}

// failed ends a reading whose snapshot can't be read, unless that is for want of descriptors. It
// would hold on to a bad file that the replica repairs meanwhile: the next one does better.
func (s *reading) failed(err error) error {
	if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
		s.end(err)
	}
	return err
}

// close ends the reading and closes the snapshot.
func (s *reading) close() error {
	s.end(core.ErrNoCopy)
	<-s.turn
	defer func() { s.turn <- struct{}{} }()
	if s.snap == nil {
		return nil
	}
	s.progress.end()
	err := s.snap.Close()
	s.snap = nil
	return err
}

// state reports whether the reading has ended, and for how long it has helped
// nobody.
func (s *reading) state() (ended bool, idle time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ended != nil, time.Since(s.mu.used)
}

// Methods are the calls that other hosts make to copy state from this one, for
// whoever owns the network.
func (h *Host) Methods() map[string]peer.Handler {
	return map[string]peer.Handler{
		callOpenCopy: h.serveOpen, callReadCopy: h.serveRead, callDigestCopy: h.serveDigest, callReadLog: h.lend,
	}
}

// serveOpen opens a snapshot for from, or finds the one that it has begun to
// read.
func (h *Host) serveOpen(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
	o, err := decodeOpenCopy(req)
	if err != nil {
		return nil, fmt.Errorf("open a copy: %w", err)
	}
	r := h.replica(o.group)
	if r == nil {
		return nil, core.ErrNoGroup
	}
	if s := r.reading(from); s != nil && s.image.Index > o.above {
		if ended, _ := s.state(); !ended {
			return s.encode(), nil
		}
	}
	ticket, out := h.replies.begin(r)
	if !h.inbox.put(core.AskCopy{Group: o.group, For: from, Above: o.above, Ticket: ticket}) {
		h.replies.take(ticket)
		return nil, core.ErrStopped
	}
	select {
	case a := <-out:
		if a.err != nil {
			return nil, a.err
		}
		return a.result.(*reading).encode(), nil
	case <-ctx.Done(): // it finds the snapshot when it asks again
		h.replies.take(ticket)
		return nil, context.Cause(ctx)
	}
}

// capture opens the state of a group, in the worker's turn.
func (w *worker) capture(c core.Capture) {
	s, err := w.open(c)
	if err != nil {
		w.host.inbox.put(core.Release{Group: c.Group, For: c.For, Index: c.Image.Index})
		w.host.replies.refused(core.Refused{Ticket: c.Ticket, Err: err})
		return
	}
	if call, ok := w.host.replies.take(c.Ticket); ok {
		call.out <- outcome{result: s}
	}
}

func (w *worker) open(c core.Capture) (*reading, error) {
	r := w.host.replica(c.Group)
	if r == nil {
		return nil, core.ErrNoGroup
	}
	r.busy.RLock()
	defer r.busy.RUnlock()
	var snap Snapshot
	err := r.guarded(func(sm Snapshotter) (err error) {
		snap, err = sm.Snapshot()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open a snapshot of group %d: %w", c.Group, err)
	}
	s := &reading{replica: r, by: c.For, snap: snap, turn: make(chan struct{}, 1)}
	s.image, s.bytes = c.Image, snap.Bytes()
	s.holder, _ = snap.(RoomHolder)
	rand.Read(s.snapshot[:]) // never fails (crypto/rand, Go 1.24)
	s.mu.used = time.Now()
	s.progress = w.host.copies.begin(c.Group, c.For, s.bytes)
	s.turn <- struct{}{}
	old, ok := r.addReading(s)
	if !ok {
		return nil, errors.Join(core.ErrStopped, s.close())
	}
	if old != nil {
		if err := old.close(); err != nil {
			w.host.log.Error("snapshot did not close cleanly", "group", c.Group, "err", err)
		}
	}
	w.host.log.Info("copy is read by another host", "group", c.Group, "peer", c.For.Short(), "index", c.Image.Index, "bytes", s.bytes)
	return s, nil
}

// readingOf finds what a request is about.
func (h *Host) readingOf(from id.UUID, req []byte) (*reading, atCopy, error) {
	a, err := decodeAtCopy(req)
	if err != nil {
		return nil, a, fmt.Errorf("read a copy: %w", err)
	}
	r := h.replica(a.group)
	if r == nil {
		return nil, a, core.ErrNoGroup
	}
	s := r.reading(from)
	if s == nil || s.snapshot != a.snapshot {
		return nil, a, core.ErrNoCopy
	}
	return s, a, nil
}

// serveRead reads the piece that is due next, and those that were due meanwhile:
// the less at once, the less of a processor or a wire is taken from a write that
// comes just then.
func (h *Host) serveRead(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
	s, a, err := h.readingOf(from, req)
	if err != nil {
		return nil, err
	}
	var p pieces
	status, _ := h.Status(a.group)
	err = s.use(ctx, func(ctx context.Context, snap Snapshot) error {
		s.again = s.again || len(a.after) == 0 && s.after != nil
		wait := time.Duration(0)
		for n := 0; n < answerBytes && wait <= 0; {
			further := bytes.Equal(a.after, s.after) // or it asks for what it has lost
			if further {
				s.helped()
			}
			data, next, err := snap.Read(a.after)
			if errors.Is(err, io.EOF) {
				p.end = true
				break
			}
			if err != nil {
				return s.failed(fmt.Errorf("read a snapshot of group %d: %w", a.group, err))
			}
			if further {
				s.after = next
			}
			p.list = append(p.list, piece{data: data, next: next})
			n, a.after = n+len(data), next
			s.progress.add(len(data))
			wait = h.pace.take(len(data), gaitOf(status))
		}
		return loop.Pause(ctx, wait)
	})
	if err != nil {
		return nil, refusal(err)
	}
	return p.encode(), nil
}

func (h *Host) serveDigest(ctx context.Context, from id.UUID, req []byte) (digest []byte, err error) {
	s, _, err := h.readingOf(from, req)
	if err != nil {
		return nil, err
	}
	err = s.use(ctx, func(ctx context.Context, snap Snapshot) error {
		digest, err = snap.Digest(ctx)
		s.helped()
		return err
	})
	return digest, refusal(err)
}

// dismiss ends what a host reads. The sweeper closes it.
func (h *Host) dismiss(e core.Dismiss) {
	r := h.replica(e.Group)
	if r == nil {
		return
	}
	s := r.reading(e.For)
	if s == nil || s.image.Index != e.Index {
		return
	}
	log := h.log.With("group", e.Group, "peer", e.For.Short(), "index", e.Index)
	if e.Err != nil {
		log.Warn("copy can't be read on by another host", "err", e.Err)
		s.end(e.Err)
		return
	}
	log.Info("copy was read by another host")
	s.end(core.ErrNoCopy)
}

// sweep closes what nobody reads any more, until ctx ends.
func (h *Host) sweep(ctx context.Context) {
	for range loop.Every(ctx, sweepEvery) {
		for _, r := range h.all() {
			for _, s := range r.readings() {
				h.sweepOne(s)
			}
		}
	}
}

func (h *Host) sweepOne(s *reading) {
	ended, idle := s.state()
	if !ended && h.tight.Load() && s.holder != nil && s.holder.HoldsRoom() {
		h.log.Warn("copy given up, the disk needs the room of rows that are gone", "group", s.replica.group, "peer", s.by.Short(), "index", s.image.Index)
		ended = true
	}
	inUse := len(s.turn) == 0
	if !ended && (inUse || idle < readIdle) {
		return
	}
	if err := s.close(); err != nil {
		h.log.Error("snapshot did not close cleanly", "group", s.replica.group, "err", err)
	}
	if !ended {
		h.log.Warn("copy given up, its reader gets no further", "group", s.replica.group, "peer", s.by.Short(), "index", s.image.Index)
	}
	if s.replica.removeReading(s) {
		h.inbox.put(core.Release{Group: s.replica.group, For: s.by, Index: s.image.Index})
	}
}

// addReading notes who reads a snapshot here, and returns what it has read
// before. It does nothing once the replica has ended.
func (r *replica) addReading(s *reading) (before *reading, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.ended {
		return nil, false
	}
	before = r.mu.copies[s.by]
	r.mu.copies[s.by] = s
	return before, true
}

// removeReading forgets s, if it was not replaced.
func (r *replica) removeReading(s *reading) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.copies[s.by] != s {
		return false
	}
	delete(r.mu.copies, s.by)
	return true
}

// reading returns what directory u reads here, or nil.
func (r *replica) reading(u id.UUID) *reading {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.copies[u]
}

func (r *replica) readings() []*reading {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.mu.copies))
}

// The calls between two hosts of which one copies a group's state from the
// other, see docs/format/wire.md. Whoever wants the copy asks for piece after
// piece, so it is never sent more than it has asked for.
const (
	callOpenCopy   = "copy.open"
	callReadCopy   = "copy.read"
	callDigestCopy = "copy.digest"
)

// codeCompacted is the number of the refusal that says ErrCompacted.
const codeCompacted = 1

// refusal is an error as the other host is told it; refused is how that reads it.
func refusal(err error) error {
	if errors.Is(err, core.ErrCompacted) {
		return &peer.CallError{Code: codeCompacted, Text: core.ErrCompacted.Error()}
	}
	return err
}

func refused(err error) error {
	if said, ok := errors.AsType[*peer.CallError](err); ok && said.Code == codeCompacted {
		return core.ErrCompacted
	}
	return err
}

// openCopy asks for a snapshot that goes beyond an entry.
type openCopy struct {
	group id.Group
	above id.Index
}

// openedCopy answers it.
type openedCopy struct {
	snapshot SnapshotID
	image    Image
	bytes    uint64 // about
}

// atCopy names an opened snapshot and, to read on, the position reached.
type atCopy struct {
	group    id.Group
	snapshot SnapshotID
	after    []byte // nil: the beginning
}

// pieces is what follows a position.
type pieces struct {
	list []piece
	end  bool // nothing follows the last one
}

type piece struct{ data, next []byte }

func (o openCopy) encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(o.group)), uint64(o.above))
}

func decodeOpenCopy(b []byte) (openCopy, error) {
	d := unpack.From(b)
	o := openCopy{group: id.Group(d.Uvarint()), above: id.Index(d.Uvarint())}
	return o, d.End()
}

func (o openedCopy) encode() []byte {
	b := append([]byte(nil), o.snapshot[:]...)
	b = appendUvarints(b, uint64(o.image.Index), uint64(o.image.Term), o.bytes)
	return append(b, o.image.Record...)
}

func decodeOpenedCopy(b []byte) (openedCopy, error) {
	d := unpack.From(b)
	var o openedCopy
	d.Fill(o.snapshot[:])
	o.image.Index, o.image.Term, o.bytes = id.Index(d.Uvarint()), id.Term(d.Uvarint()), d.Uvarint()
	o.image.Record = d.Rest()
	if d.Err() == nil {
		d.Fail(o.image.Check())
	}
	return o, d.Err()
}

func (a atCopy) encode() []byte {
	b := append(binary.AppendUvarint(nil, uint64(a.group)), a.snapshot[:]...)
	return append(b, a.after...)
}

func decodeAtCopy(b []byte) (atCopy, error) {
	d := unpack.From(b)
	a := atCopy{group: id.Group(d.Uvarint())}
	d.Fill(a.snapshot[:])
	a.after = d.Bytes(uint64(len(d.Rest())))
	return a, d.Err()
}

func (p pieces) encode() []byte {
	size := 1
	for _, x := range p.list {
		size += len(x.data) + len(x.next) + 2*binary.MaxVarintLen32
	}
	b := make([]byte, 1, size)
	if p.end {
		b[0] = 1
	}
	for _, x := range p.list {
		for _, part := range [][]byte{x.data, x.next} {
			b = append(binary.AppendUvarint(b, uint64(len(part))), part...)
		}
	}
	return b
}

// decodePieces checks them: every position that comes out of it can be asked for.
func decodePieces(b []byte) (pieces, error) {
	d := unpack.From(b)
	p := pieces{end: d.Flags(1) != 0}
	for len(d.Rest()) > 0 {
		x := piece{data: d.Bytes(d.Uvarint()), next: d.Bytes(d.Uvarint())}
		if len(x.next) == 0 {
			d.Fail(errors.New("piece of a copy without the position after it"))
		}
		p.list = append(p.list, x)
	}
	if !p.end && len(p.list) == 0 {
		d.Fail(errors.New("neither a piece of the copy nor its end"))
	}
	return p, d.Err()
}
