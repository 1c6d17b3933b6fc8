package outcome

import (
	"context"
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
)

// This file lets a request limit how long it waits while the option DEGRADE blocks its writes. A
// client with a short timeout then receives the cause instead of no response.

type blockedDeadlineKey struct{}

// WithBlockedWait returns a context whose writes are retried after consensus.ErrOneCopy for at most
// wait. It limits nothing else.
func WithBlockedWait(ctx context.Context, wait time.Duration) context.Context {
	return context.WithValue(ctx, blockedDeadlineKey{}, time.Now().Add(wait))
}

// BlockedTooLong reports whether err is consensus.ErrOneCopy, and the wait of WithBlockedWait is over.
func BlockedTooLong(ctx context.Context, err error) bool {
	deadline, ok := ctx.Value(blockedDeadlineKey{}).(time.Time)
	return ok && errors.Is(err, consensus.ErrOneCopy) && !time.Now().Before(deadline)
}
