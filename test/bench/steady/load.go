// Package steady is the moderate load that plants make, for benchmarks that ask how much longer
// its statements take while something else goes on. It does not find out how much a cluster
// can take: test/bench/ingest does.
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

	"github.com/tarbitrator/tarbitrator/test/rig"
)

const (
	// Tables is how many a load writes to: d.t0 and so on.
	Tables = 64
	// Epoch is its first timestamp; a row a second follows.
	Epoch = 1_700_000_000_000
)

// Insert runs one statement, which must succeed.
func Insert(ctx context.Context, c *http.Client, host, statement string) error {
	body, err := rig.Ask(ctx, c, host, statement)
	if err == nil && !strings.HasPrefix(body, `{"code":0,`) {
		err = fmt.Errorf("statement failed: %.200s", body)
	}
	return err
}

// Load sends statements at fixed moments, whether or not those before it are
// answered: a stall makes all of them late that were due meanwhile. A statement
// takes from when it was due until its answer.
type Load struct {
	host   string
	rate   int // statements per second
	rows   int // of each
	client *http.Client
	cancel context.CancelFunc
	wait   sync.WaitGroup
	first  int64        // row
	next   atomic.Int64 // row

	mu struct {
		sync.Mutex
		done []answered
		err  error // the first
	}
}

// answered is one statement.
type answered struct {
	row  int64 // its first
	due  time.Time
	took time.Duration
}

// senders is how many statements may be under way: at 200 a second they are
// not all in use before a stall has lasted for seconds.
const senders = 1024

// started is the first row of the next load: no two write the same.
var started int64

// Start sends a host rate statements a second, each of so many rows.
func Start(ctx context.Context, host string, rate, rows int) (*Load, error) {
	if rate <= 0 || rows <= 0 {
		return nil, errors.New("-rate and -rows must be above zero")
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &Load{host: host, rate: rate, rows: rows, cancel: cancel, client: &http.Client{
		Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: senders},
	}}
	l.first = started
	l.next.Store(started)
	due := make(chan time.Time, senders)
	l.wait.Go(func() { l.clock(ctx, due) })
	for range senders {
		l.wait.Go(func() {
			for at := range due {
				l.send(ctx, at)
			}
		})
	}
	return l, nil
}

// clock says when statements are due, and closes due when ctx ends.
func (l *Load) clock(ctx context.Context, due chan<- time.Time) {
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
	l.mu.done = append(l.mu.done, answered{row: row, due: due, took: took})
}

// statement inserts rows from one on, with values as sensors give them.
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
	started = l.next.Load()
}

// During waits.
func (l *Load) During(d time.Duration) error {
	end := time.Now().Add(d)
	return l.Until(func() (bool, error) { return time.Now().After(end), nil })
}

// Until waits until so is true, or a statement has failed.
func (l *Load) Until(so func() (bool, error)) error {
	for end := time.Now().Add(20 * time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		l.mu.Lock()
		err := l.mu.err
		l.mu.Unlock()
		if err != nil {
			return err
		}
		if ok, err := so(); ok || err != nil {
			return err
		}
	}
	return errors.New("not within 20 minutes")
}

// Acknowledged is a timestamp before which all rows of the load are acknowledged.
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

// between is how long the statements took that were due in this time but for some spans, sorted.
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
