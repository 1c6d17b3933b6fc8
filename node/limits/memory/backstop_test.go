package memory

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// hold begins a statement that releases its memory when it is aborted.
func hold(t *testing.T, b *Budget, account string, bytes int64) *Work {
	t.Helper()
	w, err := b.BeginWork(t.Context(), account, bytes)
	if err != nil {
		t.Fatal(err)
	}
	w.OnEnd(w.Close)
	t.Cleanup(w.Close)
	return w
}

func TestBackstopAbortsInOrder(t *testing.T) {
	const percent = 1 << 30
	b := New(1<<30, time.Minute)
	restricted, large, small := hold(t, b, "a", 1).Share, hold(t, b, "b", 100).Share, hold(t, b, "c", 10).Share
	restricted.Restrict()
	if err := restricted.Grow(t.Context(), 128<<20); !isNoMemory(err) {
		t.Errorf("a restricted statement got more than an eighth: %v", err)
	}
	for i, victim := range []*Share{restricted, large, small} {
		heap := []int64{40, 75, 85}[i]
		if n := b.shed(heap*percent, 100*percent); n != 1 || !isNoMemory(victim.Aborted()) {
			t.Errorf("at %d%%: %d were aborted, and that of %s with %v", heap, n, victim.account, victim.Aborted())
		}
	}
}

func TestBackstopSeesUnchargedMemory(t *testing.T) {
	const usable = 64 << 20
	b := New(usable/4, time.Minute)
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() { b.WatchHeap(t.Context(), usable, slog.New(slog.DiscardHandler)) })
	ctx, _ := hold(t, b, "a", InitialShareBytes).Context()
	ctx, cancel := context.WithTimeout(ctx, wait.Limit)
	defer cancel()
	uncharged := make([]byte, usable*3/4)
	runtime.GC()
	<-ctx.Done()
	if runtime.KeepAlive(uncharged); !isNoMemory(context.Cause(ctx)) {
		t.Errorf("the statement ended with %v", context.Cause(ctx))
	}
}
