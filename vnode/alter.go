package vnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Alter changes a column or tag. It writes one record, however many rows and child tables
// there are: blocks name the version of their columns, and values of tags have fixed slots. So an
// insert that was encoded before it means the same after it.
type Alter struct {
	Name   string
	Stable bool // it is a super table, not a plain one
	sql.Alteration
	Numbered
}

func (Alter) kind() opKind { return opAlter }

func (op Alter) append(dst []byte) []byte {
	dst = appendNumbered(appendBool(appendBytes(dst, op.Name), op.Stable), op.Numbered)
	return appendBytes(appendColumn(appendBool(append(dst, byte(op.Action)), op.Tag), op.Column), op.NewName)
}

func (d *decoder) alter() Alter {
	op := Alter{Name: d.name(), Stable: d.byte() != 0, Numbered: d.numbered()}
	op.Action, op.Tag, op.Column, op.NewName = sql.AlterAction(d.byte()), d.byte() != 0, d.column(), d.text()
	if op.check() != nil {
		d.fail("bad alteration")
	}
	return op
}

// check refuses what fits no table.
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
	var now *Schema
	switch {
	case op.Stable && s == nil:
		return outcome{fault: faultNoStable}
	case op.Stable:
		now = s.Schema()
	case t == nil || t.Stable != nil || op.Tag:
		return outcome{fault: faultNoTable}
	default:
		now = t.Schema()
	}
	next, fault := now.with(op.Alteration)
	if fault != faultNone {
		return outcome{fault: fault}
	}
	next.naming, next.changed = now.namingAfter(op.Alteration, a.now()), a.pos
	if len(next.naming.retired) > maxRetirements {
		return outcome{fault: faultTableLimit}
	}
	if op.Stable {
		a.putStable(s, next)
	} else {
		t.schema.Store(next)
		a.putObject(t.id, appendTable(nil, t))
	}
	return outcome{}
}

// with is the schema after an alteration. The refusals depend on the schema alone, so all
// vgroups that have a super table agree on them.
func (s *Schema) with(x sql.Alteration) (*Schema, fault) {
	next := *s
	next.Columns, next.tags = slices.Clone(s.Columns), slices.Clone(s.tags)
	c := next.find(x.Column.Name, x.Tag)
	refusal := faultNone
	switch {
	case x.Action == sql.AlterAdd && s.names(x.Column.Name), x.Action == sql.AlterRename && c != nil && s.names(x.NewName):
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

// find is the live column or tag of a name, or nil.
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

// names reports whether a column or tag has a name.
func (s *Schema) names(name string) bool {
	return s.find(name, false) != nil || s.find(name, true) != nil
}

func indexOf(columns []sql.Column, name string) int {
	return slices.IndexFunc(columns, func(c sql.Column) bool { return c.Name == name })
}

// drop takes a column or tag out of a schema that nobody sees yet.
func (s *Schema) drop(name string, tag bool) fault {
	switch {
	case name == s.Time.Name, tag && len(s.tags) == 1, !tag && len(s.Live()) == 1:
		return faultMustStay
	case tag:
		i := indexOf(s.tags, name)
		s.vacant = append(slices.Clone(s.vacant), s.slot(i))
		slices.Sort(s.vacant)
		s.tags = slices.Delete(s.tags, i, i+1)
	default:
		i := s.liveIndex(name)
		s.Version++
		s.Columns[i].Dropped = s.Version
	}
	return faultNone
}

// widens reports whether a text column becomes a longer one of its type.
func widens(from, to sql.Column) bool {
	return from.Type == to.Type && from.Type.Storage() == sql.StoreBytes && from.Type != sql.TypeDecimal && bytesOf(to) > bytesOf(from)
}

// withinLimits reports whether CREATE would make such a table: a restore has to.
func (s *Schema) withinLimits() bool {
	return len(s.Columns) < MaxColumns && len(s.tags) <= MaxTags && s.slots() <= maxTagSlots &&
		len(s.naming.retired) <= maxRetirements && sql.CheckTable(s.all, s.tags) == nil
}
