package main

import (
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// settle ends all faults, runs the streams until they are quiescent, and checks the clusters.
func (w *world) settle() {
	w.interleaved = nil
	for _, c := range w.clusters {
		c.failIn = 0
		c.mnode.finish()
		c.notifyGroups()
	}
	w.expireRows()
	for _, p := range w.pipes() {
		if p.Stopped, p.link.lose, p.link.down = false, "", false; p.sink.needsResync {
			p.Resyncs++
			clear(p.senders)
		}
	}
	for _, c := range w.clusters {
		c.needsResync = false
	}
	w.quiesce()
	if len(w.hub.databases) > 0 {
		w.checkStar()
	} else {
		w.check()
	}
}

const (
	// roundInterval is long enough for every stream to send a handshake and advance its retention pin.
	roundInterval = 11 * time.Second
	// maxRounds is several times what any run has needed.
	maxRounds = 150
)

// quiesce runs all streams until each reports that it is in sync and sends only handshakes. It also
// resolves conflicts as an operator would.
func (w *world) quiesce() {
	for n := 0; !w.failed(); n++ {
		w.now += roundInterval
		before := w.acts
		for _, p := range w.pipes() {
			p.ship()
		}
		for _, p := range w.pipes() {
			w.model.checkEcho(p)
		}
		p, status := w.laggard()
		switch {
		case p == nil && w.acts == before:
			return
		case n == maxRounds:
			w.failf("rest", "the streams do not become quiescent; %v reports %+v", p, status)
		case status.Failure.Cause == replication.ClockAhead:
			w.now += 5 * time.Minute
		case strings.Contains(status.Failure.Text, "before this pipe joined") && n%3 == 2:
			p.choose(status.Failure, n+len(p.sink.groups))
		case status.Failure.Table != "" && n%3 == 2 && (p.sink.inHub() || w.model.mayConflict(status.Failure.Table)):
			p.followAdvice(status.Failure, n+len(p.sink.groups))
		}
	}
}

// laggard returns a stream that is not in sync, or nil. It prefers one that is failing.
func (w *world) laggard() (found *pipe, status replication.Status) {
	for _, p := range w.pipes() {
		for _, g := range p.source.groups {
			s := p.senders[g].Status()
			if s.Failure.Table != "" || s.Failure.Cause == replication.ClockAhead {
				return p, s
			}
			if !s.Joined || s.Current < s.Latest || s.Resync.Pass > 0 || s.Failure.Cause != "" {
				found, status = p, s
			}
		}
	}
	return found, status
}

var twoTypes = regexp.MustCompile(`(\w+) has conflicting types; RENAME`)

// followAdvice applies the remedy in the message of a conflict, on a pseudo-random side. A hub runs no statements.
func (p *pipe) followAdvice(f replication.Failure, turn int) {
	w, side, other := p.sink.w, p.source, p.sink
	if rand.NewPCG(uint64(turn), 0).Uint64()%2 == 0 && !p.sink.inHub() {
		side, other = other, side
	}
	w.tracef("the operator of %s reads: %s", side, f.Text)
	own, theirs, fresh := side.schema(f.Table), other.schema(f.Table), strconv.FormatUint(w.nextSerial(), 10)
	switch field := twoTypes.FindStringSubmatch(f.Text); {
	case own == nil || theirs == nil:
	case field != nil:
		side.alter(f.Table, sql.AlterRename, field[1], field[1]+fresh)
	case strings.Contains(f.Text, "RENAME COLUMN on one side"):
		side.alterBy(f.Table, sql.Alteration{Action: sql.AlterRename, Column: own.Time, NewName: theirs.Time.Name})
	case strings.Contains(f.Text, "ADD a column or tag"):
		side.alter(f.Table, sql.AlterAdd, "a"+fresh, "")
		side.alter(f.Table, sql.AlterAdd, "x"+fresh, "")
	case strings.Contains(f.Text, "DROP it on its side"):
		side.drop(f.Table, true)
	}
}

var (
	ownRows   = regexp.MustCompile(`_rowts >= '(\S+)' AND _rowts < '(\S+)'`)
	ownColumn = regexp.MustCompile(`the sink's (\w+), RENAME`)
)

// choose keeps or gives up the data of the sink that an earlier removal would take, as the message advises.
func (p *pipe) choose(f replication.Failure, turn int) {
	c := p.sink
	c.w.tracef("the operator of %s reads: %s", c, f.Text)
	c.w.model.wrote(c)
	if rows := ownRows.FindStringSubmatch(f.Text); rows != nil {
		parse := func(text string) int64 { return must(time.Parse(time.RFC3339Nano, text)).UnixMilli() }
		c.delete(f.Table, block.Range{From: parse(rows[1]), To: parse(rows[2])})
	} else if column := ownColumn.FindStringSubmatch(f.Text); column != nil {
		c.alter(f.Table, sql.AlterRename, column[1], column[1]+strconv.FormatUint(c.w.nextSerial(), 10))
	} else if c.schema(f.Table) != nil {
		c.drop(f.Table, true)
		if turn%2 == 0 {
			c.untrash(f.Table, 0, false)
		}
	}
}

// schema returns the schema of the named table or super table, or nil.
func (c *cluster) schema(name string) *catalog.Schema {
	v := c.groupOf(name).master
	if s := v.Stable(name); s != nil {
		return s.Schema()
	}
	if t := v.Table(name); t != nil {
		return t.Schema()
	}
	return nil
}
