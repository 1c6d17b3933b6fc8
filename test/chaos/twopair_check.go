package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	// idleTimeout allows for a stream that was stopped by a full disk, which retries once a minute,
	// and for its resync.
	idleTimeout = 3 * time.Minute
	// quietPeriod is many times the round trip of an entry between the sides.
	quietPeriod = 500 * time.Millisecond
)

// check verifies both sides after the faults are healed and the writers have stopped.
func (j *twoPairRun) check(ctx context.Context) error {
	// A statement that its client has abandoned may still be running.
	err := await(ctx, maxWait+recoveryTimeout, func() error {
		if err := j.awaitIdle(ctx); err != nil {
			return err
		}
		return errors.Join(j.compareChecksums(ctx), j.both(func(_ int, s *side) error { return s.replicasAgree(ctx) }))
	})
	if err != nil {
		return errors.Join(err, j.both(func(_ int, s *side) error { return s.dump(ctx) }))
	}
	newest := j.journals[len(j.journals)-1]
	rows, contested := newest.counts()
	j.stats.rows += rows
	j.stats.contested += contested
	j.stats.nonInserts += newest.nonInserts.Load()
	return errors.Join(j.checkNoEcho(ctx), j.countResyncs(), j.both(func(_ int, s *side) error {
		return errors.Join(s.checkNumberedRows(ctx, slices.Concat(j.sides[0].load.writers, j.sides[1].load.writers)), s.checkSharedRows(ctx, j.journals))
	}))
}

// awaitIdle waits until all streams are in sync and the logs have stopped growing, which shows that
// no entry is looping between the sides.
func (j *twoPairRun) awaitIdle(ctx context.Context) error {
	var before [2]string
	return await(ctx, idleTimeout, func() error {
		sleep(ctx, quietPeriod)
		return j.both(func(i int, s *side) error {
			streams, err := s.queryWithRetry(ctx, "SHOW REPLICATION STREAMS")
			now := ""
			for _, r := range streams {
				if now += " " + r["latest"]; r["status"] != "RUNNING" || r["diff"] != "0" {
					err = errors.Join(err, fmt.Errorf("a stream is not in sync: %v", r))
				}
			}
			if now == "" || now != before[i] {
				err = errors.Join(err, fmt.Errorf("the logs are still growing: at%s, then at%s", before[i], now))
			}
			before[i] = now
			return err
		})
	})
}

func (j *twoPairRun) compareChecksums(ctx context.Context) error {
	for _, db := range pipedDatabases {
		var sums [2]client.Checksum
		err := j.both(func(i int, s *side) error {
			c, err := s.Client(rig.A, rig.B)
			if err != nil {
				return err
			}
			defer c.Close()
			sums[i], err = c.Checksum(ctx, db, math.MinInt64)
			return err
		})
		if err != nil {
			return err
		}
		if sums[0] != sums[1] {
			return fmt.Errorf("the checksums of %s differ: %+v in the east, %+v in the west", db, sums[0], sums[1])
		}
	}
	return nil
}

func (s *side) replicasAgree(ctx context.Context) error {
	a, errA := s.replicas(ctx, rig.A)
	b, errB := s.replicas(ctx, rig.B)
	return errors.Join(errA, errB, compareReplicas(a, b))
}

// dump writes database x to a file, for diff.
func (s *side) dump(ctx context.Context) error {
	var text []byte
	for _, statement := range []string{
		"DESCRIBE x.s0", "DESCRIBE x.s1", "DESCRIBE x.p0", "DESCRIBE x.p1", "SHOW TABLE TAGS FROM x.s0", "SHOW TABLE TAGS FROM x.s1",
		"SELECT tbname, * FROM x.s0", "SELECT tbname, * FROM x.s1", "SELECT * FROM x.p0", "SELECT * FROM x.p1",
	} {
		rows, err := query(ctx, s.load.longTimeoutClient(), s.EndPoint(rig.A), statement)
		lines := []string{fmt.Sprintln(statement, err)}
		for _, r := range rows {
			lines = append(lines, fmt.Sprintln(statement, r))
		}
		slices.Sort(lines)
		text = append(text, strings.Join(lines, "")...)
	}
	return os.WriteFile(filepath.Join(s.workDir, "x.txt"), text, 0o600)
}

// checkNumberedRows checks that the writers' tables hold exactly the rows acknowledged in this run.
func (s *side) checkNumberedRows(ctx context.Context, writers []*writer) error {
	for _, w := range writers {
		rows, err := s.queryWithRetry(ctx, "SELECT COUNT(*) AS n, SUM(v) AS total FROM "+w.table)
		if err != nil {
			return err
		}
		if n := w.acked.Load(); len(rows) != 1 || rows[0]["n"] != fmt.Sprint(n) || rows[0]["total"] != fmt.Sprint(n*(n-1)/2) {
			return fmt.Errorf("%s has %v, want the values 0 to %d", w.table, rows, n-1)
		}
	}
	return nil
}

// checkSharedRows reads every shared row and verifies it against its journal.
func (s *side) checkSharedRows(ctx context.Context, journals []*journal) error {
	for _, j := range journals {
		rows, err := s.queryWithRetry(ctx, "SELECT tbname, ts, v FROM d."+j.stable)
		if err != nil {
			return err
		}
		found := map[cell]int64{}
		for _, r := range rows {
			ts, errTime := time.Parse(time.RFC3339Nano, r["ts"])
			value, errValue := strconv.ParseInt(r["v"], 10, 64)
			at := cell{r["tbname"], ts.UnixMilli() - firstRow}
			if errTime != nil || errValue != nil || found[at] != 0 {
				return fmt.Errorf("incomplete or duplicate row: %v", r)
			}
			found[at] = value
		}
		if err := j.verify(found); err != nil {
			return err
		}
	}
	return nil
}

// watchForEcho polls for an echo during the faults, because a killed host loses its counters.
func (j *twoPairRun) watchForEcho(ctx context.Context) {
	west := j.sides[1]
	for host := 0; ctx.Err() == nil; host++ {
		rows, _ := query(ctx, west.load.client, west.load.endPoint(host), "SHOW REPLICATION METRICS") // the host may be down
		if err := j.checkEchoMetrics(rows); err != nil {
			west.load.report(err)
			return
		}
		sleep(ctx, time.Second)
	}
}

func (j *twoPairRun) checkNoEcho(ctx context.Context) error {
	rows, err := j.sides[1].queryWithRetry(ctx, "SHOW REPLICATION METRICS")
	return errors.Join(err, j.checkEchoMetrics(rows))
}

// checkEchoMetrics returns an error if the west's replication metrics show an echo.
func (j *twoPairRun) checkEchoMetrics(metrics []row) error {
	for _, r := range metrics {
		if r["pipe"] != j.sides[1].echoPipe {
			continue
		}
		if r["stored_rows"] != "0" || r["resynced_rows"] != "0" {
			return fmt.Errorf("echo: the east has stored its own rows again: %v", r)
		}
		j.stats.filtered = j.stats.filtered || r["filtered_rows"] != "0"
	}
	return nil
}
