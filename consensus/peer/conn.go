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

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file runs one established connection, with a reader and a writer goroutine. Other goroutines
// only queue data under conn.mu, so a send never waits for the network. The reader calls
// Config.OnFrame and decrypts with session.open; the writer encrypts with session.seal. An error in
// either closes the connection. The frame format and its encryption are in frame.go.
//
// The writer runs only while there is something to send, because goroutine stacks are a large part
// of an arbitrator's memory. At most one writer runs at a time.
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

	buf               *bufio.Reader
	keepAliveInterval time.Duration // time between keep-alive frames while idle
	sent              atomic.Uint64 // bytes
	received          atomic.Uint64
	silentIntervals   atomic.Int32  // consecutive keep-alive intervals without input
	calls             calls         // remote calls in progress; used only if class is classCalls
	done              chan struct{} // closed when the reader and the writer have exited
	closing           chan struct{} // closed by fail: stop now and discard the queue

	version atomic.Pointer[string] // of the peer's program; nil until a KindVersion arrives
	storage atomic.Uint32          // the mounts.Storage of the peer, from KindStorage

	sentName     string // of the last KindClusterName that was queued; guarded by Net.mu
	receivedName string // of the last KindClusterName that arrived; owned by the reader

	sentAlerting Alerting      // of the last KindAlerting that was queued; guarded by Net.mu
	alerting     atomic.Uint32 // of the last KindAlerting that arrived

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

		writerIdle bool // serve has begun, and no writer is running
		finishing  bool // set by finish
		keepAlive  keepAliveState
	}
	writer sync.WaitGroup

	deadline time.Time   // the current write deadline; owned by the writer
	incoming rate.Bucket // for throttle; owned by the reader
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

func newConn(n *Net, nc net.Conn, s session, addr string) *conn {
	c := &conn{
		Conn: nc, session: s, owner: n, addr: addr, keepAliveInterval: keepAlive,
		done: make(chan struct{}), closing: make(chan struct{}),
	}
	if s.remote.Role.involvesArbitrator() {
		c.keepAliveInterval = keepAliveArbitrator
	}

	size := 2 << 10 // larger reads bypass the buffer
	if s.class != Beats {
		size = 16 << 10
	} else if s.remote.Role.involvesArbitrator() {
		size = 384 // an arbitrator has thousands of connections
	}
	c.buf = bufio.NewReaderSize(countingReader{nc, &c.received}, size)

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
	c.mu.Lock()
	timer := time.AfterFunc(c.untilKeepAlive(), c.keepAliveTick)
	c.mu.keepAlive.timer, c.mu.writerIdle = timer, true
	c.startWriterLocked()
	c.mu.Unlock()

	// fail closes the connection, which also ends a write that is blocked. Only then is it safe to wait for the
	// writer.
	c.fail(c.read())
	timer.Stop()
	c.writer.Wait()
	c.calls.end()
	close(c.done)
	return c.err()
}

// push queues msgs. It returns false if the queue is full or the connection has ended. A full
// queue drops the new messages, because the older ones will be useful sooner.
func (c *conn) push(msgs []Message) bool {
	frames, limit := splitFrames(msgs, c.class), maxBulkQueueBytes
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
		c.startWriterLocked()
	}
	c.mu.Unlock()
	return ok
}

// splitFrames splits msgs into frames that stay within the receiver's limits.
func splitFrames(msgs []Message, class Class) (frames []queued) {
	limit := splitBulkBytes
	if class == Beats {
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
		n += 32*(1+len(msgs[i].Heartbeats)) + msgs[i].PaddingBytes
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
	if c.class == classCalls {
		limit = c.bounds().frame
	}

	for {
		kind, payload, err := c.open.readFrame(c.buf, limit)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}

		units := len(payload) / bytesPerUnit
		switch kind {
		case frameNop:
		case frameMessages:
			if c.class == classCalls {
				return errors.New("read: messages on a connection for calls")
			}
			msgs, err := DecodeFrame(payload, c.class)
			if err != nil {
				return fmt.Errorf("decode frame: %w", err)
			}
			units += countUnits(msgs) // OnFrame takes ownership of msgs
			c.deliver(msgs)
		case frameSequence:
			if err := c.handleSequence(payload); err != nil {
				return fmt.Errorf("decode sequence: %w", err)
			}
		case frameProbe, frameProbeReply:
			if c.remote.Role == Stranger {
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
		c.throttle(units)
	}
}

// maxVersionBytes limits the version that a connection stores for its peer.
const maxVersionBytes = 64

// deliver stores the peer's version, storage, alerting and cluster name, and passes the other messages of a frame to Config.OnFrame.
func (c *conn) deliver(msgs []Message) {
	isVersion := func(m Message) bool { return m.Kind == KindVersion }
	if i := slices.IndexFunc(msgs, isVersion); i >= 0 {
		c.version.Store(new(printable.Line(msgs[i].Version, maxVersionBytes)))
		msgs = slices.DeleteFunc(msgs, isVersion)
	}

	isStorage := func(m Message) bool { return m.Kind == KindStorage }
	if i := slices.IndexFunc(msgs, isStorage); i >= 0 {
		c.storage.Store(uint32(msgs[i].Storage))
		msgs = slices.DeleteFunc(msgs, isStorage)
	}

	for _, m := range msgs { // the last one counts
		if m.Kind == KindAlerting {
			c.alerting.Store(uint32(m.Alerting))
		}
	}
	msgs = slices.DeleteFunc(msgs, func(m Message) bool { return m.Kind == KindAlerting })

	isName := func(m Message) bool { return m.Kind == KindClusterName }
	if i := slices.IndexFunc(msgs, isName); i >= 0 {
		c.receivedName = printable.Line(msgs[i].ClusterName, id.MaxClusterNameBytes)
		msgs = slices.DeleteFunc(msgs, isName)
	}

	if f := c.owner.cfg.OnFrame; f != nil {
		f(c.sender(), c.class, msgs)
	}
}

// sender returns c.remote with the cluster name that it sent last. Only the reader may call it.
func (c *conn) sender() Remote {
	from := c.remote
	from.ClusterName = c.receivedName
	return from
}

// arbitratorMessageCost limits an Arbitrator to 50,000 messages a second. All peers share a host's
// queue of frames, so a flood would delay the heartbeats of the other host. An honest arbitrator that
// reaches the limit loses nothing: each group waits for one answer, and its next feed is then longer.
const arbitratorMessageCost = 20 * time.Microsecond

// bytesPerUnit is the payload that counts as one more message in a rate limit.
const bytesPerUnit = 1 << 10

// countUnits returns the number of messages that msgs stand for in a rate limit.
func countUnits(msgs []Message) int {
	n := len(msgs)
	for i := range msgs {
		if msgs[i].Kind == KindHostHeartbeatAck {
			n += len(msgs[i].Heartbeats)
		}
	}
	return n
}

// throttle accounts for a frame that counts as n messages, and waits while the peer exceeds its rate limit.
func (c *conn) throttle(n int) {
	var cost time.Duration
	switch {
	case c.remote.Role == Arbitrator:
		cost = arbitratorMessageCost
	case c.owner.cfg.MessageCost != nil:
		cost = c.owner.cfg.MessageCost(c.remote.Cluster)
	default:
		return
	}

	now := time.Now()
	c.incoming.Take(now, time.Duration(max(n, 1))*cost)
	if wait := c.incoming.Debt(now) - time.Second; wait > 0 {
		select {
		case <-time.After(wait):
		case <-c.closing:
		}
	}
}

// handleSequence passes the peer's WAL sequence number to Config.OnSequence.
func (c *conn) handleSequence(payload []byte) error {
	if c.remote.Role == Stranger || c.class != Beats {
		return fmt.Errorf("not on a connection of class %d of cluster %d", c.class, c.remote.Cluster)
	}

	d := unpack.From(payload)
	sequence := d.Uvarint()
	if err := d.End(); err != nil {
		return err
	}
	if f := c.owner.cfg.OnSequence; f != nil {
		f(c.sender(), sequence)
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

// startWriterLocked starts the writer, unless it is running or the connection is not being served.
func (c *conn) startWriterLocked() {
	if c.mu.writerIdle && c.mu.err == nil {
		c.mu.writerIdle = false
		c.writer.Add(1)
		go c.write()
	}
}

// write is the writer. It exits when nothing is left to send.
func (c *conn) write() {
	defer c.writer.Done()
	buf := writeBuffers.Get().(*[]byte)
	var err error
	for more := true; more && err == nil; {
		if *buf, err = c.writeBatch((*buf)[:0]); err == nil {
			more, err = c.continueWriting()
		}
	}

	if err != nil {
		c.fail(err)
	}
	if cap(*buf) <= maxKeptBuffer {
		writeBuffers.Put(buf)
	}
}

var writeBuffers = sync.Pool{New: func() any { return new([]byte) }}

// continueWriting reports whether more is queued. If not, the writer must exit, and close the
// connection if there is an error.
func (c *conn) continueWriting() (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.queue)+len(c.mu.controls)+len(c.mu.bodies) > 0 {
		return true, nil
	}
	if c.mu.finishing {
		return false, errClosed
	}
	c.mu.writerIdle = true
	return false, nil
}

// writeBatch sends one batch of queued frames, and returns buf for reuse.
func (c *conn) writeBatch(buf []byte) ([]byte, error) {
	buf, err := c.fill(buf)
	if err != nil {
		return buf, err
	}

	for slice := range slices.Chunk(buf, writeSliceBytes) {
		if err := c.writeWithDeadline(slice); err != nil {
			return buf, fmt.Errorf("write: %w", err)
		}
	}
	return buf, nil
}

// finish closes the connection once the queue is written.
func (c *conn) finish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.finishing = true
	c.startWriterLocked()
}

// keepAliveState is what the last keep-alive tick observed.
type keepAliveState struct {
	timer          *time.Timer
	sent, received uint64 // the connection's byte counts; sent includes that tick's keep-alive
}

// keepAliveTick closes the connection if the peer stays silent, and otherwise sends a keep-alive.
// Between an arbitrator and a host, any other frame of the last interval replaces the keep-alive.
func (c *conn) keepAliveTick() {
	c.mu.Lock()
	k := &c.mu.keepAlive
	if got := c.received.Load(); got != k.received {
		k.received = got
		c.silentIntervals.Store(0)
	} else {
		c.silentIntervals.Add(1)
	}

	dead := c.silentIntervals.Load() >= maxSilentIntervals
	if sent := c.sent.Load(); c.remote.Role.involvesArbitrator() && sent > k.sent {
		k.sent = sent
	} else if !dead {
		k.sent += headerBytes + tagBytes
		c.mu.controls = append(c.mu.controls, control{kind: frameNop})
		c.startWriterLocked()
	}

	if c.mu.err == nil {
		k.timer.Reset(c.untilKeepAlive())
	}
	c.mu.Unlock()
	if dead {
		c.fail(errSilent)
	}
}

// untilKeepAlive returns the time until the next tick. An arbitrator rounds it, so that one wakeup
// of the process serves many connections.
func (c *conn) untilKeepAlive() time.Duration {
	if !c.owner.isArbitrator() {
		return c.keepAliveInterval
	}
	return c.keepAliveInterval - time.Duration(time.Now().UnixNano())%(100*time.Millisecond)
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
				buf = c.appendChunk(buf, o)
				if o.sent == len(o.body) {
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
	c.mu.queue = c.mu.queue[n:]
	if len(c.mu.queue) == 0 {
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
		} else if o.cancelled {
			c.mu.controls = append(c.mu.controls, control{kind: frameCancel, id: o.id})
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
	if s.kind != frameNop {
		buf = binary.AppendUvarint(buf, s.id)
	}
	if s.kind == frameReply {
		buf = append(buf, chunkFirst|chunkLast, byte(s.fail))
		buf = binary.AppendUvarint(buf, 0)
	}
	return c.seal.end(buf, start)
}
