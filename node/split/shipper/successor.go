package shipper

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A split copies a vgroup to new vgroups, its successors, while clients keep changing it. This file
// performs one pass of that copy for one successor: it makes the successor match its share of a
// point-in-time view (snapshot) of the old vgroup. The old vgroup's leader repeats passes until the
// final one, which follows the last write. Start at successor.pass.
//
// An item (catalog.Item) is one version of the definition of a table or super table ("stable").
// A pass compares the snapshot's items with those already copied (successor.remoteIDs):
//
//	already copied   in the snapshot   the pass
//	t1               t1                sends the changed rows of t1
//	-                t2                sends t2 and all its rows
//	t3               -                 removes t3
//	t4               t4, altered       removes t4, and sends it again with all its rows
//
// Invariant: a super table is sent before its children, and a table before its rows, because each
// refers to the ID that the successor has assigned to the former.
//
// Invariant: every batch carries a fencing token, so the successor rejects those of a former leader.
//
// During a pass, one goroutine owns each successor value.

// successor is a Shipper's state for one of the new vgroups of a split.
type successor struct {
	*Shipper                                    // shared by all successors: route, replica, term and the progress counters
	number    int                               // index of this successor in the Route
	remoteIDs map[catalog.Item]catalog.ObjectID // its items and their ids there; nil before the first pass
	keepFrom  int64                             // oldest timestamp within KEEP, as last sent to it
	dropsUpTo id.Index                          // table tombstones up to this entry were sent
}

// pass brings the successor up to date with its share of a snapshot:
//
//  1. Find the differences. The first pass makes the successor reject former Shippers, such as that
//     of a previous leader, and compares checksums.
//  2. Send the KEEP bounds, if KEEP has become longer.
//  3. Remove the obsolete items.
//  4. Send the missing items, the tombstones and the rows.
//  5. If the snapshot is final (the old vgroup accepts no more writes), make the successor
//     reject any batch that arrives late.
func (s *successor) pass(ctx context.Context, snapshot *apply.SplitSnapshot, stables, tables []catalog.Item) error {
	rows := s.newRowSender(snapshot)
	defer rows.reader.Close()
	obsolete, changed, err := s.findDifferences(ctx, rows, stables, tables)
	if err != nil {
		return err
	}
	if snapshot.StoredRange().From < s.keepFrom { // KEEP is longer now; the successor must not discard older rows
		if err := s.sendRetention(ctx, snapshot); err != nil {
			return err
		}
	}
	for chunk := range slices.Chunk(obsolete, batchItems) {
		if _, err := s.sendCatalogBatch(ctx, snapshot, op.CatalogBatch{Remove: chunk}); err != nil {
			return err
		}
	}
	if err := s.shipChanges(ctx, rows, stables, tables, changed); err != nil {
		return err
	}
	if snapshot.Final { // the successor must reject any further batch of this round
		_, err = s.sendCatalogBatch(ctx, snapshot, op.CatalogBatch{Closes: true})
	}
	return err
}

// findDifferences returns the successor's items that are not in the snapshot, and the rows that its
// other tables lack.
func (s *successor) findDifferences(
	ctx context.Context, rows *rowSender, stables, tables []catalog.Item,
) (obsolete []catalog.ObjectID, changed apply.Changes, err error) {
	snapshot, items := rows.snapshot, slices.Concat(stables, tables)
	if s.remoteIDs != nil { // the replica has tracked the changes since the previous pass
		return s.retainOnly(items), snapshot.Changes, nil
	}
	// This is the first pass, but an earlier Shipper may have copied some of the data.
	if obsolete, err = s.findCopiedItems(ctx, snapshot, items); err != nil {
		return nil, nil, err
	}
	// Send the DELETEs first, so that deleted rows do not count in the successor's checksums.
	if err := s.shipRangeTombstones(ctx, snapshot, tables); err != nil {
		return nil, nil, err
	}
	changed, err = rows.findMissingRows(ctx, tables)
	return obsolete, changed, err
}

// shipChanges sends the missing definitions, the tombstones, and then the rows.
func (s *successor) shipChanges(ctx context.Context, rows *rowSender, stables, tables []catalog.Item, changed apply.Changes) error {
	snapshot := rows.snapshot
	work := s.pendingWork(tables, changed)
	s.done.Add(int64(len(tables) - len(work)))
	pending := slices.Collect(maps.Keys(work))
	catalog.SortItems(pending)

	for _, items := range [][]catalog.Item{stables, pending} { // a child needs the id of its super table
		if err := s.shipItems(ctx, snapshot, items); err != nil {
			return err
		}
	}

	if err := s.shipTableTombstones(ctx, snapshot); err != nil {
		return err
	}
	if err := s.shipHolds(ctx, snapshot, stables); err != nil {
		return err
	}
	withDeletes := slices.DeleteFunc(slices.Clone(pending), func(it catalog.Item) bool { return !work[it].HasTombstones })
	if err := s.shipRangeTombstones(ctx, snapshot, withDeletes); err != nil {
		return err
	}

	for _, it := range pending {
		if err := rows.shipTable(ctx, it, work[it]); err != nil {
			return err
		}
		s.done.Add(1)
	}
	return rows.send(ctx)
}

// pendingWork returns the rows to ship for each table: everything for a table that the successor lacks,
// and the changed rows for the others.
func (s *successor) pendingWork(tables []catalog.Item, changed apply.Changes) map[catalog.Item]*apply.TableChanges {
	work := map[catalog.Item]*apply.TableChanges{}
	everything := &apply.TableChanges{Spans: []block.Range{block.Range{}.OrAllTime()}, HasTombstones: true}
	for _, it := range tables {
		if s.remoteIDs[it] == 0 {
			work[it] = everything
		} else if x := changed[it.ID()]; x != nil {
			work[it] = x
		}
	}
	return work
}

// findCopiedItems fences off former Shippers, and sets s.remoteIDs to the items that the successor already has.
// It returns the ids of the successor's other items, which must be removed.
func (s *successor) findCopiedItems(ctx context.Context, snapshot *apply.SplitSnapshot, items []catalog.Item) ([]catalog.ObjectID, error) {
	if err := s.fence(ctx, snapshot); err != nil {
		return nil, err
	}

	remote := map[catalog.Fingerprint]catalog.ObjectID{}
	for last, more := catalog.ObjectID(0), true; more; {
		response, err := s.route.Send(ctx, s.number, binary.AppendUvarint([]byte{queryItems}, uint64(last)))
		if err != nil {
			return nil, err
		}
		for d := unpack.Checked(response); len(d.Rest()) > 0; {
			last = catalog.ObjectID(d.Uvarint())
			sum := d.Next(len(catalog.Fingerprint{}))
			if d.Err() != nil {
				return nil, d.Err()
			}
			remote[catalog.Fingerprint(sum)] = last
		}
		more = len(response) > 0
	}

	s.remoteIDs = make(map[catalog.Item]catalog.ObjectID, len(items))
	fingerprints := catalog.Fingerprints{}
	for _, it := range items {
		if sum := fingerprints.Of(it); remote[sum] != 0 {
			s.remoteIDs[it] = remote[sum]
			delete(remote, sum)
		}
	}
	return slices.Sorted(maps.Values(remote)), nil
}

// retainOnly removes everything except items from s.remoteIDs, and returns the removed ids.
func (s *successor) retainOnly(items []catalog.Item) []catalog.ObjectID {
	oldIDs, kept := s.remoteIDs, 0
	for _, it := range items {
		if oldIDs[it] != 0 {
			kept++
		}
	}
	if kept == len(oldIDs) { // fast path for the usual case; clients are blocked during the final pass
		return nil
	}
	s.remoteIDs = make(map[catalog.Item]catalog.ObjectID, len(items))
	for _, it := range items {
		if remoteID, ok := oldIDs[it]; ok {
			s.remoteIDs[it] = remoteID
			delete(oldIDs, it)
		}
	}
	return slices.Sorted(maps.Values(oldIDs))
}

// shipItems ships the items that the successor lacks, without their rows.
func (s *successor) shipItems(ctx context.Context, snapshot *apply.SplitSnapshot, items []catalog.Item) error {
	items = slices.DeleteFunc(slices.Clone(items), func(it catalog.Item) bool { return s.remoteIDs[it] != 0 })
	catalog.SortItems(items)
	for len(items) > 0 {
		var records [][]byte
		for size := 0; len(records) < min(len(items), batchItems) && size < batchBytes; {
			it := items[len(records)]
			record := it.Record(s.remoteIDs[it.Parent()])
			records, size = append(records, record), size+len(record)
		}
		batchPos, err := s.sendCatalogBatch(ctx, snapshot, op.CatalogBatch{Add: records})
		if err != nil {
			return err
		}
		// The successor numbers the new items consecutively after the batch's log position.
		for i := range records {
			s.remoteIDs[items[i]] = batchPos + 1 + catalog.ObjectID(i)
		}
		items = items[len(records):]
	}
	return nil
}

// sendCatalogBatch sends a batch of catalog changes, and returns its position in the successor's log.
//
// Even an empty batch has an effect: it updates the successor's fencing token, clock and KEEP bounds.
func (s *successor) sendCatalogBatch(ctx context.Context, snapshot *apply.SplitSnapshot, out op.CatalogBatch) (catalog.ObjectID, error) {
	out.FencingToken = s.nextToken(snapshot)
	out.HLCTime = snapshot.HLCTime
	out.RetentionTime = snapshot.RetentionTime
	out.Expiry = snapshot.Expiry
	s.keepFrom = snapshot.StoredRange().From
	response, err := s.route.Send(ctx, s.number, out.Append([]byte{byte(op.KindAdoptTables)}))
	if err != nil {
		return 0, err
	}
	d := unpack.Checked(response)
	return catalog.ObjectID(d.Uvarint()), d.End()
}

// sendRetention sends an empty batch to give the successor the snapshot's KEEP bounds.
func (s *successor) sendRetention(ctx context.Context, snapshot *apply.SplitSnapshot) error {
	_, err := s.sendCatalogBatch(ctx, snapshot, op.CatalogBatch{})
	return err
}

// fence sends an empty batch, whose fencing token makes the successor reject former Shippers.
func (s *successor) fence(ctx context.Context, snapshot *apply.SplitSnapshot) error {
	_, err := s.sendCatalogBatch(ctx, snapshot, op.CatalogBatch{})
	return err
}

// nextToken returns a new fencing token, by which the successor rejects delayed requests and those of
// a former leader.
func (s *successor) nextToken(snapshot *apply.SplitSnapshot) op.FencingToken {
	return op.FencingToken{Round: snapshot.Round, Term: s.term, Sequence: s.replica.NextSplitSequence()}
}
