package main

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// definitions spreads statements about super tables as the mnode does (mnode.Definition): those about one
// name in one order, vgroup by vgroup, beginning with the one that may refuse.
type definitions struct {
	c     *cluster
	queue []*definition
	slow  bool // the next one is left unfinished
}

type definition struct {
	order
	name    string
	left    []*group
	run     func(*group, order) error
	refusal error
}

// order is what a vgroup is told beside the statement.
type order struct {
	vnode.Date
	vnode.Numbered
	lenient bool // it is not the first
}

var errUnfinished = &mnode.Error{Code: mnode.CodeConflict}

func (m *definitions) define(name string, run func(*group, order) error) error {
	c := m.c
	first := mnode.Shard(name, len(c.groups))
	d := &definition{name: name, left: slices.Concat(c.groups[first:], c.groups[:first]), run: run}
	d.Date, d.Number = vnode.Date{Stamp: hlc.At(c.Now()), Piped: c.View().Piped(database)}, c.w.number()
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

// advance brings a definition to its next vgroup.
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
