package query

import (
	"context"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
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
	life, end := context.WithCancelCause(context.WithoutCancel(ctx))
	share, err := e.memory.Begin(ctx, s.account(), e.firstShare(textBytes), end)
	if err != nil {
		end(nil)
		return nil, err
	}
	return &work{share: share, life: life, end: end}, nil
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

// answer runs a SELECT over the groups of its database. The first is the one that a
// table of this name would be in; the others hold some of it if it is a super table.
func (e *Engine) answer(ctx context.Context, k *compiler, q *sql.Select, r *request, groups []id.Group) (*Result, error) {
	w, err := e.begin(ctx, k.session, len(r.text))
	if err != nil {
		return nil, err
	}
	r.share = w.share
	ctx, done := w.during(ctx)
	defer done()
	var result *Result
	if aggregates(q) {
		result, err = e.aggregate(ctx, k, q, r, groups)
	} else {
		result, err = e.rows(ctx, w, q, r, groups)
	}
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
