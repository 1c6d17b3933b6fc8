package main

import "time"

// lossyLine models one direction of a TCP connection over 64 kbit/s with 10% packet loss. No frame
// is lost or reordered. Instead, a retransmission delays its frame and all that follow.
type lossyLine struct {
	freeAt      time.Duration // when the frames so far have been transmitted
	lastArrival time.Duration
}

const (
	lineByteTime       = sec / 8000
	lineLoss           = 0.1
	lineHeaderBytes    = 90 // Ethernet, IP, TCP and the frame
	lineMaxRetransmits = 2  // of one frame, so that every seed has the same upper bound
)

// setLossyLine puts b behind a lossy line, whose latency is that of setExtraRTT.
func (n *network) setLossyLine(b *box) {
	for _, o := range n.boxes {
		n.path(b, o).line, n.path(o, b).line = &lossyLine{}, &lossyLine{}
	}
}

// transmit occupies the line with a frame.
func (l *lossyLine) transmit(now time.Duration, payloadBytes int) {
	l.freeAt = max(l.freeAt, now) + time.Duration(lineHeaderBytes+payloadBytes)*lineByteTime
}

// delay returns the time until the newest frame is delivered.
func (l *lossyLine) delay(cl *cluster, oneWay time.Duration) time.Duration {
	at := max(l.freeAt, cl.now) + oneWay
	for i := 0; i < lineMaxRetransmits && cl.chance(lineLoss); i++ {
		at += (2*oneWay + 200*ms) << i // the retransmission timeout of Linux
	}
	l.lastArrival = max(l.lastArrival+time.Microsecond, at)
	return l.lastArrival - cl.now
}

// lossyLineFailover checks that the survivor needs at most one election and keeps its leadership (R47).
func lossyLineFailover(cl *cluster) {
	cl.witnessRTT = 500 * ms
	cl.setUp(2, 2)
	cl.load.on, cl.load.interval = false, 100*ms
	cl.run(20 * sec) // until both hosts have measured the round trip
	cl.net.setLossyLine(&cl.arb().box)
	cl.startLoad()
	cl.run(sec)
	victim, term := cl.leader(), cl.groups[0].newestTerm
	if cl.chance(0.25) {
		victim = cl.follower()
	}
	cl.markFault()
	cl.crash(victim)
	cl.run(20 * sec)
	cl.wantService(5 * sec)
	cl.wantLeaderChanges(1)
	if n := cl.groups[0].newestTerm - term; n > 1 {
		cl.fail("R47", "the survivor needed %d elections", n)
	}
}
