package vnode

import "context"

// WriteMany is Write for statements that need not wait for each other, so that they share an
// entry of the log. It carries out the first ones, in order and at least one, and returns an
// error or nil for each of these: the others were not proposed.
func (v *Vnode) WriteMany(ctx context.Context, statements []Statement) []error {
	waiters := v.prepareMany(ctx, statements)
	if len(waiters) == 0 || v.batcher.push(waiters...) != nil {
		_, err := v.Write(ctx, statements[0]) // it knows what to say
		return []error{err}
	}
	errs := make([]error, len(waiters))
	for i, w := range waiters {
		out, err := v.batcher.await(ctx, w)
		if errs[i] = err; err == nil {
			errs[i] = out.fault.err()
		}
	}
	return errs
}

// prepareMany encodes statements until an entry is full, or Write would refuse one.
func (v *Vnode) prepareMany(ctx context.Context, statements []Statement) (waiters []*waiter) {
	if v.superseded.Load() || v.Sealed() != 0 {
		return nil
	}
	size := 0
	for _, s := range statements {
		body, err := v.prepare(s.Op)
		if err != nil {
			break
		}
		statement := appendStatement(make([]byte, 0, len(body)+32), s.Op.kind(), s.ID, body)
		if size += len(statement); size > maxEntryBytes {
			break
		}
		waiters = append(waiters, newWaiter(ctx, statement))
	}
	return waiters
}
