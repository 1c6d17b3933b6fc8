package vnode

import (
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file merges a remote cluster's state of a table into the local table. The master plans the
// merge to decide whether to propose an entry. Apply plans it again, because the state may have changed.
//
// Invariant: the lastDrop of a name never covers the visible table of that name.

// mergeStep is one step of a merge. The steps are taken in this order.
type mergeStep uint8

const (
	stepNone   mergeStep = iota
	stepDrop             // record a drop, and hide what it covers
	stepCreate           // create the table, or bring it back from the trash
	stepUnite            // merge incarnations, columns, tags and range tombstones
)

// tablePlan is the next step for one table.
type tablePlan struct {
	step mergeStep
	own  *Table   // of the same identity; nil if there is none
	last lastDrop // merged

	// Of stepUnite:
	union
	tags   []tagState // nil if they do not change
	erased erasures   // those that are new
}

// hasStableLocked reports whether the super table of a definition is visible here. It
// returns true for the definition of a plain table.
func (s *state) hasStableLocked(f *definition) bool {
	own := s.catalog.stable(f.name)
	return f.name == "" || own != nil && f.live(s.lastDropLocked(f.identity()), own)
}

// liveLocked reports whether a delivered table should be visible here: it exists at the source,
// last admits it, and its super table is visible. own is the local table, or nil.
func (s *state) liveLocked(in *tableState, last lastDrop, own *Table) bool {
	var here incarnation
	if own != nil {
		here = own.incarnation
	}
	return in.def.schema != nil && last.admits(in.incarnation, here) && s.hasStableLocked(in.def)
}

// planTableLocked returns the next step for merging in. It returns a *ConflictError if the name
// belongs to another kind of table or the schemas conflict.
func (s *state) planTableLocked(in *tableState, at position) (tablePlan, error) {
	known, namesake := s.lastDropLocked(in.identity()), s.catalog.table(in.name)
	p := tablePlan{last: known.merge(in.lastDrop)}
	if namesake != nil && namesake.identity() == in.identity() {
		p.own = namesake
	}
	switch stable := s.catalog.stable(in.name); {
	case p.last != known:
		p.step = stepDrop
	case !s.liveLocked(in, p.last, p.own):
	case p.own != nil:
		return s.planUnionLocked(p, in, at)
	case namesake != nil:
		return p, kindConflict(in.identity(), namesake.identity().kind())
	case stable != nil:
		return p, kindConflict(in.identity(), stable.identity().kind())
	default:
		p.step = stepCreate
	}
	return p, nil
}

func (s *state) planUnionLocked(p tablePlan, in *tableState, at position) (_ tablePlan, err error) {
	if schema := p.own.Schema(); p.own.Stable == nil {
		if p.union, err = schema.unite(in.name, in.def.schema); err != nil {
			return p, err
		}
	} else if tags := s.tagStates(p.own, schema); in.setTags(schema, tags) {
		p.tags = tags
	}
	erased := s.piping.sharedErasures(s.store.Records(), p.own.id)
	for _, e := range in.erased {
		if erased.lack(e, at.retained().From) {
			p.erased = append(p.erased, e)
		}
	}
	if p.next != nil || p.tags != nil || p.erased != nil || p.own.incarnation.merge(in.incarnation) != p.own.incarnation {
		p.step = stepUnite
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
		if tag := t.tags[from-len(t.def.schema.all)]; tag.above(tags[i]) && checkTag(schema.tags[i], tag.Value) == nil {
			tags[i], changed = tag, true
		}
	}
	return changed
}

// uniteTables merges the table definitions of a delivery. It must be alone in its
// log entry, because the tables that it creates use the object ids after its own.
func (a *applier) uniteTables(d *decoder) (outcome, error) {
	grace, in := d.grace(), d.parcel()
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	a.state.piping.used, a.at.stamp = true, max(a.at.stamp, in.newest())
	for i := range in.tables {
		if in.tables[i].described {
			a.uniteTable(&in.tables[i], grace)
		}
	}
	return outcome{}, nil
}

// uniteTable runs each merge step at most once, in order. It ignores conflicts: the master
// detects them, and any remaining work, when it plans again.
func (a *applier) uniteTable(in *tableState, grace Grace) {
	for done := stepNone; done < stepUnite; {
		p, err := a.state.planTableLocked(in, a.at)
		if err != nil || p.step <= done {
			return
		}
		switch done = p.step; done {
		case stepDrop:
			a.takeDrop(in, p, grace)
		case stepCreate:
			a.createPiped(in)
		default:
			a.takeUnion(in, p)
		}
	}
}

// takeDrop records a drop of another cluster, and hides the table that it covers.
func (a *applier) takeDrop(in *tableState, p tablePlan, grace Grace) {
	a.mergeDrop(in.identity(), p.last)
	switch {
	case p.own == nil:
		a.showUndroppedChild(in.identity(), p.last)
	case !p.last.covers(p.own.incarnation):
		a.doubt() // the table may have taken in rows that the other cluster has hidden since
	case a.state.liveLocked(in, p.last, p.own) && in.revives(p.own.incarnation):
		a.showTable(p.own, in.incarnation) // DROP and UNDROP arrive together
	default:
		a.hideTable(p.own, grace, p.last.at)
	}
}

// createPiped creates a table of another cluster. If that cluster has undropped the table,
// this cluster's own copy leaves the trash instead.
func (a *applier) createPiped(in *tableState) {
	stable, as := a.stable(in.def.name), a.state.lastDropLocked(in.identity()).withUndrop(in.incarnation)
	if old := a.state.catalog.revivedBy(in.identity(), stable, as); old != nil {
		a.showTable(old.Table, as)
		return
	}
	a.pos++
	schema := *in.def.schema
	schema.changed = a.pos
	o := object{name: in.name, created: in.created.stamp, schema: &schema, history: history{origin: in.created.origin, incarnation: in.incarnation}}
	t := newTable(a.pos, &o, stable)
	if stable != nil {
		tags := make([]tagState, len(stable.Schema().tags))
		in.setTags(stable.Schema(), tags)
		a.storeTags(t, tags)
	}
	a.putTable(t)
}

// storeTags gives a table its tags before it enters the catalog.
func (a *applier) storeTags(t *Table, tags []tagState) {
	s := t.Schema()
	next := &tagValues{values: make([]sql.Value, s.slots()), versions: make([]version, s.slots()), set: a.pos}
	for i, tag := range tags {
		next.values[s.slot(i)], next.versions[s.slot(i)] = tag.Value, tag.set
	}
	t.tags.Store(next)
}

func (a *applier) takeUnion(in *tableState, p tablePlan) {
	t := p.own
	if merged := t.incarnation.merge(in.incarnation); merged != t.incarnation || p.next != nil || p.tags != nil {
		t = t.clone()
		if t.incarnation = merged; p.next != nil {
			p.next.changed = a.pos
			t.schema.Store(p.next)
		}
		if p.tags != nil {
			a.storeTags(t, p.tags)
		}
		a.putTable(t)
	}
	if p.erased != nil {
		a.erase(t, p.erased, true)
	}
	if p.resync {
		a.doubt()
	}
}
