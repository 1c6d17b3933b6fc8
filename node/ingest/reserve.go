package ingest

import (
	"context"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/memory"
)

// This file estimates and reserves the memory of a write, in two steps:
//
//  1. Before the write is parsed, only its length is known. The caller waits at the host's
//     statement gate until InsertCost(length) bytes are free. That is enough for most writes.
//  2. A short text can name many tables or tags, which need more. After parsing each table, the
//     write calls tableReserve.growToFit, which takes the excess from the host's memory.Budget.
//
// For example, an INSERT of 64 KiB is admitted at 128 KiB + 16*64 KiB = 1,152 KiB. If it names
// 1,000 tables with USING and 4 tags each, they need 1,000 * (1,024 + 4*256) bytes = 2,000 KiB. The
// excess is 848 KiB.
//
// Both steps may block. The memory stays reserved until the write returns.

// insertFactor is the estimated bytes of memory for each byte of an INSERT's text. A value as short
// as "1," grows from 2 bytes to 8 when it is parsed, a factor of 4. About 4 copies exist at once:
// the parsed column, the encoded block, the log entry and the replication message.
const insertFactor = 16

// InsertCost returns the bytes at which a write of the given length is admitted: a fixed 128 KiB,
// plus insertFactor times the length.
func InsertCost(text int) int64 { return memory.InitialShareBytes/2 + insertFactor*int64(text) }

// tableReserve holds the memory that one write needs beyond its InsertCost. It belongs to the
// goroutine of that write, which must call release. The zero value holds nothing.
type tableReserve struct {
	work     *memory.Work // the write's registration with the budget; nil until there is an excess
	reserved int64        // the bytes reserved for the excess, as part of work.Share
}

// The estimated memory for each table and each tag value of a write. A USING clause has a value for
// every tag of the super table, including the tags that it omits.
//
// A tag value takes 40 bytes in the slice insertion.tags. append grows a large slice by a factor of
// 1.25, and the old arrays are not freed, because earlier tables point into them. All arrays
// together have 1 + 0.8 + 0.8^2 + ... = 5 times the size of the newest, which may itself be 1.25
// times too large. That makes 40 * 5 * 1.25 = 250 bytes.
const (
	tableBytes = 1024
	tagBytes   = 256
)

// growToFit reserves the memory by which the tables and tags parsed so far exceed
// InsertCost(textBytes). If the budget is exhausted, it blocks until other statements release
// memory. It fails if ctx ends, if the write needs more than the whole budget, or if the budget
// aborts it.
func (r *tableReserve) growToFit(ctx context.Context, budget *memory.Budget, s access.Session, in *insertion, textBytes int) (err error) {
	needed := int64(len(in.tableRefs)*tableBytes + len(in.tags)*tagBytes)
	excess := needed - InsertCost(textBytes)
	if excess <= r.reserved {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.work == nil {
		if r.work, err = budget.BeginWork(ctx, s.Account(), memory.InitialShareBytes); err != nil {
			return err
		}
	}
	ctx, done := r.work.ChildContext(ctx)
	defer done()
	const minGrowBytes = 1 << 20 // so that few tables involve the budget
	more := max(excess-r.reserved, minGrowBytes)
	if err := r.work.Share.Grow(ctx, more); err != nil {
		return err
	}
	r.reserved += more
	return nil
}

// release returns all reserved memory to the budget.
func (r *tableReserve) release() {
	if r.work != nil {
		r.work.Close()
	}
}
