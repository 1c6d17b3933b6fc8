package peer

import (
	"bufio"
	"errors"
	"fmt"
	"net"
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
