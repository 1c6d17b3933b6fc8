package ingest

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
)

// This file accounts for the memory of a write. Before it starts, a write is admitted at a cost
// that follows from its size. If it names so many tables that this is too little, it reserves the
// rest from the host's budget as it reads them. A tableReserve belongs to the goroutine of its
// write.

// insertFactor is the memory for each byte of an INSERT's text. A value has eight bytes and rarely
// fewer than two in the text. It exists again as a block, as part of a log entry, and on its way to
// both hosts.
const insertFactor = 16

// InsertCost returns the memory for an INSERT of the given length, excluding tableReserve.
func InsertCost(text int) int64 { return memory.FirstShare/2 + insertFactor*int64(text) }

// tableReserve covers an INSERT that names so many tables or tags that InsertCost is too small.
// The zero value holds nothing.
type tableReserve struct {
	work        *memory.Work
	reservation memory.Reservation
}

// Bytes for each table and for each tag of an INSERT. All tags of a super table count, also
// those that the statement does not name. A tag has 40 bytes, in a slice that grows by a quarter
// at a time. Earlier tables keep its former arrays alive, which add up to five times the last.
const (
	tableBytes = 1024
	tagBytes   = 256
)

// cover reserves memory for the tables that a statement of textBytes has named so far.
func (r *tableReserve) cover(ctx context.Context, budget *memory.Budget, s access.Session, in *insertion, textBytes int) (err error) {
	excess := int64(len(in.tableRefs)*tableBytes+len(in.tags)*tagBytes) - InsertCost(textBytes)
	if excess <= r.reservation.Held() {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.work == nil {
		if r.work, err = budget.BeginWork(ctx, s.Account(), memory.FirstShare); err != nil {
			return err
		}
		r.reservation.Share = r.work.Share
	}
	ctx, done := r.work.ChildContext(ctx)
	defer done()
	return r.reservation.Need(ctx, excess)
}

func (r *tableReserve) release() {
	if r.work != nil {
		r.work.Close()
	}
}
