package main

import (
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file lets rows and series expire. The old slots begin 200 days old, and "age" adds 45 days. A
// cluster with a KEEP of 100 days never has them, one with 240 loses them then, and one with 3650 keeps them.

const (
	agedTime = 45 * 24 * time.Hour
	// sweepInterval is longer than the pause between two passes of Vnode.ExpireTables.
	sweepInterval = 11 * time.Minute
)

// expireRows writes the time to all logs, once the run has aged.
func (w *world) expireRows() {
	if w.now < agedTime {
		return
	}
	w.interleaved = nil
	for _, c := range w.clusters {
		c.failIn = 0
		for _, g := range c.groups {
			must(g.master.Propose(ctx, op.KindAge, op.AppendAge(hlc.At(c.Now()), op.AgeSteady)))
		}
	}
}

// expireTables runs a pass of the leaders' search for unused series. Other steps can interleave.
func (c *cluster) expireTables() {
	if c.w.expiring {
		return
	}
	c.w.expiring = true
	defer func() { c.w.expiring = false }()
	c.w.now += sweepInterval
	for _, g := range c.groups {
		if g.proposing {
			continue
		}
		before := g.master.Tables()
		if _, err := g.master.ExpireTables(ctx, nil); err != nil {
			c.w.tracef("    %s refuses: %v", g, err)
		}
		for _, t := range before {
			if now := g.master.Table(t.Name); t.HasSeriesName() && (now == nil || now.ID != t.ID) {
				c.w.tracef("    %s has expired %s", g, t.Name)
				c.w.model.expired[tableOf(t)] = true
			}
		}
	}
}

func (c *cluster) setTTL(name string, days int) {
	_, _ = c.groupOf(name).write(op.SetTTL{Table: name, Days: uint32(days)}) // a refusal appears in the trace
}

// mustHave reports whether a value must be in c unless a statement has removed it. Its expiry at the
// source is no excuse if c had it before, or if a pipe has had its log entry ever since.
func (c *cluster) mustHave(x *write) bool {
	if x.cluster.reaches(c, x.time) {
		return true
	}
	p := x.cluster.pipeTo(c)
	inLog := p != nil && p.lastResync < x.began
	return c.keeps(x.time) && !c.w.model.disturbed && (inLog || c.had[x.value])
}

// withoutExpired returns c without the definitions and tags of the series that have expired in any
// cluster. Clusters need not agree on those. The rows of such a series stay.
func (m *model) withoutExpired(c contents) contents {
	c.tables, c.values = maps.Clone(c.tables), maps.Clone(c.values)
	maps.DeleteFunc(c.tables, func(t table, _ string) bool { return m.expired[t] })
	maps.DeleteFunc(c.values, func(at place, _ int) bool { return at.time == tagTime && m.expired[at.table] })
	if len(m.expired) > 0 {
		c.checksum.Definitions = 0 // it covers the tags of every series that has rows
	}
	return c
}

// mayConflict reports whether a lasting conflict about a name is legitimate. A single writer causes one
// only by reusing the name of an expired series for another kind of table, because expiry is local.
func (m *model) mayConflict(name string) bool {
	for t := range m.expired {
		if t.name == name {
			return true
		}
	}
	return m.writer == nil
}
