package model

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// shortWAL lets a few statements fill the WAL that is retained for an offline host.
const shortWAL = "walKeepForReplica 64KiB"

// stepsInAbsence change rows and tables, and leave all processes as they are.
var stepsInAbsence = []func(*run){
	(*run).insert, (*run).insert, (*run).insert, (*run).writeLines, (*run).deleteFromTable, (*run).deleteFromSuperTable,
	(*run).undelete, (*run).alterColumn, (*run).setTag, (*run).dropTable, (*run).undropTable, (*run).alterKeep,
}

// longAbsence keeps a host of a pair offline until it needs an incremental snapshot. The later steps then
// run on that host's replicas.
func (r *run) longAbsence() {
	r.correctClock()
	r.restart()
	master := r.Master("d")
	stays, away := r.Hosts[master], r.Hosts[1-master]
	truncated, sent := stays.CountLog(programs.SnapshotNeeded), stays.CountLog("incremental=true")
	r.kill(away)
	for range 15 {
		r.collector.hurry()
		pick(r, stepsInAbsence)(r)
		r.verify()
	}
	r.fillWAL()
	// A new master retains its WAL for a minute.
	programs.AwaitAfter(r.T, time.Minute, "the WAL is truncated", func() (bool, string) {
		return stays.CountLog(programs.SnapshotNeeded) > truncated, ""
	})
	r.restart()
	programs.Await(r.T, "an incremental snapshot was sent", func() bool { return stays.CountLog("incremental=true") > sent })
	r.kill(stays)
	r.verify()
}

// fillWAL writes more than shortWAL retains. It uses several tables, to reach all vgroups, and removes them.
func (r *run) fillWAL() {
	for i := range 12 {
		name := fmt.Sprint("filler", i)
		r.exec("CREATE TABLE d.%s (ts TIMESTAMP, s VARCHAR(16000))", name)
		statement := "INSERT INTO d." + name + " VALUES"
		for row := range 8 {
			var text strings.Builder
			for text.Len() < 15_000 {
				text.WriteString(rand.Text())
			}
			statement += fmt.Sprintf(" (NOW + %ds, '%s')", row, &text)
		}
		programs.Query(r.T, r.Client, statement)
		r.exec("DROP TABLE d.%s", name)
		r.purge(name)
	}
}
