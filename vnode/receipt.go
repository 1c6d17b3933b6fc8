package vnode

import (
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// StreamID names a pipe at one vgroup of its source. The clusters are named by their origins, so after
// tnode recover on either side it is another stream, of which the sink has nothing.
type StreamID struct {
	Source, Sink id.Cluster
	Group        id.Group
	Pipe         uint64
}

// Receipt is what a vgroup has got from a stream. It is stored together with the rows.
type Receipt struct {
	// Count rises by one with each delivery, which has effect only if it names the count before it
	// (P3). So a former master and a second try do no harm, and a sink that was put back is found out.
	Count uint64
	// Position is up to where it has the source's log; zero: the stream has to compare all rows.
	Position
	// Horizon is an entry after Position that the source must still have, or zero. It is the
	// end of the source's log when a batch left out the rows of a dropped table, or the
	// position before this vgroup asked for a comparison.
	Horizon Position `json:",omitzero"`
	// Omitted is the origins whose rows the source has left out, as they have pipes of their own.
	Omitted []id.Cluster `json:",omitempty"`
	Heard   hlc.Stamp    // when the last delivery came
}

// Furthest returns the last entry of the source's log that the deliveries depend on. If the
// source no longer has it, the source has lost the end of its log.
func (r Receipt) Furthest() Position {
	if r.Horizon.Index > r.Index {
		return r.Horizon
	}
	return r.Position
}

const (
	// maxReceipts bounds the streams that a vgroup remembers. Then it forgets all, and those that
	// still exist compare their rows. It allows four sources of 1,024 vgroups, the most that a
	// database can have, and limits the checkpoints to 10 MB.
	maxReceipts = 1 << 12
	// MaxClusters bounds a path, and Receipt.Omitted.
	MaxClusters = 256
)

func (s StreamID) key() []byte {
	key := []byte{keyReceipt}
	for _, n := range [...]uint64{uint64(s.Source), uint64(s.Sink), uint64(s.Group), s.Pipe} {
		key = binary.AppendUvarint(key, n)
	}
	return key
}

func (r *Receipt) append(dst []byte) []byte {
	return binary.AppendUvarint(appendClusters(r.Horizon.append(r.Position.append(binary.AppendUvarint(dst, r.Count))), r.Omitted), uint64(r.Heard))
}

// deliveryHead reads the key of a stream and a receipt: a record, or how opDeliver begins.
func (d *decoder) deliveryHead() (StreamID, Receipt) {
	d.byte()
	return StreamID{id.Cluster(d.uvarint()), id.Cluster(d.uvarint()), id.Group(d.uvarint()), d.uvarint()}, d.receipt()
}

func (d *decoder) receipt() Receipt {
	return Receipt{d.uvarint(), d.position(), d.position(), d.clusters(), hlc.Stamp(d.uvarint())}
}

func appendClusters(dst []byte, list []id.Cluster) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, c := range list {
		dst = binary.AppendUvarint(dst, uint64(c))
	}
	return dst
}

func (d *decoder) clusters() (list []id.Cluster) {
	n := d.count(1)
	if n > MaxClusters {
		d.fail("too many clusters")
		return nil
	}
	for range n {
		list = append(list, id.Cluster(d.uvarint()))
	}
	return list
}

func readReceipts(records store.Records) (map[StreamID]Receipt, error) {
	all := map[StreamID]Receipt{}
	return all, records.Walk([]byte{keyReceipt}, func(key, value []byte) error {
		d := newDecoder(slices.Concat(key, value))
		stream, r := d.deliveryHead()
		all[stream] = r
		return d.end()
	})
}

func countReceipts(records store.Records) (n int) {
	_ = records.Walk([]byte{keyReceipt}, func(_, _ []byte) error { n++; return nil }) // only the callback can fail
	return n
}

// Receipts is those of all streams that reach this vgroup.
func (v *Vnode) Receipts() map[StreamID]Receipt {
	s := v.current.Load()
	s.store.Lock()
	defer s.store.Unlock()
	all, _ := readReceipts(s.store.Records()) // state.load has read them all
	return all
}

// Receipt is that of one stream, also if it has not delivered yet.
func (v *Vnode) Receipt(of StreamID) Receipt {
	s := v.current.Load()
	s.store.Lock()
	defer s.store.Unlock()
	return s.receiptLocked(of)
}

func (s *state) receiptLocked(of StreamID) Receipt {
	if record := s.store.Records().Get(of.key()); record != nil {
		d := newDecoder(record)
		return d.receipt() // state.load has read them all
	}
	return Receipt{Count: s.piping.receiptsFrom}
}

// resetReceipts makes all streams that reach this vgroup compare their rows.
func (a *applier) resetReceipts() {
	all, _ := readReceipts(a.state.store.Records()) // state.load has read them all
	for stream, r := range all {
		a.state.piping.receiptsFrom = uint64(a.me.stamp)
		if len(all) >= maxReceipts {
			a.state.store.Delete(stream.key())
			continue
		}
		reset := Receipt{Count: a.state.piping.receiptsFrom, Horizon: r.Furthest()}
		a.state.store.Set(stream.key(), reset.append(nil))
	}
}

// deliver stores rows of another cluster, all or none, with the receipt for them.
func (a *applier) deliver(d *decoder) (outcome, error) {
	stream, next := d.deliveryHead()
	blocks, last := *d, a.state.receiptLocked(stream)
	stale := next.Count != last.Count+1
	var tables []*Table // of each block
	for b := (pipedBlock{}); d.pipedBytes(&b); {
		t := visible(a.state.catalog.byID[b.table]) // only Apply changes it
		schema, _ := schemaOf(b.block)
		stale = stale || t == nil || schema > uint64(t.Schema().Version)
		tables = append(tables, t)
	}
	if err := d.end(); err != nil || stale {
		return outcome{fault: faultStaleDelivery}, err
	}
	for b := (pipedBlock{}); blocks.pipedBlock(&b); tables = tables[1:] {
		if err := a.putPiped(tables[0], &b); err != nil {
			return outcome{}, err
		}
	}
	if blocks.err() != nil {
		return outcome{}, blocks.err()
	}
	if last.Index == 0 && countReceipts(a.state.store.Records()) >= maxReceipts {
		a.resetReceipts()
	}
	a.state.piping.used = true
	a.state.store.Set(stream.key(), next.append(nil))
	return outcome{}, nil
}

func (a *applier) putPiped(t *Table, b *pipedBlock) error {
	a.at.stamp = max(a.at.stamp, b.newest.stamp)
	a.state.changes.note(b.table, Range{From: b.head.first, To: b.head.last + 1}, b.oldest())
	return a.putRows(t, b.newest, b.oldest(), b.block, &b.head)
}

// pipedBlock is a block between clusters. In a parcel its table is a number there.
type pipedBlock struct {
	shippedBlock
	// path is the clusters that have it, beginning with the one where it was written; see foundAt
	// if a comparison has found it.
	path []id.Cluster
}

// earliest is a stamp that no value of a block is below. It needs no head.
func (b *pipedBlock) earliest() hlc.Stamp {
	flags, merged := b.block[0], b.path[0] >= foundAt
	if flags&flagStamps != 0 || merged && flags&versionMask == partialVersion {
		return 0
	}
	return b.newest.stamp
}

// foundAt is above every origin. With the stamp of that moment it begins the path of what a comparison sends.
const foundAt id.Cluster = 1 << 63

// blockChain writes pipedBlocks. What one has in common with the one before is not repeated.
type blockChain struct {
	table  objectID
	newest version
	path   []id.Cluster
}

func (c *blockChain) append(dst []byte, table objectID, newest version, path []id.Cluster, block []byte) []byte {
	same := newest == c.newest && slices.Equal(path, c.path)
	if dst = appendBool(dst, same); !same {
		dst, c.newest, c.path = appendClusters(appendVersion(dst, newest), path), newest, path
	}
	dst, c.table = binary.AppendVarint(dst, int64(table-c.table)), table
	return appendBytes(dst, block)
}

// pipedBlock reads the next block in place of the one before, and reports whether there was one.
func (d *decoder) pipedBlock(b *pipedBlock) bool {
	if !d.pipedBytes(b) {
		return false
	}
	d.stop(b.head.parse(b.block))
	return d.err() == nil
}

// pipedBytes is pipedBlock without the head, which is most of the work for a single row.
func (d *decoder) pipedBytes(b *pipedBlock) bool {
	if len(d.rest()) == 0 {
		return false
	}
	if d.byte() == 0 {
		b.newest, b.path = d.version(), d.clusters()
	}
	b.table += objectID(d.varint())
	if b.block = d.bytes(); len(b.block) == 0 || len(b.path) == 0 {
		d.fail("block without bytes or path")
	}
	return d.err() == nil
}
