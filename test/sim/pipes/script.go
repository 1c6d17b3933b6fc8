package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// script lists the steps of a run, one per line. A final settle is implied. A step that is invalid
// at its position is refused or has no effect, so any step can be removed.
type script []step

// step is a verb, usually a cluster, and further arguments; see world.do.
type step []string

func parse(text string) (s script) {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			s = append(s, words)
		}
	}
	return s
}

func (s script) String() string {
	var text strings.Builder
	for _, x := range s {
		fmt.Fprintf(&text, "\t%s\n", x)
	}
	return text.String()
}

func (s step) String() string { return strings.Join(s, " ") }

func (s step) number(word int) int             { return must(strconv.Atoi(s[word])) }
func (s step) duration(word int) time.Duration { return must(time.ParseDuration(s[word])) }

// run returns the first failure, or nil. trace may be nil.
func (s script) run(trace io.Writer) *failure {
	w := newWorld(trace)
	defer w.close()
	for _, x := range slices.Concat(s, script{{"settle"}}) {
		acts := w.acts
		if w.do(x); w.acts != acts && !w.failed() {
			w.hub.checkKept()
		}
		if w.failed() {
			break
		}
	}
	w.checkReplicas()
	return w.failure.Load()
}

// shrink removes steps as long as the script still violates the same rule.
func (s script) shrink(f *failure) (script, *failure) {
	try := func(from, to int, with ...step) bool {
		less := slices.Concat(s[:from], with, s[to:])
		g := less.run(nil)
		if g == nil || g.rule != f.rule {
			return false
		}
		s, f = less, g
		return true
	}
	for n, before := len(s)/4+1, 0; len(s) != before; n = max(n/3, 1) {
		if n == 1 {
			before = len(s)
		}
		for at := len(s) - n; at >= 0; at -= n {
			if !try(at, at+n) && n == 1 && s[at][0] == "amid" {
				try(at, at+1, s[at][2:])
			}
		}
	}
	return s, f
}

// do executes one step.
func (w *world) do(s step) {
	defer w.recoverPanic()
	w.tracef("%s", s)
	switch s[0] {
	case "cluster", "hub": // NAME VGROUPS KEEP-DAYS SKEW; "hub" adds a database to the hub
		w.addCluster(s[1], s.number(2), s.number(3), s.duration(4), s[0] == "hub")
	case "wait": // DURATION
		w.now += s.duration(1)
	case "amid": // N STEP: see world.interrupt
		w.interleaved, w.interleaveIn = s[2:], s.number(1)
	case "age":
		w.now = max(w.now, agedTime)
		w.expireRows()
	case "settle":
		w.settle()
	default:
		switch c := w.cluster(s[1]); {
		case c == nil:
		case c.statement(s):
			w.model.wrote(c)
		case !c.injectFault(s):
			c.operate(s)
		}
	}
	w.now += 400 * time.Microsecond // below the HLC resolution, so that clusters produce equal timestamps
}

// statement executes s and returns true if it is a client statement: VERB CLUSTER TABLE ...
func (c *cluster) statement(s step) bool {
	switch s[0] {
	case "create": // FIELD...; tags make it a super table
		c.create(s[2], s[3:])
	case "child": // STABLE
		c.createChild(s[2], s[3])
	case "insert", "twice": // STABLE SLOT ROWS COLUMNS; COLUMNS is a bit mask
		c.insert(s[2], s[3], s.number(4), s.number(5), s.number(6), s[0] == "twice")
	case "restore": // as insert
		c.restore(s[2], s.number(4), s.number(5), s.number(6))
	case "tag": // NUMBER
		c.setTag(s[2], s.number(3))
	case "ttl": // DAYS
		c.setTTL(s[2], s.number(3))
	case "delete": // SLOT ROWS
		c.delete(s[2], block.Range{From: timeOf(s.number(3)), To: timeOf(s.number(3) + s.number(4))})
	case "drop", "trash":
		c.drop(s[2], s[0] == "trash")
	case "undrop", "purge": // NUMBER among the trashed tables of that name, newest first
		c.untrash(s[2], s.number(3), s[0] == "purge")
	case "add": // FIELD
		c.alter(s[2], sql.AlterAdd, s[3], "")
	case "modify": // FIELD
		c.alter(s[2], sql.AlterModify, s[3], "")
	case "remove": // FIELD
		c.alter(s[2], sql.AlterDrop, s[3], "")
	case "rename": // FIELD NAME
		c.alter(s[2], sql.AlterRename, s[3], s[4])
	default:
		return false
	}
	return true
}

// injectFault executes s and returns true if it is an event in one cluster: VERB CLUSTER ...
func (c *cluster) injectFault(s step) bool {
	group := func() *group { return c.groups[s.number(2)%len(c.groups)] }
	switch s[0] {
	case "slow": // the next definition reaches its first vgroup only
		c.mnode.slow = true
	case "spread": // the oldest definition reaches one more vgroup
		c.mnode.step()
	case "fail": // N: the Nth entry from now that a stream proposes is lost, as in an election
		c.failIn = s.number(2)
	case "notify": // VGROUP receives the list of pipes
		group().notifyPipes()
	case "elect": // VGROUP
		group().elect()
	case "restart", "powercut": // VGROUP
		group().restart(s[0] == "restart")
	case "snapshot": // VGROUP
		group().replaceFromSnapshot()
	case "cut": // VGROUP
		group().cut = group().last()
	case "expire":
		c.expireTables()
	case "backup":
		c.backUp()
	case "rollback", "recover": // to the backup
		c.rollBack(s[0] == "recover")
		c.w.expireRows() // the copy may predate "age", and its DELETEs would then cover the old slots
	case "harm": // STATEMENT: an accidental removal in a cluster without outgoing pipes; settle resyncs it
		if len(c.pipes) == 0 && c != c.w.model.writer {
			c.needsResync = c.statement(s[2:])
		}
	case "split":
		c.split()
	default:
		return false
	}
	return true
}

// operate executes a step on a pipe: VERB SOURCE SINK ...
func (c *cluster) operate(s step) {
	sink := c.w.cluster(s[2])
	p := c.pipeTo(sink)
	if p == nil {
		if s[0] == "pipe" && sink != nil {
			c.addPipe(sink)
		}
		return
	}
	switch s[0] {
	case "pipe":
	case "unpipe":
		c.removePipe(p)
	case "stop":
		p.stop()
	case "start":
		p.Stopped = false
		clear(p.senders)
	case "repair":
		p.Resyncs++
		clear(p.senders)
	case "down", "up": // the link
		p.link.down = s[0] == "down"
	case "ship": // all its streams, until they wait
		p.ship()
	case "act": // VGROUP ACTIONS ENTRIES-PER-BATCH
		p.run(c.groups[s.number(3)%len(c.groups)], s.number(4), s.number(5))
	case "lose": // request|answer N: of the Nth delivery from now
		p.link.lose, p.link.loseIn = s[3], s.number(4)
	case "forge": // VICTIM
		p.forge(c.w.cluster(s[3]))
	case "late": // N: the Nth last delivery arrives, perhaps again
		p.link.late(s.number(3))
	default:
		panic("unknown step: " + s.String())
	}
}
