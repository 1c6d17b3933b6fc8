package vnode

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file performs one pass of a Shipper (split_shipper.go) for one successor. Except for
// adoptTombstones, it runs on the old vgroup's leader. During a pass, one goroutine owns each
// successor value.
//
// A pass removes the tables that are obsolete there, and then sends super tables, tables,
// tombstones and rows, in that order. Rows keep their versions, so sending one twice is harmless.
// An item is the definition of a table or super table as of the pass.

// successor is a Shipper's state for one of the new vgroups of a split.
type successor struct {
	*Shipper
	number    int
	ids       map[item]objectID // its items and their ids there; nil before the first pass
	retained  int64             // the lower bound of retained rows that it was last sent
	dropsUpTo id.Index          // table tombstones up to this entry were sent
}

// pass brings the successor up to date with its share of the snapshot m.
func (s *successor) pass(ctx context.Context, m *splitSnapshot, stables, tables []item) (err error) {
	rows := s.newRowSender(m)
	defer rows.from.close()
	due, all := m.changes, slices.Concat(stables, tables)
	var surplus []objectID
	if s.ids != nil {
		surplus = s.retainOnly(all)
	} else if surplus, err = s.handshake(ctx, m, all); err != nil {
		return err
	} else if err = s.shipTombstones(ctx, m, tables); err != nil {
		return err
	} else if due, err = rows.findMissingRows(ctx, tables); err != nil {
		return err
	}
	if m.retained().From < s.retained { // KEEP is longer now; the successor must not discard older rows
		if _, err := s.sendCatalogBatch(ctx, m, catalogBatch{}); err != nil {
			return err
		}
	}
	for chunk := range slices.Chunk(surplus, splitBatchItems) {
		if _, err := s.sendCatalogBatch(ctx, m, catalogBatch{remove: chunk}); err != nil {
			return err
		}
	}
	work := s.pendingWork(tables, due)
	s.done.Add(int64(len(tables) - len(work)))
	tables = slices.Collect(maps.Keys(work))
	sortItems(tables)
	for _, items := range [][]item{stables, tables} { // a child needs the id of its super table
		if err := s.add(ctx, m, items); err != nil {
			return err
		}
	}
	if err := s.shipTableTombstones(ctx, m); err != nil {
		return err
	}
	if err := s.shipTombstones(ctx, m, slices.DeleteFunc(slices.Clone(tables), func(it item) bool { return !work[it].hasTombstones })); err != nil {
		return err
	}
	for _, it := range tables {
		if err := rows.load(ctx, it, work[it]); err != nil {
			return err
		}
		s.done.Add(1)
	}
	if err = rows.send(ctx); err == nil && m.final {
		_, err = s.sendCatalogBatch(ctx, m, catalogBatch{closes: true})
	}
	return err
}

// pendingWork returns the rows to ship for each table: everything for a table that the successor lacks,
// and the changes in due for the others.
func (s *successor) pendingWork(tables []item, due changes) map[item]*changed {
	work, everything := map[item]*changed{}, &changed{spans: []Range{Range{}.whole()}, hasTombstones: true}
	for _, it := range tables {
		if s.ids[it] == 0 {
			work[it] = everything
		} else if x := due[it.id()]; x != nil {
			work[it] = x
		}
	}
	return work
}

// handshake fences off former Shippers, and sets s.ids to the items that the successor already has.
// It returns the ids of the successor's other objects, which must be removed.
func (s *successor) handshake(ctx context.Context, m *splitSnapshot, items []item) ([]objectID, error) {
	if _, err := s.sendCatalogBatch(ctx, m, catalogBatch{}); err != nil {
		return nil, err
	}
	remote := map[fingerprint]objectID{}
	for last, more := objectID(0), true; more; {
		response, err := s.route.Send(ctx, s.number, binary.AppendUvarint([]byte{queryObjects}, uint64(last)))
		if err != nil {
			return nil, err
		}
		for d := unpack.Checked(response); len(d.Rest()) > 0; {
			last = objectID(d.Uvarint())
			sum := d.Next(len(fingerprint{}))
			if d.Err() != nil {
				return nil, d.Err()
			}
			remote[fingerprint(sum)] = last
		}
		more = len(response) > 0
	}
	s.ids = make(map[item]objectID, len(items))
	for _, it := range items {
		if sum := it.fingerprint(); remote[sum] != 0 {
			s.ids[it] = remote[sum]
			delete(remote, sum)
		}
	}
	return slices.Sorted(maps.Values(remote)), nil
}

// retainOnly removes everything except items from s.ids, and returns the removed ids.
func (s *successor) retainOnly(items []item) []objectID {
	was, kept := s.ids, 0
	for _, it := range items {
		if was[it] != 0 {
			kept++
		}
	}
	if kept == len(was) { // fast path for the usual case; clients may be blocked by the seal
		return nil
	}
	s.ids = make(map[item]objectID, len(items))
	for _, it := range items {
		if as, ok := was[it]; ok {
			s.ids[it] = as
			delete(was, it)
		}
	}
	return slices.Sorted(maps.Values(was))
}

// add ships the items that the successor lacks, without their rows.
func (s *successor) add(ctx context.Context, m *splitSnapshot, items []item) error {
	items = slices.DeleteFunc(slices.Clone(items), func(it item) bool { return s.ids[it] != 0 })
	sortItems(items)
	for len(items) > 0 {
		var records [][]byte
		for size := 0; len(records) < min(len(items), splitBatchItems) && size < splitBatchBytes; {
			it := items[len(records)]
			record := it.record(s.ids[it.parent()])
			records, size = append(records, record), size+len(record)
		}
		place, err := s.sendCatalogBatch(ctx, m, catalogBatch{add: records})
		if err != nil {
			return err
		}
		for i := range records {
			s.ids[items[i]] = place + 1 + objectID(i)
		}
		items = items[len(records):]
	}
	return nil
}

// sendCatalogBatch sends a batch of catalog changes, and returns its position in the successor's log.
func (s *successor) sendCatalogBatch(ctx context.Context, m *splitSnapshot, out catalogBatch) (objectID, error) {
	out.fencingToken, out.hlcTime, out.retentionTime, out.horizon = s.nextToken(m), m.hlcTime, m.retentionTime, m.horizon
	s.retained = m.retained().From
	response, err := s.route.Send(ctx, s.number, out.append([]byte{byte(opAdoptTables)}))
	if err != nil {
		return 0, err
	}
	d := unpack.Checked(response)
	return objectID(d.Uvarint()), d.End()
}

// nextToken returns a new fencing token.
func (s *successor) nextToken(m *splitSnapshot) fencingToken {
	return fencingToken{round: m.round, term: s.term, sequence: s.v.NextSplitSequence()}
}

// rowSender batches and sends the rows of one pass to one successor.
type rowSender struct {
	to           *successor
	snapshot     *splitSnapshot
	from         *reader
	batch        builder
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

// checksumRows is the approximate number of rows per checksum. All of them are sent again if
// one is missing.
const checksumRows = blockRows

func (s *successor) newRowSender(m *splitSnapshot) *rowSender {
	return &rowSender{to: s, snapshot: m, from: newReader(m.view), batch: builder{width: s.state.cfg.window(m.position)}}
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
func (c *rowSender) load(ctx context.Context, it item, x *changed) error {
	t := it.frozen()
	c.batch.begin(store.Series(c.to.ids[it]), it.schema, func(b *store.Block) error { return c.pack(ctx, b) })
	for _, span := range x.spans {
		if span.From = max(span.From, c.snapshot.retained().From); span.From >= span.To {
			continue
		}
		err := c.from.runs(ctx, t, span, func(r run) error {
			isChanged := func(row int) bool { return r.block.version(row).hlcTime >= x.oldest }
			if err := c.batch.addIf(r, isChanged); err != nil {
				return err
			}
			return c.throttle(ctx, readCost(r))
		})
		if err != nil {
			return fmt.Errorf("send rows: %w", err)
		}
	}
	return c.batch.flush()
}

// pack adds a block to the next batch, and sends the batch if it is full.
func (c *rowSender) pack(ctx context.Context, b *store.Block) error {
	shipped := shippedBlock{table: objectID(b.Series), newest: versionOf(b), block: b.Data}
	c.blocks, c.count, c.decodedBytes = shipped.append(c.blocks), c.count+1, c.decodedBytes+b.Decoded.Bytes
	if len(c.blocks) < splitBatchBytes && c.count < splitBatchItems && c.decodedBytes < fullDecodedBytes {
		return nil
	}
	return c.send(ctx)
}

// send ships the buffered blocks.
func (c *rowSender) send(ctx context.Context) error {
	if c.count == 0 {
		return nil
	}
	request := append(c.to.nextToken(c.snapshot).append([]byte{byte(opAdoptRows)}), c.blocks...)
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
	missing changes

	// The next request:
	body   []byte
	tables []objectID
	spans  []Range
	rows   int
}

// findMissingRows compares checksums to find the rows that are missing from the successor's tables. The
// successor cannot have extra rows: a table loses rows only through KEEP and range tombstones, and
// both were already sent.
func (c *rowSender) findMissingRows(ctx context.Context, tables []item) (changes, error) {
	x := &comparison{to: c.to, missing: changes{}}
	sortItems(tables) // the order in the store
	for _, it := range tables {
		if c.to.ids[it] == 0 {
			continue
		}
		s, span := newRowHasher(it.table.Name, it.schema, allVersions), Range{}
		err := c.from.runs(ctx, it.frozen(), c.snapshot.retained(), func(r run) error {
			if s.rows >= checksumRows {
				if err := x.add(ctx, it, span, s); err != nil {
					return err
				}
			}
			if s.rows == 0 {
				span.From = r.block.rows.Timestamps[r.lo]
			}
			span.To = r.block.rows.Timestamps[r.hi-1] + 1
			s.add(r)
			return c.throttle(ctx, readCost(r))
		})
		if err == nil && s.rows > 0 {
			err = x.add(ctx, it, span, s)
		}
		if err != nil {
			return nil, fmt.Errorf("compare rows: %w", err)
		}
	}
	return x.missing, x.send(ctx)
}

// add appends the checksum of a range to the next request, and resets s.
func (x *comparison) add(ctx context.Context, it item, span Range, s *rowHasher) error {
	x.tables, x.spans, x.rows = append(x.tables, it.id()), append(x.spans, span), x.rows+int(s.rows)
	x.body, s.rowSum = rangeChecksum{uint64(x.to.ids[it]), span, s.rowSum}.append(x.body), rowSum{}
	if len(x.spans) < splitBatchItems && x.rows < maxComparedRows {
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
			x.missing.note(x.tables[i], span, 0)
		}
	}
	*x = comparison{to: x.to, missing: x.missing}
	return nil
}

// Range tombstones only accumulate, and applying one is idempotent. So the first pass of a Shipper
// sends all of them, and later passes send those of the tables that have changed.

// tombstoneBatch is a batch of range tombstones, the body of opAdoptTombstones. See
// docs/internals/format/split.md.
type tombstoneBatch struct {
	fencingToken
	tombstones []shippedTombstone
}

type shippedTombstone struct {
	table objectID // the id in the successor
	Range
	upTo   version
	shared bool
}

func (s *tombstoneBatch) append(dst []byte) []byte {
	dst = s.fencingToken.append(dst)
	for _, e := range s.tombstones {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(e.table)), e.From), e.To)
		dst = unpack.AppendBool(appendVersion(dst, e.upTo), e.shared)
	}
	return dst
}

func decodeTombstoneBatch(d *unpack.Reader) tombstoneBatch {
	s := tombstoneBatch{fencingToken: decodeFencingToken(d)}
	for len(d.Rest()) > 0 {
		s.tombstones = append(s.tombstones, shippedTombstone{objectID(d.Uvarint()), Range{d.Varint(), d.Varint()}, decodeVersion(d), d.Byte() != 0})
	}
	return s
}

// shipTombstones ships the range tombstones of those tables that the successor already has. The
// successor keeps all rows of a table in one series, so it gets those of the newest series.
func (s *successor) shipTombstones(ctx context.Context, m *splitSnapshot, tables []item) error {
	var out []shippedTombstone
	for _, it := range tables {
		if s.ids[it] == 0 {
			continue
		}
		for _, e := range rangeTombstonesOf(m.view.Records, it.table.series) {
			out = append(out, shippedTombstone{s.ids[it], e.Range, e.upTo, false})
		}
		for _, e := range m.pipes.sharedRangeTombstones(m.view.Records, it.id()) {
			out = append(out, shippedTombstone{s.ids[it], e.Range, e.upTo, true})
		}
		for ; len(out) >= splitBatchItems; out = out[splitBatchItems:] {
			if err := s.sendTombstones(ctx, m, tombstoneBatch{tombstones: out[:splitBatchItems]}); err != nil {
				return err
			}
		}
	}
	if len(out) == 0 {
		return nil
	}
	return s.sendTombstones(ctx, m, tombstoneBatch{tombstones: out})
}

func (s *successor) sendTombstones(ctx context.Context, m *splitSnapshot, out tombstoneBatch) error {
	out.fencingToken = s.nextToken(m)
	_, err := s.route.Send(ctx, s.number, out.append([]byte{byte(opAdoptTombstones)}))
	return err
}

func (a *applier) adoptTombstones(d *unpack.Reader) (outcome, error) {
	in := decodeTombstoneBatch(d)
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	if !a.state.split.Load().admits(in.fencingToken) {
		return outcome{fault: faultStaleBatch}, nil
	}
	for _, e := range in.tombstones {
		t := a.state.catalog.stored(e.table)
		if t == nil {
			return outcome{fault: faultNoTable}, nil
		}
		if e.From < e.To {
			a.addRangeTombstones(t, rangeTombstones{{Range: e.Range, upTo: e.upTo}}, e.shared)
		}
	}
	return outcome{}, nil
}
