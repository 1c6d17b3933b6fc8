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
	// ballastStatements are twice the budget.
	ballastStatements = 2 * budgetKB << 10 / (rig.BulkRows * rig.BulkRowBytes)
	// cutAfter the ballast the log is usually cut: that takes a flush, and the checkpoint after it.
	cutAfter = 9 * time.Second
)

// stay keeps a side cut off, or switched off, while the other writes more than its log holds for it.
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
	say("%s: stays away beyond the budget, killed: %v", away.name, victims)
	revive, err := killing(victims...)(away.cluster)
	for n := int64(0); n < ballastStatements && err == nil; n++ { // the same rows each time: they take no more room
		err = source.must(ctx, rig.BulkInsert("d.ballast_"+source.name+" USING d.ballast TAGS (0)", firstRow+n*rig.BulkRows))
	}
	if err != nil {
		return err
	}
	rest(ctx, length)
	j.proved.stays++
	return errors.Join(revive(), j.part(rift{}))
}

// firstStay goes on until a log was cut and rows were mended. No client sees when a busy host gets to
// cutting, so a stay that was too short is followed by a longer one.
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
	return errors.New("no stream has found its log cut and mended the rows")
}

var mendedRows = regexp.MustCompile(`stream resync finished.* resynced_rows=(\d+)`)

// countRepairs reads in the hosts' logs how often a stream of database d has found its log cut, and
// how many rows its repairs have brought.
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
		rows, _ := strconv.ParseInt(m[1], 10, 64) // digits
		p.mended += rows
	} else if logWasCut.MatchString(line) {
		p.cuts++
	}
}

var logWasCut = regexp.MustCompile(`stream resync started.*(was truncated|the sink's position is not in the WAL)`)
