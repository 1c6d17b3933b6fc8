package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// load runs the clients. Each writer has one INSERT in flight and retries it on any host until it
// is acknowledged, so the number of its rows is known.
type load struct {
	hosts   []string // end points
	delays  clientDelays
	client  *http.Client
	writers []*writer

	staleAnswers atomic.Int64 // marked reads that a host without a master has answered

	mu struct {
		sync.Mutex
		violations  []error
		errorCounts map[string]int       // error responses, by normalized text
		abandoned   map[string]time.Time // when runDDL last abandoned a request to create this database
	}
}

// clientDelays holds the pauses of clients between operations.
type clientDelays struct {
	row      time.Duration // after a row was written, or the rows were counted
	register time.Duration // at most, after an operation on a register
	database time.Duration // after a database was created and dropped
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

type writer struct {
	table  string
	acked  atomic.Int64 // rows 0 to acked-1 are stored
	last   atomic.Int64 // time of the last acknowledgement, in Unix nanoseconds
	waited atomic.Int64 // longest wait for an acknowledgement

	mu       sync.Mutex
	ackTimes []int64 // of each row, in Unix nanoseconds
}

func table(i int) string { return fmt.Sprintf("d.t%d", i) }

// firstRow is the timestamp of row 0, in ms.
const firstRow = 1_700_000_000_000

// attemptTimeout is how long a client waits before it tries another host.
const attemptTimeout = 2 * time.Second

func newLoad(hosts []string, n int, p clientDelays) *load {
	l := &load{hosts: hosts, delays: p, client: &http.Client{
		Timeout: attemptTimeout,
		Transport: &http.Transport{
			MaxIdleConnsPerHost: 2 * n,
			DialContext:         (&net.Dialer{Timeout: 300 * time.Millisecond}).DialContext,
		},
	}}
	for i := range n {
		l.writers = append(l.writers, &writer{table: table(i)})
	}
	l.mu.errorCounts, l.mu.abandoned = map[string]int{}, map[string]time.Time{}
	return l
}

// run runs all clients until ctx is done. A writer's INSERT that is in flight at that time is
// retried until it is acknowledged, for at most lateWriteTimeout.
func (l *load) run(ctx context.Context, ddl bool) {
	var all sync.WaitGroup
	for i, w := range l.writers {
		w.last.Store(time.Now().UnixNano())
		all.Go(func() { l.write(ctx, w, i) })
	}
	all.Go(func() { l.read(ctx) })
	for _, host := range l.hosts {
		all.Go(func() { l.readMarked(ctx, host) })
	}
	if ddl {
		all.Go(func() { l.runDDL(ctx) })
	}
	all.Wait()
}

func (l *load) endPoint(i int) string { return l.hosts[i%len(l.hosts)] }

const successPrefix = `{"code":0,`

// lateWriteTimeout is how long a statement is retried after its writer was asked to stop.
const lateWriteTimeout = 30 * time.Second

// padding makes the WAL grow fast, so that a host that was offline often needs a snapshot because
// the entries that it lacks are gone.
var padding = strings.Repeat("x", 400)

func (l *load) write(ctx context.Context, w *writer, host int) {
	for ctx.Err() == nil {
		row := w.acked.Load()
		statement := fmt.Sprintf("INSERT INTO %s VALUES (%d, %d, '%s')", w.table, firstRow+row, row, padding)
		deadline := time.Time{}
		for {
			body, err := rig.PostSQL(context.Background(), l.client, l.endPoint(host), statement)
			if err == nil && strings.HasPrefix(body, successPrefix) {
				break
			}
			l.countError(body)
			host++
			if ctx.Err() != nil {
				if deadline.IsZero() {
					deadline = time.Now().Add(lateWriteTimeout)
				} else if time.Now().After(deadline) {
					l.report(fmt.Errorf("%s: still no acknowledgement: %s %w", statement, body, err))
					return
				}
			}
			time.Sleep(20 * time.Millisecond) // a refused connection fails immediately
		}
		now := time.Now().UnixNano()
		w.waited.Store(max(w.waited.Load(), now-w.last.Load()))
		w.last.Store(now)
		w.recordAck(now)
		w.acked.Store(row + 1)
		sleep(ctx, l.delays.row)
	}
}

var countPattern = regexp.MustCompile(`"data":\[\[(\d+)\]\]`)

// read counts rows through each host in turn. No previously acknowledged row may be missing.
func (l *load) read(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		sleep(ctx, l.delays.row)
		w := l.writers[i/len(l.hosts)%len(l.writers)]
		atLeast := w.acked.Load()
		body, err := rig.PostSQL(ctx, l.client, l.endPoint(i), "SELECT COUNT(*) FROM "+w.table)
		if err != nil || !strings.HasPrefix(body, successPrefix) {
			l.countError(body)
			time.Sleep(20 * time.Millisecond)
			continue
		}
		atMost := w.acked.Load() + 1
		m := countPattern.FindStringSubmatch(body)
		if m == nil {
			l.report(fmt.Errorf("malformed count: %s", body))
			continue
		}
		if n, _ := strconv.ParseInt(m[1], 10, 64); n < atLeast || n > atMost {
			l.report(fmt.Errorf("%s at %s: %s: %d read, %d to %d acknowledged", w.table, l.endPoint(i), msgWrongCount, n, atLeast, atMost))
		}
	}
}

// runDDL repeatedly creates a database, writes a row, reads it, and drops the database.
func (l *load) runDDL(ctx context.Context) {
	httpClient, host := l.longTimeoutClient(), 0
	must := func(statement, tolerated string) string {
		for ctx.Err() == nil {
			body, err := rig.PostSQL(ctx, httpClient, l.endPoint(host), statement)
			if err == nil && (strings.HasPrefix(body, successPrefix) || tolerated != "" && strings.Contains(body, tolerated)) {
				return body
			}
			if db, creates := strings.CutPrefix(statement, createDatabase); err != nil && creates {
				db, _, _ = strings.Cut(db, " ")
				l.mu.Lock()
				l.mu.abandoned[db] = time.Now()
				l.mu.Unlock()
			}
			l.countError(body)
			host++
			time.Sleep(50 * time.Millisecond)
		}
		return ""
	}
	for i := 0; ctx.Err() == nil; i++ {
		db := "x" + strconv.Itoa(i%3)
		must(createDatabase+db+" REPLICA 2 VGROUPS 1", "")
		must("CREATE TABLE IF NOT EXISTS "+db+".t (ts TIMESTAMP, v INT)", "")
		must(fmt.Sprintf("INSERT INTO %s.t VALUES (%d, 1)", db, firstRow), "")
		if body := must("SELECT COUNT(*) FROM "+db+".t", ""); body != "" && !strings.Contains(body, "[[1]]") {
			l.report(fmt.Errorf("a new database %s answers %s", db, body))
		}
		must("DROP DATABASE IF EXISTS "+db, "")
		sleep(ctx, l.delays.database)
	}
	for i := range 3 { // leave nothing behind for the check
		l.drop("x" + strconv.Itoa(i))
	}
}

const createDatabase = "CREATE DATABASE IF NOT EXISTS "

// longTimeoutClient returns a client whose timeout exceeds the time that a host lets a statement wait.
func (l *load) longTimeoutClient() *http.Client {
	return &http.Client{Timeout: maxWait + 5*time.Second, Transport: l.client.Transport}
}

func (l *load) drop(db string) {
	httpClient, end := l.longTimeoutClient(), time.Now().Add(lateWriteTimeout)
	for host := 0; time.Now().Before(end); host++ {
		body, err := rig.PostSQL(context.Background(), httpClient, l.endPoint(host), "DROP DATABASE IF EXISTS "+db)
		if err == nil && strings.HasPrefix(body, successPrefix) {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// maxWait is how long a host lets a statement wait for a master (maxRetryWaitTime).
const maxWait = 20 * time.Second

// mayBeCreatedLate reports whether db may legitimately have been created after it was dropped. That
// happens if the client abandoned a CREATE on an unplugged host, which could not detect the
// disconnect. The caller must then drop db again. It returns true once per abandoned request.
func (l *load) mayBeCreatedLate(db string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, abandoned := l.mu.abandoned[db]
	delete(l.mu.abandoned, db)
	return abandoned && time.Since(at) < maxWait+recoveryTimeout
}

func (l *load) report(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.violations = append(l.mu.violations, err)
}

var digits = regexp.MustCompile(`PROOF '[^']*'|\b[0-9a-f]{8}\b|\d+`)

// countError counts an error response by its kind.
func (l *load) countError(body string) {
	if body == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.errorCounts) < 1000 {
		l.mu.errorCounts[digits.ReplaceAllString(strings.TrimSpace(body), "#")]++
	}
}

// printErrors prints the error responses that clients received, most frequent first.
func (l *load) printErrors() {
	l.mu.Lock()
	defer l.mu.Unlock()
	kinds := slices.SortedFunc(maps.Keys(l.mu.errorCounts), func(a, b string) int { return l.mu.errorCounts[b] - l.mu.errorCounts[a] })
	for _, k := range kinds {
		fmt.Printf("%6d x %s\n", l.mu.errorCounts[k], k)
	}
}

func (l *load) violation() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(l.mu.violations...)
}

func (l *load) acknowledged() (n int64) {
	for _, w := range l.writers {
		n += w.acked.Load()
	}
	return n
}

func (l *load) longestWait() (longest time.Duration) {
	for _, w := range l.writers {
		longest = max(longest, time.Duration(w.waited.Swap(0)))
	}
	return longest
}
