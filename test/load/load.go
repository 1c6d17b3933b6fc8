// Package load writes rows to a cluster while a test does something to it, and knows afterwards
// which rows have to be there.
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

// Load writes to tables until it is ended, and keeps what was acknowledged.
type Load struct {
	t       *testing.T
	clients *client.Client
	stop    context.CancelFunc
	writers sync.WaitGroup
	turn    sync.RWMutex // a writer reads it during a statement: whoever locks it sees none under way

	mu struct {
		sync.Mutex
		rows    map[string]map[int64]bool // acknowledged, by table
		longest time.Duration             // that a statement took since the last look
	}
}

// A writer waits a moment between two rows: it is to meet every instant of what the test does,
// not to keep a machine busy that builds and tests.
const (
	writers   = 4
	betweenIt = 5 * time.Millisecond
	firstRow  = 1_700_000_000_000
)

// Start writes to one, two or four tables with the columns ts TIMESTAMP and n BIGINT, which
// counts the rows of a table from 0. A statement that fails is an error of the test.
func Start(t *testing.T, clients *client.Client, tables ...string) *Load {
	ctx, stop := context.WithCancel(context.Background())
	l := &Load{t: t, clients: clients, stop: stop}
	l.mu.rows = map[string]map[int64]bool{}
	for _, table := range tables {
		l.mu.rows[table] = map[int64]bool{}
	}
	for w := range writers {
		l.writers.Go(func() {
			pace := time.NewTicker(betweenIt)
			defer pace.Stop()
			for n := w / len(tables); ctx.Err() == nil && l.write(tables[w%len(tables)], int64(n)); n += writers / len(tables) {
				<-pace.C
			}
		})
	}
	t.Cleanup(l.End)
	return l
}

// write reports whether a row was taken.
func (l *Load) write(table string, n int64) bool {
	l.turn.RLock()
	defer l.turn.RUnlock()
	began := time.Now()
	if _, err := l.clients.Exec(context.Background(), fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table, firstRow+n, n)); err != nil {
		l.t.Errorf("row %d of %s: %v", n, table, err)
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.rows[table][n], l.mu.longest = true, max(l.mu.longest, time.Since(began))
	return true
}

// End waits for the statements under way and writes no more.
func (l *Load) End() {
	l.stop()
	l.writers.Wait()
}

// Longest is how long a statement took at most since the last call.
func (l *Load) Longest() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.mu.longest
	l.mu.longest = 0
	return was
}

// Rows is how many each table has at least.
func (l *Load) Rows() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	least := math.MaxInt
	for _, rows := range l.mu.rows {
		least = min(least, len(rows))
	}
	return least
}

// Check ends the load and looks for what was acknowledged.
func (l *Load) Check() {
	l.t.Helper()
	l.End()
	l.Hold(func() {})
}

// Hold looks for what was acknowledged, no more and no less, while the writers wait, and runs
// another check.
func (l *Load) Hold(check func()) {
	l.t.Helper()
	l.turn.Lock()
	defer l.turn.Unlock()
	sum, found := 0, 0
	for table, acknowledged := range l.mu.rows {
		rows, err := l.clients.Query(l.t.Context(), "SELECT n FROM "+table)
		if err != nil {
			l.t.Fatal(err)
		}
		there := map[int64]bool{}
		for i := range rows.Data {
			n, _ := rows.Int(i, 0)
			there[n] = true
		}
		sum, found = sum+len(acknowledged), found+len(rows.Data)
		for n := range acknowledged {
			if !there[n] {
				l.t.Errorf("row %d of %s was acknowledged and is lost", n, table)
			}
		}
		if len(rows.Data) > len(acknowledged) {
			l.t.Errorf("%s has rows that were not acknowledged, or some twice", table)
		}
	}
	l.t.Logf("%d rows were acknowledged, %d are there", sum, found)
	check()
}
