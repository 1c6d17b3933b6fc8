package pipe

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
)

// This file compares the rows of a database in two clusters, for tnode pipe check. The clusters
// do not compute their checksums at the same instant, and rows arrive and expire meanwhile. So the
// rows are split by timestamp:
//
//	KEEP ── about to expire ──┬──── settled ────┬──── recent ────▶
//	        (not compared)  oldest        a minute ago
//
// In every array of two, side 0 is the source (a) and side 1 is the sink (b).

// recentWindow is the length of the recent range. It far exceeds the lag of a running stream.
const recentWindow = time.Minute

// contents holds the table definitions and checksums of a database on one side.
type contents struct {
	tables          definitions
	settled, recent client.Checksum
}

func (c contents) rows() uint64 { return c.settled.Rows + c.recent.Rows }

func (c contents) sizeText() string {
	return screen.Count(c.rows(), "row") + " in " + screen.Count(c.settled.Tables, "table")
}

// checksumBounds returns the first timestamps of the settled and the recent range. Rows expire while they
// are read, so oldest leaves out the oldest 5% of the shorter KEEP, but at most one day.
func checksumBounds(now time.Time, a, b database) (oldest, recent int64) {
	perSecond := map[string]int64{"ms": 1e3, "us": 1e6, "ns": 1e9}[a.precision]
	keep := 60 * min(a.keepMinutes, b.keepMinutes)
	seconds := now.Unix() - keep + min(keep/20, 24*60*60)
	return max(seconds, math.MinInt64/perSecond) * perSecond, now.Add(-recentWindow).Unix() * perSecond
}

// readContents reads the table definitions of db, and the checksums of its rows in [oldest, recent) and
// from recent on.
func (c *cluster) readContents(ctx context.Context, db string, oldest, recent int64) (has contents, err error) {
	if has.tables, err = c.readDefinitions(ctx, db); err != nil {
		return has, err
	}
	if has.settled, err = c.client.ChecksumBetween(ctx, db, oldest, recent); err == nil {
		has.recent, err = c.client.Checksum(ctx, db, recent)
	}
	if err != nil {
		return has, c.wrapError(err)
	}
	return has, nil
}

// streamSamples holds the streams of a database, grouped by pipe, sampled before and after
// its contents were read.
type streamSamples struct {
	before, after []databaseStreams
	pipes         [2]string // the outgoing pipe of each side, or ""
}

// halted returns the streams of a pipe that is not shipping its log, if there is one.
func (t streamSamples) halted() (databaseStreams, bool) {
	for _, f := range slices.Concat(t.after, t.before) {
		if status := f.worst()["status"]; status != running && status != discarding {
			return f, true
		}
	}
	return databaseStreams{}, false
}

// isIdle reports whether all entries had been shipped and none were written during the comparison.
// The column "diff" is a stream's lag in log entries, and "latest" is its vgroup's newest entry.
func (t streamSamples) isIdle() bool {
	return slices.EqualFunc(t.before, t.after, func(a, b databaseStreams) bool {
		return a.sum("diff") == 0 && a.sum("latest") == b.sum("latest")
	})
}

// compareContents compares tables and rows. It reports whether they still differ after a resync by
// --fix.
//
// A difference is Undecided if the pipes may be about to remove it: a resync is running, or writes
// were in transit. A resync is proposed only if all pipes are running and idle.
func (c *comparison) compareContents(db string, sides [2]contents, t streamSamples) (resyncFailed bool) {
	a, b, subject := sides[0], sides[1], "rows of "+db
	haltedPipe, halted := t.halted()
	verdict := Differs
	resyncRunning := halted && haltedPipe.worst()["status"] == resyncing
	writesInTransit := !halted && !t.isIdle()
	if resyncRunning || writesInTransit {
		verdict = Undecided
	}

	c.compareTables(db, [2]definitions{a.tables, b.tables}, verdict)
	sizes := c.describeSizes(a, b)
	switch {
	case a.settled == b.settled && a.recent == b.recent:
		c.add(Equal, subject, remedy{}, "%s", a.sizeText())
		if halted {
			c.add(Note, "pipe "+haltedPipe.name, remedy{}, "%s", haltedPipe.describe())
		}
	case halted:
		c.add(verdict, subject, remedy{}, "%s; %s", sizes, haltedPipe.describe())
	case verdict == Undecided && a.settled == b.settled:
		c.add(verdict, subject, remedy{}, "the same %s up to a minute ago; "+
			"later ones differ, and may be in transit: check again with writers paused", screen.Count(a.settled.Rows, "row"))
	case verdict == Undecided:
		c.add(verdict, subject, remedy{}, "%s, while writes were in progress: check again, with writers paused if necessary", sizes)
	case t.pipes[0] == "" && t.pipes[1] == "":
		c.add(Note, subject, remedy{}, "%s: tnode pipe start --both merges them", sizes)
	default:
		return c.proposeResyncs(subject, sizes, t.pipes)
	}
	return false
}

// describeSizes describes the contents of two sides whose checksums differ.
func (c *comparison) describeSizes(a, b contents) string {
	switch {
	case a.sizeText() != b.sizeText():
		return c.formatBoth(a.sizeText(), b.sizeText())
	case a.settled.Definitions != b.settled.Definitions:
		return a.sizeText() + " on each side, with different names, columns or tags"
	}
	return a.sizeText() + " on each side, but not from the same writes"
}

// proposeResyncs adds a finding for each direction, because checksums do not show which side lacks data.
// It omits resyncs that have already run, and reports whether all of them have.
func (c *comparison) proposeResyncs(subject, sizes string, pipes [2]string) (allDone bool) {
	if side := slices.Index(pipes[:], ""); side >= 0 {
		sizes += "; there is no reverse pipe from " + c.sides[side].host + ", so writes made there are not replicated"
	}
	allDone = true
	for side, name := range pipes {
		r := remedy{side: side, statement: "REPAIR PIPE " + quoted(name), safe: true, resync: true}
		if name != "" && !slices.Contains(c.done, r) {
			allDone = false
			c.add(Differs, subject, r, "%s", sizes)
		}
	}
	if allDone {
		c.add(Differs, subject, remedy{}, "%s; a resync did not make them equal", sizes)
	}
	return allDone
}
