package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// hotWriter writes far more to two tables than all other clients together. The tables are in the
// registers' database, so that the vgroups that move because of their load have a checked history.
type hotWriter struct {
	load  *load
	first atomic.Int64 // this table and the next are hot
}

const (
	hotTableCount    = 8
	hotWriteInterval = 100 * time.Millisecond
	hotRowBytes      = 24000 // up to 240 kB/s; the balancer mostly ignores less than 64 KiB/s
)

func hotTable(i int64) string { return fmt.Sprintf("%s.h%d", registerDatabase, i%hotTableCount) }

// hotInsert returns an INSERT of one large row with random content.
func hotInsert(table, row int64) string {
	noise := make([]byte, hotRowBytes/2)
	rand.Read(noise) // never fails
	return fmt.Sprintf("INSERT INTO %s VALUES (%d, '%x')", hotTable(table), firstRow+row, noise)
}

// recreateTables drops and creates the tables, so that no disk fills up however long a run takes.
func (*hotWriter) recreateTables(ctx context.Context, r *rig.Rig, host string) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for i := range int64(hotTableCount) {
		if err := r.SQL(ctx, host, "DROP TABLE IF EXISTS "+hotTable(i)); err != nil {
			return err
		}
		if err := r.SQL(ctx, host, fmt.Sprintf("CREATE TABLE %s (ts TIMESTAMP, v VARCHAR(%d))", hotTable(i), hotRowBytes)); err != nil {
			return err
		}
	}
	return nil
}

// run writes until ctx is done. These rows are checked only through the replicas' digests.
func (h *hotWriter) run(ctx context.Context) {
	host := 0
	for i := int64(0); ctx.Err() == nil; i++ {
		statement := hotInsert(h.first.Load()+i%2, i)
		if _, err := query(ctx, h.load.client, h.load.endPoint(host), statement); err != nil {
			host++
		}
		sleep(ctx, hotWriteInterval)
	}
}
