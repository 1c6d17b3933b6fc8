package query

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// lostResponseHost loses the outcome of its first attempt, whether local or forwarded. It calls
// beforeRetry, which stands for other clients, and then retries.
type lostResponseHost struct {
	*testHost
	beforeRetry func()
}

func (u *lostResponseHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if !u.staleLeader {
		if _, err := u.testHost.Forward(ctx, g, method, body); err != nil {
			return nil, err
		}
	}
	u.beforeRetry()
	return u.testHost.Forward(ctx, g, method, body)
}

// TestRepeatedTryIsDoneOnce checks that all attempts of a statement have the same id, so that the
// leader detects a duplicate. Otherwise a retry would undo later changes by other clients.
func TestRepeatedTryIsDoneOnce(t *testing.T) {
	for _, c := range []struct {
		name, statement, meanwhile, query, want string
	}{
		{
			name:      "rows",
			statement: "INSERT INTO t VALUES ('2026-01-01 00:00:00', 1)",
			meanwhile: "INSERT INTO t VALUES ('2026-01-01 00:00:00', 2)",
			query:     "SELECT v FROM t", want: "2",
		},
		{
			name:      "a table is created",
			statement: "CREATE TABLE n (ts TIMESTAMP, v INT)",
			meanwhile: "DROP TABLE n",
			query:     "SHOW TABLES", want: "t",
		},
		{
			name:      "a table is dropped",
			statement: "DROP TABLE t",
			meanwhile: "CREATE TABLE t (ts TIMESTAMP, v INT); INSERT INTO t VALUES ('2026-01-01 00:00:00', 3)",
			query:     "SELECT v FROM t", want: "3",
		},
	} {
		for _, staleLeader := range []bool{false, true} { // a stale leader first tries its own replica
			t.Run(fmt.Sprintf("%s, led=%v", c.name, staleLeader), func(t *testing.T) {
				leader := newTestHost(t, nil)
				leader.mustRun(t, "CREATE TABLE t (ts TIMESTAMP, v INT)")
				behind := newTestHost(t, leader)
				behind.catchUp(t)
				if behind.staleLeader = staleLeader; staleLeader {
					for _, r := range behind.groups {
						r.v.LeaderChanged(1, id.UUID{2}, true)
					}
				}
				others := 0
				coordinator := &lostResponseHost{testHost: behind, beforeRetry: func() { leader.mustRun(t, c.meanwhile); others++ }}
				behind.engine = newEngine(Config{Boot: 4, Zone: time.UTC}, coordinator, slog.New(slog.DiscardHandler))
				if _, err := behind.run(c.statement); err != nil || others != 1 {
					t.Fatalf("%s: got %v after %d retries, want 1", c.statement, err, others)
				}
				if got := leader.queryLines(t, c.query); got != c.want {
					t.Errorf("%s: got %q, want %q: the retry undid a later change", c.query, got, c.want)
				}
			})
		}
	}
}
