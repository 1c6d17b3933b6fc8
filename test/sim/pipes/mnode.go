package main

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// definitions distributes super table statements as the mnode does (meta.Definition). Statements
// on one name run in order, vgroup by vgroup, starting with the vgroup that may refuse them.
type definitions struct {
	c     *cluster
	queue []*definition
	slow  bool // leave the next definition unfinished
}

type definition struct {
	order
	name    string
	left    []*group
	run     func(*group, order) error
	refusal error
}

// order holds the parameters that a vgroup receives with a statement.
type order struct {
	op.Date
	op.Numbered
	lenient bool // set for every vgroup but the first
}

var errUnfinished = &meta.Error{Code: errcode.Conflict}

func (m *definitions) define(name string, run func(*group, order) error) error {
	c := m.c
	first := meta.Shard(name, len(c.groups))
	d := &definition{name: name, left: slices.Concat(c.groups[first:], c.groups[:first]), run: run}
	d.Date, d.Number = op.Date{HLCTime: hlc.At(c.Now()), Piped: c.View().Piped(database)}, c.w.nextSerial()
	m.queue = append(m.queue, d)
	for len(d.left) > 0 {
		m.advance(slices.IndexFunc(m.queue, func(o *definition) bool { return o.name == name }))
		if m.slow && len(d.left) > 0 {
			m.slow = false
			return errUnfinished
		}
	}
	return d.refusal
}

// advance runs definition i on its next vgroup.
func (m *definitions) advance(i int) {
	d := m.queue[i]
	d.Floor = m.queue[0].Number
	err := d.run(d.left[0], d.order)
	if d.left = d.left[1:]; err != nil && !d.lenient {
		d.left, d.refusal = nil, err
	}
	if d.lenient = true; len(d.left) == 0 {
		m.queue = slices.Delete(m.queue, i, i+1)
	}
}

func (m *definitions) step() {
	if len(m.queue) > 0 {
		m.advance(0)
	}
}

func (m *definitions) finish() {
	for m.slow = false; len(m.queue) > 0; {
		m.advance(0)
	}
}
