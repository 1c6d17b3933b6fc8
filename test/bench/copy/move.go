package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// withThirdHost configures the rig so that C is the host that receives the snapshots.
func withThirdHost(o *rig.Options) {
	o.Spares, o.Isolated, o.Config = true, rig.C, nil
	if *move {
		o.Config = append(o.Config, "balance 0")
	} else if *interval > 0 {
		o.Config = append(o.Config, fmt.Sprint("balanceInterval ", *interval))
	}
}

// measureMoves adds a host and moves a replica of each vgroup to it, alternately from A and from B.
// Each move is measured from the statement until the old replica is removed, including the leader
// transfer if A was the leader.
func measureMoves(ctx context.Context, r *rig.Rig) error {
	if err := r.Start(rig.C); err != nil {
		return err
	}
	if err := r.Admit(ctx, rig.A, rig.C); err != nil {
		return err
	}
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return err
	}
	defer l.Stop()
	time.Sleep(compactionDelay)
	var baseline, moving []steady.Phase
	watch := func(name string, list *[]steady.Phase, during func() error) {
		if err == nil {
			var p steady.Phase
			p, err = l.Watch(r, rig.AllMachines, during)
			p.Print(name)
			*list = append(*list, p)
		}
	}
	idle := func() error { return l.Wait(*window) }
	watch("calm", &baseline, idle)
	for i := range *vgroups {
		watch("move", &moving, func() error { return moveGroup(ctx, r, l, 2+i, 2-i%2) })
		watch("calm", &baseline, idle)
	}
	if err != nil {
		return err
	}
	steady.PrintP99Ratio("a move", moving, baseline)
	return nil
}

func moveGroup(ctx context.Context, r *rig.Rig, l *steady.Load, vgroup, stays int) error {
	if err := r.SQL(ctx, rig.A, fmt.Sprintf("REDISTRIBUTE VGROUP %d DNODE %d DNODE 3", vgroup, stays)); err != nil {
		return err
	}
	return awaitTasks(ctx, r, l)
}

func hasTasks(ctx context.Context, r *rig.Rig) (bool, error) {
	time.Sleep(time.Second / 2)
	tasks, err := rig.PostSQL(ctx, &http.Client{Timeout: 10 * time.Second}, r.EndPoint(rig.A), "SHOW TRANSACTIONS")
	return !strings.Contains(tasks, `"rows":0`), err
}

// awaitTasks waits until the cluster has no running tasks.
func awaitTasks(ctx context.Context, r *rig.Rig, l *steady.Load) error {
	err := l.Until(func() (bool, error) {
		busy, err := hasTasks(ctx, r)
		return !busy, err
	})
	if err != nil {
		return err
	}
	return l.Wait(time.Second) // the old replica is removed when the move is over
}

// measureGrowth measures the automatic moves that follow CREATE DNODE and DROP DNODE, including the
// pauses between them.
func measureGrowth(ctx context.Context, r *rig.Rig) error {
	if err := r.Start(rig.C); err != nil {
		return err
	}
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return err
	}
	defer l.Stop()
	time.Sleep(compactionDelay)
	var phases []steady.Phase
	for _, step := range []struct {
		name   string
		during func() error
	}{
		{"calm", func() error {
			if err := errors.Join(l.Wait(*window), r.Admit(ctx, rig.A, rig.C), l.Wait(3*time.Second)); err != nil {
				return err
			}
			return l.Until(func() (bool, error) { return hasTasks(ctx, r) })
		}},
		{"added", func() error { return awaitTasks(ctx, r, l) }},
		{"calm", func() error { return l.Wait(*window) }},
		{"dropped", func() error { return errors.Join(r.SQL(ctx, rig.A, "DROP DNODE 3"), awaitTasks(ctx, r, l)) }},
		{"calm", func() error { return l.Wait(*window) }},
	} {
		p, err := l.Watch(r, rig.AllMachines, step.during)
		if err != nil {
			return err
		}
		p.Print(step.name)
		phases = append(phases, p)
	}
	baseline := []steady.Phase{phases[0], phases[2], phases[4]}
	steady.PrintP99Ratio("an addition", phases[1:2], baseline)
	steady.PrintP99Ratio("a drop", phases[3:4], baseline)
	return nil
}
