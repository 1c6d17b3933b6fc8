package query

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// stalledTrashGateway counts the requests for pages of the trash, and never answers them.
type stalledTrashGateway struct {
	*trashGateway
	reads atomic.Int64
}

func (g *stalledTrashGateway) Forward(ctx context.Context, to id.Group, method string, body []byte) ([]byte, error) {
	if method != rpc.MethodReadTrash {
		return g.trashGateway.Forward(ctx, to, method, body)
	}
	g.reads.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestMergesTakeTurnsAndCanBeKilled(t *testing.T) {
	const merges = 8
	g, l := withTrash(t)
	g.view.Level = level.Second
	stalled := &stalledTrashGateway{trashGateway: g}
	l.engine = withCluster(l.engine, stalled)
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
	queries := l.engine.queries
	deadline := time.Now().Add(l.engine.config.MaxWait)
	for queries.serve(queriesRequest{}).Rows < merges || stalled.reads.Load() == 0 {
		if time.Now().After(deadline) {
			t.Fatalf("SHOW QUERIES does not list the merges, which read %d pages", stalled.reads.Load())
		}
		time.Sleep(time.Millisecond)
	}
	if n := stalled.reads.Load(); n != 1 {
		t.Errorf("one account reads %d pages at a time, want 1", n)
	}
	list := queries.serve(queriesRequest{})
	for i := range list.Rows {
		queries.serve(queriesRequest{Kill: string(list.Columns[0].Bytes(i))})
	}
}
