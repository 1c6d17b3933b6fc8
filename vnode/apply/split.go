package apply

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file applies the statements of a split, which copies a vgroup to new vgroups, its successors.
//
//   - The old vgroup applies a Seal statement. It then refuses clients, so that its last changes can
//     be copied.
//   - A successor adopts (stores) the copied data, in batches of tables, rows, range tombstones or
//     drop records (the drops of tables that pipes replicate).
//
// These statements can arrive twice, or late from a former leader, and must not undo newer ones. Each
// therefore carries its round, a number that the mnode increases with each step of the split. A seal of
// an earlier round is ignored. A batch also carries its sender's term and a sequence number
// (op.FencingToken). It is refused if a newer batch of tables was applied, or if the final batch of
// its round has closed that round.
//
// Only Apply writes splitState, under the store's lock. Readers get an immutable copy.

// splitState is a replica's persistent state of splits. Only barriers, statements that are alone in
// their log entry, change it.
type splitState struct {
	// As the old vgroup:
	sealRound uint64 // the round of the last Seal or Unseal
	sealed    bool

	// As a successor:
	catalogToken op.FencingToken  // of the last batch of tables (op.CatalogBatch)
	catalogPos   catalog.ObjectID // log position of that batch
	closedRound  uint64           // batches of this and earlier rounds are rejected
}

const splitVersion = 1

// append encodes the record.
func (s *splitState) append(dst []byte) []byte {
	dst = unpack.AppendBool(binary.AppendUvarint(append(dst, splitVersion), s.sealRound), s.sealed)
	return binary.AppendUvarint(binary.AppendUvarint(s.catalogToken.Append(dst), uint64(s.catalogPos)), s.closedRound)
}

func loadSplit(records store.Records) (*splitState, error) {
	s := &splitState{}
	return s, records.Walk([]byte{catalog.KeySplit}, func(_, record []byte) error {
		d := unpack.Checked(record)
		d.Fail(unpack.CheckVersion("split record", d.Byte(), splitVersion))
		*s = splitState{
			sealRound:    d.Uvarint(),
			sealed:       d.Byte() != 0,
			catalogToken: op.DecodeFencingToken(&d),
			catalogPos:   catalog.ObjectID(d.Uvarint()),
			closedRound:  d.Uvarint(),
		}
		return d.End()
	})
}

func (a *applier) putSplit(s splitState) {
	a.state.split.Store(&s)
	a.state.store.Set([]byte{catalog.KeySplit}, s.append(nil))
}

// seal applies Seal and Unseal, which may be repeated or reordered. Within a round, Unseal wins.
func (a *applier) seal(d *unpack.Reader) (Outcome, error) {
	round, sealed := d.Uvarint(), d.Byte() != 0
	s := *a.state.split.Load()
	obsolete := round < s.sealRound || round == s.sealRound && sealed
	if err := d.End(); err != nil || obsolete {
		return Outcome{}, err
	}
	s.sealRound, s.sealed = round, sealed
	a.putSplit(s)
	return Outcome{}, nil
}

// Sealed returns the round for which the vgroup is sealed, or zero.
func (v *LiveView) Sealed() uint64 {
	if split := v.split.Load(); split.sealed {
		return split.sealRound
	}
	return 0
}

// The rest of the file runs on a successor.
//
// Invariant: no batch is applied once the successor serves clients. It starts to serve only after
// the last round of the split is closed, and admits refuses the batches of closed rounds.

// admits reports whether a batch with fencing token t is acceptable: its round is open, and no
// later batch of tables was applied.
func (s *splitState) admits(t op.FencingToken) bool {
	return t.Round > s.closedRound && !t.Before(s.catalogToken)
}

// adoptTables applies an op.CatalogBatch. It is a barrier: the added objects take the ids that
// follow its own log position, which it returns in the outcome.
func (a *applier) adoptTables(d *unpack.Reader) (Outcome, error) {
	in, added := op.DecodeCatalogBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}

	s := *a.state.split.Load()
	switch {
	case in.FencingToken == s.catalogToken: // a duplicate
		return Outcome{Pos: s.catalogPos}, nil
	case !s.admits(in.FencingToken):
		return Outcome{Fault: fault.StaleBatch}, nil
	}

	for _, of := range in.Remove {
		a.removeAdopted(of)
	}
	stables := a.state.catalog.StablesByID()
	for i := range added {
		o := &added[i]
		if o.Kind == catalog.ObjectChild && stables[o.Stable] == nil {
			return Outcome{Fault: fault.NoStable}, nil
		}
		a.adopt(a.pos+1+catalog.ObjectID(i), o, stables[o.Stable])
	}

	// Later writes must win over all of the sender's data, and rows must expire as they do there.
	a.applied.HLCTime = max(a.applied.HLCTime, in.HLCTime)
	a.applied.RetentionTime = cmp.Or(in.RetentionTime, a.applied.RetentionTime)
	a.adoptExpiry(in.Expiry)

	s.catalogToken, s.catalogPos = in.FencingToken, a.pos
	if in.Closes {
		s.closedRound = in.Round
	}
	a.putSplit(s)
	return Outcome{Pos: a.pos}, nil
}

// adoptExpiry copies the old vgroup's record of the rows that have expired under KEEP. That vgroup's log
// indexes mean nothing here, so each tombstone gets the index of the entry that first delivered it.
func (a *applier) adoptExpiry(shipped catalog.Expiry) {
	known := a.applied.Expiry.Tombstones
	for i := range shipped.Tombstones {
		tombstone := &shipped.Tombstones[i]
		tombstone.Index = a.index()
		if j := slices.IndexFunc(known, func(k catalog.RangeTombstone) bool { return k.UpTo == tombstone.UpTo }); j >= 0 {
			tombstone.Index = known[j].Index
		}
	}
	a.applied.Expiry = shipped
}

// removeAdopted permanently removes an object that is live or in the trash.
func (a *applier) removeAdopted(of catalog.ObjectID) {
	c := a.state.catalog
	gone := &catalog.Trashed{Table: c.Stored(of)}
	if gone.Table == nil {
		gone.Stable = c.StablesByID()[of]
		if gone.Stable == nil {
			return // already removed with its super table
		}
		gone.Name = gone.Stable.Name
	}
	a.moveToTrash(gone) // without a grace period, this purges it at once
}

// adopt adds the object of a shipped record with the ID newID. parent is the super table of a child.
func (a *applier) adopt(newID catalog.ObjectID, o *catalog.Object, parent *catalog.Stable) {
	o.Values.Set = newID
	if o.Schema != nil {
		o.Schema.Changed = newID
	}
	if o.Trashed != nil {
		o.Trashed.Pos = newID
	}
	if o.Trashed == nil && o.Kind != catalog.ObjectStable {
		a.putTable(catalog.NewTable(newID, o, parent))
		return
	}
	if s, _ := a.state.editor.AddObject(newID, o, parent); o.Trashed != nil {
		a.putObject(newID, o.Trashed.Record())
	} else {
		a.putObject(newID, catalog.AppendStable(nil, s))
	}
}

// adoptRows stores shipped blocks. The rows keep their versions, so it is idempotent.
func (a *applier) adoptRows(d *unpack.Reader) (out Outcome, err error) {
	token, blocks := op.DecodeRowBatch(d)
	if err := d.End(); err != nil {
		return out, err
	}
	if !a.state.split.Load().admits(token) {
		return Outcome{Fault: fault.StaleBatch}, nil
	}
	for i := range blocks {
		b := &blocks[i]
		t := a.state.catalog.Stored(b.Table)
		if t == nil || b.Header.SchemaVersion > t.Schema().Version {
			out.Fault = fault.NoTable // on replay, a client may have dropped the table since
			continue
		}
		if err := a.putRows(t, b.Newest, b.Oldest(), b.Block, &b.Header); err != nil {
			return out, err
		}
	}
	a.state.late.forget(a.arrivalTime()) // these rows are copies, and only the old vgroup knows when they arrived
	return out, nil
}

// adoptTombstones adds the range tombstones of a split's batch. It is idempotent.
func (a *applier) adoptTombstones(d *unpack.Reader) (Outcome, error) {
	in := op.DecodeTombstoneBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	if !a.state.split.Load().admits(in.FencingToken) {
		return Outcome{Fault: fault.StaleBatch}, nil
	}
	for _, e := range in.Tombstones {
		t := a.state.catalog.Stored(e.Table)
		if t == nil {
			return Outcome{Fault: fault.NoTable}, nil
		}
		if e.From < e.To {
			a.addRangeTombstones(t, catalog.RangeTombstones{{Range: e.Range, UpTo: e.UpTo, NoStart: e.NoStart}}, e.Shared)
		}
	}
	return Outcome{}, nil
}

// adoptDrops merges the drop records of a split's batch, and copies the old vgroup's
// PipeState.HasOutgoing.
func (a *applier) adoptDrops(d *unpack.Reader) (Outcome, error) {
	token, piped, list := op.DecodeDropBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	if !a.state.split.Load().admits(token) {
		return Outcome{Fault: fault.StaleBatch}, nil
	}
	if !piped {
		a.setHasOutgoing(false)
	}
	a.state.pipes.Used, a.state.pipes.HasOutgoing = true, piped // bypass setHasOutgoing: records adopted so far stay shared
	for _, r := range list {
		a.mergeDropRecord(r)
	}
	return Outcome{}, nil
}

// AdmitsSplitBatch reports whether this successor would now accept a batch with the fencing token t.
func (v *LiveView) AdmitsSplitBatch(t op.FencingToken) bool { return v.split.Load().admits(t) }
