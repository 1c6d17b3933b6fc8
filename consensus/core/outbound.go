package core

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// pin keeps the log from being compacted above an image that another host reads here,
// so that what follows it can be sent.
type pin struct {
	group *group
	by    id.UUID
	index id.Index
}

// The errors of AskCopy beside those of every request.
var (
	// ErrNotMember means that the asking directory holds no replica with data of
	// the group.
	ErrNotMember = errors.New("not a member of the group")
	// ErrNoCopy means that there is nothing to copy at this moment.
	ErrNoCopy = errors.New("no copy to give now")
	// ErrCompacted is why a copy ends that would be of no use: another one is needed.
	ErrCompacted = errors.New("the log that follows the copy was compacted")
)

// askCopy handles a host that wants a copy.
func (m *Machine) askCopy(e AskCopy) {
	g := m.groups[e.Group]
	var image Image
	err := ErrNoGroup // or it breaks in there
	if g != nil {
		m.guard(g, func() { image, err = m.mayCopy(g, e) })
	}
	if err != nil {
		m.out.refuse(e.Ticket, err)
		return
	}
	m.pins = slices.DeleteFunc(m.pins, func(p pin) bool { return p.group == g && p.by == e.For })
	m.pins = append(m.pins, pin{group: g, by: e.For, index: image.Index})
	m.out.applies = append(m.out.applies, Capture{Group: g.id, Ticket: e.Ticket, For: e.For, Image: image})
}

// mayCopy says what e.For may copy. The leader need not have committed anything
// in its term: perhaps it can't before the replica that asks is back.
func (m *Machine) mayCopy(g *group, e AskCopy) (Image, error) {
	switch {
	case g.fault != nil:
		return Image{}, fmt.Errorf("%w: %w", ErrStopped, g.fault)
	case !g.leading():
		return Image{}, g.notLeader()
	case !g.replicaAt(e.For):
		return Image{}, ErrNotMember
	}
	m.touch(g)
	m.drain(g)
	image, ok := g.image()
	if !ok || image.Index <= e.Above {
		return Image{}, ErrNoCopy
	}
	others := 0
	for _, p := range m.pins {
		if p.group != g || p.by != e.For {
			others++
		}
	}
	if others >= maxPins {
		return Image{}, fmt.Errorf("%w: %d others are being made", ErrNoCopy, others)
	}
	return image, nil
}

// replicaAt reports whether directory u holds a member with data.
func (g *group) replicaAt(u id.UUID) bool {
	return slices.ContainsFunc(g.conf.dataMembers(), func(r id.Replica) bool { return g.conf.members[r].UUID == u })
}

// released lets the log behind one image go.
func (m *Machine) released(g *group, e Release) {
	m.pins = slices.DeleteFunc(m.pins, func(p pin) bool { return p.group == g && p.by == e.For && p.index == e.Index })
}

// unpinAll forgets who reads g.
func (m *Machine) unpinAll(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p pin) bool { return p.group == g })
}

// unpinDone lets those go who are back in the log: nobody else knows that a copy
// was not read in vain.
func (m *Machine) unpinDone(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p pin) bool {
		done := p.group == g && slices.ContainsFunc(g.conf.dataMembers(), func(r id.Replica) bool {
			return g.conf.members[r].UUID == p.by && g.match(r) >= p.index
		})
		if done {
			m.out.answers = append(m.out.answers, Dismiss{Group: g.id, For: p.by, Index: p.index})
		}
		return done
	})
}

// unpinCompacted ends the copies that the log of g no longer follows.
func (m *Machine) unpinCompacted(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p pin) bool {
		gone := p.group == g && p.index < g.log.start.Index
		if gone {
			m.out.answers = append(m.out.answers, Dismiss{Group: g.id, For: p.by, Index: p.index, Err: ErrCompacted})
		}
		return gone
	})
}

// pinned is the highest entry up to which the log of g may be compacted. With a full disk entries
// come before copies: whoever reads begins again.
func (m *Machine) pinned(g *group, to id.Index) id.Index {
	if m.needsRoom() {
		return to
	}
	for _, p := range m.pins {
		if p.group == g {
			to = min(to, p.index)
		}
	}
	return to
}

// offerAgain has the library look again at the members that it has offered a
// snapshot: it waits for an acknowledgement, and the offer, what became of it,
// or the acknowledgement may have been lost (R3).
func (m *Machine) offerAgain(g *group) {
	for _, r := range g.conf.dataMembers() {
		if g.progress[r].State == tracker.StateSnapshot {
			g.node.ReportSnapshot(uint64(r), raft.SnapshotFailure)
			m.touch(g)
		}
	}
}

// effects gathers what one Step has to say, in the order in which the shell must
// begin it.
type effects struct {
	sends    []Send // one per directory and class
	applies  []Effect
	answers  []Effect
	leaders  []Effect
	reports  []Effect
	ops      []wal.Op // this Step's Write
	writers  []*group // whose operations are in ops
	mustSync bool     // somebody waits for this Step's Write
}

func (o *effects) send(to id.UUID, class peer.Class, msg peer.Message) {
	for i := range o.sends {
		if o.sends[i].To == to && o.sends[i].Class == class {
			o.sends[i].Messages = append(o.sends[i].Messages, msg)
			return
		}
	}
	o.sends = append(o.sends, Send{To: to, Class: class, Messages: []peer.Message{msg}})
}

// reset empties o. What the Write holds went with it; the rest has been copied.
func (o *effects) reset() {
	for _, list := range [...]*[]Effect{&o.applies, &o.answers, &o.leaders, &o.reports} {
		clear(*list)
		*list = (*list)[:0]
	}
	clear(o.sends)
	o.sends = o.sends[:0]
	o.ops, o.writers, o.mustSync = nil, nil, false
}

func (o *effects) refuse(ticket uint64, err error) {
	o.answers = append(o.answers, Refused{Ticket: ticket, Err: err})
}

func (o *effects) report(g id.Group, bad bool, what string, args ...any) {
	o.reports = append(o.reports, Report{Group: g, What: what, Args: args, Bad: bad})
}

// flush closes the Step's Write and returns the effects.
func (m *Machine) flush() []Effect {
	m.gatherLazy()
	o := &m.out
	clear(m.list)
	list := m.list[:0]
	if o.mustSync {
		m.seq++
		m.disk.begin(m.seq, m.now, o.writers)
		list = append(list, Write{Seq: m.seq, Ops: o.ops})
	}
	for _, s := range o.sends {
		list = append(list, s)
	}
	list = append(list, o.applies...)
	list = append(list, o.answers...)
	list = append(list, o.leaders...)
	list = append(list, o.reports...)
	m.list = list
	o.reset()
	return list
}

// route sends a message of the Raft library to where it belongs.
func (m *Machine) route(g *group, msg *raftpb.Message) {
	to, known := g.conf.members[id.Replica(msg.GetTo())]
	if !known {
		u, met := g.conf.unknown[id.Replica(msg.GetTo())]
		if !met {
			return // it has left the group
		}
		to = Member{Replica: id.Replica(msg.GetTo()), UUID: u}
	}
	if msg.GetType() == raftpb.MsgPreVote && g.takesCopy() {
		return // it could not serve: installed asks again
	}
	if to.Witness {
		m.toWitness(g, to, msg)
		return
	}
	if msg.GetType() == raftpb.MsgHeartbeatResp && m.disk.hung {
		return // R43(1): a host whose disk hangs does not look alive
	}
	if g.onlyCommits(msg) {
		return
	}
	if msg.GetType() == raftpb.MsgSnap {
		msg = g.whereLogBegins(msg)
		g.awaits(to.Replica)
	}
	if msg.GetType() == raftpb.MsgTimeoutNow {
		msg = g.withCause(msg)
	}
	class := peer.Beats
	if msg.GetType() == raftpb.MsgApp {
		// One without entries, too: it says what it follows. Where it overtakes
		// that, it is refused, and all that is on its way is sent again.
		class = peer.Bulk
	}
	m.out.send(to.UUID, class, peer.Message{
		Kind: peer.KindRaft, Group: g.id, From: g.self, To: to.Replica, Raft: msg,
	})
}

// onlyCommits reports whether msg tells a replica nothing but that proposals which it has
// acknowledged are committed. The next append or heartbeat says that too, and with its answer
// it would double the frames of a write (R34). Hosts wait for their own replica of the metadata,
// so that is told at once.
func (g *group) onlyCommits(msg *raftpb.Message) (only bool) {
	if msg.GetType() != raftpb.MsgApp || len(msg.GetEntries()) > 0 || g.id == id.Mnode {
		return false
	}
	if len(g.proposed) == 0 || g.proposed[0].last > id.Index(msg.GetCommit()) {
		return false // an election, or a change of members
	}
	g.node.WithProgress(func(r uint64, _ raft.ProgressType, p tracker.Progress) {
		if r == msg.GetTo() {
			only = p.State == tracker.StateReplicate && p.Match == msg.GetIndex()
		}
	})
	return only
}
