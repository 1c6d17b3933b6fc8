package model

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the steps and checks for the collector's tables. A step that removes samples calls
// removeSamples. A step that brings them back calls undoRemoval or ledger.merge.

var collectorSteps = []step{
	{3, withSample((*run).deleteCollected)},
	{5, (*run).undeleteCollected},
	{2, withSample((*run).dropCollectedColumn)},
	{3, withSample((*run).dropCollectedTable)},
	{1, withSample((*run).dropCollectedStable)},
	{3, withSample((*run).dropAndUndropCollectedStable)},
	{2, withSample((*run).mergeCollected)},
}

// withSample gives a step a stored sample, whose table and column therefore exist. Half of the samples are
// the newest one, whose series is still written. The step runs only on the collector's cluster.
func withSample(do func(*run, sample)) func(*run) {
	return func(r *run) {
		position := min(1, 2*r.Float64())
		if r.cluster != r.collector.home {
			return
		}
		r.collector.awaitProgress()
		if stored := r.collector.stored(); len(stored) > 0 {
			do(r, stored[int(position*float64(len(stored)-1))])
		}
	}
}

// removeSamples runs a statement that removes the matching samples, concurrently with a batch.
func (r *run) removeSamples(matches func(sample) bool, format string, args ...any) removal {
	return r.collector.remove(matches, func() {
		r.collector.hurry()
		r.exec(format, args...)
	})
}

// undoRemoval runs a statement that brings removed samples back, concurrently with a batch.
func (r *run) undoRemoval(id removal, format string, args ...any) {
	r.collector.hurry()
	r.exec(format, args...)
	r.collector.undo(id)
}

// A sampleDeletion is a DELETE from a super table of the collector that UNDELETE must undo completely.
type sampleDeletion struct {
	removal
	stable, id string
}

// deleteCollected deletes a range that may include timestamps which the collector has yet to write.
func (r *run) deleteCollected(at sample) {
	from, to := at.ts-10, at.ts+10
	first := r.deletedFrom(from)
	inRange := func(s sample) bool { return s.stable == at.stable && first <= s.ts && s.ts <= to }
	deleted := r.removeSamples(inRange, "DELETE FROM d.`%s` WHERE _rowts >= %d AND _rowts <= %d", at.stable, from, to)
	if !r.grace {
		return
	}
	ids := r.deleteIDs(at.stable)
	if len(ids) == 0 {
		r.T.Fatalf("SHOW DELETES has no statement for %s", at.stable)
	}
	r.sampleDeletions = append(r.sampleDeletions, sampleDeletion{deleted, at.stable, ids[len(ids)-1]})
}

func (r *run) undeleteCollected() {
	position := r.Float64() // always drawn, because the number of deletions depends on timing
	if r.cluster != r.collector.home || len(r.sampleDeletions) == 0 {
		return
	}
	i := int(position * float64(len(r.sampleDeletions)))
	x := r.sampleDeletions[i]
	r.sampleDeletions = slices.Delete(r.sampleDeletions, i, i+1)
	r.undoRemoval(x.removal, "UNDELETE FROM d.`%s` ID %s", x.stable, x.id)
}

// abandonDeletions leaves the deletions from a super table in effect. A DROP takes deleted samples
// along, which the ledger does not track.
func (r *run) abandonDeletions(stable string) {
	r.sampleDeletions = slices.DeleteFunc(r.sampleDeletions, func(x sampleDeletion) bool { return x.stable == stable })
}

func (r *run) dropCollectedColumn(at sample) {
	if at.column == permanentField || !r.ownsSchema() {
		return
	}
	r.abandonDeletions(at.stable)
	inColumn := func(s sample) bool { return s.stable == at.stable && s.column == at.column }
	r.removeSamples(inColumn, "ALTER STABLE d.`%s` DROP COLUMN `%s`", at.stable, at.column)
}

// dropCollectedTable drops a series and undoes that. The collector may have created it again.
func (r *run) dropCollectedTable(at sample) {
	r.abandonDeletions(at.stable)
	r.purgeSameName(at.table)
	drop := r.removeSamples(func(s sample) bool { return s.table == at.table }, "DROP TABLE d.`%s`", at.table)
	if r.grace {
		r.undoRemoval(drop, "UNDROP TABLE d.`%s`", at.table)
	}
}

func (r *run) dropCollectedStable(at sample) { r.removeStable(at.stable) }

func (r *run) removeStable(name string) removal {
	r.abandonDeletions(name)
	r.purgeSameName(name)
	return r.removeSamples(func(s sample) bool { return s.stable == name }, "DROP STABLE d.`%s`", name)
}

// dropAndUndropCollectedStable runs UNDROP after the collector has created the super table again, or
// while it does so.
func (r *run) dropAndUndropCollectedStable(at sample) {
	if !r.grace {
		return
	}
	drop := r.removeStable(at.stable)
	if r.IntN(3) > 0 {
		for !r.collector.includes(r.collector.expect(), func(s sample) bool { return s.stable == at.stable }) {
			r.collector.awaitProgress()
		}
	}
	r.undoRemoval(drop, "UNDROP STABLE d.`%s`", at.stable)
}

// mergeCollected restores a super table of the last backup while the collector writes to it.
func (r *run) mergeCollected(at sample) {
	restored := func(s sample) bool { return s.stable == at.stable && s.ts >= r.db.oldest }
	if r.collector.includes(r.backedUpSamples, restored) {
		r.tool("restore", "--database", "d", "--table", at.stable, "--merge", r.backups)
		r.collector.merge(r.backedUpSamples, restored)
	}
}

// checkSamples fails the test unless a database has the expected samples.
func (r *run) checkSamples(c *cluster, database string, want expectation) {
	r.T.Helper()
	if equal, difference := r.compareSamples(c, database, want); !equal {
		r.T.Fatalf("%s: database %s differs from what the collector has sent: %s", c.name, database, difference)
	}
}

// verifySamples checks the samples that are acknowledged by now. It gives a pipe time to deliver them.
func (r *run) verifySamples() {
	want := r.collector.expect()
	for _, c := range r.clusters() {
		switch {
		case !c.serves():
		case c == r.collector.home:
			r.checkSamples(c, "d", want)
		case r.connected():
			programs.AwaitSeen(r.T, c.name+": the collector's samples arrive", func() (bool, string) { return r.compareSamples(c, "d", want) })
		}
	}
}

func (r *run) compareSamples(c *cluster, database string, want expectation) (equal bool, difference string) {
	var got []sample
	for _, stable := range collectedStables {
		query := "SELECT tbname, * FROM " + database + ".`" + stable + "`"
		rows, err := c.Client.Query(r.T.Context(), query)
		if err == nil {
			got = append(got, r.samplesOf(stable, rows)...)
		} else if !strings.Contains(err.Error(), "Table does not exist") {
			return false, fmt.Sprintf("%s: %v", query, err)
		}
	}
	return r.collector.compare(got, want)
}

// samplesOf returns the values in the result of SELECT tbname, *.
func (r *run) samplesOf(stable string, rows *client.Rows) (list []sample) {
	for i, cells := range rows.Data {
		ts, err := time.Parse(time.RFC3339Nano, rows.Text(i, 1))
		if err != nil {
			r.T.Fatal(err)
		}
		tags := ""
		for j := len(cells) - 1; j > 1; j-- { // the tags are the last columns
			switch name := rows.Columns[j].Name; {
			case cells[j] == nil:
			case name == "labels", strings.HasPrefix(name, "tag"):
				tags += name + "=" + rows.Text(i, j)
			default:
				list = append(list, sample{stable, rows.Text(i, 0), tags, name, ts.UnixMilli(), rows.Text(i, j)})
			}
		}
	}
	return list
}
