package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/support/resultset"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file runs pairs in which no machine fails, so every failover is needless. The packets
// between the three machines pass a bad line in each direction. The client's packets do not.

var badLines = []rig.Line{
	{}, // the control
	{LossPercent: 0.1},
	{LossPercent: 1},
	{LossPercent: 5},
	{Delay: 10 * time.Millisecond, Jitter: 20 * time.Millisecond},
	{Delay: 10 * time.Millisecond, Jitter: 20 * time.Millisecond, LossPercent: 1},
	{Delay: 10 * time.Millisecond, Jitter: 20 * time.Millisecond, LossPercent: 5},
	{Delay: 50 * time.Millisecond, Jitter: 100 * time.Millisecond, LossPercent: 1},
}

// badLinkPause is the time between two rows. The pairs then mostly wait, so they run side by side.
const badLinkPause = 100 * time.Millisecond

// measureBadLinks prints a Markdown table with a row for each line. It fails if a pair loses a row.
func measureBadLinks(ctx context.Context) error {
	rows := make([]string, len(badLines))
	var running errgroup.Group

	// A new pair fills its WAL with zeros, which would stall the disk under a pair that is being measured.
	prepared := make(chan struct{}, len(badLines))
	begin := make(chan struct{})
	for i, line := range badLines {
		running.Go(func() error {
			defer func() { prepared <- struct{}{} }() // in case the pair does not start
			return withPair(ctx, "bad link", rig.Options{Bin: *bin}, func(r *rig.Rig, master, other string) (err error) {
				prepared <- struct{}{}
				<-begin
				rows[i], err = runOnBadLine(ctx, r, line, master, other)
				return err
			})
		})
		<-prepared
	}
	time.Sleep(steadyPeriod)
	close(begin)
	err := running.Wait()

	fmt.Println("| loss | delay, one way | failovers | longest time without an acknowledgement | rows lost | alarms |")
	fmt.Println("|" + strings.Repeat(" --- |", 6))
	fmt.Println(strings.Join(rows, "\n"))
	return err
}

// runOnBadLine writes for the duration in the flag -bad-links, and returns the row of the table.
func runOnBadLine(ctx context.Context, r *rig.Rig, line rig.Line, master, other string) (string, error) {
	before, failoversErr := countFailovers(ctx, r)
	earlier, alarmsErr := raisedAlarms(r)
	if err := errors.Join(failoversErr, alarmsErr); err != nil {
		return "", err
	}

	for _, from := range rig.AllMachines {
		to := slices.DeleteFunc(slices.Clone(rig.AllMachines), func(name string) bool { return name == from })
		if err := r.Degrade(from, to, line); err != nil {
			return "", err
		}
	}
	time.Sleep(steadyPeriod) // the other pairs set up their lines, which loads the cores

	w := &writer{table: bothTable, hosts: []string{master, other}, pause: badLinkPause}
	writing, cancel := context.WithTimeout(ctx, *badLinks)
	defer cancel()
	start := time.Now()
	w.run(writing, r)
	longest := w.longest(start, time.Now())

	// The results are read over a good network.
	if err := r.RestoreLines(); err != nil {
		return "", err
	}
	after, failoversErr := countFailovers(ctx, r)
	stored, storedErr := w.stored(ctx, r, master)
	alarms, alarmsErr := raisedAlarms(r)
	if err := errors.Join(failoversErr, storedErr, alarmsErr); err != nil {
		return "", err
	}

	var codes []string
	for _, code := range slices.Sorted(maps.Keys(alarms)) {
		if alarms[code] > earlier[code] {
			codes = append(codes, code)
		}
	}

	lost := len(w.acked) - stored
	row := fmt.Sprintf("| %g%% | %v to %v | %d | %.2f s | %d of %d | %s |",
		line.LossPercent, line.Delay, line.Delay+line.Jitter, after-before,
		longest.Seconds(), lost, len(w.acked), strings.Join(codes, ", "))
	if lost > 0 {
		return row, fmt.Errorf("%d acknowledged rows are lost on the line %+v", lost, line)
	}
	return row, nil
}

// countFailovers returns the number of rows in SHOW FAILOVERS, which keeps at most 100.
func countFailovers(ctx context.Context, r *rig.Rig) (int, error) {
	c, err := r.Client(rig.A, rig.B)
	if err != nil {
		return 0, err
	}
	defer c.Close()

	rows, err := resultset.Query(ctx, c, "SHOW FAILOVERS")
	return len(rows), err
}

var raisedAlarm = regexp.MustCompile(`alarm raised" code=(\w+)`)

// raisedAlarms counts the raised alarms of each code in the logs of both data hosts.
func raisedAlarms(r *rig.Rig) (map[string]int, error) {
	counts := map[string]int{}
	for _, name := range []string{rig.A, rig.B} {
		log, err := os.ReadFile(r.Log(name))
		if err != nil {
			return nil, err
		}
		for _, match := range raisedAlarm.FindAllSubmatch(log, -1) {
			counts[string(match[1])]++
		}
	}
	return counts, nil
}
