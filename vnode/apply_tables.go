package vnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file applies the statements that create and alter tables, under the store's lock (see
// apply.go). Each change updates both the in-memory catalog and the table's record in the store,
// from which a restart rebuilds the catalog. Tables and super tables share one namespace.

// checkParent reports why a child table cannot be created under s, the current
// super table of the requested name. want is the id of the super table that the
// statement was prepared for.
func checkParent(s *Stable, want objectID) fault {
	switch {
	case s == nil:
		return faultNoStable
	case s.id != want:
		return faultSchemaChanged
	}
	return faultNone
}

func (a *applier) table(name string) *Table { return a.state.catalog.table(name) }

func (a *applier) stable(name string) *Stable { return a.state.catalog.stable(name) }

// checkNameFree returns a fault if a table or super table already has the name.
func (a *applier) checkNameFree(name string) fault {
	switch {
	case a.table(name) != nil:
		return faultTableExists
	case a.stable(name) != nil:
		return faultStableExists
	}
	return faultNone
}

func (a *applier) putObject(of objectID, record []byte) {
	a.catalogChanged = true
	a.state.store.Set(objectKey(keyObject, of), record)
}

// putTable stores a table that is new, has changed, or leaves the trash.
func (a *applier) putTable(t *Table) {
	a.state.editor.putTable(t)
	a.putObject(t.id, appendTable(nil, t))
}

func (a *applier) createStable(op CreateStable) outcome {
	if fault := a.checkNameFree(op.Name); fault == faultStableExists && op.IfNotExists {
		return outcome{result: Result{Existed: true}}
	} else if fault != faultNone {
		return outcome{fault: fault}
	}
	i := a.newIncarnation(identity{name: op.Name, stable: true}, nil)
	schema := newSchema(op.Columns, op.Tags, a.pos, i.since)
	schema.incarnation = i
	a.newStable(op.Name, schema)
	return outcome{}
}

// newStable creates a super table. The caller has checked that the name is free.
func (a *applier) newStable(name string, schema *Schema) {
	s := newStable(a.pos, &object{created: a.version.hlcTime, name: name, serial: a.number})
	a.putStable(s, schema)
	a.state.editor.addStable(s)
}

// putStable stores a super table with a copy of schema, as the revision of the current statement.
func (a *applier) putStable(s *Stable, schema *Schema) {
	next := *schema
	next.revision = a.number
	s.setSchema(&next)
	a.putObject(s.id, appendStable(nil, s))
}

// createTable creates a child of stable, or a plain table if stable is nil. IF NOT EXISTS
// accepts an existing table only if it has the same super table: grants on another one
// would cover the rows that the client writes next.
func (a *applier) createTable(o *object, stable *Stable, ifNotExists bool) outcome {
	var under objectID
	if stable != nil {
		under = stable.id
	}
	if fault := a.checkNameFree(o.name); fault == faultTableExists && ifNotExists && a.table(o.name).under() == under {
		return outcome{result: Result{Existed: true}}
	} else if fault != faultNone {
		return outcome{fault: fault}
	}
	a.newTable(o, stable)
	return outcome{}
}

// newTable creates a table. The caller has checked that the name is free.
func (a *applier) newTable(o *object, stable *Stable) *Table {
	if o.created = a.version.hlcTime; a.version.origin != a.state.cfg.Cluster {
		o.history.origin = a.version.origin
	}
	t := newTable(a.pos, o, stable)
	t.incarnation = a.newIncarnation(t.identity(), stable)
	a.putTable(t)
	return t
}

// creation returns the version of the statement that created a table.
func (s *View) creation(t *Table) version {
	return version{hlc.At(t.Created), cmp.Or(t.origin, s.cfg.Cluster)}
}

// Alter changes a column or tag. It writes one record, however many rows and child tables there
// are, because blocks carry their schema version and tag values have fixed slots. An insert that
// was encoded before an Alter therefore keeps its meaning after it.
type Alter struct {
	Name   string
	Stable bool // Name is a super table, not a plain table
	sql.Alteration
	Numbered
}

func (Alter) kind() opKind { return opAlter }

func (op Alter) append(dst []byte) []byte {
	dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.Stable), op.Numbered)
	return unpack.AppendPrefixed(appendColumn(unpack.AppendBool(append(dst, byte(op.Action)), op.Tag), op.Column), op.NewName)
}

func decodeAlter(d *unpack.Reader) Alter {
	op := Alter{Name: decodeName(d), Stable: d.Byte() != 0, Numbered: decodeNumbered(d)}
	op.Action, op.Tag, op.Column, op.NewName = sql.AlterAction(d.Byte()), d.Byte() != 0, decodeColumn(d), d.PrefixedText()
	if op.check() != nil {
		d.Invalid("invalid ALTER statement")
	}
	return op
}

// check returns an error if the alteration is invalid for any table.
func (op Alter) check() error {
	err := ErrBadStatement
	switch op.Action {
	case sql.AlterAdd, sql.AlterModify:
		err = checkColumn(op.Column)
	case sql.AlterDrop:
		err = nil
	case sql.AlterRename:
		err = checkColumnName(op.NewName)
	}
	return cmp.Or(err, checkName(op.Name), checkColumnName(op.Column.Name))
}

func (a *applier) alter(op Alter) outcome {
	s, t := a.state.catalog.stable(op.Name), a.state.catalog.table(op.Name)
	var current *Schema
	switch {
	case op.Stable && s == nil:
		return outcome{fault: faultNoStable}
	case op.Stable:
		current = s.Schema()
	case t == nil || t.Stable != nil || op.Tag:
		return outcome{fault: faultNoTable}
	default:
		current = t.Schema()
	}
	next, fault := current.withAlteration(op.Alteration)
	if fault != faultNone {
		return outcome{fault: fault}
	}
	now := a.now()
	next.naming, next.changed = current.namingAfter(op.Alteration, now.HLCTime, now.Piped), a.pos
	if len(next.naming.retired) > maxRetirements {
		return outcome{fault: faultTableLimit}
	}
	if op.Stable {
		a.putStable(s, next)
	} else {
		t.setSchema(next)
		a.putObject(t.id, appendTable(nil, t))
	}
	return outcome{}
}

// withAlteration returns the schema after an alteration, or the fault that refuses it. The fault depends
// only on s and x, so all vgroups of a super table reach the same result.
func (s *Schema) withAlteration(x sql.Alteration) (*Schema, fault) {
	next := *s
	next.Columns, next.tags = slices.Clone(s.Columns), slices.Clone(s.tags)
	c := next.find(x.Column.Name, x.Tag)
	refusal := faultNone
	switch {
	case x.Action == sql.AlterAdd && s.hasName(x.Column.Name), x.Action == sql.AlterRename && c != nil && s.hasName(x.NewName):
		refusal = faultColumnExists
	case x.Action == sql.AlterAdd && x.Tag:
		next.tags = append(next.tags, x.Column)
	case x.Action == sql.AlterAdd:
		next.Version++
		next.Columns = append(next.Columns, Column{Column: x.Column, ID: uint16(len(s.Columns) + 1), Added: next.Version})
	case c == nil && x.Tag:
		refusal = faultNoTag
	case c == nil:
		refusal = faultNoColumn
	case x.Action == sql.AlterDrop:
		refusal = next.drop(c.Name, x.Tag)
	case x.Action == sql.AlterRename:
		c.Name = x.NewName
	case *c == x.Column, widens(*c, x.Column):
		*c = x.Column
	default:
		refusal = faultNotWider
	}
	if refusal == faultNone && !next.complete().withinLimits() {
		refusal = faultTableLimit
	}
	return &next, refusal
}

// find returns the live column or tag with the given name, or nil.
func (s *Schema) find(name string, tag bool) *sql.Column {
	if tag {
		if i := indexOf(s.tags, name); i >= 0 {
			return &s.tags[i]
		}
		return nil
	}
	if i := s.liveIndex(name); i >= 0 {
		return &s.Columns[i].Column
	}
	if name == s.Time.Name {
		return &s.Time
	}
	return nil
}

// hasName reports whether a live column or tag has the given name.
func (s *Schema) hasName(name string) bool {
	return s.find(name, false) != nil || s.find(name, true) != nil
}

func indexOf(columns []sql.Column, name string) int {
	return slices.IndexFunc(columns, func(c sql.Column) bool { return c.Name == name })
}

// drop removes a column or tag. s must not be shared yet.
func (s *Schema) drop(name string, tag bool) fault {
	switch {
	case name == s.Time.Name, tag && len(s.tags) == 1, !tag && len(s.Live()) == 1:
		return faultCannotDrop
	case tag:
		i := indexOf(s.tags, name)
		s.droppedSlots = append(slices.Clone(s.droppedSlots), s.slot(i))
		slices.Sort(s.droppedSlots)
		s.tags = slices.Delete(s.tags, i, i+1)
	default:
		i := s.liveIndex(name)
		s.Version++
		s.Columns[i].Dropped = s.Version
	}
	return faultNone
}

// widens reports whether to is a longer text column of the same type as from.
func widens(from, to sql.Column) bool {
	return from.Type == to.Type && from.Type.Storage() == sql.StoreBytes && from.Type != sql.TypeDecimal && maxTextSize(to) > maxTextSize(from)
}

// withinLimits reports whether CREATE would accept the schema. A restore must be able to
// recreate every table.
func (s *Schema) withinLimits() bool {
	return len(s.Columns) < MaxColumns && len(s.tags) <= MaxTags && s.slots() <= maxTagSlots &&
		len(s.naming.retired) <= maxRetirements && sql.CheckTable(s.all, s.tags) == nil
}
