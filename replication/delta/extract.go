package delta

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file turns a vgroup's log entries into a Batch (batch_builder.go), which a pipe sends to another
// cluster, the sink. The sink may have writes of its own, so it cannot replay the statements. It gets
// data that it can merge in any order:
//
//	statement in the log                what the batch gets
//	INSERT                              its blocks of rows, unchanged (addInsert)
//	rows from an incoming pipe          its blocks, unless they have passed through the sink (forward)
//	either, if refused or a duplicate   nothing, because the rows were not stored here
//	CREATE, ALTER, DROP, DELETE         the current state of the tables (addNamedTables)
//
// Extract runs in the caller's goroutine, concurrently with Apply, and does not change the replica.
//
// The path of a block lists the clusters that it has passed through. Extract never sends it to a
// cluster on its path (P5 in docs/internals/pipes.md).

// Extract builds a batch for a pipe from log entries. The entries must follow the index after, and
// this replica must have applied them. Rows are copied without decoding. Rows of a table that has
// since been dropped are omitted; the DROP follows them in the log. Extract returns fault.ErrGap if the
// log does not record all changes since after.
func Extract(v Source, after id.Index, entries []consensus.Entry, to Sink) (*Batch, error) {
	view, release, err := v.View()
	if err != nil {
		return nil, err
	}
	defer release()

	if after < view.Pipes().ResyncBefore { // check first: Apply may have skipped one of the entries
		return nil, fault.ErrGap
	}

	x := &extraction{batchBuilder: newBatchBuilder(view, to), localPath: []id.Cluster{to.Stream.Source}}
	if !to.Describe {
		x.tombstonesAfter = after
	}
	if view.Pipes().Unstored > 0 {
		records := view.Records()
		x.unstored = &records
	}

	for _, e := range entries {
		if err := x.add(e); err != nil {
			return nil, fmt.Errorf("read entry %d of group %d: %w", e.Index, view.Config().Group, err)
		}
	}
	return x.end(after)
}

// Describe builds a batch with only the current state of one table or super table, even if to.Skips
// excludes it. It returns fault.ErrGap as Extract does.
func Describe(v Source, name string, after id.Index, to Sink) (*Batch, error) {
	view, release, err := v.View()
	if err != nil {
		return nil, err
	}
	defer release()

	to.Skips, to.Describe = nil, true
	x := newBatchBuilder(view, to)
	x.isResync = true // the state belongs to no entry
	x.addTableState(name)
	return x.end(after)
}

// extraction holds the state of one call of Extract.
type extraction struct {
	*batchBuilder                // provides the fields of Sink (input) and Batch (output)
	localPath     []id.Cluster   // the path of locally written rows
	unstored      *store.Records // marks statements whose rows were not stored; nil if none
}

// add adds the changes of one log entry to the batch.
func (x *extraction) add(e consensus.Entry) error {
	if len(e.Data) == 0 {
		return nil
	}

	d := unpack.Checked(e.Data)
	// A table's ID is the log position of its creation. next tracks the position after each statement,
	// so that a table can be distinguished from a later one of the same name.
	header, next := op.DecodeEntryHeader(&d), catalog.ObjectID(e.Index)<<catalog.PositionBits

	for i := 0; i < header.Count && d.Err() == nil; i++ {
		kind, _, body := op.DecodeStatement(&d)
		next += op.PositionCount(kind, body)
		if d.Err() != nil || !op.HasPipeData(kind, body) {
			continue
		}

		x.entry = e.Index
		x.Last = op.Position{Index: e.Index, HLCTime: header.First}
		x.FirstHLCTime = cmp.Or(x.FirstHLCTime, header.First)
		if x.unstored != nil && x.unstored.Get(apply.UnstoredKey(e.Index, i)) != nil {
			continue
		}

		statement := unpack.Checked(body)
		switch kind {
		case op.KindInsert:
			x.addInsert(&statement, block.Version{HLCTime: header.First + hlc.Timestamp(i), Origin: header.Origin}, next)
		case op.KindDeliver:
			x.forward(&statement)
		case op.KindMergeTables, op.KindMergeUndoable:
			catalog.DecodeGrace(&statement)
			for _, t := range op.DecodePipeBatch(&statement).Tables {
				x.addTableState(t.Name)
			}
		case op.KindAdoptTables, op.KindAdoptRows, op.KindAdoptTombstones, op.KindAdoptDrops:
			// This is data of a split, which arrived late and was refused.
		default:
			x.addNamedTables(op.Decode(&statement, kind))
		}
		d.Fail(statement.Err())
	}
	return d.End()
}

// addInsert adds the rows of an insert. end is the first log position after the statement.
func (x *extraction) addInsert(d *unpack.Reader, version block.Version, end catalog.ObjectID) {
	row := op.PipedBlock{ShippedBlock: op.ShippedBlock{Newest: version}, Path: x.localPath}
	for n := d.ListLen(3); n > 0 && d.Err() == nil; n-- {
		if x.Skips == nil && x.tryAddSingleRow(d, &row) {
			continue
		}

		in := op.DecodeInsertTable(d)
		t := x.view.Catalog().TableByID(in.ID)
		if in.ID == 0 { // the insert names the table, and may have created it
			x.addTableState(in.Name)
			t = x.view.Catalog().Table(in.Name)
			if t != nil && t.ID >= end { // a later table of the same name
				t = nil
			}
		}

		for ; in.Blocks > 0 && d.Err() == nil; in.Blocks-- {
			b := op.PipedBlock{ShippedBlock: op.ShippedBlock{Newest: cmp.Or(in.Version, version), Block: d.Prefixed()}, Path: x.localPath}
			d.Fail(b.Header.Parse(b.Block))
			x.addBlockIfNeeded(t, b)
		}
	}
}

// tryAddSingleRow is the fast path for the next table of an insert, if the table is in the TableCache and
// receives one row. It reports whether it has consumed the table.
func (x *extraction) tryAddSingleRow(d *unpack.Reader, row *op.PipedBlock) bool {
	table, encoded, rest := op.CutSingleBlock(d.Rest())
	if encoded == nil || !block.IsOneRow(encoded) {
		return false
	}

	cached := x.Cache.find(table)
	if cached == nil || x.entry <= x.Applied[cached.vgroup] { // not cached, or the sink already has this entry
		return false
	}

	writer := x.writerFor(cached.vgroup)
	if cached.payload != writer.serial { // the current payload does not list the table yet
		if x.Describe || cached.stable == nil {
			return false
		}
		x.addChildByName(writer, cached, cached.stable.Schema())
	}

	row.Block = encoded
	writer.AddBlock(cached.number, row)
	d.SkipTo(rest)
	x.Rows++
	return true
}

// forward adds the rows that arrived through a pipe, except those that have passed through the sink.
// With OwnOnly it adds none. A block's path grows with each hop and contains no cluster twice, so
// forwarding terminates (P5).
//
// The sink may also get the rows through other pipes. This cluster cannot know whether those work,
// and a second copy changes nothing (P2).
func (x *extraction) forward(d *unpack.Reader) {
	op.DecodeDeliveryHeader(d)
	for read := (op.PipedBlock{}); op.DecodePipedBlock(d, &read); {
		b := read
		if last := len(b.Path) - 1; last > 0 && b.Path[last] == x.Stream.Source {
			b.Path = b.Path[:last] // a mark in an older log; see PipedBlock.Path
		}

		if x.sinkMayHaveLost(&b) {
			d.Fail(fault.ErrGap) // the sink wrote these rows and may have lost them; only a resync returns them
			return
		}

		if x.OwnOnly || slices.Contains(b.Path, x.Stream.Sink) {
			x.Filtered += int64(b.Header.Rows)
			continue
		}
		b.Path = slices.Concat(b.Path, x.localPath)
		x.addBlockIfNeeded(x.view.Catalog().TableByID(b.Table), b)
	}
}

// sinkMayHaveLost reports whether the sink may have lost a block that it sent itself, and that arrived
// here through another cluster. For example, in the ring A → B → C → A, cluster C normally does not
// return A's rows. It must return them if A has lost data since it sent them.
func (x *extraction) sinkMayHaveLost(b *op.PipedBlock) bool {
	path, sent := b.Path, b.Newest.HLCTime
	if path[0] >= op.ResyncPathFlag { // not a cluster, but the time at which a resync sent the block
		path, sent = path[1:], hlc.Timestamp(path[0]-op.ResyncPathFlag)
	}

	if len(path) < 2 || path[0] != x.Stream.Sink || len(x.LostBefore) != len(x.Applied) {
		return false
	}
	t := x.view.Catalog().TableByID(b.Table)
	return t != nil && sent < x.LostBefore[x.VgroupOf(t.Name)]
}

// withEarliestSendTime returns path with the earliest possible send time, so that sinkMayHaveLost treats the
// block as sent before any data loss in the path's first cluster.
func withEarliestSendTime(path []id.Cluster) []id.Cluster {
	if path[0] >= op.ResyncPathFlag {
		return slices.Concat([]id.Cluster{op.ResyncPathFlag}, path[1:])
	}
	if len(path) < 2 || len(path) == catalog.MaxClusters {
		return path
	}
	return slices.Concat([]id.Cluster{op.ResyncPathFlag}, path)
}

// addBlockIfNeeded adds a block of t, unless the sink has it or an operator has skipped it. t is nil if the
// table was dropped.
func (x *extraction) addBlockIfNeeded(t *catalog.Table, b op.PipedBlock) {
	if t == nil {
		x.sawDroppedTable = true
		return
	}
	switch vgroup, needed := x.needsEntry(t.Name); {
	case !needed:
	case x.skips(t.Identity()):
		x.Skipped += int64(b.Header.Rows)
	default:
		x.addBlock(vgroup, catalog.WithCurrentSchema(t), b)
	}
}

// addNamedTables adds the current state of the tables that a statement names, regardless of its outcome.
func (x *extraction) addNamedTables(cmd op.Op) {
	switch cmd := cmd.(type) {
	case op.Dated:
		x.addNamedTables(cmd.Op)
	case op.CreateStable:
		x.addTableState(cmd.Name)
	case op.CreateTable:
		x.addTableState(cmd.Name)
	case op.CreateChild:
		x.addTableState(cmd.Name)
	case op.Trash:
		x.addTableState(cmd.Name)
	case op.Alter:
		x.addTableState(cmd.Name)
	case op.ExtendStables:
		for _, t := range cmd.Tables {
			x.addTableState(t.Name)
		}
	case op.SetTags:
		x.addTableState(cmd.Table)
	case op.SetTTL:
		x.addTableState(cmd.Table)
	case op.MergeStable:
		f, _ := cmd.Parse() // the decoder has validated it
		x.addTableState(f.Name)
	case op.Delete:
		tables, _ := cmd.Targets(x.view.Catalog())
		for _, t := range tables {
			x.addTableState(t.Name)
		}
	}
}
