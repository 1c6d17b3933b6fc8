package undo

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/rpc"
)

func TestMergesTakeTurnsAndCanBeKilled(t *testing.T) {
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
	deadline := time.Now().Add(20 * time.Second)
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
}
