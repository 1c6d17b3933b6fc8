package sites

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file is the write load of tnode drill, which measures stalls and lost rows during a switchover
// between sites. Call NewLoad, then During, then Count. Each table is in a different vgroup and has
// its own writer, so progress in one vgroup cannot hide a stall in another.
//
// Invariant: row n of a table has the value n, and is sent only after row n-1 was acknowledged.

const (
	maxWriters    = 8
	writeInterval = 10 * time.Millisecond // between two rows of one writer
)

// A Load writes numbered rows to the super table "counted". It is not safe for concurrent use.
type Load struct {
	client *client.Client
	base   int64 // timestamp of row 0 of each table
	tables []string
	acked  []int64 // rows of each table; its writer owns the element while During runs
}

// NewLoad creates the tables of a load in an empty database with the given number of vgroups.
func NewLoad(ctx context.Context, c *client.Client, database string, vgroups int) (*Load, error) {
	writers := min(vgroups, maxWriters)
	l := &Load{client: c, base: time.Now().UnixMilli(), acked: make([]int64, writers)}
	_, err := c.Exec(ctx, "CREATE STABLE "+database+".counted (ts TIMESTAMP, n BIGINT) TAGS (writer INT)")
	// Try t0, t1, ... and keep each name that hashes to the vgroup of the next writer.
	for i := 0; err == nil && len(l.tables) < writers; i++ {
		if name, w := fmt.Sprint("t", i), len(l.tables); meta.Shard(name, vgroups) == w*vgroups/writers {
			l.tables = append(l.tables, database+"."+name)
			_, err = c.Exec(ctx, fmt.Sprintf("CREATE TABLE %s USING %s.counted TAGS (%d)", l.tables[w], database, w))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create the tables of %s: %w", database, err)
	}
	return l, nil
}

// During writes while f runs, and returns the longest time that a write took. As soon as a write
// fails or has waited for maxStall, During cancels the context of f, and later returns that cause.
func (l *Load) During(ctx context.Context, maxStall time.Duration, f func(context.Context) error) (time.Duration, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	writing, stop := context.WithCancel(ctx)
	longest := make([]time.Duration, len(l.tables))
	var writers sync.WaitGroup
	for w := range l.tables {
		writers.Go(func() { longest[w] = l.write(writing, w, maxStall, abort) })
	}
	err := f(ctx)
	stop()
	writers.Wait()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return slices.Max(longest), err
}

// write inserts rows into table w until ctx ends, and returns the longest time that one took. It
// calls abort if a write fails or has waited for maxStall.
func (l *Load) write(ctx context.Context, w int, maxStall time.Duration, abort context.CancelCauseFunc) (longest time.Duration) {
	table := l.tables[w]
	for range loop.NowAndEvery(ctx, writeInterval) {
		began, n := time.Now(), l.acked[w]
		late := time.AfterFunc(maxStall, func() { abort(fmt.Errorf("a write stalled for more than %v", maxStall)) })
		// A write in flight is completed, so that its whole stall is measured.
		_, err := l.client.Exec(context.WithoutCancel(ctx), fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table, l.base+n, n))
		late.Stop()
		longest = max(longest, time.Since(began))
		if err != nil {
			abort(fmt.Errorf("write to %s: %w", table, err))
			return longest
		}
		l.acked[w]++
	}
	return longest
}

// Count returns the number of acknowledged rows, and how many of those are not stored.
func (l *Load) Count(ctx context.Context) (acked, lost int64, err error) {
	for w, table := range l.tables {
		rows, err := l.client.Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM %s WHERE n < %d", table, l.acked[w]))
		if err != nil {
			return 0, 0, fmt.Errorf("count the rows of %s: %w", table, err)
		}
		var stored int64
		if len(rows.Data) > 0 && len(rows.Data[0]) > 0 {
			stored, _ = rows.Int(0, 0)
		}
		acked, lost = acked+l.acked[w], lost+l.acked[w]-stored
	}
	return acked, lost, nil
}
