package main

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/bench/steady"
	"github.com/tarbitrator/tarbitrator/test/rig"
)

// withThirdHost makes C the host that gets the copies.
func withThirdHost(o *rig.Options, dir string) error {
	key := filepath.Join(dir, "join.key")
	o.Spares, o.Apart, o.Config = true, rig.C, []string{"joinKey " + key, "balance 0"}
	return keyfile.Make(key)
}

// measureMoves adds a host, and moves one vgroup after the other there, from A and from B
// by turns. A move is measured whole: from the statement until the old replica is removed,
// with the change of master where A led.
func measureMoves(ctx context.Context, r *rig.Rig) error {
	if err := r.Start(rig.C); err != nil {
		return err
	}
	if err := r.SQL(ctx, rig.A, "CREATE DNODE '"+r.PeerEndPoint(rig.C)+"'"); err != nil {
		return err
	}
	l, err := steady.Start(ctx, r.EndPoint(rig.A), *rate, *rows)
	if err != nil {
		return err
	}
	defer l.Stop()
	time.Sleep(digest)
	var calm, moving []steady.Phase
	watch := func(name string, list *[]steady.Phase, during func() error) {
		if err == nil {
			var p steady.Phase
			p, err = l.Watch(r, rig.Everybody, during)
			p.Print(name)
			*list = append(*list, p)
		}
	}
	rest := func() error { return l.During(*window) }
	watch("calm", &calm, rest)
	for i := range *vgroups {
		watch("move", &moving, func() error { return moveGroup(ctx, r, l, 2+i, 2-i%2) })
		watch("calm", &calm, rest)
	}
	if err != nil {
		return err
	}
	return steady.Judge("a move", moving, calm)
}

func moveGroup(ctx context.Context, r *rig.Rig, l *steady.Load, vgroup, stays int) error {
	if err := r.SQL(ctx, rig.A, fmt.Sprintf("REDISTRIBUTE VGROUP %d DNODE %d DNODE 3", vgroup, stays)); err != nil {
		return err
	}
	c := &http.Client{Timeout: 10 * time.Second}
	err := l.Until(func() (bool, error) {
		time.Sleep(time.Second / 2)
		tasks, err := rig.Ask(ctx, c, r.EndPoint(rig.A), "SHOW TRANSACTIONS")
		return strings.Contains(tasks, `"rows":0`), err
	})
	if err != nil {
		return err
	}
	return l.During(time.Second) // the old replica is removed when the move is over
}
