package peer

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"
)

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
