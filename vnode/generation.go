package vnode

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A name can be dropped and reused, so it may refer to several tables over time. Clusters must
// agree on which table a DROP refers to, although their statements have no common order.
//
// Each table has an incarnation, and each name has a tableTombstone. Both only grow when two
// clusters merge them, so the result does not depend on the order of deliveries. A table is visible
// unless the tombstone of its name covers its incarnation. UNDROP does not remove the tombstone. It
// gives the table a new incarnation of the same generation, and every cluster that receives it
// restores its own copy of that generation.
//
//	time 10  A creates t   incarnation {generation 0, since 10}, shipped to B
//	time 20  A drops t     tombstone {of 10, at 20} covers it
//	time 30  A creates t   incarnation {generation 20, since 30}
//	time 40  B drops t     tombstone {of 10, at 40} does not cover A's new table
//
// Only shared drops are recorded: those made while the database had an outgoing pipe, and those
// that a pipe delivered. Other drops are local. See pipeState.
//
// The tombstones are stored as drop records, which only Apply writes. The suffix Locked means that
// the caller holds the store's lock. The end of the file copies the records in a split.

// incarnation identifies a table, column or tag from its CREATE, ADD, RENAME or
// UNDROP until the next DROP or RENAME.
type incarnation struct {
	// generation is the time of the last shared drop of the name that the creating cluster had
	// recorded, or zero. Tables that two clusters create concurrently are one table.
	generation hlc.Timestamp
	since      hlc.Timestamp // when it got the name; always after generation
	undropped  bool          // it got the name from UNDROP
	// span is zero unless tables of different generations were merged. generation is then
	// the newest of them, and generation-span the oldest.
	span hlc.Timestamp
}

func (i incarnation) oldestGeneration() hlc.Timestamp { return i.generation - i.span }

func (i incarnation) merge(o incarnation) incarnation {
	if o.since > i.since || o.since == i.since && o.undropped {
		i.since, i.undropped = o.since, o.undropped
	}
	oldest := min(i.oldestGeneration(), o.oldestGeneration())
	i.generation = max(i.generation, o.generation)
	i.span = i.generation - oldest
	return i
}

// revives reports whether i comes from an UNDROP of the table that had the incarnation old.
// Either may be the result of a merge that the cluster of the other has not received.
func (i incarnation) revives(old incarnation) bool {
	return i.undropped && (old.includes(i.generation) || old.includes(i.oldestGeneration()))
}

// after returns the incarnation of a table in the trash after an UNDROP. If undrop revives i,
// the two are merged. Otherwise the drop was local, and the table returns as a new one.
func (i incarnation) after(undrop incarnation) incarnation {
	if undrop.revives(i) {
		return i.merge(undrop)
	}
	return undrop
}

// includes reports whether generation is the oldest or the newest of those that were merged into i.
func (i incarnation) includes(generation hlc.Timestamp) bool {
	return generation == i.generation || generation == i.oldestGeneration()
}

// The flags in the encoding of an incarnation.
const (
	flagUndropped = 1 << iota
	flagSpan      // the span follows
)

func (i incarnation) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(i.generation)), uint64(i.since))
	var flags byte
	if i.undropped {
		flags = flagUndropped
	}
	if i.span == 0 {
		return append(dst, flags)
	}
	return binary.AppendUvarint(append(dst, flags|flagSpan), uint64(i.span))
}

func decodeIncarnation(d *unpack.Reader) incarnation {
	i := incarnation{generation: hlc.Timestamp(d.Uvarint()), since: hlc.Timestamp(d.Uvarint())}
	flags := d.Byte()
	i.undropped = flags&flagUndropped != 0
	if flags&flagSpan != 0 {
		i.span = hlc.Timestamp(d.Uvarint())
	}
	if i.span > i.generation {
		d.Invalid("invalid table generations")
	}
	return i
}

// tableTombstone summarises all shared drops of a name. The zero value covers nothing. After
// concurrent drops, of and at may come from different drops; see Limits in docs/internals/pipes.md.
type tableTombstone struct {
	of hlc.Timestamp // incarnation.since of the dropped table
	at hlc.Timestamp // when it was dropped
	// undrop is the incarnation of the last UNDROP of a child or a super table, or zero. The record
	// has to carry it, because neither is shipped once the super table is in the trash again.
	undrop incarnation
}

// withUndrop returns the incarnation of a table, updated by the last UNDROP of its generation.
func (l tableTombstone) withUndrop(i incarnation) incarnation {
	if l.undrop.revives(i) {
		return i.merge(l.undrop)
	}
	return i
}

// newest returns the time of the last DROP or UNDROP.
func (l tableTombstone) newest() hlc.Timestamp { return max(l.at, l.undrop.since) }

// covers reports whether the drop hides a table. It spares a table that got its name
// after the drop. It also spares one whose creator had already dropped the same table:
// if both clusters run DROP and CREATE, neither DROP hides the other's new table.
func (l tableTombstone) covers(i incarnation) bool {
	return l.withUndrop(i).since < l.at && i.generation < l.of
}

// admits reports whether to accept a remote table with the incarnation in. own is the local
// table's incarnation, or zero. A covered table is still accepted if this cluster has undropped
// it: with a one-way pipe, the source never receives the DROP or the UNDROP.
func (l tableTombstone) admits(in, own incarnation) bool {
	return !l.covers(in) || own.revives(in) && !l.covers(own)
}

func (l tableTombstone) merge(o tableTombstone) tableTombstone {
	if cmp.Or(cmp.Compare(o.undrop.since, l.undrop.since), cmp.Compare(o.undrop.generation, l.undrop.generation), cmp.Compare(o.undrop.span, l.undrop.span)) > 0 {
		l.undrop = o.undrop
	}
	return tableTombstone{max(l.of, o.of), max(l.at, o.at), l.undrop}
}

// next returns the incarnation of a table that is created after the drop.
func (l tableTombstone) next(now hlc.Timestamp) incarnation {
	return incarnation{generation: l.at, since: max(now, l.newest()+1)}
}

// undropMarker prefixes an encoded tableTombstone that includes an UNDROP. It would decode as of=0
// and at=1, which is invalid, so it is unambiguous.
var undropMarker = []byte{0, 1}

func (l tableTombstone) append(dst []byte) []byte {
	if l.undrop != (incarnation{}) {
		dst = l.undrop.append(append(dst, undropMarker...))
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(l.of)), uint64(l.at))
}

func decodeTableTombstone(d *unpack.Reader) (l tableTombstone) {
	if rest, ok := bytes.CutPrefix(d.Rest(), undropMarker); ok {
		d.SkipTo(rest)
		l.undrop = decodeIncarnation(d)
	}
	l.of, l.at = hlc.Timestamp(d.Uvarint()), hlc.Timestamp(d.Uvarint())
	if l.of > l.at || l.of == 0 && l.at != 0 || l.undrop.generation > l.undrop.since {
		d.Invalid("invalid timestamps in a table tombstone")
	}
	return l
}

// identity is the key of a drop record: the name, the kind of table and, for a child, its
// super table. A drop does not affect a table of the same name with another identity.
type identity struct {
	name   string
	stable bool
	under  string // the super table of a child
}

func (t *Table) identity() identity {
	if t.Stable == nil {
		return identity{name: t.Name}
	}
	return identity{name: t.Name, under: t.Stable.Name}
}

func (s *Stable) identity() identity { return identity{name: s.Name, stable: true} }

// kind describes the kind of table for an error message.
func (ident identity) kind() string {
	switch {
	case ident.stable:
		return "a super table"
	case ident.under == "":
		return "a plain table"
	}
	return "a child of " + ident.under
}

// allDrops is the key prefix of all drop records.
var allDrops = []byte{keyTableTombstone}

// dropsOf returns the key prefix of the drop records of a name.
func dropsOf(name string) []byte { return unpack.AppendPrefixed([]byte{keyTableTombstone}, name) }

func (ident identity) key() []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(dropsOf(ident.name), ident.stable), ident.under)
}

// dropRecord is a tableTombstone in the store. See docs/internals/format/pipe.md.
type dropRecord struct {
	identity
	tableTombstone
	index id.Index // of the entry that wrote it
	// retired holds encoded droppedRetirements; a string keeps records comparable. Pipes do not ship it.
	retired string
}

// retiredMarker prefixes the value of a dropRecord that has retirements. Like undropMarker, it is
// not a valid tableTombstone.
var retiredMarker = []byte{0, 2}

func (r dropRecord) value() (dst []byte) {
	if r.retired != "" {
		dst = unpack.AppendPrefixed(append(dst, retiredMarker...), r.retired)
	}
	return binary.AppendUvarint(r.append(dst), uint64(r.index))
}

// decodeDropRecord reads a key and its value.
func decodeDropRecord(d *unpack.Reader) dropRecord {
	d.Byte()
	return decodeDropValue(d, identity{decodeName(d), d.Byte() != 0, d.PrefixedText()})
}

func decodeDropValue(d *unpack.Reader, ident identity) dropRecord {
	var retired string
	if rest, ok := bytes.CutPrefix(d.Rest(), retiredMarker); ok {
		d.SkipTo(rest)
		retired = string(d.Prefixed())
	}
	return dropRecord{ident, decodeTableTombstone(d), id.Index(d.Uvarint()), retired}
}

// dropRecordOf returns the record of an identity. It is zero if there is none.
func dropRecordOf(records store.Records, ident identity) dropRecord {
	record := records.Get(ident.key())
	if record == nil {
		return dropRecord{}
	}
	d := unpack.Checked(record) // state.load has checked all records
	return decodeDropValue(&d, ident)
}

// merge returns r with the drops and the retirements of o added.
func (r dropRecord) merge(o dropRecord) dropRecord {
	list := parseRetired(r.retired + o.retired)
	slices.SortFunc(list, func(a, b droppedRetirement) int {
		return cmp.Or(byRetirement(a.retirement, b.retirement), bytes.Compare(a.table.append(nil), b.table.append(nil)))
	})
	list = slices.Compact(list)
	var retired []byte
	for _, x := range list[max(0, len(list)-maxDroppedRetirements):] {
		retired = x.append(x.table.append(retired))
	}
	return dropRecord{o.identity, r.tableTombstone.merge(o.tableTombstone), o.index, string(retired)}
}

// droppedRetirement is a retirement (naming.go) of a dropped table, which outlives PURGE.
//
// Another cluster may undrop the table before it has received the retirement. A one-way sink that
// has received it would then discard that column permanently, unless this cluster still knows it.
type droppedRetirement struct {
	table incarnation
	retirement
}

// maxDroppedRetirements bounds the retirements of one drop record. It keeps the newest, because the
// other clusters are least likely to have them.
const maxDroppedRetirements = 64

func parseRetired(retired string) (list []droppedRetirement) {
	for d := unpack.Checked([]byte(retired)); len(d.Rest()) > 0; {
		if x := (droppedRetirement{decodeIncarnation(&d), decodeRetirement(&d)}); d.Err() == nil {
			list = append(list, x)
		}
	}
	return list
}

// recordRetirements adds the retirements of a plain or super table to the record of its shared drop.
func (a *applier) recordRetirements(ident identity, schema *Schema, of incarnation) {
	var retired []byte
	for _, r := range schema.naming.retired {
		retired = r.append(of.append(retired))
	}
	if retired != nil {
		a.mergeDropRecord(dropRecord{identity: ident, retired: string(retired)})
	}
}

// withRetirements returns the schema of an undropped table that this cluster has purged, with the
// retirements that its own copy had. It returns the schema unchanged if they cannot be applied.
func (a *applier) withRetirements(ident identity, schema *Schema, undrop incarnation) *Schema {
	known := *schema
	known.naming.retired = nil
	for _, x := range parseRetired(a.state.dropRecordLocked(ident).retired) {
		if undrop.revives(x.table) {
			known.naming.retired = append(known.naming.retired, x.retirement)
		}
	}
	if len(known.naming.retired) > 0 {
		if merged, _ := schema.merge(ident.name, &known); merged.next != nil {
			a.forceResync() // the other clusters need them
			return merged.next
		}
	}
	return schema
}

// dropRecordLocked returns the record of the shared drops of an identity, or zero.
func (s *View) dropRecordLocked(ident identity) dropRecord {
	if r := dropRecordOf(s.store.Records(), ident); s.pipes.shares(r.index) {
		return r
	}
	return dropRecord{}
}

// tableTombstoneLocked returns the shared drops of an identity.
func (s *View) tableTombstoneLocked(ident identity) tableTombstone {
	return s.dropRecordLocked(ident).tableTombstone
}

// walkDrops calls do for the drop records whose keys have a prefix, from a key on.
func walkDrops(records store.Records, from, prefix []byte, do func(dropRecord) error) error {
	var record []byte
	return records.WalkFrom(from, prefix, func(key, value []byte) error {
		record = append(append(record[:0], key...), value...)
		d := unpack.Checked(record)
		r := decodeDropRecord(&d)
		if err := d.End(); err != nil {
			return err
		}
		return do(r)
	})
}

// sharedDrops returns the wanted records of shared drops whose keys have a prefix.
func (p *pipeState) sharedDrops(records store.Records, prefix []byte, wanted func(dropRecord) bool) (list []dropRecord) {
	_ = walkDrops(records, prefix, prefix, func(r dropRecord) error { // state.load has checked all records
		if p.shares(r.index) && wanted(r) {
			list = append(list, r)
		}
		return nil
	})
	return list
}

// mergeDrop adds a drop to the record of an identity.
func (a *applier) mergeDrop(ident identity, l tableTombstone) {
	a.mergeDropRecord(dropRecord{identity: ident, tableTombstone: l})
}

func (a *applier) mergeDropRecord(r dropRecord) {
	a.state.editor.noteRemoval() // a TableCache holds a copy of the record
	r.index = a.index()
	a.state.store.Set(r.key(), a.state.dropRecordLocked(r.identity).merge(r).value())
}

// now returns the time of the current statement, and whether its removals are shared.
// For a super table both come from the mnode, so that they are the same in all vgroups.
func (a *applier) now() Date {
	if a.date.HLCTime != 0 {
		return a.date
	}
	return Date{a.version.hlcTime, a.state.pipes.on}
}

// visibleSince returns when a table last got its name. UNDROP STABLE gives all children their
// names again, without changing their records.
func (a *applier) visibleSince(t *Table) hlc.Timestamp {
	since := a.state.tableTombstoneLocked(t.identity()).withUndrop(t.incarnation).since
	if t.Stable != nil && t.Stable.Schema().incarnation.undropped {
		return max(since, t.Stable.Schema().incarnation.since)
	}
	return since
}

// recordDrop records that the current statement drops a table or super table that got its
// name at since. It returns the time of the drop, or zero if the drop is local.
func (a *applier) recordDrop(ident identity, since hlc.Timestamp) hlc.Timestamp {
	now := a.now()
	if !now.Piped {
		return 0
	}
	l := tableTombstone{of: since, at: max(now.HLCTime, since+1, a.state.tableTombstoneLocked(ident).newest()+1)}
	a.mergeDrop(ident, l)
	return l.at
}

// newIncarnation returns the incarnation for a table that the current statement creates.
// stable is its super table, or nil. A child is never of an earlier generation than its super
// table, so a drop in an earlier super table of that name does not cover it.
func (a *applier) newIncarnation(ident identity, stable *Stable) incarnation {
	last := dropRecordOf(a.state.store.Records(), ident).tableTombstone // even if it is no longer shared: generations do not repeat
	if stable != nil {
		last.at = max(last.at, stable.Schema().incarnation.generation)
	}
	return last.next(a.now().HLCTime)
}

// shipTableTombstones sends the successor of a split the drop records that it lacks, and whether the
// database has outgoing pipes.
func (s *successor) shipTableTombstones(ctx context.Context, m *splitSnapshot) error {
	list := m.pipes.sharedDrops(m.view.Records, allDrops, func(r dropRecord) bool {
		return r.index > s.dropsUpTo && (r.stable || s.route.Of(r.name) == s.number)
	})
	for more := m.pipes.used || len(list) > 0; more; more = len(list) > 0 {
		request := unpack.AppendBool(s.nextToken(m).append([]byte{byte(opAdoptDrops)}), m.pipes.on)
		for ; len(list) > 0 && len(request) < splitBatchBytes; list = list[1:] {
			request = append(append(request, list[0].key()...), list[0].value()...)
		}
		if _, err := s.route.Send(ctx, s.number, request); err != nil {
			return err
		}
	}
	s.dropsUpTo = m.index
	return nil
}

func decodeDropBatch(d *unpack.Reader) (t fencingToken, piped bool, list []dropRecord) {
	for t, piped = decodeFencingToken(d), d.Byte() != 0; len(d.Rest()) > 0; {
		list = append(list, decodeDropRecord(d))
	}
	return t, piped, list
}

func (a *applier) adoptDrops(d *unpack.Reader) (outcome, error) {
	token, piped, list := decodeDropBatch(d)
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	if !a.state.split.Load().admits(token) {
		return outcome{fault: faultStaleBatch}, nil
	}
	if !piped {
		a.setPiped(false)
	}
	a.state.pipes.used, a.state.pipes.on = true, piped // bypass setPiped: records adopted so far stay shared
	for _, r := range list {
		a.mergeDropRecord(r)
	}
	return outcome{}, nil
}
