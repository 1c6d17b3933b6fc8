// Package load writes rows to a cluster in the background of a test, and verifies that all
// acknowledged rows are stored. It also has the requests of collectors.
package load

import (
	"context"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// A Load writes to tables until it is stopped, and records the acknowledged rows.
type Load struct {
	t       *testing.T
	clients *client.Client
	stop    context.CancelFunc
	writers sync.WaitGroup
	pause   sync.RWMutex // writers hold the read lock during a statement; the write lock pauses them

	mu struct {
		sync.Mutex
		rows    map[string]map[int64]bool // acknowledged rows, by table
		longest time.Duration             // maximum latency since the last call of MaxLatency
	}
}

// Each writer sends one row per writeInterval. That is often enough to overlap every phase of a
// test, without saturating the test machine.
const (
	writers        = 4
	writeInterval  = 5 * time.Millisecond
	firstTimestamp = 1_700_000_000_000
)

// Start starts writing to one, two or four tables. They must have the columns ts TIMESTAMP and
// n BIGINT, where n numbers the rows of a table from 0. A failed statement fails the test.
func Start(t *testing.T, clients *client.Client, tables ...string) *Load {
	ctx, stop := context.WithCancel(context.Background())
	l := &Load{t: t, clients: clients, stop: stop}
	l.mu.rows = map[string]map[int64]bool{}
	for _, table := range tables {
		l.mu.rows[table] = map[int64]bool{}
	}
	for w := range writers {
		l.writers.Go(func() {
			ticker := time.NewTicker(writeInterval)
			defer ticker.Stop()
			for n := w / len(tables); ctx.Err() == nil && l.write(tables[w%len(tables)], int64(n)); n += writers / len(tables) {
				<-ticker.C
			}
		})
	}
	t.Cleanup(l.Stop)
	return l
}

// write inserts one row and reports whether it was acknowledged.
func (l *Load) write(table string, n int64) bool {
	l.pause.RLock()
	defer l.pause.RUnlock()
	at := time.UnixMilli(firstTimestamp + n).UTC().Format(time.RFC3339Nano) // a date suits every precision
	began := time.Now()
	if _, err := l.clients.Exec(context.Background(), fmt.Sprintf("INSERT INTO %s VALUES ('%s', %d)", table, at, n)); err != nil {
		l.t.Errorf("row %d of %s: %v", n, table, err)
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.rows[table][n], l.mu.longest = true, max(l.mu.longest, time.Since(began))
	return true
}

// Stop stops the writers and waits for the statements in progress.
func (l *Load) Stop() {
	l.stop()
	l.writers.Wait()
}

// MaxLatency returns the longest duration of a statement since the previous call.
func (l *Load) MaxLatency() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.mu.longest
	l.mu.longest = 0
	return was
}

// MinRows returns the smallest number of acknowledged rows in any table.
func (l *Load) MinRows() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	fewest := math.MaxInt
	for _, rows := range l.mu.rows {
		fewest = min(fewest, len(rows))
	}
	return fewest
}

// Check stops the load and verifies the acknowledged rows.
func (l *Load) Check() {
	l.t.Helper()
	l.Stop()
	l.CheckPaused(func() {})
}

// CheckPaused pauses the writers, verifies that the tables hold exactly the acknowledged rows, and
// calls check before the writers resume.
func (l *Load) CheckPaused(check func()) {
	l.t.Helper()
	l.pause.Lock()
	defer l.pause.Unlock()
	sum, found := 0, 0
	for table, acknowledged := range l.mu.rows {
		rows, err := l.clients.Query(l.t.Context(), "SELECT n FROM "+table)
		if err != nil {
			l.t.Fatal(err)
		}
		stored := map[int64]bool{}
		for i := range rows.Data {
			n, _ := rows.Int(i, 0)
			stored[n] = true
		}
		sum, found = sum+len(acknowledged), found+len(rows.Data)
		for n := range acknowledged {
			if !stored[n] {
				l.t.Errorf("row %d of %s was acknowledged and is lost", n, table)
			}
		}
		if len(rows.Data) > len(acknowledged) {
			l.t.Errorf("%s has unacknowledged or duplicate rows", table)
		}
	}
	l.t.Logf("%d rows were acknowledged, %d are stored", sum, found)
	check()
}
