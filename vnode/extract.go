package vnode

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file is the source side of log shipping for a pipe: it turns applied log entries into a
// Batch (batch_builder.go). Rows are copied from the entries. For any other statement, the batch
// carries the current state of the tables that it names. Extract runs in the caller's goroutine,
// concurrently with Apply, and does not change the replica.
//
// The path of a block lists the clusters that it has passed through. Extract never sends it to a
// cluster on its path (P5 in docs/internals/pipes.md).

// Extract builds a batch for a pipe from log entries. The entries must follow the index after, and
// this replica must have applied them. Rows are copied without decoding. Rows of a table that has
// since been dropped are omitted; the DROP follows them in the log. Extract returns ErrGap if the
// log does not record all changes since after.
func Extract(v Source, after id.Index, entries []consensus.Entry, to Sink) (*Batch, error) {
	s, release, err := v.View()
	if err != nil {
		return nil, err
	}
	defer release()
	if after < s.Pipes().resyncBefore { // check first: Apply may have skipped one of the entries
		return nil, ErrGap
	}
	x := &extraction{batchBuilder: newBatchBuilder(s, to), own: []id.Cluster{to.Stream.Source}}
	if !to.Describe {
		x.tombstonesAfter = after
	}
	if s.Pipes().unstored > 0 {
		records := s.records()
		x.unstored = &records
	}
	for _, e := range entries {
		if err := x.add(e); err != nil {
			return nil, fmt.Errorf("read entry %d of group %d: %w", e.Index, s.cfg.Group, err)
		}
	}
	return x.end(after)
}

// extraction holds the state of one call of Extract.
type extraction struct {
	*batchBuilder
	own      []id.Cluster   // the path of locally written rows
	unstored *store.Records // marks statements whose rows were not stored; nil if none
}

func (x *extraction) add(e consensus.Entry) error {
	if len(e.Data) == 0 {
		return nil
	}
	d := unpack.Checked(e.Data)
	head, next := decodeEntryHeader(&d), objectID(e.Index)<<positionBits
	for i := 0; i < head.count && d.Err() == nil; i++ {
		kind, _, body := decodeStatement(&d)
		if next += positionCount(kind, body); d.Err() != nil || !hasPipeData(kind, body) {
			continue
		}
		x.entry, x.Upto, x.Since = e.Index, Position{e.Index, head.first}, cmp.Or(x.Since, head.first)
		if x.unstored != nil && x.unstored.Get(unstoredKey(e.Index, i)) != nil {
			continue
		}
		statement := unpack.Checked(body)
		switch kind {
		case opInsert:
			x.insert(&statement, version{head.first + hlc.Timestamp(i), head.origin}, next)
		case opDeliver:
			x.forward(&statement)
		case opMergeTables:
			decodeGrace(&statement)
			for _, t := range decodePipeBatch(&statement).tables {
				x.addName(t.name)
			}
		case opAdoptTables, opAdoptRows, opAdoptTombstones, opAdoptDrops: // these arrived late and were refused
		default:
			x.op(decodeOp(&statement, kind))
		}
		d.Fail(statement.Err())
	}
	return d.End()
}

// insert adds the rows of an insert. end is the first log position after the statement.
func (x *extraction) insert(d *unpack.Reader, own version, end objectID) {
	row := pipedBlock{shippedBlock{newest: own}, x.own}
	for n := d.ListLen(3); n > 0 && d.Err() == nil; n-- {
		if x.Skips == nil && x.singleRow(d, &row) {
			continue
		}
		in := decodeInsertTable(d)
		t := x.state.catalog.tableOf(in.id)
		if in.id == 0 {
			x.addName(in.name)
			if t = x.state.catalog.table(in.name); t != nil && t.id >= end { // a later table of the same name
				t = nil
			}
		}
		for ; in.blocks > 0 && d.Err() == nil; in.blocks-- {
			b := pipedBlock{shippedBlock{newest: cmp.Or(in.own, own), block: d.Prefixed()}, x.own}
			d.Fail(b.header.parse(b.block))
			x.block(t, b)
		}
	}
}

// singleRow is the fast path for the next table of an insert, if the table is in the TableCache and
// receives one row. It reports whether it has consumed the table.
func (x *extraction) singleRow(d *unpack.Reader, row *pipedBlock) bool {
	table, block, rest := cutSingleBlock(d.Rest())
	if block == nil || !isOneRow(block) {
		return false
	}
	at := x.Cache.find(table)
	if at == nil || x.entry <= x.Applied[at.vgroup] {
		return false
	}
	p := x.writerFor(at.vgroup)
	if at.payload != p.serial {
		if x.Describe || at.stable == nil {
			return false
		}
		x.addChildByName(p, at, at.stable.Schema())
	}
	row.block = block
	p.addBlock(at.number, row)
	d.SkipTo(rest)
	x.Rows++
	return true
}

// forward adds rows that arrived through a pipe, unless the sink already has them or receives them
// from their origin. A block's path grows with each hop and contains no cluster twice, so
// forwarding terminates (P5).
func (x *extraction) forward(d *unpack.Reader) {
	decodeDeliveryHeader(d)
	for read := (pipedBlock{}); decodePipedBlock(d, &read); {
		b := read
		if x.mayHaveLost(&b) {
			d.Fail(ErrGap) // the sink wrote these rows and may have lost them; only a resync returns them
			return
		}
		switch {
		case x.OwnOnly, slices.Contains(b.path, x.Stream.Sink):
		case !slices.Contains(x.Direct, b.path[0]):
			b.path = slices.Concat(b.path, x.own)
			x.block(x.state.catalog.tableOf(b.table), b)
			continue
		case !slices.Contains(x.Omitted, b.path[0]):
			x.Omitted = append(x.Omitted, b.path[0])
		}
		x.Filtered += int64(b.header.rows)
	}
}

// mayHaveLost reports whether the sink may have lost a block that it sent itself, and that arrived
// here through another cluster.
func (x *extraction) mayHaveLost(b *pipedBlock) bool {
	path, sent := b.path, b.newest.hlcTime
	if path[0] >= resyncPathFlag {
		path, sent = path[1:], hlc.Timestamp(path[0]-resyncPathFlag)
	}
	if len(path) < 2 || path[0] != x.Stream.Sink || len(x.Lost) != len(x.Applied) {
		return false
	}
	t := x.state.catalog.tableOf(b.table)
	return t != nil && sent < x.Lost[x.VgroupOf(t.Name)]
}

// withEarliestSendTime returns path with the earliest possible send time, so that mayHaveLost treats the
// block as sent before any data loss in the path's first cluster.
func withEarliestSendTime(path []id.Cluster) []id.Cluster {
	if path[0] >= resyncPathFlag {
		return slices.Concat([]id.Cluster{resyncPathFlag}, path[1:])
	}
	if len(path) < 2 || len(path) == MaxClusters {
		return path
	}
	return slices.Concat([]id.Cluster{resyncPathFlag}, path)
}

func (x *extraction) block(t *Table, b pipedBlock) {
	if t == nil {
		x.omittedRows = true
		return
	}
	switch vgroup, due := x.needsEntry(t.Name); {
	case !due:
	case x.skips(t.identity()):
		x.Skipped += int64(b.header.rows)
	default:
		x.addBlock(vgroup, withCurrentSchema(t), b)
	}
}

// op adds the current state of the tables that a statement names, regardless of its outcome.
func (x *extraction) op(op Op) {
	switch op := op.(type) {
	case Dated:
		x.op(op.Op)
	case CreateStable:
		x.addName(op.Name)
	case CreateTable:
		x.addName(op.Name)
	case CreateChild:
		x.addName(op.Name)
	case Trash:
		x.addName(op.Name)
	case Alter:
		x.addName(op.Name)
	case SetTags:
		x.addName(op.Table)
	case MergeStable:
		f, _ := op.definition() // the decoder has validated it
		x.addName(f.name)
	case Delete:
		tables, _ := op.targets(x.state.catalog)
		for _, t := range tables {
			x.addName(t.Name)
		}
	}
}
