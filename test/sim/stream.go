package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// stream models one direction of a path with lasting limits. Each class of messages has its own TCP
// connection, which delivers frames in order.
type stream struct {
	bytesPerSecond int // of each connection; zero: unlimited
	maxFrameBytes  int // a larger frame never arrives, as with a wrong MTU; zero: unlimited

	classes [2]struct {
		freeAt       time.Duration // when the frames so far have been transmitted
		lastArrival  time.Duration
		blockedUntil time.Duration
	}
}

// blockedTime is how long a frame that is too large blocks its connection, until that is replaced.
const blockedTime = 4 * sec

// setOrdered makes both directions between a and b streams without limits.
func (n *network) setOrdered(a, b *box) {
	n.path(a, b).stream = &stream{}
	n.path(b, a).stream = &stream{}
}

// transmit occupies a connection with a frame, and reports whether the frame will arrive.
func (s *stream) transmit(now time.Duration, class peer.Class, messages []peer.Message) bool {
	if s.bytesPerSecond == 0 && s.maxFrameBytes == 0 {
		return true
	}
	c := &s.classes[class]
	bytes := lineHeaderBytes + len(peer.AppendMessages(nil, messages))
	switch {
	case now < c.blockedUntil:
		return false
	case s.maxFrameBytes > 0 && bytes > s.maxFrameBytes:
		c.blockedUntil = now + blockedTime
		return false
	case s.bytesPerSecond > 0:
		c.freeAt = max(c.freeAt, now) + time.Duration(bytes)*sec/time.Duration(s.bytesPerSecond)
	}
	return true
}

// delay returns the time until the newest frame of a class is delivered.
func (s *stream) delay(now time.Duration, class peer.Class, oneWay time.Duration) time.Duration {
	c := &s.classes[class]
	c.lastArrival = max(c.lastArrival+time.Microsecond, max(c.freeAt, now)+oneWay)
	return c.lastArrival - now
}
