package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file checks the reads with "Prefer: stale". An answer must have every row that was acknowledged
// before its Complete-Until, or before the request if it has none.

const (
	markedReadPause = 100 * time.Millisecond
	// A last-host fault lasts for staleAnswersPerFault. A host without a complete copy gives none, hence the timeout.
	staleAnswersPerFault = 3
	staleAnswersTimeout  = 8 * time.Second
	lastHostKind         = "last host"
)

// lastHostFaults returns the faults of a pair that leave a host without a master for long enough to answer.
func lastHostFaults() []fault {
	const a, b, w = rig.A, rig.B, rig.Arbitrator
	var faults []fault
	for _, hosts := range [][2]string{{a, b}, {b, a}} {
		last, other := hosts[0], hosts[1]
		faults = append(faults,
			isolatedHost(last, other),
			fault{lastHostKind, last + " survives", untilStaleAnswers(killing(other, w))},
			fault{lastHostKind, last + " returns after a blackout", untilStaleAnswers(blackout(last, other))},
			fault{lastHostKind, last + " is being copied", untilStaleAnswers(afterAbsence(last, other, isolating(last, other)))},
		)
	}
	return faults
}

// isolatedHost cuts a host off, while the others continue to acknowledge rows.
func isolatedHost(name string, others ...string) fault {
	return fault{lastHostKind, name + " is cut off", untilStaleAnswers(isolating(name, others...))}
}

// blackout cuts the power of all machines, and restarts only last.
func blackout(last, other string) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		restartLast, errLast := powerCut(last)(cl)
		restartOthers, errOthers := killing(other, rig.Arbitrator)(cl)
		return restartOthers, errors.Join(errLast, errOthers, restartLast())
	}
}

// untilStaleAnswers injects a fault, and waits for answers without a master.
func untilStaleAnswers(inject func(*cluster) (func() error, error)) func(*cluster) (func() error, error) {
	return func(cl *cluster) (func() error, error) {
		heal, err := inject(cl)
		want, end := cl.load.staleAnswers.Load()+staleAnswersPerFault, time.Now().Add(staleAnswersTimeout)
		for err == nil && cl.load.staleAnswers.Load() < want && time.Now().Before(end) {
			time.Sleep(markedReadPause)
		}
		return heal, err
	}
}

// recordAck records the time at which the next row of w was acknowledged.
func (w *writer) recordAck(unixNanos int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ackTimes = append(w.ackTimes, unixNanos)
}

// ackedBefore returns the number of rows that were acknowledged before t.
func (w *writer) ackedBefore(t time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n, _ := slices.BinarySearch(w.ackTimes, t.UnixNano())
	return n
}

// readMarked counts rows on one host, in turn those of one writer and those of all.
func (l *load) readMarked(ctx context.Context, endPoint string) {
	config := client.DefaultConfig()
	config.EndPoints, config.Password, config.Timeout, config.Stale = []string{endPoint}, rig.Password, attemptTimeout, true
	c, err := client.New(config)
	if err != nil {
		l.report(err)
		return
	}
	defer c.Close()

	for i := 0; ctx.Err() == nil; i++ {
		sleep(ctx, markedReadPause)
		writers := l.writers
		if i%2 == 0 {
			writers = writers[i/2%len(writers):][:1]
		}
		if err := l.checkMarkedRead(ctx, c, writers); err != nil {
			l.report(fmt.Errorf("marked read at %s: %w", endPoint, err))
		}
	}
}

func (l *load) checkMarkedRead(ctx context.Context, c *client.Client, writers []*writer) error {
	var selects []string
	for _, w := range writers {
		selects = append(selects, fmt.Sprintf("SELECT '%s', COUNT(*) FROM %[1]s", w.table))
	}
	until := time.Now()
	rows, err := c.Query(ctx, strings.Join(selects, " UNION ALL "))
	if err != nil {
		return nil //nolint:nilerr // a host may refuse
	}
	if !rows.CompleteUntil.IsZero() {
		until = rows.CompleteUntil
		l.staleAnswers.Add(1)
	}

	counts := map[string]string{}
	for _, row := range rows.Data {
		counts[client.Text(row[0])] = client.Text(row[1])
	}
	for _, w := range writers {
		n, err := strconv.Atoi(counts[w.table])
		if atLeast := w.ackedBefore(until); err != nil || n < atLeast || int64(n) > w.acked.Load()+1 {
			return fmt.Errorf("%s: %s: %q read, %d acknowledged before %v", w.table, msgWrongCount, counts[w.table], atLeast, until)
		}
	}
	return nil
}
