package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file runs one established connection, with a reader and a writer goroutine. Other goroutines
// only queue data under conn.mu, so a send never waits for the network. The reader calls
// Config.OnFrame and decrypts with session.open; the writer encrypts with session.seal. An error in
// either closes the connection. The frame format and its encryption are in frame.go.
//
// A connection has one of three classes: Beats carries urgent messages such as votes and heartbeats,
// Bulk carries Raft appends, and classCalls carries remote calls (call.go).
//
// The writer encodes a batch from three queues, and writes it in slices that each have a deadline:
//
//	controls   frames without a body, which go first
//	queue      frames of messages, on Beats and Bulk
//	bodies     requests and responses of calls, one chunk per frame

// Size limits for writes. Frames are split well below the receiver's limits. Frames that are
// queued during a write are sent together in the next one.
const (
	splitMessages           = 8 << 10   // messages in a frame
	splitBeatsBytes         = 8 << 10   // bytes after which a Beats frame is closed
	splitBulkBytes          = 256 << 10 // the same for a Bulk frame
	chunkBytes              = 64 << 10  // body bytes per frame, so that calls interleave
	batchBytes              = 256 << 10 // approximate bytes encoded per batch
	writeSliceBytes         = 64 << 10  // bytes that the peer must accept within one write deadline
	maxKeptBuffer           = 1 << 20   // a larger write buffer is released
	maxKeptArbitratorBuffer = 16 << 10  // the same between an arbitrator and a host
	maxBeatsQueueBytes      = 1 << 20   // bytes that may be queued for writing
	maxBulkQueueBytes       = 64 << 20
	maxArbitratorQueueBytes = 2 << 20 // total for an arbitrator, plus one frame per connection
	maxSilentIntervals      = 4       // keep-alive intervals without input until a connection is closed
)

// Keep-alive intervals for idle connections. The arbitrator's is longer because it has thousands
// of connections, and the hosts report failures to it.
const (
	keepAlive           = time.Second
	keepAliveArbitrator = 5 * time.Second
)

// tcpUserTimeout is how long sent data may remain unacknowledged by the peer's kernel. It is shorter
// than the arbitrator's keep-alive timeout: a host that needs the arbitrator after the other host
// has failed must not wait that long on a dead connection.
const tcpUserTimeout = maxSilentIntervals * keepAlive

var (
	errSilent   = errors.New("timed out waiting for data from the peer")
	errReplaced = errors.New("replaced by a newer connection")
	errUnread   = errors.New("the peer sends requests but does not read the responses")
	errClosed   = errors.New("closed locally")
)

// conn is a connection that has completed the handshake. serve runs its reader and its writer.
type conn struct {
	net.Conn
	session // from the handshake: remote, class, and the ciphers seal and open
	owner   *Net
	addr    string // the dialled address; empty if accepted
	// arbitrator is set if either side is an arbitrator.
	arbitrator        bool
	buf               *bufio.Reader
	keepAliveInterval time.Duration // time between keep-alive frames while idle
	sent              atomic.Uint64 // bytes
	received          atomic.Uint64
	calls             calls         // remote calls in progress; used only if class is classCalls
	done              chan struct{} // closed when the reader and the writer have exited
	closing           chan struct{} // closed by fail: stop now and discard the queue

	finishing chan struct{} // closed by finish: stop once the queue is written
	finish    func()        // closes the connection once the queue is written

	mu struct {
		sync.Mutex
		queue    []queued    // message frames, oldest first
		bytes    int         // estimated size of queue
		bodies   []*outgoing // call bodies, sent round-robin
		controls []control   // sent before queue and bodies
		err      error       // why the connection ended
		// probes holds the pending liveness probes, by number.
		probes    map[uint64]chan struct{}
		lastProbe uint64 // number of the last probe
	}
	wake loop.Waker // signals queued data

	deadline time.Time   // the current write deadline; owned by the writer
	incoming rate.Bucket // for Config.MessageCost; owned by the reader
}

// queued is a frame that waits to be written.
type queued struct {
	msgs  []Message
	bytes int // estimated
}

// control is a frame without a body, such as a cancellation or a WAL sequence number.
type control struct {
	kind frameType
	id   uint64 // call number, probe number or sequence number
	fail failure
}

func newConn(n *Net, nc net.Conn, s session, addr string, arbitrator bool) *conn {
	c := &conn{
		Conn: nc, session: s, owner: n, addr: addr, arbitrator: arbitrator, keepAliveInterval: keepAlive,
		done: make(chan struct{}), closing: make(chan struct{}), finishing: make(chan struct{}), wake: loop.NewWaker(),
	}
	if arbitrator && s.remote.Cluster != 0 {
		c.keepAliveInterval = keepAliveArbitrator
	}
	size := 2 << 10 // small, because an arbitrator has thousands of connections
	if s.class != Beats {
		size = 16 << 10 // larger reads bypass the buffer
	}
	c.buf = bufio.NewReaderSize(countingReader{nc, &c.received}, size)
	c.finish = sync.OnceFunc(func() { close(c.finishing) })
	if s.class == classCalls {
		c.calls.init()
	}
	return c
}

// accepted reports whether the peer dialled c.
func (c *conn) accepted() bool { return c.addr == "" }

// fail closes the connection. Only the first error is recorded.
func (c *conn) fail(err error) {
	c.mu.Lock()
	first := c.mu.err == nil
	if first {
		c.mu.err = err
		c.owner.queued.Add(-int64(c.mu.bytes))
		c.mu.queue, c.mu.bytes = nil, 0
		close(c.closing)
	}
	c.mu.Unlock()
	if first {
		c.Close()
	}
}

func (c *conn) err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.err
}

// serve reads and writes until the connection ends, and returns the cause. No frame is delivered
// after it returns.
func (c *conn) serve() error {
	var writer sync.WaitGroup
	writer.Go(func() { c.fail(c.write()) })
	c.fail(c.read())
	writer.Wait()
	c.calls.end()
	close(c.done)
	return c.err()
}

// push queues msgs. It returns false if the queue is full or the connection has ended. A full
// queue drops the new messages, because the older ones will be useful sooner.
func (c *conn) push(msgs []Message) bool {
	frames, limit := c.splitFrames(msgs), maxBulkQueueBytes
	if c.class == Beats {
		limit = maxBeatsQueueBytes
	}
	size := 0
	for _, f := range frames {
		size += f.bytes
	}
	c.mu.Lock()
	// An arbitrator also limits the total of all its queues. An empty queue accepts any size, so
	// that every connection makes progress.
	congested := c.owner.isArbitrator() && c.owner.queued.Load() > maxArbitratorQueueBytes
	hasRoom := c.mu.bytes+size <= limit && !congested
	ok := c.mu.err == nil && (hasRoom || c.mu.bytes == 0)
	if ok {
		c.mu.queue = append(c.mu.queue, frames...)
		c.mu.bytes += size
		c.owner.queued.Add(int64(size))
	}
	c.mu.Unlock()
	if ok {
		c.wake.Wake()
	}
	return ok
}

// splitFrames splits msgs into frames that stay within the receiver's limits.
func (c *conn) splitFrames(msgs []Message) (frames []queued) {
	limit := splitBulkBytes
	if c.class == Beats {
		limit = splitBeatsBytes
	}
	for len(msgs) > 0 {
		n, size := 1, estimateSize(msgs[:1])
		for n < len(msgs) && n < splitMessages {
			more := estimateSize(msgs[n : n+1])
			if size+more > limit {
				break
			}
			n, size = n+1, size+more
		}
		frames = append(frames, queued{msgs[:n], size})
		msgs = msgs[n:]
	}
	return frames
}

// estimateSize returns the approximate encoded size of msgs in bytes.
func estimateSize(msgs []Message) int {
	n := 0
	for i := range msgs {
		n += 32
		if r := msgs[i].Raft; r != nil {
			for _, e := range r.GetEntries() {
				n += 4 + len(e.GetData())
			}
			n += len(r.GetSnapshot().GetData()) + len(r.GetContext())
		} else if f := msgs[i].Feed; f != nil {
			n += 8 * len(f.Runs)
		} else if s := msgs[i].RecoveryRequest; s != nil {
			n += 8 * len(s.Replicas)
		}
	}
	return n
}

// read dispatches incoming frames until the connection ends.
func (c *conn) read() error {
	limit := frameLimit(c.class)
	if c.unauthenticated() {
		limit = maxUnauthFrame
	}
	for {
		kind, payload, err := c.open.readFrame(c.buf, limit)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		switch kind {
		case frameNop:
		case frameMessages:
			if c.class == classCalls {
				return errors.New("read: messages on a connection for calls")
			}
			msgs, err := decodeFrame(payload, c.class)
			if err != nil {
				return fmt.Errorf("decode frame: %w", err)
			}
			if f := c.owner.cfg.OnFrame; f != nil {
				f(c.remote, c.class, msgs)
			}
			c.throttle(len(msgs))
		case frameSequence:
			if err := c.handleSequence(payload); err != nil {
				return fmt.Errorf("decode sequence: %w", err)
			}
		case frameProbe, frameProbeReply:
			if c.remote.Cluster == 0 {
				return errors.New("read: liveness frame from an unauthenticated peer")
			}
			if err := c.handleProbe(kind, payload); err != nil {
				return fmt.Errorf("decode frame %d: %w", kind, err)
			}
		case frameRequest, frameReply, frameCancel:
			if c.class != classCalls {
				return errors.New("read: a call on a connection for messages")
			}
			if err := c.handleCallFrame(kind, payload); err != nil {
				return fmt.Errorf("decode call: %w", err)
			}
		default:
			return fmt.Errorf("read: unknown frame %d", kind)
		}
	}
}

// throttle accounts for a frame of n messages, and waits while the peer exceeds its rate limit.
func (c *conn) throttle(n int) {
	cost := c.owner.cfg.MessageCost
	if cost == nil {
		return
	}
	now := time.Now()
	c.incoming.Take(now, time.Duration(max(n, 1))*cost(c.remote.Cluster))
	if wait := c.incoming.Debt(now) - time.Second; wait > 0 {
		select {
		case <-time.After(wait):
		case <-c.closing:
		}
	}
}

// handleSequence passes the peer's WAL sequence number to Config.OnSequence.
func (c *conn) handleSequence(payload []byte) error {
	if c.remote.Cluster == 0 || c.class != Beats {
		return fmt.Errorf("not on a connection of class %d of cluster %d", c.class, c.remote.Cluster)
	}
	d := unpack.From(payload)
	sequence := d.Uvarint()
	if err := d.End(); err != nil {
		return err
	}
	if f := c.owner.cfg.OnSequence; f != nil {
		f(c.remote, sequence)
	}
	return nil
}

// countingReader counts the bytes read.
type countingReader struct {
	net.Conn
	n *atomic.Uint64
}

func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	r.n.Add(uint64(n))
	return n, err
}

// write sends queued frames in batches until the connection ends. On an idle connection it sends
// keep-alives, and fails if the peer stays silent.
func (c *conn) write() error {
	tick := time.NewTicker(c.keepAliveInterval)
	defer tick.Stop()
	var buf []byte
	keep := maxKeptBuffer
	if c.arbitrator {
		keep = maxKeptArbitratorBuffer
	}
	silent, lastReceived := 0, uint64(0)
	for {
		var err error
		if buf, err = c.fill(buf[:0]); err != nil {
			return err
		}
		if len(buf) == 0 {
			select {
			case <-c.finishing:
				return errClosed
			default:
			}
			select {
			case <-c.finishing:
				continue // check the queue once more
			case <-c.wake:
				continue
			case <-c.closing:
				return errClosed
			case <-tick.C:
			}
			if got := c.received.Load(); got != lastReceived {
				silent, lastReceived = 0, got
			} else if silent++; silent >= maxSilentIntervals {
				return errSilent
			}
			buf, _ = beginFrame(buf, frameNop)
			buf = c.seal.end(buf, 0)
		}
		for slice := range slices.Chunk(buf, writeSliceBytes) {
			if err := c.writeWithDeadline(slice); err != nil {
				return fmt.Errorf("write: %w", err)
			}
		}
		if cap(buf) > keep {
			buf = nil
		}
	}
}

// writeWithDeadline writes up to writeSliceBytes with a deadline, so that a peer that stops reading
// is dropped like one that stops writing. The deadline does not cover a whole frame, which may take
// much longer on a slow link.
func (c *conn) writeWithDeadline(slice []byte) error {
	// Setting a deadline has a cost, so it is done once per keep-alive interval.
	if now := time.Now(); c.deadline.Sub(now) < (maxSilentIntervals-1)*c.keepAliveInterval {
		c.deadline = now.Add(maxSilentIntervals * c.keepAliveInterval)
		if err := c.SetWriteDeadline(c.deadline); err != nil {
			return err
		}
	}
	n, err := c.Write(slice)
	c.sent.Add(uint64(n))
	return err
}

// fill appends about one batch of queued frames to buf. Call bodies are added round-robin, one
// chunk at a time.
func (c *conn) fill(buf []byte) ([]byte, error) {
	queue, controls, bodies := c.takeBatch()
	for _, s := range controls {
		buf = c.appendControl(buf, s)
	}
	for _, q := range queue {
		var err error
		if buf, err = c.appendMessages(buf, q.msgs); err != nil {
			return buf, err
		}
	}
	finished := 0
	for len(buf) < batchBytes && finished < len(bodies) {
		for _, o := range bodies {
			if o.hasMoreChunks() {
				if buf = c.appendChunk(buf, o); o.sent == len(o.body) {
					finished++
				}
			}
		}
	}
	if finished > 0 {
		c.forgetFinished()
	}
	return buf, nil
}

// takeBatch dequeues about batchBytes of message frames and all control frames. It also returns
// the pending call bodies, which stay queued.
func (c *conn) takeBatch() (queue []queued, controls []control, bodies []*outgoing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, size := 0, 0
	for n < len(c.mu.queue) && size < batchBytes {
		size += c.mu.queue[n].bytes
		n++
	}
	queue = c.mu.queue[:n:n]
	if c.mu.queue = c.mu.queue[n:]; len(c.mu.queue) == 0 {
		c.mu.queue = nil
	}
	c.mu.bytes -= size
	c.owner.queued.Add(-int64(size))
	controls, c.mu.controls = c.mu.controls, nil
	return queue, controls, c.mu.bodies
}

// forgetFinished removes the fully sent bodies and keeps the order of the others, including any
// that were queued in the meantime.
func (c *conn) forgetFinished() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var rest []*outgoing
	for _, o := range c.mu.bodies {
		if o.hasMoreChunks() {
			rest = append(rest, o)
		}
	}
	c.mu.bodies = rest
}

// appendMessages appends msgs as one frame.
func (c *conn) appendMessages(buf []byte, msgs []Message) ([]byte, error) {
	buf, start := beginFrame(buf, frameMessages)
	buf = AppendMessages(buf, msgs)
	if size := len(buf) - start - headerBytes; size > frameLimit(c.class) {
		return buf, fmt.Errorf("message to group %d of %d bytes is too large to send", msgs[0].Group, size)
	}
	return c.seal.end(buf, start), nil
}

// appendControl appends a frame without a body.
func (c *conn) appendControl(buf []byte, s control) []byte {
	buf, start := beginFrame(buf, s.kind)
	buf = binary.AppendUvarint(buf, s.id)
	if s.kind == frameReply {
		buf = append(buf, chunkFirst|chunkLast, byte(s.fail))
		buf = binary.AppendUvarint(buf, 0)
	}
	return c.seal.end(buf, start)
}
