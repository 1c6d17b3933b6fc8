package hosttest

import (
	"context"
	"crypto/md5"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

func TestMergesTakeTurnsAndCanBeKilled(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const merges = 8
		l := newGateway(t)
		var reads atomic.Int64
		l.onForward = func(ctx context.Context, method string) error {
			if method == rpc.MethodReadTrash {
				reads.Add(1)
				<-ctx.Done()
			}
			return ctx.Err()
		}
		l.mustRun(t, "DROP TABLE tank; CREATE TABLE tank (ts TIMESTAMP, v INT)")
		var statements sync.WaitGroup
		defer statements.Wait()
		for range merges {
			statements.Go(func() {
				if _, err := l.run("UNDROP TABLE tank"); !strings.Contains(fmt.Sprint(err), "KILL QUERY") {
					t.Errorf("got %v, want a killed statement", err)
				}
			})
		}
		deadline := time.Now().Add(wait.Limit)
		for len(l.mustRun(t, "SHOW QUERIES")) < merges || reads.Load() == 0 {
			if time.Now().After(deadline) {
				t.Fatalf("SHOW QUERIES does not list the merges, which read %d pages", reads.Load())
			}
			time.Sleep(time.Millisecond)
		}
		if n := reads.Load(); n != 1 {
			t.Errorf("one account reads %d pages at a time, want 1", n)
		}
		for _, row := range l.mustRun(t, "SHOW QUERIES") {
			l.mustRun(t, "KILL QUERY '"+strings.Fields(row)[0]+"'")
		}
	})
}

func TestMergeKeepsNewValues(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		ts := fmt.Sprint(time.Now().Add(-time.Hour).UnixMilli())
		l.script(t, `
		INSERT INTO t VALUES (`+ts+`, 10)
		DROP STABLE st
		CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)
		INSERT INTO t USING st TAGS ('quay', 1) VALUES (`+ts+`, 20)
		UNDROP STABLE st => 5
		UNDROP STABLE st => 5
		SELECT v FROM st ORDER BY v => 3, 4, 5, 6, 20`)
	})
}

func TestMergeReportsRowsThatDoNotFit(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		DROP TABLE tank, t
		CREATE TABLE t (ts TIMESTAMP, v INT)
		UNDROP TABLE t => 0x0603
		CREATE TABLE tank (ts TIMESTAMP, v INT, note BOOL)
		UNDROP TABLE tank => 0x03D3 RENAME
		ALTER TABLE tank RENAME COLUMN note flag
		UNDROP TABLE tank
		SELECT v, note FROM tank => 1 a, 2 b`)
	})
}

func TestMergeDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		GRANT READ ON d.tank TO joe
		DROP DATABASE d
		CREATE DATABASE d KEEP 30
		UNDROP DATABASE d => 0x0381 its KEEP is shorter
		ALTER DATABASE d KEEP 3650 MAX_SILENCE 1h
		GRANT READ ON d.* TO joe
		UNDROP DATABASE d => 0x0381 run REVOKE READ ON d.* FROM joe first
		DROP DATABASE d`)
		l.mustRun(t, "PURGE DATABASE d ID "+strings.Fields(l.mustRun(t, "SHOW DROPPED DATABASES")[1])[2])
		l.script(t, `
		CREATE DATABASE d VGROUPS 1 PRECISION 'us'
		UNDROP DATABASE d => 6
		SELECT v FROM st WHERE ts > NOW - 1h ORDER BY v => 4, 6`)
		l.wantGrants(t, "d.tank")
	})
}

// A restored database may have series of a.b in a_b. After a DROP, its series return under a_dot_b.
func TestMergeRespelledMeasurement(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, "CREATE STABLE a_b (_ts TIMESTAMP, v DOUBLE) TAGS (u NCHAR(16))")
		insert := func(stable string, u int, ts string) {
			l.mustRun(t, fmt.Sprintf("INSERT INTO t_%x USING %s TAGS ('%d') VALUES (%s, 1)", md5.Sum(fmt.Append(nil, "a.b,u=", u)), stable, u, ts))
		}
		for u := range 4 {
			insert("a_b", u, "NOW - 9d")
		}
		l.script(t, `
		DROP STABLE a_b
		CREATE STABLE a_dot_b (_ts TIMESTAMP, v DOUBLE) TAGS (u NCHAR(16))`)
		insert("a_dot_b", 1, "NOW")
		l.script(t, `
		UNDROP STABLE a_b
		SELECT COUNT(*) FROM a_dot_b => 2
		SELECT COUNT(*) FROM a_b => 3`)
	})
}
