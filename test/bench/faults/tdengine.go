package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file compares a pair with TDengine's. Each fault lasts for one window, and is then repaired.
// One writer changes hosts and measures the outage. Two more each stay with one host, and so find a
// second master. After the repair, each host must return the acknowledged rows of all three.

var compared = []fault{
	{"master killed", func(r *rig.Rig, m, _ string) error { return r.Kill(m) }},
	{"master frozen", func(r *rig.Rig, m, _ string) error { return r.Freeze(m) }},
	{"master's cable pulled", func(r *rig.Rig, m, _ string) error { return r.Cut(m) }},
	{"link between the hosts cut", func(r *rig.Rig, m, o string) error { return errors.Join(r.CutLink(m, o), r.CutLink(o, m)) }},
	{"stale survivor", leaveStaleSurvivor},
}

const (
	writerPause   = 5 * time.Millisecond // lets all products run side by side on two cores
	steadyPeriod  = 5 * time.Second      // of writing before a fault, and after its repair
	repairTimeout = 40 * time.Second     // for the replicas to be in sync again
)

// leaveStaleSurvivor stops the master, lets the other host take rows alone and kills it, and starts
// the former master, which lacks those rows.
func leaveStaleSurvivor(r *rig.Rig, master, other string) error {
	if _, err := r.Terminate(master); err != nil { // TDengine sometimes crashes while it stops
		return err
	}
	time.Sleep(2 * steadyPeriod)
	return errors.Join(r.Kill(other), r.Start(master))
}

// outcome is the effect of one fault on one product.
type outcome struct {
	outage      time.Duration // the longest time without an acknowledgement while the fault lasted
	resumed     bool          // writes were acknowledged at the end of the window
	inSync      bool          // the replicas were in sync after the repair
	acked, lost int           // rows
}

func (o outcome) String() string {
	outage := "until the repair"
	if o.resumed {
		outage = fmt.Sprintf("%.2f s", o.outage.Seconds())
	}
	text := fmt.Sprintf("%s; %d of %d lost", outage, o.lost, o.acked)
	if !o.inSync {
		text += "; not in sync afterwards"
	}
	return text
}

// compareAll prints a Markdown table with a row for each round of each fault. It fails if our pair
// loses a row or does not recover.
func compareAll(ctx context.Context) error {
	products := append([]rig.Product{{Name: "tnode", Options: rig.Options{Bin: *bin}}}, rig.TDengine(*tdengine)...)
	fmt.Printf("| fault of %s: outage; acknowledged rows |", *window)
	for _, p := range products {
		fmt.Printf(" %s |", p.Name)
	}
	fmt.Println("\n|" + strings.Repeat(" --- |", 1+len(products)))
	var errs []error
	for _, f := range compared {
		for n := 0; n < *rounds && strings.Contains(f.name, *only); n++ {
			outcomes, err := compare(ctx, f, products)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", f.name, err))
				continue
			}
			fmt.Printf("| %s |", f.name)
			for _, o := range outcomes {
				fmt.Printf(" %s |", o)
			}
			fmt.Println()
			if ours := outcomes[0]; ours.lost > 0 || !ours.inSync {
				errs = append(errs, fmt.Errorf("%s: tnode: %s", f.name, ours))
			}
		}
	}
	return errors.Join(errs...)
}

// compare runs f on all products at the same time.
func compare(ctx context.Context, f fault, products []rig.Product) ([]outcome, error) {
	outcomes := make([]outcome, len(products))
	var running errgroup.Group
	for i, p := range products {
		running.Go(func() error {
			err := withPair(ctx, p.Name, p.Options, func(r *rig.Rig, master, other string) (err error) {
				outcomes[i], err = endure(ctx, r, f, master, other)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", p.Name, err)
			}
			return nil
		})
	}
	return outcomes, running.Wait()
}

// endure writes while it injects and repairs f, and then counts the rows.
func endure(ctx context.Context, r *rig.Rig, f fault, master, other string) (o outcome, err error) {
	writers := []*writer{
		{table: bothTable, hosts: []string{master, other}, pause: writerPause},
		{table: masterTable, hosts: []string{master}, pause: 10 * writerPause},
		{table: otherTable, hosts: []string{other}, pause: 10 * writerPause},
	}
	writing, stopWriting := context.WithCancel(ctx)
	var done sync.WaitGroup
	for _, w := range writers {
		done.Go(func() { w.run(writing, r) })
	}
	time.Sleep(steadyPeriod)
	start := time.Now()
	err = f.inject(r, master, other)
	time.Sleep(*window)
	end := time.Now()
	err = errors.Join(err, repair(r))
	time.Sleep(steadyPeriod)
	stopWriting()
	done.Wait()
	if err != nil {
		return o, err
	}
	o.outage = writers[0].longest(start, end)
	lastPeriod := min(steadyPeriod, *window)
	o.resumed = writers[0].longest(end.Add(-lastPeriod), end) < lastPeriod

	syncing, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	_, _, err = sender.Leader(syncing, r, 1)
	o.inSync = err == nil
	time.Sleep(steadyPeriod) // TDengine's roles are those of the last status report
	for _, w := range writers {
		a, errA := w.stored(ctx, r, rig.A)
		b, errB := w.stored(ctx, r, rig.B)
		if err := errors.Join(errA, errB); err != nil {
			return o, err
		}
		o.acked += len(w.acked)
		o.lost += len(w.acked) - min(a, b)
	}
	return o, nil
}

// repair restores the network, and resumes or starts each host.
func repair(r *rig.Rig) error {
	errs := []error{r.Heal()}
	for _, name := range []string{rig.A, rig.B} {
		if r.Running(name) {
			errs = append(errs, r.Thaw(name))
		} else {
			errs = append(errs, r.Start(name))
		}
	}
	return errors.Join(errs...)
}

// stored returns how many of the writer's acknowledged rows a host returns. The writer must have stopped.
func (w *writer) stored(ctx context.Context, r *rig.Rig, host string) (int, error) {
	query := fmt.Sprintf("SELECT COUNT(*) FROM %s WHERE v < %d", w.table, len(w.acked))
	c := &http.Client{Timeout: steadyPeriod}
	for start := time.Now(); ; time.Sleep(time.Second) {
		body, err := r.Post(ctx, c, host, query)
		var result struct{ Data [1][1]int } // stays 0 if there is no row
		if err == nil && rig.Succeeded(body) {
			err := json.Unmarshal([]byte(body), &result)
			return result.Data[0][0], err
		}
		if ctx.Err() != nil || time.Since(start) > repairTimeout {
			return 0, fmt.Errorf("%s at %s: %w", query, host, errors.Join(err, errors.New(body)))
		}
	}
}
