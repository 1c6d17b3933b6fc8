package core

import (
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file builds the output of a Step. Handlers add effects to Machine.out, and route.go turns the
// Raft library's messages into sends. flush then returns everything in the order that the shell
// relies on: at most one Write, then sends, applies, responses, leader changes and reports.
//
// An effect is an instruction to the shell (package consensus), which performs all I/O. A Write is
// a batch of WAL operations to sync, and a ticket is the ID of a caller's request. event.go describes
// the effects. Machine.out is empty between Steps.

// effects collects the effects of one Step, grouped by kind so that flush can order them.
type effects struct {
	sends     []Send   // one per recipient and connection (peer.Class)
	applies   []Effect // Apply, Capture and Install, in the order in which they must run
	responses []Effect // responses to tickets, and Fetch, AbortFetch, Dismiss and Halt
	leaders   []Effect // LeaderChange
	reports   []Effect // Report, ArbitratorChange, FailedOver, Deposed and WritesLost
	ops       []wal.Op // this Step's Write
	writers   []*group // the groups that have operations in ops
	mustSync  bool     // this Step must emit a Write
}

// send adds msg to this Step's frame for the given recipient and class.
func (o *effects) send(to id.UUID, class peer.Class, msg peer.Message) {
	for i := range o.sends {
		if o.sends[i].To == to && o.sends[i].Class == class {
			o.sends[i].Messages = append(o.sends[i].Messages, msg)
			return
		}
	}
	o.sends = append(o.sends, Send{To: to, Class: class, Messages: []peer.Message{msg}})
}

// reset empties o for the next Step. ops and writers are not reused, because the Write and its
// pendingWrite now own them. The other slices have been copied.
func (o *effects) reset() {
	for _, list := range [...]*[]Effect{&o.applies, &o.responses, &o.leaders, &o.reports} {
		clear(*list)
		*list = (*list)[:0]
	}
	clear(o.sends)
	o.sends = o.sends[:0]
	o.ops, o.writers, o.mustSync = nil, nil, false
}

func (o *effects) refuse(ticket uint64, err error) {
	o.responses = append(o.responses, Refused{Ticket: ticket, Err: err})
}

func (o *effects) report(g id.Group, isError bool, msg string, args ...any) {
	o.reports = append(o.reports, Report{Group: g, Message: msg, Args: args, IsError: isError})
}

// flush finishes this Step's Write and returns all effects in order. The result is valid only until
// the next flush, which reuses the slice (Machine.list).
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
	list = append(list, o.responses...)
	list = append(list, o.leaders...)
	list = append(list, o.reports...)

	m.list = list
	o.reset()
	return list
}
