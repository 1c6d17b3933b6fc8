package memory

import (
	"context"
)

// This file ties a Share, the memory reserved by one statement, to the goroutines that use that
// memory. The Budget may cancel a Work at any time, but the memory is released only by Close, which the
// owner calls after those goroutines have ended.

// Work holds a query's memory from its first read until its response has been
// written. It outlives the call that started the query.
type Work struct {
	Share *Share
	// ctx is cancelled when the query is closed, or aborted to free memory for others.
	ctx    context.Context //nolint:containedctx // it defines the lifetime of the work
	cancel context.CancelCauseFunc
}

// BeginWork is like Begin: it waits until it can reserve bytes for a statement of account. The
// caller must close the Work. ctx bounds only the wait.
func (b *Budget) BeginWork(ctx context.Context, account string, bytes int64) (*Work, error) {
	life, end := context.WithCancelCause(context.WithoutCancel(ctx))
	share, err := b.Begin(ctx, account, bytes, end)
	if err != nil {
		end(nil)
		return nil, err
	}
	return &Work{Share: share, ctx: life, cancel: end}, nil
}

// Close cancels the work and releases its memory.
func (w *Work) Close() {
	w.cancel(nil)
	w.Share.Release()
}

// ChildContext returns a child of ctx that is also cancelled when the work ends, and its cancel function.
func (w *Work) ChildContext(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(w.ctx, func() { cancel(context.Cause(w.ctx)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// AbortCause returns the reason for the abort in place of a non-nil err if the work was aborted.
func (w *Work) AbortCause(err error) error {
	if abortErr := w.Share.Aborted(); err != nil && abortErr != nil {
		return abortErr
	}
	return err
}

// Context returns the context that ends with the work, and a function that ends it early.
func (w *Work) Context() (context.Context, context.CancelCauseFunc) { return w.ctx, w.cancel }

// OnEnd arranges for f to run when the work is closed or aborted, like context.AfterFunc.
func (w *Work) OnEnd(f func()) (stop func() bool) { return context.AfterFunc(w.ctx, f) }
