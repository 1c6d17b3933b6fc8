package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
)

// Changes sums up the stored values that writes have replaced, as the hosts report them in the header Changed-Values.
// A host reports only what it passes to the change log, so a table with CHANGES 0 counts nothing.
//
// Unstable: it may change in any release.
type Changes struct {
	Values      int64
	First, Last int64 // ts of their first and last record in the change log, in Unix nanoseconds; zero without Values

	// Incomplete means that an attempt has ended with an unknown outcome. The values that it has replaced are not
	// counted, even if a retry has succeeded, because the retry has found them equal.
	Incomplete bool
}

type changesKey struct{}

// WithChanges returns a context whose calls add to sum before they return, also if they fail. Those calls must not
// run concurrently.
//
// Unstable: it may change in any release.
func WithChanges(ctx context.Context, sum *Changes) context.Context {
	return context.WithValue(ctx, changesKey{}, sum)
}

// noteChanges adds the value of a header Changed-Values, which may be empty, to the Changes of ctx.
func noteChanges(ctx context.Context, header string) {
	sum, wanted := ctx.Value(changesKey{}).(*Changes)
	if !wanted || header == "" {
		return
	}

	var values, first, last int64
	if _, err := fmt.Sscanf(header, "count=%d, first=%d, last=%d", &values, &first, &last); err != nil {
		sum.Incomplete = true
		return
	}
	sum.Values += values
	sum.First = min(cmp.Or(sum.First, first), first)
	sum.Last = max(sum.Last, last)
}

// noteFailedAttempt marks the Changes of ctx as incomplete, unless err shows that a host has either not received
// the attempt, or knows its outcome.
func noteFailedAttempt(ctx context.Context, err error) {
	sum, wanted := ctx.Value(changesKey{}).(*Changes)
	if !wanted || errors.Is(err, errUnsent) || dialFailed(err) {
		return
	}
	refusal, isRefusal := errors.AsType[*Error](err)
	if !isRefusal || refusal.Temporary() { // the host may have lost the leader's response
		sum.Incomplete = true
	}
}
