package main

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// network delivers frames between boxes like a cheap switch: with a delay of 0.1 to 0.4 ms, spikes
// of up to 5 ms that reorder frames, and 0.5% duplicates. Scenarios and chaos add loss and one-way
// cuts.
//
// It also models what TCP reveals about a peer. A killed process resets its connections, and a
// redial is refused. A machine that is powered off or cut off leaves its peers' connections half
// open until a timeout. A frame is lost when the connection on which it was sent closes. If a
// connection survives a cut, some of the frames sent during the cut arrive late.
type network struct {
	cluster     *cluster
	boxes       []*box
	loss        float64       // probability that a frame is lost
	slow        time.Duration // added to every frame's delay
	paths       [][]*path     // indexed by box.index of sender and receiver
	connections uint64        // number of connections made
}

// path is one direction between two boxes.
type path struct {
	cut         bool
	extraDelay  time.Duration // added to every frame's delay
	line        *lossyLine    // nil on an ordinary path
	stream      *stream       // nil on an ordinary path
	held        []func()
	connectsAt  time.Duration // no dial succeeds earlier
	last        func()        // delivers the newest frame again
	conn        uint64        // the connection's number as the sender sees it, or 0
	connections uint64        // number of connections made
	cuts        uint64        // number of cuts; identifies the timeout of an earlier cut
}

const (
	maxHeldFrames   = 64
	spikeChance     = 0.004
	duplicateChance = 0.005
)

func newNetwork(cl *cluster) *network {
	return &network{cluster: cl}
}

func (n *network) add(b *box) {
	b.index = len(n.boxes)
	n.boxes = append(n.boxes, b)
	for at := range n.paths {
		n.paths[at] = append(n.paths[at], &path{})
	}
	n.paths = append(n.paths, nil)
	for range n.boxes {
		n.paths[b.index] = append(n.paths[b.index], &path{})
	}
}

func (n *network) path(from, to *box) *path { return n.paths[from.index][to.index] }

func (n *network) delay() time.Duration {
	if n.cluster.chance(spikeChance) {
		return n.slow + n.cluster.between(time.Millisecond, 5*time.Millisecond)
	}
	return n.slow + n.cluster.between(100*time.Microsecond, 400*time.Microsecond)
}

// send schedules the delivery of a frame. The frame may arrive twice, so the receiver must not
// modify it.
func (n *network) send(from, to *box, class peer.Class, deliver func()) {
	p := n.path(from, to)
	conn := p.conn
	if conn == 0 {
		return
	}
	p.last = deliver
	arrive := func() {
		if n.path(to, from).conn == conn && to.up {
			deliver()
		}
	}
	if p.cut {
		if len(p.held) < maxHeldFrames && n.cluster.chance(0.5) {
			p.held = append(p.held, arrive)
		}
		return
	}
	if p.line != nil {
		n.cluster.after(p.line.delay(n.cluster, p.extraDelay), arrive)
		return
	}
	if p.stream != nil {
		n.cluster.after(p.stream.delay(n.cluster.now, class, p.extraDelay+n.delay()), arrive)
		return
	}
	if n.loss > 0 && n.cluster.chance(n.loss) {
		return
	}
	n.cluster.after(p.extraDelay+n.delay(), arrive)
	if n.cluster.chance(duplicateChance) {
		n.cluster.after(p.extraDelay+n.delay(), arrive)
	}
}

// setExtraRTT adds roundTrip to the round-trip time between b and every other box.
func (n *network) setExtraRTT(b *box, roundTrip time.Duration) {
	for _, o := range n.boxes {
		n.path(b, o).extraDelay, n.path(o, b).extraDelay = roundTrip/2, roundTrip/2
	}
}

// cut blocks all frames from one box to another, in this direction only.
func (n *network) cut(from, to *box) {
	p := n.path(from, to)
	if p.cut {
		return
	}
	p.cut = true
	p.cuts++
	cuts := p.cuts
	n.cluster.tracef("cut %s>%s", from.name, to.name)
	n.cluster.after(n.cluster.between(time.Second, 3*time.Second), func() {
		if p.cut && p.cuts == cuts {
			n.drop(from, to)
			n.drop(to, from)
		}
	})
}

func (n *network) cutBoth(a, b *box) { n.cut(a, b); n.cut(b, a) }

// heal undoes cut. Held frames arrive late if their connection is still open.
func (n *network) heal(from, to *box) {
	p := n.path(from, to)
	if !p.cut {
		return
	}
	p.cut = false
	n.cluster.tracef("heal %s>%s", from.name, to.name)
	for _, arrive := range p.held {
		n.cluster.after(n.cluster.between(0, 250*time.Millisecond), arrive)
	}
	p.held = nil
	n.dialSoon(from, to)
}

func (n *network) healBoth(a, b *box) { n.heal(a, b); n.heal(b, a) }

func (n *network) healAll() {
	n.loss, n.slow = 0, 0
	for _, a := range n.boxes {
		for _, b := range n.boxes {
			n.path(a, b).line = nil
			n.path(a, b).stream = nil
			n.heal(a, b)
		}
	}
}

// drop closes the connection on the side of from.
func (n *network) drop(from, to *box) {
	if p := n.path(from, to); p.conn != 0 {
		p.conn = 0
		from.onLink(to, peer.LinkDown)
		n.dialSoon(from, to)
		n.reportFailedDial(from, to)
	}
}

// dialTimeout is the time after which the transport gives up a dial to a data host.
const dialTimeout = time.Second

// reportFailedDial tells a data host when its first dial to another one has failed, unless they have connected by then.
func (n *network) reportFailedDial(from, to *box) {
	if from == to || from.witness || to.witness || from.uuid == to.uuid {
		return
	}

	wait, p := dialTimeout, n.path(from, to)
	if !to.up && !to.poweredOff && !p.cut && !n.path(to, from).cut {
		wait = 5 * time.Millisecond
	}
	connections := p.connections
	var report func()
	report = func() {
		switch {
		case p.connections != connections:
		case from.paused || n.cluster.now < from.resumedAt+wait: // a frozen process does not dial
			from.later(10*time.Millisecond, report)
		default:
			from.onLink(to, peer.LinkUnreachable)
		}
	}
	from.later(wait, report)
}

// notifyDeath lets the peers of b notice its death: by a connection reset if reset is true and the
// link is intact, and otherwise by a timeout.
func (n *network) notifyDeath(b *box, reset bool) {
	b.poweredOff = !reset
	for _, o := range n.boxes {
		if o == b {
			continue
		}
		n.path(b, o).conn = 0
		p := n.path(o, b)
		conn := p.conn
		if conn == 0 {
			continue
		}
		if !reset || n.path(b, o).cut {
			n.cluster.after(n.cluster.between(time.Second, 3*time.Second), func() {
				if p.conn == conn {
					n.drop(o, b)
				}
			})
			continue
		}
		incarnation := b.incarnation
		n.cluster.after(n.delay()+n.delay(), func() {
			if p.conn != conn {
				return
			}
			p.conn = 0
			state := peer.LinkRefused
			if b.incarnation != incarnation || b.up || p.cut || n.path(b, o).cut {
				state = peer.LinkDown
			}
			o.onLink(b, state)
			n.dialSoon(o, b)
		})
	}
}

// dialSoon keeps trying until a and b are connected.
func (n *network) dialSoon(a, b *box) {
	n.dialLater(a, b, n.cluster.between(5*time.Millisecond, 80*time.Millisecond))
}

func (n *network) dialLater(a, b *box, d time.Duration) {
	if a == b || a.witness && b.witness || a.uuid == b.uuid {
		return
	}
	if a.index > b.index {
		a, b = b, a
	}
	if a.dialing[b.index] {
		return
	}
	a.dialing[b.index] = true
	n.cluster.after(d, func() { n.dial(a, b) })
}

func (n *network) dial(a, b *box) {
	a.dialing[b.index] = false
	there, back := n.path(a, b), n.path(b, a)
	if !a.up || !b.up || there.conn == back.conn && there.conn != 0 {
		return // start dials again
	}
	if there.cut || back.cut || a.paused || b.paused || n.cluster.now < max(there.connectsAt, back.connectsAt) {
		n.dialSoon(a, b)
		return
	}
	n.drop(a, b)
	n.drop(b, a)
	if !n.handshake(a, b) {
		n.dialLater(a, b, time.Second)
		return
	}
	n.dropDuplicates(a, b)
	n.dropDuplicates(b, a)
	n.connections++
	there.conn, back.conn = n.connections, n.connections
	there.connections++
	back.connections++
	a.onLink(b, peer.LinkUp)
	b.onLink(a, peer.LinkUp)
	n.sendSequence(a, b, a.announcedSeq)
	n.sendSequence(b, a, b.announcedSeq)
}

// handshake has a and b verify each other's lineage, notifies a refused side, and reports whether
// both were accepted (R42).
func (n *network) handshake(a, b *box) bool {
	x, y := a.lineage(), b.lineage()
	ofB, ofA := a.verifyPeer(b, y), b.verifyPeer(a, x)
	if ofA != nil {
		a.onRefused(b, ofA)
	}
	if ofB != nil {
		b.onRefused(a, ofB)
	}
	return ofA == nil && ofB == nil
}

// dropDuplicates closes the connections from a to other processes with the directory ID of b. A
// box keeps one connection per directory.
func (n *network) dropDuplicates(a, b *box) {
	for _, o := range n.boxes {
		if o != b && o.uuid == b.uuid && n.path(a, o).conn != 0 {
			n.drop(a, o)
			n.drop(o, a)
		}
	}
}

// sendSequence announces the log sequence of one box to another.
func (n *network) sendSequence(from, to *box, sequence uint64) {
	if sequence == 0 || from == to {
		return
	}
	about := from.remote()
	n.send(from, to, peer.Beats, func() {
		if !to.paused {
			to.onSequence(about, sequence)
		}
	})
}

// locate returns the box at which from reaches directory u: the connected one if there is one,
// otherwise the last one that has or had the directory.
func (n *network) locate(from *box, u id.UUID) *box {
	var last *box
	for _, b := range n.boxes {
		if b.uuid != u && !slices.Contains(b.formerUUIDs, u) {
			continue
		}
		if last = b; n.path(from, b).conn != 0 {
			break
		}
	}
	return last
}

// notifyClose notifies the peers of b that it has closed its connections.
func (n *network) notifyClose(b *box) {
	for _, o := range n.boxes {
		if o == b {
			continue
		}
		n.path(b, o).conn = 0
		if p := n.path(o, b); p.conn != 0 {
			conn := p.conn
			n.cluster.after(n.delay(), func() {
				if p.conn == conn {
					n.drop(o, b)
				}
			})
		}
	}
}
