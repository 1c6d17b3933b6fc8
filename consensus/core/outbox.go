package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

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
