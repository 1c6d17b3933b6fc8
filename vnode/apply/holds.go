package apply

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file maintains the records that keep deleted rows for UNDELETE (catalog/deletion.go). It changes
// no visible row. A DELETE that was undone keeps its holds until it is purged, because releasing them
// would also discard the rows of earlier statements in its range.

// Holds stay in memory. A table that exceeds one of these limits releases its oldest ones.
const (
	maxHolds           = 1024
	minHolds           = 8       // for each child table, however many there are
	maxSuperTableHolds = 1 << 18 // shared equally by the children; about 12 MiB
	maxFinalTombstones = 1 << 14 // a split sends a catalog.Holds in one statement
)

func holdLimit(t *catalog.Table) int {
	if t.Stable == nil {
		return maxHolds
	}
	share := maxSuperTableHolds / max(1, t.Stable.Children())
	return min(max(share, minHolds), maxHolds)
}

// holdRows records a DELETE of tables. It must run before their range tombstones are added.
func (a *applier) holdRows(cmd op.Delete, tables []*catalog.Table) {
	hold := catalog.Hold{ID: cmd.Grace.Dropped, Super: cmd.Stable, Range: cmd.Range, UpTo: a.version}
	if hold.From >= hold.To {
		tables = nil
	}

	// Without a grace period there is nothing for UNDELETE to restore, so the tombstones are final at once.
	if cmd.Grace == (catalog.Grace{}) {
		for _, t := range tables {
			a.addFinal(t, catalog.RangeTombstones{hold.Tombstone()})
		}
		return
	}

	s := a.state.store
	key := catalog.DeletionKey{Owner: a.state.objectNamed(cmd.Table), ID: hold.ID}
	for !cmd.Stable && s.Records().Get(key.Bytes()) != nil { // another DELETE had the same time
		key.ID++
	}
	hold.ID = key.ID
	before, _ := catalog.FindDeletion(s.Records(), key) // a large DELETE takes several entries
	a.putDeletion(catalog.Deletion{
		DeletionKey: key,
		Until:       cmd.Grace.Until,
		HLCTime:     a.version.HLCTime,
		Text:        cmd.Text,
		Incomplete:  before.Incomplete,
	})

	for _, t := range tables {
		mayExceedLimit := false
		for _, series := range catalog.AppendSeries(nil, s.Records(), t.ID) {
			if a.spliceHold(series, hold, holdLimit(t)) {
				continue
			}

			mayExceedLimit = true
			h := catalog.HoldsOf(s.Records(), series)
			if n := len(h.Held) - 1; n >= 0 && hold.Super && h.Held[n].Deletion(t) == key && h.Held[n].To == hold.To {
				// The mnode has repeated the batch. With a pipe, the range now omits what has expired since.
				if expired := h.Held[n].Tombstone(); expired.From < hold.From {
					expired.To = hold.From
					h.Final = a.unionOfTombstones(h.Final, catalog.RangeTombstones{expired})
				}
				h.Held = h.Held[:n]
			}
			h.Held = append(h.Held, hold)
			a.putHolds(series, h)
		}
		if mayExceedLimit {
			a.limitHolds(t)
		}
	}
}

// spliceHold adds a hold to a series if that changes no other hold and exceeds no limit, and reports whether it has.
func (a *applier) spliceHold(series store.Series, hold catalog.Hold, limit int) (ok bool) {
	s, key := a.state.store, catalog.ObjectKey(catalog.KeyHolds, catalog.ObjectID(series))
	a.spliced, ok = catalog.SpliceHold(a.spliced[:0], s.Records().Get(key), hold, limit, maxFinalTombstones)
	if ok {
		s.Set(key, a.spliced)
	}
	return ok
}

// maxDeliveredHolds bounds the work of Apply for one table of a delivery. Older tombstones are final.
const maxDeliveredHolds = 64

// holdDelivered is holdRows for the range tombstones of another cluster. They do not identify their
// statement, and its version differs between vgroups. The tombstones of one second in a plain table or
// super table therefore form one Deletion, which has the same ID in all vgroups.
func (a *applier) holdDelivered(t *catalog.Table, tombstones catalog.RangeTombstones, grace catalog.Grace) {
	if len(tombstones) == 0 {
		return
	}

	s := a.state.store
	if len(tombstones)+len(catalog.RangeTombstonesOf(s.Records(), store.Series(t.ID))) > maxFinalTombstones {
		a.addFinal(t, tombstones)
		return
	}

	held, final := newestTombstones(tombstones, maxDeliveredHolds)
	holds := make([]catalog.Hold, len(held))
	for i, e := range held {
		second := e.UpTo.HLCTime.Time().Truncate(time.Second)
		holds[i] = catalog.Hold{ID: second.UnixMilli(), Super: t.Stable != nil, Range: e.Range, UpTo: e.UpTo}
		key := holds[i].Deletion(t)
		before, _ := catalog.FindDeletion(s.Records(), key)
		a.putDeletion(catalog.Deletion{
			DeletionKey: key, Until: grace.Until, HLCTime: a.version.HLCTime,
			Text: cmp.Or(before.Text, "(from another cluster)"), Incomplete: before.Incomplete, Delivered: true,
		})
	}

	for _, series := range catalog.AppendSeries(nil, s.Records(), t.ID) {
		h := catalog.HoldsOf(s.Records(), series)
		for _, hold := range holds {
			at := len(h.Held)
			for at > 0 && h.Held[at-1].UpTo.NewerThan(hold.UpTo) {
				at--
			}
			h.Held = slices.Insert(h.Held, at, hold)
		}
		h.Final = a.unionOfTombstones(h.Final, final)
		a.putHolds(series, h)
	}
	a.limitHolds(t)
}

// newestTombstones returns the n newest elements of list, and the others in their original order.
func newestTombstones(list catalog.RangeTombstones, n int) (newest []catalog.RangeTombstone, others catalog.RangeTombstones) {
	list = slices.Clone(list)
	slices.SortStableFunc(list, func(x, y catalog.RangeTombstone) int { return cmp.Compare(x.UpTo.HLCTime, y.UpTo.HLCTime) })
	others = list[:max(0, len(list)-n)]
	slices.SortFunc(others, func(x, y catalog.RangeTombstone) int { return cmp.Compare(x.From, y.From) })
	return list[len(others):], others
}

// addFinal records range tombstones of t that cannot be undone here.
func (a *applier) addFinal(t *catalog.Table, more catalog.RangeTombstones) {
	s := a.state.store
	if s.Records().Get(catalog.ObjectKey(catalog.KeyHolds, t.ID)) == nil {
		return
	}
	for _, series := range catalog.AppendSeries(nil, s.Records(), t.ID) {
		h := catalog.HoldsOf(s.Records(), series)
		h.Final = a.unionOfTombstones(h.Final, more)
		a.putHolds(series, h)
	}
	a.limitHolds(t)
}

// limitHolds releases the oldest holds of t that exceed a limit.
func (a *applier) limitHolds(t *catalog.Table) {
	h := catalog.HoldsOf(a.state.store.Records(), store.Series(t.ID)) // the first series has all holds
	excess := max(0, len(h.Held)-holdLimit(t))
	if len(h.Final) > maxFinalTombstones {
		excess = len(h.Held)
	}
	released := map[catalog.DeletionKey]bool{}
	for _, hold := range h.Held[:excess] {
		if key := hold.Deletion(t); !released[key] {
			a.release(t, key)
			released[key] = true
		}
	}
}

// release lets compaction discard the rows of t that a DELETE covers.
func (a *applier) release(t *catalog.Table, key catalog.DeletionKey) {
	s := a.state.store
	for _, series := range catalog.AppendSeries(nil, s.Records(), t.ID) {
		h := catalog.HoldsOf(s.Records(), series)
		var kept []catalog.Hold
		for _, hold := range h.Held {
			if hold.Deletion(t) != key {
				kept = append(kept, hold)
				continue
			}
			h.Final = a.unionOfTombstones(h.Final, catalog.RangeTombstones{hold.Tombstone()})
			a.renewTombstones(series, hold.Range)
		}
		h.Held = kept
		a.putHolds(series, h)
	}
	if key.Owner == t.ID {
		s.Delete(key.Bytes())
	} else {
		a.markIncomplete(key)
	}
	a.state.changes.recordTombstone(t.ID)
}

// markIncomplete records that UNDELETE can no longer restore all rows of a DELETE.
func (a *applier) markIncomplete(key catalog.DeletionKey) {
	if x, ok := catalog.FindDeletion(a.state.store.Records(), key); ok && !x.Incomplete {
		x.Incomplete = true
		a.putDeletion(x)
	}
}

// abandonHolds marks the deletions whose rows are purged together with t.
func (a *applier) abandonHolds(t *catalog.Table) {
	for _, hold := range catalog.HoldsOf(a.state.store.Records(), store.Series(t.ID)).Held { // the first series has all holds
		a.markIncomplete(hold.Deletion(t))
	}
}

// renewTombstones gives the range tombstones that overlap span the index of this entry. Compaction
// looks for garbage only in the files that are older than a tombstone.
func (a *applier) renewTombstones(series store.Series, span block.Range) {
	s := a.state.store
	list := catalog.RangeTombstonesOf(s.Records(), series)
	a.setIndexes(list.Overlapping(span.From, span.To-1))
	s.Set(catalog.ObjectKey(catalog.KeyRangeTombstones, catalog.ObjectID(series)), list.Append(nil))
	s.MarkGarbage(span)
}

func (a *applier) setIndexes(list catalog.RangeTombstones) {
	for i := range list {
		list[i].Index = a.index()
	}
}

// endDelete applies op.EndDelete.
func (a *applier) endDelete(cmd op.EndDelete) Outcome {
	x, ok := catalog.FindDeletion(a.state.store.Records(), cmd.DeletionKey)
	switch {
	case !ok || x.HLCTime != cmd.HLCTime:
	case cmd.Undone:
		x.Undone = true
		a.putDeletion(x)
	case len(cmd.Tables) == 0:
		a.state.store.Delete(x.Bytes())
		a.state.changes.recordTombstone(x.Owner)
	default:
		for _, of := range cmd.Tables {
			if t := a.state.catalog.Stored(of); t != nil {
				a.release(t, x.DeletionKey)
			}
		}
	}
	return Outcome{}
}

// adoptHolds applies a split's op.KindAdoptHolds. The batch replaces records, so like a batch of tables
// it makes the successor refuse all earlier batches.
func (a *applier) adoptHolds(d *unpack.Reader) (Outcome, error) {
	token, list := op.DecodeHoldBatch(d)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	split := *a.state.split.Load()
	if !split.admits(token) {
		return Outcome{Fault: fault.StaleBatch}, nil
	}
	split.catalogToken = token
	a.putSplit(split)
	for _, in := range list {
		if in.Object == 0 {
			a.putDeletion(in.Deletion)
			continue
		}
		series := store.Series(in.Object)
		if len(catalog.HoldsOf(a.state.store.Records(), series).Held) > 0 { // some may have been released
			a.renewTombstones(series, block.Range{}.OrAllTime())
		}
		a.removeDeletions(in.Object)
		a.setIndexes(in.Holds.Final)
		a.putHolds(series, in.Holds)
	}
	return Outcome{}, nil
}

func (a *applier) putHolds(series store.Series, h catalog.Holds) {
	key := catalog.ObjectKey(catalog.KeyHolds, catalog.ObjectID(series))
	if len(h.Held) == 0 {
		a.state.store.Delete(key)
	} else {
		a.state.store.Set(key, h.Append(nil))
	}
}

func (a *applier) putDeletion(x catalog.Deletion) {
	a.state.store.Set([]byte{catalog.KeyHoldsUsed}, nil)
	a.state.store.Set(x.Bytes(), x.Append(nil))
	a.state.changes.recordTombstone(x.Owner)
}

func (a *applier) removeDeletions(owner catalog.ObjectID) {
	for _, x := range catalog.DeletionsOf(a.state.store.Records(), owner) {
		a.state.store.Delete(x.Bytes())
	}
}

// checkHolds checks that the records of this file decode.
func checkHolds(records store.Records) error {
	err := records.Walk([]byte{catalog.KeyDeletion}, func(_, record []byte) error {
		_, err := catalog.ParseDeletion(record)
		return err
	})
	return errors.Join(err, catalog.WalkObjects(records, []byte{catalog.KeyHolds}, func(_ catalog.ObjectID, record []byte) error {
		_, err := catalog.ParseHolds(record)
		return err
	}))
}

// objectNamed returns the ID of a visible table or super table, or zero.
func (v *LiveView) objectNamed(name string) catalog.ObjectID {
	if t := v.catalog.Table(name); t != nil {
		return t.ID
	}
	if s := v.catalog.Stable(name); s != nil {
		return s.ID
	}
	return 0
}

// Deletion is a catalog.Deletion with the name of its table.
type Deletion struct {
	catalog.Deletion
	Table string
	Super bool // Table is a super table
}

// Deletions returns the deletions of a table or super table, or of all if name is empty. It omits those
// of dropped tables, except of a super table that was created again.
func (v *LiveView) Deletions(name string) (list []Deletion) {
	owner := v.objectNamed(name)
	if name != "" && owner == 0 {
		return nil
	}
	if v.catalog.Stable(name) != nil {
		owner = 0 // dropped super tables may have had the name
	}
	all := catalog.DeletionsOf(v.Records(), owner)
	if len(all) == 0 {
		return nil
	}
	stables := v.catalog.StablesByID()
	for _, x := range all {
		if t := v.catalog.TableByID(x.Owner); t != nil {
			list = append(list, Deletion{Deletion: x, Table: t.Name})
		} else if s := stables[x.Owner]; s != nil && v.catalog.Stable(s.Name) != nil {
			list = append(list, Deletion{Deletion: x, Table: s.Name, Super: true})
		}
	}
	return slices.DeleteFunc(list, func(x Deletion) bool { return name != "" && x.Table != name })
}

// OpenHeld opens the rows of the tables among ids that UNDELETE can restore: the visible ones, and the
// dropped ones that were created again. It reports the latter in dropped. The caller closes the store.View.
func (v *LiveView) OpenHeld(
	ids []catalog.ObjectID,
) (tables map[catalog.ObjectID]*catalog.Table, dropped map[catalog.ObjectID]bool, _ *store.View) {
	v.store.Lock()
	defer v.store.Unlock()
	tables = map[catalog.ObjectID]*catalog.Table{}
	dropped = map[catalog.ObjectID]bool{}
	for _, of := range ids {
		if t := v.catalog.TableByID(of); t != nil {
			tables[of] = t
		} else if t := v.catalog.Stored(of); t != nil && v.isRecreated(t) {
			tables[of] = t
			dropped[of] = true
		}
	}
	series := catalog.SeriesOf(v.store.Records(), slices.Collect(maps.Values(tables)))
	return tables, dropped, v.store.View(series, store.AllTime)
}

// isRecreated reports whether a dropped table, or the super table that it was dropped with, exists again.
func (v *LiveView) isRecreated(t *catalog.Table) bool {
	if t.Hidden() && v.catalog.DroppedWith(t.ID, &catalog.Trashed{Stable: t.Stable}) {
		return v.catalog.Stable(t.Stable.Name) != nil
	}
	live := v.catalog.Table(t.Name)
	return live != nil && live.Identity() == t.Identity()
}

// HeldTables returns up to limit tables, live or in the trash, that have a hold of x. It returns them in
// ascending order from first on.
func (v *LiveView) HeldTables(x Deletion, first catalog.ObjectID, limit int) (ids []catalog.ObjectID) {
	records := v.Records()
	prefix := []byte{catalog.KeyHolds}
	if !x.Super {
		prefix = catalog.ObjectKey(catalog.KeyHolds, x.Owner)
		first = max(first, x.Owner)
	}
	_ = records.WalkFrom(catalog.ObjectKey(catalog.KeyHolds, first), prefix, func(key, _ []byte) error { // fails only with ErrStop
		d := unpack.Checked(key[1:])
		t := v.catalog.Stored(catalog.ObjectID(d.BigUint64()))
		isOwn := func(h catalog.Hold) bool { return h.Deletion(t) == x.DeletionKey }
		if t != nil && slices.ContainsFunc(catalog.HoldsOf(records, store.Series(t.ID)).Held, isOwn) {
			ids = append(ids, t.ID)
		}
		if len(ids) == limit {
			return scan.ErrStop
		}
		return nil
	})
	return ids
}
