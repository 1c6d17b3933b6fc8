package memory

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file is the backstop for memory that was not charged. It watches the real heap, and aborts
// statements before the kernel kills the process. It cannot tell which statement is the cause, so it
// aborts more of them as the heap grows:
//
//	live heap, of the usable memory             aborted
//	halfway from its size at Restrict to 70%    that restricted statement
//	70%                                         the statements of the account that holds the most
//	80%                                         all statements
//
// The garbage collector aims at two thirds, so it measures the live heap continually at these levels.
const (
	abortAccountPercent = 70
	abortAllPercent     = 80
)

// watchInterval is the time between two looks at the heap. One core allocates about 50 MiB in it.
const watchInterval = 20 * time.Millisecond

// liveHeap returns the bytes of the stacks, and of the objects that the last collection found in use.
func liveHeap() int64 {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}

// minRestrictedBytes is enough for the largest response of a vgroup, and one copy of it.
const minRestrictedBytes = 64 << 20

// Restrict gives a small budget to a statement that may have killed another host: an eighth of the
// total, or minRestrictedBytes if that is more. WatchHeap also aborts it before all others.
func (s *Share) Restrict() {
	heap, b := liveHeap(), s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	s.restricted, s.heapAtStart = true, heap
}

// checkLimitLocked returns an error if s can never grow by want bytes.
func (s *Share) checkLimitLocked(want int64) error {
	b := s.budget
	if s.held+want > b.total {
		return b.noMemoryError(fmt.Sprintf("this one needs more than %d MiB", b.total>>20))
	}
	if limit := max(b.total/8, minRestrictedBytes); s.restricted && s.held+want > limit {
		return b.noMemoryError(fmt.Sprintf("this one gets only %d MiB, because the master failed while running it", limit>>20))
	}
	return nil
}

// WatchHeap runs the backstop until ctx ends. usableBytes is the most memory that the process can
// have. It sleeps while no statement runs.
func (b *Budget) WatchHeap(ctx context.Context, usableBytes int64, log *slog.Logger) {
	for loop.Pause(ctx, watchInterval) == nil {
		heap := liveHeap()
		if aborted := b.shed(heap, usableBytes); aborted > 0 {
			log.Warn("statements aborted because memory is almost exhausted",
				"statements", aborted, "heap_mib", heap>>20, "usable_mib", usableBytes>>20)
			b.remeasure(ctx)
		}
		if b.Held() == 0 {
			select {
			case <-b.busy:
			case <-ctx.Done():
			}
		}
	}
}

// remeasure gives aborted statements a moment to end, and then updates the result of liveHeap.
func (b *Budget) remeasure(ctx context.Context) {
	if loop.Pause(ctx, watchInterval) == nil {
		runtime.GC()
	}
}

// shed aborts the statements that a heap of the given size calls for, and returns their number.
func (b *Budget) shed(heap, usableBytes int64) (aborted int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var most int64
	for s := range b.shares {
		most = max(most, b.held[s.account])
	}
	for s := range b.shares {
		limit := usableBytes / 100 * abortAccountPercent
		switch {
		case s.restricted:
			limit = min(limit, (s.heapAtStart+limit)/2)
		case b.held[s.account] < most:
			limit = usableBytes / 100 * abortAllPercent
		}
		if heap > limit && s.aborted == nil {
			s.abortLocked(&sql.Error{Code: errcode.NoMemory, Text: fmt.Sprintf(
				"Query buffer limit has reached: the host uses %d of its %d MiB of memory. "+
					"Narrow the query, run fewer at once, or lower statementMemory",
				heap>>20, usableBytes>>20)})
			aborted++
		}
	}
	return aborted
}
