package backups

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/backup"
)

// This file prints the progress line of a backup, a restore or a verification.

const (
	// progressInterval is the minimum interval between progress updates.
	progressInterval = 200 * time.Millisecond
	// minEstimateTime is how long a command runs before its speed is taken as known.
	minEstimateTime = 3 * time.Second
)

// estimate extrapolates the time that a command still needs from the share of its work that is done.
type estimate struct {
	began time.Time
	// vgroups is in the order of the work. The rows of a new backup are unknown, so its vgroups count as
	// equal. It is empty if a stream is read, which does not announce its vgroups.
	vgroups []backup.PartSummary
}

// share returns the part of all work that is done when the given part of a vgroup is. ok is false if that is unknown.
func (e estimate) share(s backup.Shard, ofVgroup float64) (_ float64, ok bool) {
	at := slices.IndexFunc(e.vgroups, func(p backup.PartSummary) bool { return p.Shard.Group == s.Group })
	if at < 0 {
		return 0, false
	}
	work := func(vgroups []backup.PartSummary) float64 {
		_, rows := sum(vgroups)
		return float64(rows) + float64(len(vgroups))
	}
	return (work(e.vgroups[:at]) + ofVgroup*work(e.vgroups[at:at+1])) / work(e.vgroups), true
}

// line returns the progress line. p.Rows counts the rows so far of those days of p that are transferred.
func (e estimate) line(p backup.PartSummary, transferred func(backup.Day) bool, now time.Time) string {
	var all uint64
	for _, d := range p.Days {
		if transferred(d) {
			all += d.Rows
		}
	}
	text, ofVgroup := formatRows(p.Rows), 0.0
	if p.Rows == 0 {
		text = "scanning " + screen.Count(formatCount(p.Tables), "table")
	} else if all > 0 {
		text += fmt.Sprintf(" (%d %%)", 100*p.Rows/all)
		ofVgroup = float64(p.Rows) / float64(all)
	}
	text = fmt.Sprintf("%s of %s, vgroup %d", text, screen.Printable(p.Shard.Database), p.Shard.Group)
	elapsed := now.Sub(e.began)
	done, ok := e.share(p.Shard, ofVgroup)
	if !ok || done == 0 || elapsed < minEstimateTime {
		return text
	}
	left := time.Duration(float64(elapsed) * (1 - done) / done)
	return fmt.Sprintf("about %s left: %s", screen.FormatDuration(left), text)
}

// progress updates the progress line, if the output is a terminal. See estimate.line.
func (t *Tool) progress(p backup.PartSummary, transferred func(backup.Day) bool) {
	if !t.isTerminal() || time.Since(t.lastProgress) < progressInterval {
		return
	}
	t.lastProgress = time.Now()
	fmt.Fprintf(t.progressOut, "\r\x1b[K%.79s", t.estimate.line(p, transferred, t.lastProgress))
}
