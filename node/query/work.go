package query

import (
	"context"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
)

// work is a query from its first look at the data until its answer is written: longer
// than the call that began it.
type work struct {
	share *memory.Share
	// life ends when the query is given up because others need its memory, or closed.
	life context.Context //nolint:containedctx // the work is its life
	end  context.CancelCauseFunc
	// running is what goes on beside the one who answers: the next page.
	running sync.WaitGroup
}

// begin starts work that holds a parsed statement of textBytes.
func (e *Engine) begin(ctx context.Context, s Session, textBytes int) (*work, error) {
	return e.beginWith(ctx, s, e.firstShare(textBytes))
}

// beginWith starts work that holds so many bytes.
func (e *Engine) beginWith(ctx context.Context, s Session, bytes int64) (*work, error) {
	life, end := context.WithCancelCause(context.WithoutCancel(ctx))
	share, err := e.memory.Begin(ctx, s.account(), bytes, end)
	if err != nil {
		end(nil)
		return nil, err
	}
	return &work{share: share, life: life, end: end}, nil
}

// smallResult is the size up to which a result reserves no memory. It takes less than its
// connection may, and SHOW ALARMS must not wait for memory.
const smallResult = 128 << 10

// runReserved runs a statement. If its result has rows and is not small, the result holds
// reserved memory until Close.
//
// Statements such as DESCRIBE learn the size of their result only by building it. A large result
// is dropped, so that nothing unreserved is held during the wait for memory, and is then built
// again. That is safe because a statement with rows changes nothing.
func (e *Engine) runReserved(ctx context.Context, s Session, parsed sql.Statement, text string) (*Result, error) {
	result, err := e.runRouted(ctx, s, parsed, text)
	if err != nil || result.Changed() || result.work != nil {
		return result, err
	}
	// The rows count twice: also as an answer. The columns and their names grow with the text.
	bytes := 2*int64((&part{columns: result.Columns}).bytes()) + parseShare(len(text))
	if bytes <= smallResult {
		return result, nil
	}
	w, err := e.beginWith(ctx, s, min(bytes, e.config.Memory/4))
	if err != nil {
		return nil, err
	}
	if result, err = e.runRouted(ctx, s, parsed, text); err != nil {
		w.close()
		return nil, err
	}
	result.work = w
	w.share.Progress()
	return result, nil
}

func (w *work) close() {
	w.end(nil)
	w.running.Wait()
	w.share.Release()
}

// during is ctx for as long as the work lives.
func (w *work) during(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(w.life, func() { cancel(context.Cause(w.life)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// why is err, or that the work was given up, which explains it.
func (w *work) why(err error) error {
	if given := w.share.GivenUp(); err != nil && given != nil {
		return given
	}
	return err
}

// withWork runs a statement of textBytes whose result holds memory until it is closed.
// The context of run also ends if the statement is aborted to free memory for others.
func (e *Engine) withWork(ctx context.Context, s Session, textBytes int, run func(context.Context, *work) (*Result, error)) (*Result, error) {
	w, err := e.begin(ctx, s, textBytes)
	if err != nil {
		return nil, err
	}
	ctx, done := w.during(ctx)
	defer done()
	result, err := run(ctx, w)
	if err != nil {
		err = w.why(err)
		w.close()
		return nil, err
	}
	result.work = w
	w.share.Progress()
	if result.rest == nil {
		result = result.paged(ctx)
	}
	return result, nil
}
