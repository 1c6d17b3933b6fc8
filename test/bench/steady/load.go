// Package steady generates a moderate load that is typical of industrial plants. Benchmarks use it
// to measure how much another activity slows statements down. It does not measure maximum
// throughput; test/bench/ingest does.
package steady

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	// Tables is the number of tables that a load writes to: d.t0, d.t1 and so on.
	Tables = 64
	// Epoch is the first timestamp of a load. One row per second follows.
	Epoch = 1_700_000_000_000
)

// Insert runs one statement, which must succeed.
func Insert(ctx context.Context, c *http.Client, host, statement string) error {
	body, err := rig.PostSQL(ctx, c, host, statement)
	if err == nil && !strings.HasPrefix(body, `{"code":0,`) {
		err = fmt.Errorf("statement failed: %.200s", body)
	}
	return err
}

// Load is an open-loop load: it sends statements on a fixed schedule without waiting for earlier
// responses, so a stall delays every statement that was due during it. Latency is measured from
// the time a statement was due until its response.
type Load struct {
	host   string
	rate   int // statements per second
	rows   int // per statement
	client *http.Client
	cancel context.CancelFunc
	wait   sync.WaitGroup
	first  int64        // first row of this load
	next   atomic.Int64 // next row to write

	mu struct {
		sync.Mutex
		done []completion
		err  error // errors of the failed statements
	}
}

// completion records one successful statement.
type completion struct {
	row  int64 // its first row
	due  time.Time
	took time.Duration
}

// senders is the maximum number of statements in flight. At 200 per second, it is reached only
// after a stall of several seconds.
const senders = 1024

// nextLoadRow is the first row of the next load, so that no two loads write the same rows.
var nextLoadRow int64

// Start starts a load that sends rate statements per second to host, each with the given number of
// rows.
func Start(ctx context.Context, host string, rate, rows int) (*Load, error) {
	if rate <= 0 || rows <= 0 {
		return nil, errors.New("-rate and -rows must be above zero")
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &Load{host: host, rate: rate, rows: rows, cancel: cancel, client: &http.Client{
		Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: senders},
	}}
	l.first = nextLoadRow
	l.next.Store(nextLoadRow)
	due := make(chan time.Time, senders)
	l.wait.Go(func() { l.schedule(ctx, due) })
	for range senders {
		l.wait.Go(func() {
			for at := range due {
				l.send(ctx, at)
			}
		})
	}
	return l, nil
}

// schedule sends the time at which each statement is due, and closes due when ctx is done.
func (l *Load) schedule(ctx context.Context, due chan<- time.Time) {
	defer close(due)
	step := time.Second / time.Duration(l.rate)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for at := time.Now(); ; at = at.Add(step) {
		timer.Reset(time.Until(at))
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		select {
		case <-ctx.Done():
			return
		case due <- at:
		}
	}
}

func (l *Load) send(ctx context.Context, due time.Time) {
	to := l.next.Add(int64(l.rows))
	row := to - int64(l.rows)
	err := Insert(ctx, l.client, l.host, l.statement(row))
	took := time.Since(due)
	if ctx.Err() != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.mu.err = errors.Join(l.mu.err, err)
		return
	}
	l.mu.done = append(l.mu.done, completion{row: row, due: due, took: took})
}

// statement returns an INSERT of sensor-like values that starts at row.
func (l *Load) statement(row int64) string {
	b := fmt.Appendf(nil, "INSERT INTO d.t%d VALUES ", row/int64(l.rows)%Tables)
	for i := range int64(l.rows) {
		at := row + i
		b = append(b, '(')
		b = strconv.AppendInt(b, Epoch+at*1000, 10)
		b = append(b, ',')
		b = strconv.AppendFloat(b, float64(2000+at*7%500)/100, 'f', 2, 64)
		b = append(b, ',')
		b = strconv.AppendInt(b, at%1000, 10)
		b = append(b, ')')
	}
	return string(b)
}

// Stop ends the load.
func (l *Load) Stop() {
	l.cancel()
	l.wait.Wait()
	l.client.CloseIdleConnections()
	nextLoadRow = l.next.Load()
}

// Wait waits for d. It returns early with an error if a statement fails.
func (l *Load) Wait(d time.Duration) error {
	end := time.Now().Add(d)
	return l.Until(func() (bool, error) { return time.Now().After(end), nil })
}

// Until waits until cond returns true or an error, a statement fails, or 20 minutes pass.
func (l *Load) Until(cond func() (bool, error)) error {
	for end := time.Now().Add(20 * time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		l.mu.Lock()
		err := l.mu.err
		l.mu.Unlock()
		if err != nil {
			return err
		}
		if ok, err := cond(); ok || err != nil {
			return err
		}
	}
	return errors.New("not within 20 minutes")
}

// Acknowledged returns a timestamp before which all rows of the load are acknowledged.
func (l *Load) Acknowledged() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	done := make(map[int64]bool, len(l.mu.done))
	for _, a := range l.mu.done {
		done[a.row] = true
	}
	row := l.first
	for done[row] {
		row += int64(l.rows)
	}
	return Epoch + row*1000
}

// between returns the sorted latencies of the statements that were due in [from, to), except for
// those that were due in without.
func (l *Load) between(from, to time.Time, without spans) []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []time.Duration
	for _, a := range l.mu.done {
		if !a.due.Before(from) && a.due.Before(to) && !without.cover(a.due) {
			list = append(list, a.took)
		}
	}
	slices.Sort(list)
	return list
}
