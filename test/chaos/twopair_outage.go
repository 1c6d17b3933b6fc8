package main

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	// ballastStatements is the number of statements that write twice the WAL retention size.
	ballastStatements = 2 * walRetentionKB << 10 / (rig.BulkRows * rig.BulkRowBytes)
	// truncationDelay is how long after the ballast the WAL is usually truncated. That takes a flush
	// and the following checkpoint.
	truncationDelay = 9 * time.Second
)

// longOutage keeps one side partitioned, and killed if dead is set, while the other side writes
// more than its WAL retains.
func (j *twoPairRun) longOutage(ctx context.Context, dead bool, length time.Duration) error {
	i := j.random.IntN(2)
	source, offline := j.sides[i], j.sides[1-i]
	if err := errors.Join(offline.checkAlive(), j.setPartition(fullPartition)); err != nil {
		return err
	}
	var victims []string
	if dead {
		victims = rig.AllMachines
	}
	logf("%s: outage beyond WAL retention, killed: %v", offline.name, victims)
	restart, err := killing(victims...)(offline.cluster)
	for n := int64(0); n < ballastStatements && err == nil; n++ { // the same rows each time, so disk usage does not grow
		err = source.exec(ctx, rig.BulkInsert("d.ballast_"+source.name+" USING d.ballast TAGS (0)", firstRow+n*rig.BulkRows))
	}
	if err != nil {
		return err
	}
	sleep(ctx, length)
	j.stats.outages++
	return errors.Join(restart(), j.setPartition(partition{}))
}

// firstOutage repeats the outage until a WAL was truncated and rows were resynced. Clients cannot
// see when a busy host truncates its WAL, so an outage that was too short is followed by a longer
// one. The repeated outages have no DDL, which can start a resync before the stream sees the truncation.
func (j *twoPairRun) firstOutage(ctx context.Context) error {
	defer j.pauseDDL.Store(false)
	for length := truncationDelay; length <= 4*truncationDelay; length *= 2 {
		if err := j.longOutage(ctx, false, length); err != nil {
			return err
		}
		err := await(ctx, recoveryTimeout, func() error {
			if err := j.countResyncs(); err != nil || j.stats.truncations > 0 && j.stats.resynced > 0 {
				return err
			}
			return errNotReady
		})
		if !errors.Is(err, errNotReady) {
			return err
		}
		j.pauseDDL.Store(true)
	}
	return errors.New("no stream detected a WAL truncation and resynced rows")
}

var resyncedRowsLine = regexp.MustCompile(`pipe resync finished.* resynced_rows=(\d+)`)

// countResyncs reads the hosts' logs. It counts how often a stream of database d found its WAL
// truncated, and how many rows the resyncs delivered.
func (j *twoPairRun) countResyncs() error {
	j.stats.truncations, j.stats.resynced = 0, 0
	for _, s := range j.sides {
		for _, host := range (pair{}).serving() {
			log, err := os.ReadFile(s.Log(host))
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(log)) {
				j.stats.countLogLine(line)
			}
		}
	}
	return nil
}

func (p *twoPairStats) countLogLine(line string) {
	if !strings.Contains(line, " database=d ") {
		return
	}
	if m := resyncedRowsLine.FindStringSubmatch(line); m != nil {
		rows, _ := strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
		p.resynced += rows
	} else if walTruncatedLine.MatchString(line) {
		p.truncations++
	}
}

var walTruncatedLine = regexp.MustCompile(`pipe resync started.*(was truncated|the sink's position is not in the WAL)`)
