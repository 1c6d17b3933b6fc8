package vnode

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// successor is what a Shipper knows of one of the groups that it fills.
type successor struct {
	*Shipper
	number    int
	has       map[item]objectID // with the ids that they have there; nil: it was not asked yet
	retained  int64             // the oldest timestamp that it was told to store
	dropsUpTo id.Index          // it was sent the last drops up to this entry
}

// pass makes a successor equal to its share of a moment.
func (s *successor) pass(ctx context.Context, m *moment, stables, tables []item) (err error) {
	rows := s.newCargo(m)
	defer rows.from.close()
	due, all := m.changes, slices.Concat(stables, tables)
	var surplus []objectID
	if s.has != nil {
		surplus = s.forget(all)
	} else if surplus, err = s.meet(ctx, m, all); err != nil {
		return err
	} else if err = s.erase(ctx, m, tables); err != nil {
		return err
	} else if due, err = rows.survey(ctx, tables); err != nil {
		return err
	}
	if m.retained().From < s.retained { // KEEP is longer now; the successor must not discard older rows
		if _, err := s.change(ctx, m, tablesShipment{}); err != nil {
			return err
		}
	}
	for some := range slices.Chunk(surplus, shipmentItems) {
		if _, err := s.change(ctx, m, tablesShipment{remove: some}); err != nil {
			return err
		}
	}
	work := s.workOn(tables, due)
	s.done.Add(int64(len(tables) - len(work)))
	tables = slices.Collect(maps.Keys(work))
	sortItems(tables)
	for _, items := range [][]item{stables, tables} { // a child needs the id of its super table
		if err := s.add(ctx, m, items); err != nil {
			return err
		}
	}
	if err := s.shipLastDrops(ctx, m); err != nil {
		return err
	}
	if err := s.erase(ctx, m, slices.DeleteFunc(slices.Clone(tables), func(it item) bool { return !work[it].erased })); err != nil {
		return err
	}
	for _, it := range tables {
		if err := rows.load(ctx, it, work[it]); err != nil {
			return err
		}
		s.done.Add(1)
	}
	if err = rows.send(ctx); err == nil && m.final {
		_, err = s.change(ctx, m, tablesShipment{closes: true})
	}
	return err
}

// workOn is the rows to be shipped, of those tables that are new or have any.
func (s *successor) workOn(tables []item, due changes) map[item]*changed {
	work, everything := map[item]*changed{}, &changed{spans: []Range{Range{}.whole()}, erased: true}
	for _, it := range tables {
		if s.has[it] == 0 {
			work[it] = everything
		} else if x := due[it.id()]; x != nil {
			work[it] = x
		}
	}
	return work
}

// meet shuts former shippers out, and finds which of some items the successor has. It returns
// what else that has.
func (s *successor) meet(ctx context.Context, m *moment, items []item) ([]objectID, error) {
	if _, err := s.change(ctx, m, tablesShipment{}); err != nil {
		return nil, err
	}
	there := map[fingerprint]objectID{}
	for last, more := objectID(0), true; more; {
		answer, err := s.route.Send(ctx, s.number, binary.AppendUvarint([]byte{askObjects}, uint64(last)))
		if err != nil {
			return nil, err
		}
		for d := newDecoder(answer); len(d.rest()) > 0; {
			last = objectID(d.uvarint())
			sum := d.take(len(fingerprint{}))
			if d.err() != nil {
				return nil, d.err()
			}
			there[fingerprint(sum)] = last
		}
		more = len(answer) > 0
	}
	s.has = make(map[item]objectID, len(items))
	for _, it := range items {
		if sum := it.fingerprint(); there[sum] != 0 {
			s.has[it] = there[sum]
			delete(there, sum)
		}
	}
	return slices.Sorted(maps.Values(there)), nil
}

// forget keeps only these items in has, and returns the ids of the others.
func (s *successor) forget(items []item) []objectID {
	was, kept := s.has, 0
	for _, it := range items {
		if was[it] != 0 {
			kept++
		}
	}
	if kept == len(was) { // nearly always, and clients may be waiting
		return nil
	}
	s.has = make(map[item]objectID, len(items))
	for _, it := range items {
		if as, ok := was[it]; ok {
			s.has[it] = as
			delete(was, it)
		}
	}
	return slices.Sorted(maps.Values(was))
}

// add ships those of some items that the successor lacks, without rows.
func (s *successor) add(ctx context.Context, m *moment, items []item) error {
	items = slices.DeleteFunc(slices.Clone(items), func(it item) bool { return s.has[it] != 0 })
	sortItems(items)
	for len(items) > 0 {
		var records [][]byte
		for size := 0; len(records) < min(len(items), shipmentItems) && size < shipmentBytes; {
			it := items[len(records)]
			record := it.record(s.has[it.parent()])
			records, size = append(records, record), size+len(record)
		}
		place, err := s.change(ctx, m, tablesShipment{add: records})
		if err != nil {
			return err
		}
		for i := range records {
			s.has[items[i]] = place + 1 + objectID(i)
		}
		items = items[len(records):]
	}
	return nil
}

// change sends a shipment of tables, and returns its place in the successor's log.
func (s *successor) change(ctx context.Context, m *moment, out tablesShipment) (objectID, error) {
	out.ticket, out.stamp, out.aged, out.horizon = s.ticket(m), m.stamp, m.aged, m.horizon
	s.retained = m.retained().From
	answer, err := s.route.Send(ctx, s.number, out.append([]byte{byte(opAdoptTables)}))
	if err != nil {
		return 0, err
	}
	d := newDecoder(answer)
	return objectID(d.uvarint()), d.end()
}

func (s *successor) ticket(m *moment) ticket {
	return ticket{round: m.round, term: s.term, sequence: s.v.shipments.Add(1)}
}
