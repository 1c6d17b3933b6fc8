package valuealarm

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/ingest"
)

// uptimeInterval is the shortest time between two writes of uptimes.
const uptimeInterval = 4 * time.Second

// An uptimeQueue stores the uptimes of all watchers together. Each write syncs a page of the WAL on every host, so
// separate writes would wear the disks in proportion to the number of watched tables. It is safe for concurrent use.
type uptimeQueue struct {
	wake loop.Waker

	mu      sync.Mutex
	pending map[sql.TableName]ingest.TableRows
	err     error // of the last write
	wroteAt time.Time
}

func newUptimeQueue() *uptimeQueue {
	return &uptimeQueue{wake: loop.NewWaker(), pending: map[sql.TableName]ingest.TableRows{}}
}

// add queues the current period of a table. If a write has just failed, it returns that error: events cannot be stored either.
func (q *uptimeQueue) add(t sql.TableName, p uptime) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending[t] = uptimeRow(t, p)
	q.wake.Wake()
	if time.Since(q.wroteAt) >= minOutage { // for example, this host has lost the leadership and regained it
		return nil
	}
	return q.err
}

// run writes the queued periods until ctx ends. It does not retry a write, because the next passes queue them again.
func (q *uptimeQueue) run(ctx context.Context, write func(context.Context, []ingest.TableRows) error) {
	for rest := time.Duration(0); loop.Pause(ctx, rest) == nil; {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		}

		q.mu.Lock()
		rows := slices.Collect(maps.Values(q.pending))
		clear(q.pending)
		q.mu.Unlock()
		if len(rows) == 0 {
			rest = 0
			continue
		}

		err := write(ctx, rows)
		q.mu.Lock()
		q.err, q.wroteAt = err, time.Now()
		q.mu.Unlock()
		rest = uptimeInterval
	}
}
