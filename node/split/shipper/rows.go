package shipper

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file sends the rows of one pass of a split to one successor, a new vgroup. In a Shipper's first
// pass it also compares checksums, to find the rows that an earlier Shipper has not sent. The goroutine
// of that successor owns all state. Rows keep their versions, so sending one twice is harmless.

// rowSender batches and sends the rows of one pass to one successor.
type rowSender struct {
	to           *successor
	snapshot     *apply.SplitSnapshot
	from         *scan.Reader
	batch        scan.Builder
	blocks       []byte // the encoded blocks of the next batch
	count        int    // number of blocks
	decodedBytes int    // decoded size of the blocks
	work         int    // bytes since the last call of Route.Throttle
}

const (
	// throttleBytes is the work between two calls of Route.Throttle. It takes about a millisecond.
	throttleBytes = 32 << 10
	// shippedCost is the cost of shipping a byte, relative to reading it. A shipped byte is
	// encoded again and passes through a log.
	shippedCost = 2
)

func (s *successor) newRowSender(m *apply.SplitSnapshot) *rowSender {
	return &rowSender{to: s, snapshot: m, from: scan.NewReader(m.View), batch: scan.Builder{MaxSpan: s.view.Config().Window(m.Applied)}}
}

// throttle counts bytes of work, and applies the rate limit after every throttleBytes so that client
// writes are not starved.
func (c *rowSender) throttle(ctx context.Context, bytes int) error {
	if c.work += bytes; c.work < throttleBytes {
		return nil
	}
	bytes, c.work = c.work, 0
	return c.to.route.Throttle(ctx, bytes)
}

// load ships the rows of a table that x covers.
func (c *rowSender) load(ctx context.Context, it catalog.Item, x *apply.TableChanges) error {
	t := it.Frozen()
	c.batch.Begin(store.Series(c.to.ids[it]), it.Schema, func(b *store.Block) error { return c.pack(ctx, b) })
	for _, span := range x.Spans {
		if span.From = max(span.From, c.snapshot.Retained().From); span.From >= span.To {
			continue
		}
		err := c.from.ReadRows(ctx, t, span, func(r scan.Run) error {
			isChanged := func(row int) bool { return r.Block.Version(row).HLCTime >= x.Oldest }
			if err := c.batch.AddIf(r, isChanged); err != nil {
				return err
			}
			return c.throttle(ctx, scan.ReadCost(r))
		})
		if err != nil {
			return fmt.Errorf("send rows: %w", err)
		}
	}
	return c.batch.Flush()
}

// pack adds a block to the next batch, and sends the batch if it is full.
func (c *rowSender) pack(ctx context.Context, b *store.Block) error {
	shipped := op.ShippedBlock{Table: catalog.ObjectID(b.Series), Newest: block.VersionOf(b), Block: b.Data}
	c.blocks, c.count, c.decodedBytes = shipped.Append(c.blocks), c.count+1, c.decodedBytes+b.Decoded.Bytes
	if len(c.blocks) < batchBytes && c.count < batchItems && c.decodedBytes < op.FullDecodedBytes {
		return nil
	}
	return c.send(ctx)
}

// send ships the buffered blocks.
func (c *rowSender) send(ctx context.Context) error {
	if c.count == 0 {
		return nil
	}
	request := append(c.to.nextToken(c.snapshot).Append([]byte{byte(op.KindAdoptRows)}), c.blocks...)
	c.blocks, c.count, c.decodedBytes = c.blocks[:0], 0, 0
	if _, err := c.to.route.Send(ctx, c.to.number, request); err != nil {
		return err
	}
	c.to.bytes.Add(int64(len(request)))
	return c.throttle(ctx, shippedCost*len(request))
}

// comparison is the state of one call of findMissingRows.
type comparison struct {
	to      *successor
	missing apply.Changes

	// The next request:
	body   []byte
	tables []catalog.ObjectID
	spans  []block.Range
	rows   int
}

// findMissingRows compares checksums to find the rows that are missing from the successor's tables. The
// successor cannot have extra rows: a table loses rows only through KEEP and range tombstones, and
// both were already sent.
func (c *rowSender) findMissingRows(ctx context.Context, tables []catalog.Item) (apply.Changes, error) {
	x := &comparison{to: c.to, missing: apply.Changes{}}
	catalog.SortItems(tables) // the order in the store
	for _, it := range tables {
		if c.to.ids[it] == 0 {
			continue
		}
		s, span := scan.NewRowHasher(it.Table.Name, it.Schema, scan.AllVersions), block.Range{}
		err := c.from.ReadRows(ctx, it.Frozen(), c.snapshot.Retained(), func(r scan.Run) error {
			if s.Rows >= scan.ChecksumRows {
				if err := x.add(ctx, it, span, s); err != nil {
					return err
				}
			}
			if s.Rows == 0 {
				span.From = r.Block.Values.Timestamps[r.Lo]
			}
			span.To = r.Block.Values.Timestamps[r.Hi-1] + 1
			s.Add(r)
			return c.throttle(ctx, scan.ReadCost(r))
		})
		if err == nil && s.Rows > 0 {
			err = x.add(ctx, it, span, s)
		}
		if err != nil {
			return nil, fmt.Errorf("compare rows: %w", err)
		}
	}
	return x.missing, x.send(ctx)
}

// add appends the checksum of a range to the next request, and resets s.
func (x *comparison) add(ctx context.Context, it catalog.Item, span block.Range, s *scan.RowHasher) error {
	x.tables, x.spans, x.rows = append(x.tables, it.ID()), append(x.spans, span), x.rows+int(s.Rows)
	x.body, s.RowSum = op.RangeChecksum{Table: uint64(x.to.ids[it]), Range: span, RowSum: s.RowSum}.Append(x.body), block.RowSum{}
	if len(x.spans) < batchItems && x.rows < maxComparedRows {
		return nil
	}
	return x.send(ctx)
}

// send sends the pending checksums, and records the ranges that differ in x.missing.
func (x *comparison) send(ctx context.Context) error {
	same, err := x.to.route.Send(ctx, x.to.number, append([]byte{queryRows}, x.body...))
	if err != nil {
		return err
	}
	if len(same) != len(x.spans) {
		return unpack.Corruptf("got %d results for %d row ranges", len(same), len(x.spans))
	}
	for i, span := range x.spans {
		if same[i] == 0 {
			x.missing.Note(x.tables[i], span, 0)
		}
	}
	*x = comparison{to: x.to, missing: x.missing}
	return nil
}
