package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file multiplexes remote calls over one connection. Each call has a number, and its request
// and response are sent in chunks, so that a large body does not delay other calls. The
// connection's reader reassembles the bodies and passes each request to a handler goroutine.
// Callers and handlers queue bodies for the writer under conn.mu. The limits below bound the memory
// that a peer can make this side hold.

// Limits for the calls on one connection.
const (
	maxRunning      = 512       // concurrent incoming calls; more are refused
	maxPending      = 4096      // outgoing calls awaiting a response; more are refused
	maxPartialBytes = 256 << 20 // bytes of partly received bodies; more close the connection
	maxUnread       = 4096      // bodies and control frames queued for the peer, which awaits at most maxPending responses
	maxMethod       = 64        // bytes in a method name
)

// The corresponding limits for a peer that is no Member.
const (
	maxUnauthRunning  = 1
	maxUnauthBody     = 16 << 10
	maxUnauthUnread   = 16
	maxUnauthError    = 1 << 10   // bytes of error text
	maxArbitratorBody = 256 << 10 // bytes in a response; the longest is a Sighting of all groups
)

// maxChunkHeader exceeds the bytes that precede the data in a frame of a call.
const maxChunkHeader = 1 << 10

// failure is the reason why a call failed. The values are part of the wire format.
type failure uint8

const (
	failNone     failure = 0
	failHandler  failure = 1 // a CallError follows
	failBusy     failure = 2
	failNoMethod failure = 3
	failTooLarge failure = 4
)

// Flags of a body chunk.
const (
	chunkFirst = 1
	chunkLast  = 2
)

// outgoing is a request or response body that is being sent. Once queued, it is owned by the
// writer.
type outgoing struct {
	kind   frameType // frameRequest or frameReply
	id     uint64    // the call number
	method string    // requests
	fail   failure   // replies
	code   uint16    // replies with failHandler
	body   []byte
	sent   int  // bytes of body that are already in frames
	begun  bool // the first chunk is in a frame; an empty body also needs one

	cancelled bool // a frameCancel must follow the last chunk; guarded by conn.mu
}

func (o *outgoing) hasMoreChunks() bool { return !o.begun || o.sent < len(o.body) }

// partialBody is a partly received body. It is owned by the reader.
type partialBody struct {
	method string
	fail   failure
	code   uint16
	size   int // total size that the first chunk announced
	body   []byte
}

// outcome is the result of a call.
type outcome struct {
	body []byte
	err  error
}

// calls is the state of the calls on one connection.
type calls struct {
	// ---- owned by the reader ----
	requests     map[uint64]*partialBody // by the peer's call number
	replies      map[uint64]*partialBody // by this side's call number
	partialBytes int                     // total announced size of requests and replies

	handlers sync.WaitGroup // handler goroutines, busy or idle
	next     chan request   // passes requests to idle handler goroutines
	done     chan struct{}  // closed by end

	mu struct {
		sync.Mutex
		last    uint64                             // number of the last outgoing call
		pending map[uint64]chan outcome            // outgoing calls; each receives at most one outcome
		cancels map[uint64]context.CancelCauseFunc // of running handlers
		ended   bool
	}
}

// request is an incoming call.
type request struct {
	number uint64
	method method
	body   []byte
	ctx    context.Context // cancelled when the remote caller cancels
	cancel context.CancelCauseFunc
}

func (s *calls) init() {
	s.next, s.done = make(chan request), make(chan struct{})
	s.requests, s.replies = make(map[uint64]*partialBody), make(map[uint64]*partialBody)
	s.mu.pending = make(map[uint64]chan outcome)
	s.mu.cancels = make(map[uint64]context.CancelCauseFunc)
}

// end fails the outgoing calls, cancels the incoming ones and waits for their handlers.
func (s *calls) end() {
	s.mu.Lock()
	pending := s.mu.pending
	s.mu.pending, s.mu.ended = nil, true
	for _, cancel := range s.mu.cancels {
		cancel(ErrBroken)
	}
	s.mu.Unlock()

	if s.done != nil { // set only on a connection for calls
		close(s.done)
	}
	for _, answer := range pending {
		answer <- outcome{err: ErrBroken}
	}
	s.handlers.Wait()
}

// do runs one call over the connection.
func (c *conn) do(ctx context.Context, method string, req []byte) ([]byte, error) {
	if len(req) > MaxBody {
		return nil, fmt.Errorf("call %s with %d bytes: %w", method, len(req), ErrTooLarge)
	}
	if len(method) == 0 || len(method) > maxMethod {
		return nil, fmt.Errorf("call %q: %w", method, ErrNoMethod)
	}
	if err := context.Cause(ctx); err != nil {
		return nil, fmt.Errorf("call %s: %w", method, err)
	}

	answer := make(chan outcome, 1)
	s := &c.calls
	s.mu.Lock()
	if s.mu.ended || len(s.mu.pending) >= maxPending {
		err := ErrUnreachable
		if !s.mu.ended {
			err = ErrBusy
		}
		s.mu.Unlock()
		return nil, fmt.Errorf("call %s: %w", method, err)
	}
	s.mu.last++
	number := s.mu.last
	s.mu.pending[number] = answer
	s.mu.Unlock()

	queued := &outgoing{kind: frameRequest, id: number, method: method, body: req}
	c.queueBody(queued)

	select {
	case o := <-answer:
		if o.err != nil {
			return nil, fmt.Errorf("call %s: %w", method, o.err)
		}
		return o.body, nil
	case <-ctx.Done():
		s.mu.Lock()
		delete(s.mu.pending, number)
		s.mu.Unlock()
		c.queueCancel(queued)
		return nil, fmt.Errorf("call %s: %w", method, context.Cause(ctx))
	}
}

func (c *conn) queueBody(o *outgoing) {
	c.mu.Lock()
	c.mu.bodies = append(c.mu.bodies, o)
	c.startWriterLocked()
	c.mu.Unlock()
}

// queueCancel cancels a request after its last chunk. The peer would ignore an earlier frameCancel.
func (c *conn) queueCancel(o *outgoing) {
	c.mu.Lock()
	o.cancelled = true
	sent := !slices.Contains(c.mu.bodies, o)
	c.mu.Unlock()
	if sent {
		c.queueControl(control{kind: frameCancel, id: o.id})
	}
}

func (c *conn) queueControl(s control) {
	c.mu.Lock()
	c.mu.controls = append(c.mu.controls, s)
	c.startWriterLocked()
	c.mu.Unlock()
}

// appendChunk appends a frame with the next chunk of o.
func (c *conn) appendChunk(buf []byte, o *outgoing) []byte {
	buf, start := beginFrame(buf, o.kind)
	buf = binary.AppendUvarint(buf, o.id)

	chunk := o.body[o.sent:min(len(o.body), o.sent+chunkBytes)]
	flags := byte(0)
	if !o.begun {
		flags |= chunkFirst
	}
	if o.sent+len(chunk) == len(o.body) {
		flags |= chunkLast
	}
	buf = append(buf, flags)

	if !o.begun {
		if o.kind == frameRequest {
			buf = append(buf, byte(len(o.method)))
			buf = append(buf, o.method...)
		} else {
			buf = append(buf, byte(o.fail))
			if o.fail == failHandler {
				buf = binary.LittleEndian.AppendUint16(buf, o.code)
			}
		}
		buf = binary.AppendUvarint(buf, uint64(len(o.body)))
	}

	buf = append(buf, chunk...)
	o.begun, o.sent = true, o.sent+len(chunk)
	return c.seal.end(buf, start)
}

// unread returns the number of queued control frames and bodies that have not been written yet.
func (c *conn) unread() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.controls) + len(c.mu.bodies)
}

// handleCallFrame handles a frame of a call.
func (c *conn) handleCallFrame(kind frameType, payload []byte) error {
	if kind == frameRequest && c.unread() > c.bounds().unread {
		return errUnread
	}

	d := unpack.From(payload)
	number := d.Uvarint()
	if kind == frameCancel {
		if d.Err() == nil {
			c.cancel(number)
		}
		return d.Err()
	}

	bodies := c.calls.requests
	if kind == frameReply {
		bodies = c.calls.replies
	}
	in, last, err := c.addChunk(&d, kind, bodies, number)
	if err != nil || !last {
		return err
	}

	delete(bodies, number)
	c.calls.partialBytes -= in.size
	if kind == frameReply {
		c.deliverReply(number, in)
	} else {
		c.start(number, in)
	}
	return nil
}

// addChunk adds a received chunk to its body, and reports whether it was the last one.
//
// The first chunk carries the method or the failure, and the total size. That size is checked
// against the limits before the body is allocated. An error closes the connection.
func (c *conn) addChunk(
	d *unpack.Reader, kind frameType, bodies map[uint64]*partialBody, number uint64,
) (in *partialBody, last bool, err error) {
	flags := d.Flags(2)
	in = bodies[number]
	if (flags&chunkFirst != 0) != (in == nil) {
		return nil, false, fmt.Errorf("chunk of call %d is out of order", number)
	}

	if in == nil {
		in = new(partialBody)
		if kind == frameRequest {
			in.method = string(d.Bytes(min(uint64(d.Byte()), maxMethod)))
		} else {
			in.fail = failure(d.Byte())
			if in.fail == failHandler {
				in.code = uint16(d.Byte()) | uint16(d.Byte())<<8
			}
		}

		size := d.Uvarint()
		bounds := c.bounds()
		if size > uint64(bounds.body) {
			return nil, false, fmt.Errorf("body of %d bytes: at most %d", size, bounds.body)
		}
		in.size = int(size)
		c.calls.partialBytes += in.size
		if c.calls.partialBytes > bounds.partialBytes || len(bodies) >= bounds.partialBodies {
			return nil, false, fmt.Errorf("%d bytes in %d partly received bodies exceed the limit", c.calls.partialBytes, len(bodies))
		}
		bodies[number] = in
	}

	if d.Err() != nil {
		return nil, false, d.Err()
	}

	last = flags&chunkLast != 0
	if n := len(in.body) + len(d.Rest()); n > in.size || last != (n == in.size) {
		return nil, false, fmt.Errorf("body of call %d has %d bytes of %d", number, n, in.size)
	}

	if last && in.body == nil {
		in.body = d.Rest() // a single chunk needs no copy
	} else {
		if in.body == nil {
			in.body = make([]byte, 0, in.size) // within bounds.partialBytes
		}
		in.body = append(in.body, d.Rest()...)
	}
	return in, last, nil
}

// bounds limits the memory that the peer can make this side hold.
type bounds struct {
	frame         int // bytes in one frame
	body          int // bytes in one body
	partialBytes  int // bytes in all partly received bodies
	partialBodies int // number of partly received bodies
	unread        int // number of queued bodies and control frames
	running       int // concurrent incoming calls
}

// bounds returns the limits of a connection for calls.
func (c *conn) bounds() bounds {
	if c.remote.Role == Member {
		return bounds{
			frame: maxFrame, body: MaxBody, partialBytes: maxPartialBytes, partialBodies: maxPending,
			unread: maxUnread, running: maxRunning,
		}
	}

	// Any other peer may send one body at a time.
	body := maxUnauthBody
	switch {
	case c.accepted():
	case c.remote.Role == Arbitrator:
		body = maxArbitratorBody
	default:
		body = MaxBody // a joining host receives the metadata
	}
	frame := min(body, chunkBytes) + maxChunkHeader
	return bounds{frame: frame, body: body, partialBytes: body, partialBodies: 1, unread: maxUnauthUnread, running: maxUnauthRunning}
}

// mayCall reports whether the peer may call m. A peer that is no Member may call only open methods, and
// only if it has dialled. Otherwise a call to it would open a way back through the site's firewall.
func (c *conn) mayCall(m method) bool {
	return c.remote.Role == Member || c.accepted() && m.all != nil
}

// deliverReply delivers a response to its caller, if the caller is still waiting.
func (c *conn) deliverReply(number uint64, in *partialBody) {
	s := &c.calls
	s.mu.Lock()
	answer := s.mu.pending[number]
	delete(s.mu.pending, number)
	s.mu.Unlock()
	if answer == nil {
		return
	}

	var o outcome
	switch in.fail {
	case failNone:
		o.body = in.body
	case failHandler:
		text := string(in.body)
		if c.remote.Role != Member {
			text = printable.Line(text, maxUnauthError)
		}
		o.err = &CallError{Code: in.code, Text: text}
	case failBusy:
		o.err = ErrBusy
	case failNoMethod:
		o.err = ErrNoMethod
	case failTooLarge:
		o.err = ErrTooLarge
	default:
		o.err = fmt.Errorf("%w (unknown failure %d)", ErrBroken, in.fail)
	}
	answer <- o
}

// start runs the handler for a received call in another goroutine. The connection waits for that
// goroutine before it ends.
func (c *conn) start(number uint64, in *partialBody) {
	h, ok := c.owner.methods[in.method]
	if !ok || !c.mayCall(h) {
		c.queueControl(control{frameReply, number, failNoMethod})
		return
	}

	s := &c.calls
	ctx, cancel := context.WithCancelCause(context.Background())
	s.mu.Lock()
	_, twice := s.mu.cancels[number]
	busy := len(s.mu.cancels) >= c.bounds().running || twice
	if !busy {
		s.mu.cancels[number] = cancel
	}
	s.mu.Unlock()
	if busy {
		cancel(nil)
		c.queueControl(control{frameReply, number, failBusy})
		return
	}

	r := request{number, h, in.body, ctx, cancel}
	select {
	case s.next <- r: // reuse an idle goroutine, whose stack has already grown
	default:
		s.handlers.Go(func() { c.handle(r) })
	}
}

// handle serves first and then further calls, until the connection ends.
func (c *conn) handle(first request) {
	c.answer(first)
	for {
		select {
		case r := <-c.calls.next:
			c.answer(r)
		case <-c.calls.done:
			return
		}
	}
}

// answer runs the handler of r and queues its response.
func (c *conn) answer(r request) {
	body, err := r.method.run(r.ctx, c.remote, r.body)
	r.cancel(nil)

	s := &c.calls
	s.mu.Lock()
	delete(s.mu.cancels, r.number)
	s.mu.Unlock()
	c.queueBody(reply(r.number, body, err))
}

func (m method) run(ctx context.Context, from Remote, req []byte) ([]byte, error) {
	if m.all != nil {
		return m.all(ctx, from, req)
	}
	return m.members(ctx, from.UUID, req)
}

// reply builds the response to a call from its handler's result.
func reply(number uint64, body []byte, err error) *outgoing {
	o := &outgoing{kind: frameReply, id: number, body: body}
	switch refusal, ok := errors.AsType[*CallError](err); {
	case ok:
		o.fail, o.code, o.body = failHandler, refusal.Code, []byte(refusal.Text)
	case err != nil:
		o.fail, o.body = failHandler, []byte(err.Error())
	case len(body) > MaxBody:
		o.fail, o.body = failTooLarge, nil
	}
	return o
}

// cancel cancels the context of a running handler at the caller's request.
func (c *conn) cancel(number uint64) {
	c.calls.mu.Lock()
	cancel := c.calls.mu.cancels[number]
	c.calls.mu.Unlock()
	if cancel != nil {
		cancel(context.Canceled)
	}
}
