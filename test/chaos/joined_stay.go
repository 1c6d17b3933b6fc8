package main

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

const (
	// ballastStatements is the number of statements that write twice the WAL retention size.
	ballastStatements = 2 * budgetKB << 10 / (rig.BulkRows * rig.BulkRowBytes)
	// truncationDelay is how long after the ballast the WAL is usually truncated. That takes a flush
	// and the following checkpoint.
	cutAfter = 9 * time.Second
)

// longOutage keeps one side partitioned, and killed if dead is set, while the other side writes
// more than its WAL retains.
func (j *joined) stay(ctx context.Context, dead bool, length time.Duration) error {
	i := j.random.IntN(2)
	source, away := j.sides[i], j.sides[1-i]
	if err := errors.Join(away.alive(), j.part(wholeRift)); err != nil {
		return err
	}
	var victims []string
	if dead {
		victims = rig.Everybody
	}
	say("%s: outage beyond WAL retention, killed: %v", away.name, victims)
	revive, err := killing(victims...)(away.cluster)
	for n := int64(0); n < ballastStatements && err == nil; n++ { // the same rows each time, so disk usage does not grow
		err = source.must(ctx, rig.BulkInsert("d.ballast_"+source.name+" USING d.ballast TAGS (0)", firstRow+n*rig.BulkRows))
	}
	if err != nil {
		return err
	}
	rest(ctx, length)
	j.proved.stays++
	return errors.Join(revive(), j.part(rift{}))
}

// firstOutage repeats the outage until a WAL was truncated and rows were resynced. Clients cannot
// see when a busy host truncates its WAL, so an outage that was too short is followed by a longer
// one.
func (j *joined) firstStay(ctx context.Context) error {
	for length := cutAfter; length <= 4*cutAfter; length *= 2 {
		if err := j.stay(ctx, false, length); err != nil {
			return err
		}
		err := await(ctx, healWithin, func() error {
			if err := j.countRepairs(); err != nil || j.proved.cuts > 0 && j.proved.mended > 0 {
				return err
			}
			return errNotNow
		})
		if !errors.Is(err, errNotNow) {
			return err
		}
	}
	return errors.New("no stream detected a WAL truncation and resynced rows")
}

var mendedRows = regexp.MustCompile(`stream resync finished.* resynced_rows=(\d+)`)

// countResyncs reads the hosts' logs. It counts how often a stream of database d found its WAL
// truncated, and how many rows the resyncs delivered.
func (j *joined) countRepairs() error {
	j.proved.cuts, j.proved.mended = 0, 0
	for _, s := range j.sides {
		for _, host := range (pair{}).serving() {
			log, err := os.ReadFile(s.Log(host))
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(log)) {
				j.proved.note(line)
			}
		}
	}
	return nil
}

func (p *proof) note(line string) {
	if !strings.Contains(line, " database=d ") {
		return
	}
	if m := mendedRows.FindStringSubmatch(line); m != nil {
		rows, _ := strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
		p.mended += rows
	} else if logWasCut.MatchString(line) {
		p.cuts++
	}
}

var logWasCut = regexp.MustCompile(`stream resync started.*(was truncated|the sink's position is not in the WAL)`)
