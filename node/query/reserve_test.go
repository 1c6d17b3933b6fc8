package query

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// leaveUnread starts a statement count times and reads no result. It returns the number of
// results that are ready once all statements have finished or blocked. Test cleanup closes them.
func leaveUnread(t *testing.T, e *Engine, user, statement string, count int) int {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ready := make(chan struct{}, count)
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	for range count {
		running.Go(func() {
			r, err := e.Run(ctx, access.Session{User: user, Database: "d"}, []byte(statement))
			if err != nil {
				return
			}
			defer r.Close()
			ready <- struct{}{}
			<-ctx.Done()
		})
		synctest.Wait()
	}
	return len(ready)
}

func TestUnreadResultsDoNotDelayOtherAccounts(t *testing.T) {
	for _, textBytes := range []int{1, 100_000, 1_000_000} {
		synctest.Test(t, func(t *testing.T) {
			s, e := newHostPair(t, 128<<20, 1)
			s.view.Users = append([]meta.User{{Name: "nobody"}}, s.view.Users...)
			statement := "SELECT '" + strings.Repeat("x", textBytes) + "' a FROM information_schema.ins_users ORDER BY 1"
			if leaveUnread(t, e, "nobody", statement, 10+600/(1+textBytes/10_000)) == 0 {
				t.Fatal("no statement ran")
			}
			began := time.Now()
			if got := run(t, e, "SELECT * FROM st"); len(got) != 2 || time.Since(began) > 0 {
				t.Errorf("behind statements of %d bytes, root got %d rows after %s", textBytes, len(got), time.Since(began))
			}
		})
	}
}

func TestLongDatabaseOfSessionIsRefused(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	for _, length := range []int{sql.MaxDatabaseName, sql.MaxDatabaseName + 1} {
		r, err := e.Run(t.Context(), access.Session{User: "root", Database: strings.Repeat("a", length)}, []byte("SELECT DATABASE()"))
		if err == nil {
			r.Close()
		}
		if (err != nil) != (length > sql.MaxDatabaseName) {
			t.Errorf("name of %d bytes: got %v", length, err)
		}
	}
}

func TestEveryLargeResultHoldsMemory(t *testing.T) {
	sample.SkipBulk(t)
	const total, minBytes = 16 << 20, 250_000 // each result below has at least minBytes
	var columns strings.Builder
	for i := range 4000 {
		fmt.Fprintf(&columns, ", c%060d BIGINT", i)
	}
	for _, statement := range []string{
		"DESCRIBE wide", "SHOW CREATE TABLE wide", "SELECT '" + strings.Repeat("x", minBytes) + "'", "SELECT 1" + strings.Repeat(",1", 4000),
		"select least(s,s,s,s,s,s,s,s)=s from(select repeat('a',65000)s)",
	} {
		synctest.Test(t, func(t *testing.T) {
			_, e := newHostPair(t, total, 0)
			run(t, e, "CREATE TABLE wide (ts TIMESTAMP"+columns.String()+")")
			for range total / minBytes { // Close returns the memory
				run(t, e, statement)
			}
			if n := leaveUnread(t, e, "root", statement, 80); n == 0 || n > total/minBytes {
				t.Errorf("%.30s: %d unread results, want 1 to %d", statement, n, total/minBytes)
			}
			began := time.Now()
			if run(t, e, "SHOW USERS"); time.Since(began) > 0 {
				t.Errorf("%.30s: a small result waited for %s", statement, time.Since(began))
			}
		})
	}
}

// stalledCluster is a host whose forwarded requests get no response.
type stalledCluster struct{ *pairHost }

func (c stalledCluster) Forward(ctx context.Context, _ id.Group, _ string, _ []byte) ([]byte, error) {
	c.forwards.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// Statements that wait for a vgroup are woken together, and then all build their results at once.
func TestDescribeConcurrencyLimit(t *testing.T) {
	for _, statement := range []string{"DESCRIBE ", "SHOW CREATE TABLE ", "SHOW TAGS FROM "} {
		synctest.Test(t, func(t *testing.T) {
			s, e := newHostPair(t, 0, 0)
			name := "c"
			for route.ShardOf(name, s.view.Databases[0].Groups) == s.group {
				name += "c"
			}
			e = withCluster(e, stalledCluster{s})
			before := s.forwards.Load()
			leaveUnread(t, e, "root", statement+name, 100)
			if n := s.forwards.Load() - before; n != 32 {
				t.Errorf("%s: %d are in progress, want 32", statement, n)
			}
		})
	}
}

// resendingCluster is a host whose first attempt of each request had an unknown outcome.
type resendingCluster struct{ *pairHost }

func (c resendingCluster) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if method == route.MethodPage || method == route.MethodPart {
		method += rpc.Resent
	}
	return c.pairHost.Forward(ctx, g, method, body)
}

func TestResentRequestHasSmallBudget(t *testing.T) {
	sample.SkipBulk(t)
	s, e := newHostPair(t, 512<<20, 1)
	resending := withCluster(e, resendingCluster{s})
	run(t, resending, "SELECT * FROM st")
	condition := "tbname IN (" + strings.Repeat("REPEAT('x', 60000 + site),", 1500) + "'')" // 90 MB
	for _, statement := range []string{"SELECT v FROM st WHERE " + condition, "DELETE FROM st WHERE " + condition} {
		run(t, e, statement)
		if _, _, err := queryAll(t, resending, statement); !isNoMemory(err) {
			t.Errorf("%.30s: got %v, want an out-of-memory error", statement, err)
		}
	}
}
