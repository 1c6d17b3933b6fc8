package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// heat writes far more to two tables than all other clients write together. They lie
// beside the registers, so that what moves because it is hot has a history.
type heat struct {
	load  *load
	first atomic.Int64 // this table is hot, and the next
}

const (
	heatTables = 8
	heatEvery  = 100 * time.Millisecond
	heatBytes  = 24000 // of a row: up to 240 kB a second, where the balancer hardly cares below 64 KiB
)

func heatTable(i int64) string { return fmt.Sprintf("%s.h%d", registerDatabase, i%heatTables) }

// renew makes the tables anew, so that no disk fills up however long a run is.
func (*heat) renew(ctx context.Context, r *rig.Rig, host string) error {
	ctx, cancel := context.WithTimeout(ctx, healWithin)
	defer cancel()
	for i := range int64(heatTables) {
		if err := r.SQL(ctx, host, "DROP TABLE IF EXISTS "+heatTable(i)); err != nil {
			return err
		}
		if err := r.SQL(ctx, host, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v VARCHAR(%d))", heatTable(i), heatBytes)); err != nil {
			return err
		}
	}
	return nil
}

// run writes until ctx ends. Only the digests tell what became of these rows.
func (h *heat) run(ctx context.Context) {
	noise, host := make([]byte, heatBytes/2), 0
	for i := int64(0); ctx.Err() == nil; i++ {
		rand.Read(noise) // never fails
		statement := fmt.Sprintf("INSERT INTO %s VALUES (%d, '%x')", heatTable(h.first.Load()+i%2), firstRow+i, noise)
		if _, err := query(ctx, h.load.client, h.load.endPoint(host), statement); err != nil {
			host++
		}
		rest(ctx, heatEvery)
	}
}
