package vnode

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// cargo carries the rows of one pass to one successor.
type cargo struct {
	to           *successor
	moment       *moment
	from         *Export
	batch        builder
	blocks       []byte // of the next shipment
	count        int    // how many these are
	decodedBytes int    // of the blocks
	work         int    // bytes since the last pause
}

const (
	// pauseBytes is how much work is done between two pauses: about a millisecond's worth.
	pauseBytes = 32 << 10
	// shippedCost is how much more than its reading a byte counts that is shipped: it is
	// packed again, and goes through a log.
	shippedCost = 2
	// stretchRows is about how many rows are sent again if one of them is missing.
	stretchRows = blockRows
)

func (s *successor) newCargo(m *moment) *cargo {
	from := &Export{r: newReader(m.view), span: m.retained()}
	return &cargo{to: s, moment: m, from: from, batch: builder{width: s.v.cfg.window(m.position)}}
}

// pause gives way to writes after so much work.
func (c *cargo) pause(ctx context.Context, bytes int) error {
	if c.work += bytes; c.work < pauseBytes {
		return nil
	}
	bytes, c.work = c.work, 0
	return c.to.route.Pace(ctx, bytes)
}

// load ships the rows of a table that a change covers.
func (c *cargo) load(ctx context.Context, it item, x *changed) error {
	t := it.frozen()
	c.batch.begin(store.Series(c.to.has[it]), it.schema, func(b *store.Block) error { return c.pack(ctx, b) })
	for _, span := range x.spans {
		if span.From = max(span.From, c.from.span.From); span.From >= span.To {
			continue
		}
		err := c.from.runs(ctx, t, span, func(r run) error {
			isChanged := func(row int) bool { return r.block.version(row).stamp >= x.oldest }
			if err := c.batch.addIf(r, isChanged); err != nil {
				return err
			}
			return c.pause(ctx, surveyCost(r))
		})
		if err != nil {
			return fmt.Errorf("ship rows: %w", err)
		}
	}
	return c.batch.flush()
}

// pack adds a block to the next shipment, and sends that if it is full.
func (c *cargo) pack(ctx context.Context, b *store.Block) error {
	shipped := shippedBlock{table: objectID(b.Series), newest: versionOf(b), block: b.Data}
	c.blocks, c.count, c.decodedBytes = shipped.append(c.blocks), c.count+1, c.decodedBytes+b.Decoded.Bytes
	if len(c.blocks) < shipmentBytes && c.count < shipmentItems && c.decodedBytes < fullDecodedBytes {
		return nil
	}
	return c.send(ctx)
}

// send ships the blocks that are packed.
func (c *cargo) send(ctx context.Context) error {
	if c.count == 0 {
		return nil
	}
	request := append(c.to.ticket(c.moment).append([]byte{byte(opAdoptRows)}), c.blocks...)
	c.blocks, c.count, c.decodedBytes = c.blocks[:0], 0, 0
	if _, err := c.to.route.Send(ctx, c.to.number, request); err != nil {
		return err
	}
	c.to.bytes.Add(int64(len(request)))
	return c.pause(ctx, shippedCost*len(request))
}

// comparison carries one survey.
type comparison struct {
	to      *successor
	lacking changes

	// The next question:
	body   []byte
	tables []objectID
	spans  []Range
	rows   int
}

// survey finds the rows that the successor lacks in the tables that it has. It has none too many:
// a table loses rows only by KEEP and by erasures, which it was sent.
func (c *cargo) survey(ctx context.Context, tables []item) (changes, error) {
	x := &comparison{to: c.to, lacking: changes{}}
	sortItems(tables) // as they lie in the store
	for _, it := range tables {
		if c.to.has[it] == 0 {
			continue
		}
		s, span := newSummer(it.table.Name, it.schema, allVersions), Range{}
		err := c.from.runs(ctx, it.frozen(), c.from.span, func(r run) error {
			if s.rows >= stretchRows {
				if err := x.add(ctx, it, span, s); err != nil {
					return err
				}
			}
			if s.rows == 0 {
				span.From = r.block.rows.Timestamps[r.lo]
			}
			span.To = r.block.rows.Timestamps[r.hi-1] + 1
			s.add(r)
			return c.pause(ctx, surveyCost(r))
		})
		if err == nil && s.rows > 0 {
			err = x.add(ctx, it, span, s)
		}
		if err != nil {
			return nil, fmt.Errorf("compare rows: %w", err)
		}
	}
	return x.lacking, x.ask(ctx)
}

// add appends the checksum of a range to the next request, and resets s.
func (x *comparison) add(ctx context.Context, it item, span Range, s *summer) error {
	x.tables, x.spans, x.rows = append(x.tables, it.id()), append(x.spans, span), x.rows+int(s.rows)
	x.body = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(x.body, uint64(x.to.has[it])), span.From), span.To)
	x.body, s.rowSum = s.rowSum.append(x.body), rowSum{}
	if len(x.spans) < shipmentItems && x.rows < surveyRows {
		return nil
	}
	return x.ask(ctx)
}

func (x *comparison) ask(ctx context.Context) error {
	same, err := x.to.route.Send(ctx, x.to.number, append([]byte{askRows}, x.body...))
	if err != nil {
		return err
	}
	if len(same) != len(x.spans) {
		return corruptf("%d answers about %d stretches", len(same), len(x.spans))
	}
	for i, span := range x.spans {
		if same[i] == 0 {
			x.lacking.note(x.tables[i], span, 0)
		}
	}
	*x = comparison{to: x.to, lacking: x.lacking}
	return nil
}
