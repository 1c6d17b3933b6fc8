package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// TestStatementsShareMemory checks that a host with little memory survives 200 concurrent INSERTs
// that name one column of 4,001, and twenty concurrent large results. Results that can be streamed
// must be complete. Sorted results that do not fit in memory may be rejected.
func TestStatementsShareMemory(t *testing.T) {
	sample.SkipBulk(t)
	const limit = 400 << 20
	t.Setenv("GOMEMLIMIT", fmt.Sprint(limit))
	h, _ := startSingle(t, "maxRetryWaitTime 300000") // a busy machine sorts slowly
	config := client.DefaultConfig()
	config.Timeout = 5 * time.Minute
	c := programs.DialWith(t, config, h)
	query(t, c, "CREATE DATABASE d")
	var wide strings.Builder
	wide.WriteString("CREATE TABLE d.wide (ts TIMESTAMP")
	for i := range 4000 {
		fmt.Fprintf(&wide, ",c%d BIGINT", i)
	}
	query(t, c, wide.String()+")")
	query(t, c, "CREATE TABLE d.long (ts TIMESTAMP, n BIGINT, s VARCHAR(64))")

	var peak atomic.Uint64
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			if _, own, err := rig.Memory(h.Cmd.Process.Pid); err == nil {
				peak.Store(max(peak.Load(), own))
			}
			select {
			case <-stop:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	start := time.Now().Add(-time.Hour).UnixMilli()
	runConcurrently(t, 200, func(i int) error {
		const rows = 1000
		var s strings.Builder
		s.WriteString("INSERT INTO d.wide (ts, c7) VALUES ")
		for n := range rows {
			fmt.Fprintf(&s, "(%d,1)", start+int64(i*rows+n))
		}
		n, err := c.Exec(t.Context(), s.String())
		if err == nil && n != rows {
			err = fmt.Errorf("%d rows", n)
		}
		return err
	})
	t.Logf("200 INSERTs: %d MiB", peak.Load()>>20)

	const statements, rows = 20, 12_500
	runConcurrently(t, 4, func(i int) error {
		for from := i; from < statements; from += 4 {
			var s strings.Builder
			s.WriteString("INSERT INTO d.long VALUES ")
			for n := range rows {
				fmt.Fprintf(&s, "(%d,%d,'some text that is there %d')", start+int64(from*rows+n), n, n)
			}
			if _, err := c.Exec(t.Context(), s.String()); err != nil {
				return err
			}
		}
		return nil
	})
	var refused atomic.Int64
	runConcurrently(t, 20, func(i int) error {
		statement := "SELECT * FROM d.long"
		if i%2 == 1 {
			statement += " ORDER BY n, s"
		}
		count, err := countResultRows(h, statement)
		if i%2 == 1 && err != nil && strings.Contains(err.Error(), "statementMemory") {
			refused.Add(1)
			return nil
		}
		if err == nil && count != statements*rows {
			err = fmt.Errorf("%d rows", count)
		}
		return err
	})
	if n, err := countResultRows(h, "SELECT * FROM d.wide ORDER BY ts DESC LIMIT 2000"); err != nil || n != 2000 {
		t.Errorf("%d wide rows: %v", n, err)
	}
	query(t, c, "CREATE STABLE d.m (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
	query(t, c, "CREATE TABLE d.a USING d.m TAGS (1)")
	query(t, c, "INSERT INTO d.a SELECT ts, n FROM d.long")
	runConcurrently(t, 20, func(i int) error {
		_, err := c.Exec(t.Context(), fmt.Sprintf("CREATE STREAM s%d INTO d.r%[1]d AS SELECT _wstart, PERCENTILE(n, 50) p FROM d.m PARTITION BY tbname INTERVAL(10m)", i))
		return err
	})
	await(t, "the streams are ready", func() bool {
		return !slices.ContainsFunc(column(t, query(t, c, "SHOW STREAMS"), "status"), func(s string) bool { return s != "ready" })
	})
	close(stop)
	<-stopped
	t.Logf("peak of its own memory: %d MiB, %d of 10 sorted results refused", peak.Load()>>20, refused.Load())
	if peak.Load() > limit*5/4 {
		t.Errorf("the host used %d MiB, limit %d", peak.Load()>>20, limit>>20)
	}
}

// TestSendersShareMemory checks that a host with little memory stores the batches of 200 senders.
func TestSendersShareMemory(t *testing.T) {
	const limit, senders, rows = 400 << 20, 200, 5000
	t.Setenv("GOMEMLIMIT", fmt.Sprint(limit))
	h, c := startSingle(t, "maxRetryWaitTime 300000")
	query(t, c, "CREATE DATABASE d PRECISION 'ns'")
	runConcurrently(t, senders, func(i int) error {
		var lines []byte
		for n := range int64(rows) {
			lines = fmt.Appendf(lines, "m,sender=%d,k=%d a=1,b=2,c=3,d=4,e=5 %d\n", i, n%50, linesTime.UnixNano()+n)
		}
		return storeLines(h, string(lines))
	})
	checkCells(t, c, "SELECT COUNT(*) FROM d.m", fmt.Sprint(senders*rows))
	peak, err := rig.PeakMemory(h.Cmd.Process.Pid)
	if t.Logf("peak: %d MiB", peak>>20); err != nil || peak > limit*5/4 {
		t.Errorf("the host used %d MiB, limit %d (%v)", peak>>20, limit>>20, err)
	}
}

// runConcurrently calls do in count goroutines and expects every call to succeed.
func runConcurrently(t *testing.T, count int, do func(i int) error) {
	t.Helper()
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() {
			if err := do(i); err != nil {
				t.Errorf("%d: %v", i, err)
			}
		})
	}
	all.Wait()
}

// countResultRows returns the number of rows in the result of a statement. It reads the response
// without decoding it, because a host that is short of memory may abort a result whose client is slow.
func countResultRows(h *process, statement string) (int, error) {
	_, body, err := httpRequest(h, http.MethodPost, "/rest/sql", "root", "taosdata", statement)
	if err != nil {
		return 0, err
	}
	_, data, ok := strings.Cut(body, `"data":[`)
	if !ok {
		return 0, errors.New(body)
	}
	return strings.Count(data, "["), nil
}
