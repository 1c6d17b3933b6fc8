package vnode

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file merges the definitions that a pipe delivers into the local catalog. It has three parts:
// schemas, tables and super tables. A field is the timestamp, a column or a tag (naming.go), and
// generation.go explains incarnations and table tombstones.
//
// The result must not depend on the order or repetition of deliveries (P2 in
// docs/internals/pipes.md). The plan functions compute the next step without changing the catalog,
// and only Apply performs it. The suffix Locked means that the caller holds the store's lock.

// ConflictError reports that two clusters have definitions of one name that cannot be merged.
type ConflictError struct {
	Table        string // or super table
	Reason       string // the cause and the remedy
	Source, Sink string // the definitions
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s is %s at the source and %s at the sink: %s", e.Table, e.Source, e.Sink, e.Reason)
}

// createText formats the columns and tags as in a CREATE statement.
func (s *Schema) createText() string {
	list := func(columns []sql.Column) string {
		words := make([]string, len(columns))
		for i, c := range columns {
			words[i] = c.String()
		}
		return "(" + strings.Join(words, ", ") + ")"
	}
	if len(s.tags) == 0 {
		return list(s.all)
	}
	return list(s.all) + " TAGS " + list(s.tags)
}

// schemaMerge is the result of merging two definitions of a table.
type schemaMerge struct {
	next *Schema // nil if the local schema does not change
	// resync is set if clusters may have stored earlier rows under different columns. The
	// pipes then need a full resync.
	resync bool
}

// merge merges another cluster's schema into s. It returns a *ConflictError if that is impossible.
//
// Invariant: the set of fields does not depend on the order in which schemas are merged. Only
// their positions in the table do.
func (s *Schema) merge(table string, remote *Schema) (schemaMerge, error) {
	own, retired := s.fields(), s.naming.retired.with(remote.naming.retired)
	kept, incoming := retired.resolve(own), retired.resolve(remote.fields())
	all, reason := mergeFields(kept, incoming)
	newlyRetired := len(retired) > len(s.naming.retired)
	merged := s.incarnation.merge(remote.incarnation)
	if reason == "" && slices.Equal(all, own) && !newlyRetired && merged == s.incarnation {
		return schemaMerge{}, nil
	}
	next := s.withFields(all)
	next.incarnation, next.naming.retired = merged, retired
	switch {
	case reason != "":
	case len(next.Live()) == 0, len(next.tags) == 0 && len(s.tags) > 0:
		reason = "each side has dropped the columns or tags that remain on the other; ADD a column or tag on either side"
	case !next.withinLimits():
		reason = "the merged schema exceeds the table limits; " + ErrTableLimit.Error()
	default:
		resync := newlyRetired && !s.naming.retired.onlyDropsFollow(remote.naming.retired, kept)
		return schemaMerge{next, resync || slices.ContainsFunc(incoming, retired.withheld)}, nil
	}
	return schemaMerge{}, &ConflictError{Table: table, Reason: reason, Source: remote.createText(), Sink: s.createText()}
}

// mergeFields returns the local fields, followed by the remote ones with new names. If the two
// lists conflict, it returns own and the reason.
func mergeFields(own, incoming []field) (all []field, reason string) {
	all, places := slices.Clone(own), indexByName(own)
	for _, f := range incoming {
		switch i, known := places[f.Name]; {
		case f.Name == "":
		case !known && f.role == roleTime:
			return own, "the timestamp columns have different names; use RENAME COLUMN on one side (the schema owner) to make them match"
		case !known:
			all = append(all, f)
		case !all[i].sameDefinition(f):
			return own, f.Name + " has conflicting types; RENAME it on one side (the schema owner) to keep both"
		default:
			all[i].incarnation = all[i].merge(f.incarnation)
			all[i].span = 0 // only UNDROP needs it, and a field cannot be undropped
			if widens(all[i].Column, f.Column) {
				all[i].Column = f.Column
			}
		}
	}
	return all, ""
}

func indexByName(fields []field) map[string]int {
	places := make(map[string]int, len(fields))
	for i, f := range fields {
		places[f.Name] = i
	}
	return places
}

// withFields returns a copy of s with other fields. The first of them replace the existing
// fields, in order, and one without a name drops its field. The rest are added.
func (s *Schema) withFields(fields []field) *Schema {
	next := *s
	next.Time, next.Columns, next.tags, next.droppedSlots = fields[0].Column, slices.Clone(s.Columns), nil, slices.Clone(s.droppedSlots)
	next.naming.later = nil
	live := s.liveColumns()
	for i, f := range fields {
		next.naming.set(f.Name, f.incarnation)
		switch {
		case f.role == roleTime:
		case f.role == roleTag && f.Name == "":
			next.droppedSlots = append(next.droppedSlots, s.slot(i-len(s.all)))
		case f.role == roleTag:
			next.tags = append(next.tags, f.Column)
		case i >= len(s.all):
			next.Version = s.Version + 1
			next.Columns = append(next.Columns, Column{Column: f.Column, ID: uint16(len(next.Columns) + 1), Added: next.Version})
		case f.Name == "":
			next.Version = s.Version + 1
			next.Columns[live[i-1].ID-1].Dropped = next.Version
		default:
			next.Columns[live[i-1].ID-1].Column = f.Column
		}
	}
	slices.Sort(next.droppedSlots)
	return next.complete()
}

// sources returns, for each field of s, the index of the same field in another cluster's
// schema, or -1 if that schema lacks it.
func (s *Schema) sources(remote *Schema) []int {
	incoming := s.naming.retired.resolve(remote.fields())
	own, places := s.fields(), indexByName(incoming)
	from := slices.Repeat([]int{-1}, len(own))
	for i, f := range own {
		if j, known := places[f.Name]; known && f.sameDefinition(incoming[j]) {
			from[i] = j
		}
	}
	return from
}

// The following functions merge a remote cluster's state of a table into the local table. The
// leader plans the merge to decide whether to propose an entry. Apply plans it again, because the
// state may have changed.
//
// Invariant: the tableTombstone of a name never covers the visible table of that name.

// mergeStep is one step of a merge. The steps are taken in this order.
type mergeStep uint8

const (
	stepNone   mergeStep = iota
	stepDrop             // record a table tombstone, and hide the table that it covers
	stepCreate           // create the table, or restore it from the trash
	stepMerge            // merge incarnations, columns, tags and range tombstones
)

// tablePlan is the next step for one table.
type tablePlan struct {
	step mergeStep
	own  *Table         // the local table with the same identity, or nil
	last tableTombstone // the merged table tombstone
	// work estimates the cost of the step, as the decoded size of its inputs. A short definition
	// can refer to a wide table, so the size of a delivery does not bound it.
	work int

	// For stepMerge:
	schemaMerge
	tags       []tagState      // nil if they do not change
	tombstones rangeTombstones // the new range tombstones
}

// hasStableLocked reports whether the super table of a definition is visible here. It
// returns true for the definition of a plain table.
func (s *View) hasStableLocked(f *definition) bool {
	own := s.catalog.stable(f.name)
	return f.name == "" || own != nil && f.live(s.tableTombstoneLocked(f.identity()), own)
}

// liveLocked reports whether a delivered table should be visible here: it exists at the source,
// last admits it, and its super table is visible. own is the local table, or nil.
func (s *View) liveLocked(in *tableState, last tableTombstone, own *Table) bool {
	var here incarnation
	if own != nil {
		here = own.incarnation
	}
	return in.def.schema != nil && last.admits(in.incarnation, here) && s.hasStableLocked(in.def)
}

// planTableLocked returns the next step for merging in. It returns a *ConflictError if the name
// belongs to another kind of table or the schemas conflict.
func (s *View) planTableLocked(in *tableState, at position) (tablePlan, error) {
	known, sameName := s.tableTombstoneLocked(in.identity()), s.catalog.table(in.name)
	p := tablePlan{last: known.merge(in.tableTombstone), work: in.decodedBytes()}
	if sameName != nil && sameName.identity() == in.identity() {
		p.own = sameName
	}
	if parent := s.catalog.stable(in.def.name); parent != nil && in.def.sourcesOf != parent.Schema() {
		p.work += parent.Schema().decodedBytes() + in.def.schema.decodedBytes() // see setTags
	} else if p.own != nil && parent == nil {
		p.work += p.own.Schema().decodedBytes()
	}
	switch stable := s.catalog.stable(in.name); {
	case p.last != known:
		p.step = stepDrop
	case !s.liveLocked(in, p.last, p.own):
	case p.own != nil:
		return s.planMergeLocked(p, in, at)
	case sameName != nil:
		return p, kindConflict(in.identity(), sameName.identity().kind())
	case stable != nil:
		return p, kindConflict(in.identity(), stable.identity().kind())
	default:
		p.step = stepCreate
	}
	return p, nil
}

func (s *View) planMergeLocked(p tablePlan, in *tableState, at position) (_ tablePlan, err error) {
	if schema := p.own.Schema(); p.own.Stable == nil {
		if p.schemaMerge, err = schema.merge(in.name, in.def.schema); err != nil {
			return p, err
		}
	} else if tags := s.tagStates(p.own, schema); in.setTags(schema, tags) {
		p.tags = tags
	}
	tombstones := s.pipes.sharedRangeTombstones(s.store.Records(), p.own.id)
	for _, e := range in.tombstones {
		if tombstones.missing(e, at.retained().From) {
			p.tombstones = append(p.tombstones, e)
		}
	}
	if p.work += valueBytes * len(tombstones); p.tombstones != nil && len(tombstones)+len(p.tombstones) > maxDeliveredTombstones {
		return p, fmt.Errorf("%w: table %s would have more than %d deleted ranges; DELETE one range that covers many of them", ErrTooLarge, in.name, maxDeliveredTombstones)
	}
	if p.next != nil || p.tags != nil || p.tombstones != nil || p.own.incarnation.merge(in.incarnation) != p.own.incarnation {
		p.step = stepMerge
	}
	return p, nil
}

// setTags overwrites each element of tags for which t has a newer, valid value. It reports
// whether any changed.
func (t *tableState) setTags(schema *Schema, tags []tagState) (changed bool) {
	if t.def.sourcesOf != schema {
		t.def.sourcesOf, t.def.sources = schema, schema.sources(t.def.schema)
	}
	for i, from := range t.def.sources[len(schema.all):] {
		if from < 0 {
			continue
		}
		if tag := t.tags[from-len(t.def.schema.all)]; tag.newerThan(tags[i]) && checkTag(schema.tags[i], tag.Value) == nil {
			tags[i], changed = tag, true
		}
	}
	return changed
}

// mergeTables merges the table definitions of a delivery. It must be alone in its
// log entry, because the tables that it creates use the object ids after its own.
// It stops after maxMergeBytes of work; the leader proposes the rest again.
func (a *applier) mergeTables(d *unpack.Reader) (outcome, error) {
	grace, in := decodeGrace(d), decodePipeBatch(d)
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	a.state.pipes.used, a.at.hlcTime = true, max(a.at.hlcTime, in.newest())
	for i, work := 0, 0; i < len(in.tables) && work < maxMergeBytes; i++ {
		if in.tables[i].described {
			work += a.mergeTable(&in.tables[i], grace)
		}
	}
	return outcome{}, nil
}

// mergeTable runs each merge step at most once, in order. It ignores conflicts: the leader detects
// them, and any remaining work, when it plans again. It returns the work of the largest step.
func (a *applier) mergeTable(in *tableState, grace Grace) (work int) {
	for done := stepNone; done < stepMerge; {
		p, err := a.state.planTableLocked(in, a.at)
		if work = max(work, p.work); err != nil || p.step <= done {
			break
		}
		switch done = p.step; done {
		case stepDrop:
			a.applyRemoteDrop(in, p, grace)
		case stepCreate:
			a.createRemoteTable(in)
		default:
			a.applyMerge(in, p)
		}
	}
	return work
}

// applyRemoteDrop records a drop of another cluster, and hides the table that it covers.
func (a *applier) applyRemoteDrop(in *tableState, p tablePlan, grace Grace) {
	a.mergeDrop(in.identity(), p.last)
	switch {
	case p.own == nil:
		a.showUndroppedChild(in.identity(), p.last)
	case !p.last.covers(p.own.incarnation):
		a.forceResync() // the table may have received rows that the other cluster has hidden since
	case a.state.liveLocked(in, p.last, p.own) && in.revives(p.own.incarnation):
		a.showTable(p.own, in.incarnation) // DROP and UNDROP arrive together
	default:
		a.hideTable(p.own, grace, p.last.at)
	}
}

// createRemoteTable creates a table of another cluster. If that cluster has undropped the table,
// this cluster's own copy leaves the trash instead.
func (a *applier) createRemoteTable(in *tableState) {
	stable, as := a.stable(in.def.name), a.state.tableTombstoneLocked(in.identity()).withUndrop(in.incarnation)
	if old := a.state.catalog.revivedBy(in.identity(), stable, as); old != nil {
		a.showTable(old.Table, as)
		return
	}
	a.pos++
	schema := *a.withRetirements(in.identity(), in.def.schema, as)
	schema.changed = a.pos
	o := object{name: in.name, created: in.created.hlcTime, schema: &schema, history: history{origin: in.created.origin, incarnation: in.incarnation}}
	t := newTable(a.pos, &o, stable)
	if stable != nil {
		tags := make([]tagState, len(stable.Schema().tags))
		in.setTags(stable.Schema(), tags)
		a.storeTags(t, tags)
	}
	a.putTable(t)
}

// storeTags sets the tag values of a table before it enters the catalog.
func (a *applier) storeTags(t *Table, tags []tagState) {
	s := t.Schema()
	next := &tagValues{values: make([]sql.Value, s.slots()), versions: make([]version, s.slots()), set: a.pos}
	for i, tag := range tags {
		next.values[s.slot(i)], next.versions[s.slot(i)] = tag.Value, tag.set
	}
	t.setTags(next)
}

// applyMerge applies a plan with stepMerge.
func (a *applier) applyMerge(in *tableState, p tablePlan) {
	t := p.own
	if merged := t.incarnation.merge(in.incarnation); merged != t.incarnation || p.next != nil || p.tags != nil {
		t = t.clone()
		if t.incarnation = merged; p.next != nil {
			p.next.changed = a.pos
			t.setSchema(p.next)
		}
		if p.tags != nil {
			a.storeTags(t, p.tags)
		}
		a.putTable(t)
	}
	if p.tombstones != nil {
		a.addRangeTombstones(t, p.tombstones, true)
	}
	if p.resync {
		a.forceResync()
	}
}

// Every vgroup of a database has a copy of each super table, and all copies must be equal. The
// mnode therefore orders and timestamps all changes of a super table, including those that a
// pipe delivers.

// Date is the time at which the mnode accepted a statement about a super table.
type Date struct {
	HLCTime hlc.Timestamp `json:"Stamp"`
	Piped   bool          // the database had an outgoing pipe then
}

// Dated is a CreateStable, Alter, Trash, Undrop, MergeStable or AlignStable with its date.
type Dated struct {
	Date
	Op Op
}

func (Dated) kind() opKind { return opDated }

func (op Dated) append(dst []byte) []byte {
	return appendOp(append(unpack.AppendBool(binary.AppendUvarint(dst, uint64(op.HLCTime)), op.Piped), byte(op.Op.kind())), op.Op)
}

func decodeDated(d *unpack.Reader) Dated {
	op := Dated{Date: Date{hlc.Timestamp(d.Uvarint()), d.Byte() != 0}}
	if kind := opKind(d.Byte()); kind.datable() {
		op.Op = decodeOp(d, kind)
	} else {
		d.Invalid("statement kind cannot carry an HLC timestamp")
	}
	return op
}

func (k opKind) datable() bool {
	return k == opCreateStable || k == opAlter || k == opTrash || k == opUndrop || k == opMergeStable || k == opAlignStable
}

// On returns op with the date. It returns op unchanged if d is zero or op takes no date.
func (d Date) On(op Op) Op {
	if d.HLCTime == 0 || !op.kind().datable() {
		return op
	}
	return Dated{d, op}
}

// followDate updates pipeState.on if the date of the current statement disagrees with it. All vgroups
// must make that change between the same two statements about a super table.
func (a *applier) followDate() {
	if a.date.HLCTime != 0 && a.date.Piped != a.state.pipes.on {
		a.releasePins(nil)
		a.setPiped(a.date.Piped)
	}
}

// MergeStable merges another cluster's state of a super table into the local one.
type MergeStable struct {
	Definition []byte // as passed to DeliverOptions.Define
	Grace             // applies if the merge drops the super table; zero purges it
	Numbered
}

func (MergeStable) kind() opKind { return opMergeStable }

func (op MergeStable) append(dst []byte) []byte {
	return appendNumbered(appendGrace(unpack.AppendPrefixed(dst, op.Definition), op.Grace), op.Numbered)
}

func decodeMergeStable(d *unpack.Reader) MergeStable {
	op := MergeStable{d.Prefixed(), decodeGrace(d), decodeNumbered(d)}
	_, err := op.definition()
	d.Fail(err)
	return op
}

func (op MergeStable) definition() (*definition, error) {
	d := unpack.Checked(op.Definition)
	f := decodeDefinition(&d)
	return f, cmp.Or(d.End(), checkName(f.name))
}

// stablePlan is the next step in merging another cluster's state of a super table.
type stablePlan struct {
	step        mergeStep
	own         *Stable        // the local super table, or nil
	last        tableTombstone // the merged table tombstone
	schemaMerge                // for stepMerge
}

// live reports whether a delivered super table should be visible here: it exists at the source,
// and last admits it. own is the local super table, or nil.
func (f *definition) live(last tableTombstone, own *Stable) bool {
	var here incarnation
	if own != nil {
		here = own.Schema().incarnation
	}
	return f.schema != nil && last.admits(f.schema.incarnation, here)
}

// planStableLocked returns the next step for merging in. It returns a *ConflictError if the name
// belongs to a table or the schemas conflict.
func (s *View) planStableLocked(in *definition) (p stablePlan, err error) {
	known := s.tableTombstoneLocked(in.identity())
	p.own, p.last = s.catalog.stable(in.name), known.merge(in.tableTombstone)
	switch t := s.catalog.table(in.name); {
	case t != nil && in.live(p.last, p.own): // check first: only one vgroup sees the table, and it must refuse all steps
		err = kindConflict(in.identity(), t.identity().kind())
	case p.last != known:
		p.step = stepDrop
	case !in.live(p.last, p.own):
	case p.own == nil:
		p.step = stepCreate
	default:
		if p.schemaMerge, err = p.own.Schema().merge(in.name, in.schema); p.next != nil {
			p.step = stepMerge
		}
	}
	return p, err
}

func kindConflict(source identity, sink string) error {
	return &ConflictError{
		Table: source.name, Source: source.kind(), Sink: sink,
		Reason: "only one of them can keep the name; save the rows of the other, then DROP it on its side",
	}
}

// mergeStable runs each merge step at most once. The leader reports a conflict when the delivery
// is repeated.
func (a *applier) mergeStable(op MergeStable) outcome {
	in, _ := op.definition() // the decoder has checked it
	for done := stepNone; ; {
		p, err := a.state.planStableLocked(in)
		switch {
		case err != nil && a.table(in.name) != nil:
			return outcome{fault: faultTableExists}
		case err != nil && done == stepNone:
			return outcome{fault: faultStaleDelivery}
		case p.step <= done:
			return outcome{}
		}
		switch done = p.step; done {
		case stepDrop:
			a.applyRemoteStableDrop(in, p, op.Grace)
		case stepCreate:
			a.createRemoteStable(in, op.Grace)
		default:
			p.next.changed = a.pos
			if a.putStable(p.own, p.next); p.resync {
				a.forceResync()
			}
		}
	}
}

// applyRemoteStableDrop is applyRemoteDrop for a super table.
func (a *applier) applyRemoteStableDrop(in *definition, p stablePlan, grace Grace) {
	a.mergeDrop(in.identity(), p.last)
	switch {
	case p.own == nil:
	case !p.last.covers(p.own.Schema().incarnation):
		a.forceResync()
	case in.live(p.last, p.own) && in.schema.incarnation.revives(p.own.Schema().incarnation):
		a.setIncarnation(p.own, in.schema.incarnation)
	default:
		a.hide(&Trashed{Name: in.name, Stable: p.own, Grace: grace, shared: p.last.at})
	}
}

// createRemoteStable is createRemoteTable for a super table.
func (a *applier) createRemoteStable(in *definition, grace Grace) {
	as := a.state.tableTombstoneLocked(in.identity()).withUndrop(in.schema.incarnation)
	old := a.state.catalog.revivedBy(in.identity(), nil, as)
	if old == nil {
		schema := *a.withRetirements(in.identity(), in.schema, as)
		schema.changed = a.pos
		a.newStable(in.name, &schema)
		return
	}
	for _, child := range a.showStable(old.Stable, as) {
		a.hideTable(child, old.Grace, old.shared)
	}
	drops := a.dropsUnder(old.Stable)
	for _, child := range a.childrenCoveredByDrops(old.Stable, drops) {
		a.hideTable(child, cmp.Or(grace, old.Grace), a.state.tableTombstoneLocked(child.identity()).at)
	}
	a.showUndroppedChildren(drops)
}

// hasDroppedColumnOf reports whether s has dropped a column that another cluster's schema still has.
func (s *Schema) hasDroppedColumnOf(remote *Schema) bool {
	dropped := func(f field) bool { return f.role == roleColumn && f.Name == "" }
	return len(s.naming.retired) > 0 && slices.ContainsFunc(s.naming.retired.resolve(remote.fields()), dropped)
}
