package peer

import (
	"bufio"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// The sizes of what is written at once. Frames are cut well below the
// receiver's limits; what is queued meanwhile goes out in one write.
const (
	cutMessages  = 8 << 10   // messages in a frame
	cutBeats     = 8 << 10   // bytes after which a Beats frame is closed
	cutBulk      = 256 << 10 // ... a Bulk frame
	chunkBytes   = 64 << 10  // of a call's body in a frame, so that calls take turns
	batchBytes   = 256 << 10 // about how much is made ready at once
	pieceBytes   = 64 << 10  // how much the other side must take while it may be silent
	keepBuffer   = 1 << 20   // a larger write buffer is given back
	keepSmall    = 16 << 10  // ... between an arbitrator and a host
	queueBeats   = 1 << 20   // bytes that may wait to be written
	queueBulk    = 64 << 20
	queueAnswers = 2 << 20 // ... on all connections of an arbitrator together, beside a frame on each
	silentRounds = 4       // keep-alive rounds without a byte until a connection is given up
)

// Keep-alive rounds: how often a silent side says that it is alive. An
// arbitrator has thousands of connections and is told of trouble by the hosts.
const (
	keepAlive           = time.Second
	keepAliveArbitrator = 5 * time.Second
)

// unheardWithin is how long what was sent may go without the other side's kernel
// confirming it. The rounds of an arbitrator are long, but whoever has something
// to ask it, because the other host has died, must not sit on a dead connection
// for as long.
const unheardWithin = silentRounds * keepAlive

var (
	errSilent   = errors.New("the other side has been silent for too long")
	errReplaced = errors.New("replaced by a newer connection")
	errUnread   = errors.New("the other side asks and does not read the answers")
	errClosed   = errors.New("closed by this side")
)

// conn is one connection with a proved identity. Its reader and its writer are
// the two goroutines that serve starts and awaits.
type conn struct {
	net.Conn
	session
	host *Net
	addr string // as dialled; empty when accepted
	// arbitrator: one side is one.
	arbitrator bool
	buf        *bufio.Reader
	round      time.Duration // between keep-alives
	sent       atomic.Uint64 // bytes
	got        atomic.Uint64
	calls      calls
	done       chan struct{} // closed when both goroutines have ended
	closing    chan struct{} // closed by fail

	finishing chan struct{} // closed by finish
	finish    func()        // ends the connection once everything queued is written

	mu struct {
		sync.Mutex
		queue  []queued
		bytes  int         // estimated, of queue
		chunks []*outgoing // bodies of calls, sent in turns
		small  []control
		err    error // why it ended
		// questions are those of alive that wait, by number.
		questions map[uint64]chan struct{}
		asked     uint64 // the last number
	}
	wake loop.Bell // something is queued

	deadline time.Time // of what is written; owned by the writer
}

// queued is a frame that waits to be written.
type queued struct {
	msgs  []Message
	bytes int // estimated
}

// control is a frame without a body: of a call, or how far this side's log has
// come.
type control struct {
	kind frameType
	id   uint64 // of the call; the sequence
	fail failure
}

func newConn(n *Net, nc net.Conn, s session, addr string, arbitrator bool) *conn {
	c := &conn{
		Conn: nc, session: s, host: n, addr: addr, arbitrator: arbitrator, round: keepAlive,
		done: make(chan struct{}), closing: make(chan struct{}), finishing: make(chan struct{}), wake: loop.NewBell(),
	}
	if arbitrator && s.remote.Cluster != 0 {
		c.round = keepAliveArbitrator
	}
	size := 2 << 10 // an arbitrator has thousands
	if s.class != Beats {
		size = 16 << 10 // what is larger is read past the buffer
	}
	c.buf = bufio.NewReaderSize(countingReader{nc, &c.got}, size)
	c.finish = sync.OnceFunc(func() { close(c.finishing) })
	if s.class == classCalls {
		c.calls.init()
	}
	return c
}

// fail ends the connection. The first reason stays.
func (c *conn) fail(err error) {
	c.mu.Lock()
	first := c.mu.err == nil
	if first {
		c.mu.err = err
		c.host.queued.Add(-int64(c.mu.bytes))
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

// serve reads and writes until the connection ends, and returns why. Nothing of
// it is delivered after serve has returned.
func (c *conn) serve() error {
	var writer sync.WaitGroup
	writer.Go(func() { c.fail(c.write()) })
	c.fail(c.read())
	writer.Wait()
	c.calls.end()
	close(c.done)
	return c.err()
}

// push queues messages. False: the queue is full or the connection has ended; the
// newest are those that are dropped, because older ones are nearer to being of
// use.
func (c *conn) push(msgs []Message) bool {
	frames, limit := c.cut(msgs), queueBulk
	if c.class == Beats {
		limit = queueBeats
	}
	size := 0
	for _, f := range frames {
		size += f.bytes
	}
	c.mu.Lock()
	congested := c.host.cfg.Keys != nil && c.host.queued.Load() > queueAnswers
	ok := c.mu.err == nil && (c.mu.bytes+size <= limit && !congested || c.mu.bytes == 0)
	if ok {
		c.mu.queue = append(c.mu.queue, frames...)
		c.mu.bytes += size
		c.host.queued.Add(int64(size))
	}
	c.mu.Unlock()
	if ok {
		c.wake.Ring()
	}
	return ok
}

// cut makes frames of messages: one, or several where it would be too long for
// the receiver.
func (c *conn) cut(msgs []Message) (frames []queued) {
	limit := cutBulk
	if c.class == Beats {
		limit = cutBeats
	}
	for len(msgs) > 0 {
		n, size := 1, estimate(msgs[:1])
		for n < len(msgs) && n < cutMessages {
			more := estimate(msgs[n : n+1])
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

// estimate says about how many bytes msgs will take on the wire.
func estimate(msgs []Message) int {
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
		} else if s := msgs[i].Survive; s != nil {
			n += 8 * len(s.Seats)
		}
	}
	return n
}

// read delivers what comes until the connection ends.
func (c *conn) read() error {
	limit := frameLimit(c.class)
	if c.guest() {
		limit = maxGuestFrame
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
			if f := c.host.cfg.OnFrame; f != nil {
				f(c.remote, c.class, msgs)
			}
		case frameSequence:
			if err := c.sequence(payload); err != nil {
				return fmt.Errorf("decode sequence: %w", err)
			}
		case frameAlive, frameLives:
			if c.remote.Cluster == 0 {
				return errors.New("read: a guest asks whether this process lives")
			}
			if err := c.aliveFrame(kind, payload); err != nil {
				return fmt.Errorf("decode frame %d: %w", kind, err)
			}
		case frameRequest, frameReply, frameCancel:
			if c.class != classCalls {
				return errors.New("read: a call on a connection for messages")
			}
			if err := c.callFrame(kind, payload); err != nil {
				return fmt.Errorf("decode call: %w", err)
			}
		default:
			return fmt.Errorf("read: unknown frame %d", kind)
		}
	}
}

// sequence hands on how far the other side's log has come.
func (c *conn) sequence(payload []byte) error {
	if c.remote.Cluster == 0 || c.class != Beats {
		return fmt.Errorf("not on a connection of class %d of cluster %d", c.class, c.remote.Cluster)
	}
	d := unpack.From(payload)
	sequence := d.Uvarint()
	if err := d.End(); err != nil {
		return err
	}
	if f := c.host.cfg.OnSequence; f != nil {
		f(c.remote, sequence)
	}
	return nil
}

// countingReader counts the bytes that come in.
type countingReader struct {
	net.Conn
	n *atomic.Uint64
}

func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	r.n.Add(uint64(n))
	return n, err
}

// write sends what is queued until the connection ends. All that waits goes out
// in one write.
func (c *conn) write() error {
	tick := time.NewTicker(c.round)
	defer tick.Stop()
	var buf []byte
	keep := keepBuffer
	if c.arbitrator {
		keep = keepSmall
	}
	silent, heard := 0, uint64(0)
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
				continue // and look once more for what is queued
			case <-c.wake:
				continue
			case <-c.closing:
				return errClosed
			case <-tick.C:
			}
			if got := c.got.Load(); got != heard {
				silent, heard = 0, got
			} else if silent++; silent >= silentRounds {
				return errSilent
			}
			buf, _ = begin(buf, frameNop)
			buf = c.seal.end(buf, 0)
		}
		for piece := range slices.Chunk(buf, pieceBytes) {
			if err := c.writePiece(piece); err != nil {
				return fmt.Errorf("write: %w", err)
			}
		}
		if cap(buf) > keep {
			buf = nil
		}
	}
}

// writePiece writes what the other side takes in time unless it has stopped
// reading: such a peer is given up like one that stops writing. A whole frame may take a
// slow wire far longer.
func (c *conn) writePiece(piece []byte) error {
	// Setting a deadline is not free, so it is done once a round.
	if now := time.Now(); c.deadline.Sub(now) < (silentRounds-1)*c.round {
		c.deadline = now.Add(silentRounds * c.round)
		if err := c.SetWriteDeadline(c.deadline); err != nil {
			return err
		}
	}
	n, err := c.Write(piece)
	c.sent.Add(uint64(n))
	return err
}

// fill appends the frames of what is queued, and of calls' bodies one chunk
// each in turn, up to a batch.
func (c *conn) fill(buf []byte) ([]byte, error) {
	queue, small, chunks := c.takeBatch()
	for _, s := range small {
		buf = c.appendControl(buf, s)
	}
	for _, q := range queue {
		var err error
		if buf, err = c.appendMessages(buf, q.msgs); err != nil {
			return buf, err
		}
	}
	finished := 0
	for len(buf) < batchBytes && finished < len(chunks) {
		for _, o := range chunks {
			if o.sent < len(o.body) || !o.begun {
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

// takeBatch takes frames of about a batch from the queue.
func (c *conn) takeBatch() (queue []queued, small []control, chunks []*outgoing) {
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
	c.host.queued.Add(-int64(size))
	small, c.mu.small = c.mu.small, nil
	return queue, small, c.mu.chunks
}

// forgetFinished removes the bodies that are sent, in order. New ones may have
// been queued behind them meanwhile.
func (c *conn) forgetFinished() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var rest []*outgoing
	for _, o := range c.mu.chunks {
		if !o.begun || o.sent < len(o.body) {
			rest = append(rest, o)
		}
	}
	c.mu.chunks = rest
}

// appendMessages appends msgs as one frame.
func (c *conn) appendMessages(buf []byte, msgs []Message) ([]byte, error) {
	buf, start := begin(buf, frameMessages)
	buf = AppendMessages(buf, msgs)
	if size := len(buf) - start - headerBytes; size > frameLimit(c.class) {
		return buf, fmt.Errorf("message to group %d of %d bytes is too large to send", msgs[0].Group, size)
	}
	return c.seal.end(buf, start), nil
}

// appendControl appends a frame without a body.
func (c *conn) appendControl(buf []byte, s control) []byte {
	buf, start := begin(buf, s.kind)
	buf = binary.AppendUvarint(buf, s.id)
	if s.kind == frameReply {
		buf = append(buf, pieceFirst|pieceLast, byte(s.fail))
		buf = binary.AppendUvarint(buf, 0)
	}
	return c.seal.end(buf, start)
}

// frameType says what a frame holds. The numbers are part of the wire format.
type frameType uint8

const (
	frameNop      frameType = 1 // nothing: the sender is alive
	frameMessages frameType = 2 // AppendMessages
	frameRequest  frameType = 3 // a piece of a call's request
	frameReply    frameType = 4 // a piece of a call's answer
	frameCancel   frameType = 5 // the caller gave up
	frameLineage  frameType = 6 // AppendLineage, in the handshake only
	frameVerdict  frameType = 7 // on the other's lineage, in the handshake only
	frameSequence frameType = 8 // how far the sender's log has come
	frameAlive    frameType = 9 // is your process there?
	frameLives    frameType = 10
)

// Header: type, three bytes of zero, length of the payload, little endian.
// The payload follows, encrypted, and a tag over header and payload.
const (
	headerBytes = 8
	tagBytes    = 16
	// maxFrame bounds the payload of one frame on Bulk and calls. A Raft
	// message holds at most 1 MiB of entries, or a single one of up to 8 MiB.
	maxFrame = 16 << 20
	// maxBeatsFrame bounds it on Beats, where an arbitrator listens to
	// clusters that it need not trust with its memory.
	maxBeatsFrame = 256 << 10
)

func frameLimit(c Class) int {
	if c == Beats {
		return maxBeatsFrame
	}
	return maxFrame
}

// sealer closes frames, or opens them, in order. The number of the frame goes
// into the nonce and never onto the wire: a frame that is repeated, left out or
// moved does not open.
type sealer struct {
	aead  cipher.AEAD
	count uint64
}

func newSealer(key []byte) (*sealer, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("make cipher: %w", err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("make cipher: %w", err)
	}
	return &sealer{aead: aead}, nil
}

func (s *sealer) nonce() [12]byte {
	var n [12]byte
	binary.LittleEndian.PutUint64(n[:], s.count)
	s.count++
	return n
}

// begin appends room for a frame's header to dst; the caller appends the
// payload and calls end with the offset that begin returned.
func begin(dst []byte, t frameType) ([]byte, int) {
	return append(dst, byte(t), 0, 0, 0, 0, 0, 0, 0), len(dst)
}

// end closes the frame that starts at offset start of dst, in place.
func (s *sealer) end(dst []byte, start int) []byte {
	header := dst[start : start+headerBytes]
	payload := dst[start+headerBytes:]
	binary.LittleEndian.PutUint32(header[4:], uint32(len(payload)))
	nonce := s.nonce()
	return s.aead.Seal(dst[:start+headerBytes], nonce[:], payload, header)
}

// readFrame reads and opens the next frame of r. The payload is the caller's.
func (s *sealer) readFrame(r io.Reader, limit int) (frameType, []byte, error) {
	var header [headerBytes]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, err
	}
	n := int(binary.LittleEndian.Uint32(header[4:]))
	if n > limit {
		return 0, nil, fmt.Errorf("frame of %d bytes: at most %d", n, limit)
	}
	sealed, err := readBytes(r, n+tagBytes)
	if err != nil {
		return 0, nil, err
	}
	nonce := s.nonce()
	payload, err := s.aead.Open(sealed[:0], nonce[:], sealed, header[:])
	if err != nil {
		return 0, nil, fmt.Errorf("open frame %d: %w", s.count, err)
	}
	return frameType(header[0]), payload, nil
}

// readBytes reads n bytes. What a header announces is not proved yet, so a
// large amount is allocated only as it arrives.
func readBytes(r io.Reader, n int) ([]byte, error) {
	const step = 256 << 10
	b := make([]byte, min(n, step))
	for read := 0; ; {
		if _, err := io.ReadFull(r, b[read:]); err != nil {
			return nil, err
		}
		if read = len(b); read == n {
			return b, nil
		}
		more := min(n-read, read) // twice as much each time
		b = append(b, make([]byte, more)...)
	}
}
