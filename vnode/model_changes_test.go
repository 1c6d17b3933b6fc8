package vnode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file adds DELETE, ALTER and KEEP to the model.

// modelDetails holds the state of a table other than its rows.
type modelDetails struct {
	tags       map[string]col.Value
	tombstones []catalog.RangeTombstone // every DELETE
}

func (d *modelDetails) deletedUpTo(ts int64) (newest block.Version) {
	for _, e := range d.tombstones {
		if e.From <= ts && ts < e.To && e.UpTo.NewerThan(newest) {
			newest = e.UpTo
		}
	}
	return newest
}

// add creates a table.
func (m *model) add(name string, u *op.Using) {
	m.tables[name], m.details[name] = map[int64]modelRow{}, &modelDetails{tags: map[string]col.Value{}}
	if u != nil {
		m.stables[u.Stable] = append(m.stables[u.Stable], name)
		for i, tag := range m.tags[u.Stable] {
			m.details[name].tags[tag.Name] = u.Tags[i]
		}
	}
}

// under returns the children of the super table with a name, or else that name itself.
func (m *model) under(name string) (tables []string, stable bool) {
	if tables, stable = m.stables[name]; stable {
		return tables, true
	}
	return []string{name}, false
}

// anyOf returns a random element of names, or "" if there is none.
func (g *generator) anyOf(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return names[g.rng.IntN(len(names))]
}

func (g *generator) using(stable string) *op.Using {
	u := &op.Using{Stable: stable}
	for _, tag := range g.tags[stable] {
		values, n := col.Values{Column: tag}, g.rng.Int64N(3)
		values.AppendValue(col.Value{Type: tag.Type, Int: n, Float: float64(n), Text: fmt.Sprint(n)})
		u.Tags = append(u.Tags, values.Value(0))
	}
	return u
}

func (g *generator) setTag() {
	stable := g.anyOf(slices.Sorted(maps.Keys(g.stables)))
	if name := g.anyOf(g.stables[stable]); name != "" {
		i := g.rng.IntN(len(g.tags[stable]))
		tag, value := g.tags[stable][i].Name, g.using(stable).Tags[i]
		write(g.t, g.v, op.SetTags{Table: name, Names: []string{tag}, Tags: []col.Value{value}})
		g.details[name].tags[tag] = value
	}
}

// delete deletes a range around an existing row. Sometimes the DELETE comes from another cluster
// and has the version of that row, so that it removes only some values of other rows.
func (g *generator) delete() {
	name := g.anyOf(append(slices.Sorted(maps.Keys(g.tables)), slices.Sorted(maps.Keys(g.stables))...))
	tables, stable := g.under(name)
	rows := g.tables[g.anyOf(tables)]
	if len(rows) == 0 {
		return
	}
	at := slices.Sorted(maps.Keys(rows))[g.rng.IntN(len(rows))]
	width := []int64{1, 300, 8000, 1 << 40}[g.rng.IntN(4)]
	cmd := op.Delete{Table: name, Stable: stable, Range: block.Range{From: at - g.rng.Int64N(width), To: at + 1 + g.rng.Int64N(width)}}
	if stable && g.rng.IntN(2) == 0 {
		spared := g.using(name).Tags[0]
		cmd.Tables = func(t *catalog.Table) bool { return t.Tags()[0] != spared }
		tables = slices.DeleteFunc(slices.Clone(tables), func(t string) bool { return g.details[t].tags[g.tags[name][0].Name] == spared })
	}
	counted, err := g.v.CountRowsToDelete(g.t.Context(), cmd)
	e := catalog.RangeTombstone{Range: cmd.Range, UpTo: rows[at].v}
	if g.rng.IntN(3) > 0 {
		write(g.t, g.v, cmd)
		e.UpTo = block.Version{HLCTime: g.v.position().HLCTime, Origin: testCluster}
	} else {
		g.deliverTombstone(tables, e)
	}
	for _, t := range tables {
		counted -= g.deleteRange(t, e)
	}
	if counted != 0 || err != nil {
		g.t.Fatalf("%+v: the count is off by %d: %v", cmd, counted, err)
	}
}

// deliverTombstone simulates a pipe that delivers an older DELETE of some tables.
func (g *generator) deliverTombstone(tables []string, e catalog.RangeTombstone) {
	s := g.v.current.Load()
	var p op.PipeBatchWriter
	for _, name := range tables {
		table := g.v.Table(name)
		def := &op.SchemaDef{Schema: table.Schema()}
		if table.Stable != nil {
			def.Name, def.TableTombstone = table.Stable.Name, s.TableTombstone(table.Stable.Identity())
		}
		t := s.TableState(table, def)
		t.Tombstones = catalog.RangeTombstones{e}
		p.AddTable(&t)
	}
	if _, err := g.v.Propose(g.t.Context(), op.KindMergeTables, p.Encode(catalog.AppendGrace(nil, catalog.Grace{}))); err != nil {
		g.t.Fatal(err)
	}
}

// deleteRange applies a range tombstone to the model, and returns how many rows the range had.
func (m *model) deleteRange(table string, e catalog.RangeTombstone) (rows int64) {
	m.details[table].tombstones = append(m.details[table].tombstones, e)
	for ts, row := range m.tables[table] {
		if ts < e.From || ts >= e.To {
			continue
		}
		maps.DeleteFunc(row.values, func(c string, _ col.Value) bool { return !row.cells[c].NewerThan(e.UpTo) })
		if rows++; !row.v.NewerThan(e.UpTo) {
			delete(m.tables[table], ts)
		}
	}
	return rows
}

// alter picks from a few names, so that names are reused with other types.
func (g *generator) alter() {
	name := g.anyOf(slices.Sorted(maps.Keys(g.columns)))
	if name == "" {
		return
	}
	tables, stable := g.under(name)
	x := sql.Alteration{Action: sql.AlterAction(1 + g.rng.IntN(4)), Tag: stable && g.rng.IntN(2) == 0}
	lists, names := g.columns, []string{"a", "b", "c", "d", "e", "f"}
	if x.Tag {
		lists, names = g.tags, []string{"tag", "x", "y", "z"}
	}
	list, fresh := slices.Clone(lists[name]), g.anyOf(names)
	i, taken := g.rng.IntN(len(list)), catalog.IndexOf(list, fresh) >= 0
	refused, want := taken, fault.ErrColumnExists
	convert := false
	switch x.Column = list[i]; x.Action {
	case sql.AlterAdd:
		x.Column = modelColumns[g.rng.IntN(len(modelColumns))]
		x.Column.Name = fresh
		list = append(list, x.Column)
	case sql.AlterDrop:
		refused, want, list = len(list) == 1, fault.ErrCannotDrop, slices.Delete(list, i, i+1)
	case sql.AlterModify:
		if convert = !x.Tag && x.Column.Type.Integer(); convert {
			x.Column.Type = col.TypeDouble
			refused, list[i] = false, x.Column
			break
		}
		x.Column.Length++
		refused, want, list[i] = x.Column.Type != col.TypeVarchar, fault.ErrNotWider, x.Column
	case sql.AlterRename:
		x.NewName, list[i].Name = fresh, fresh
	}
	_, err := g.v.Write(g.t.Context(), op.Statement{Op: op.Alter{Name: name, Stable: stable, Alteration: x, Convert: convert}})
	if refused && errors.Is(err, want) {
		return
	} else if refused || err != nil {
		g.t.Fatalf("%s of %s: got %v, refused is %v", x, name, err, refused)
	}
	lists[name] = list
	for _, t := range tables {
		alterKey(g.details[t].tags, x)
		for _, row := range g.tables[t] {
			alterKey(row.values, x)
			alterKey(row.cells, x)
			if convert {
				vtest.ConvertValue(row.values, x.Column.Name)
			}
		}
	}
}

func alterKey[V any](m map[string]V, x sql.Alteration) {
	if value, has := m[x.Column.Name]; has && x.Action != sql.AlterModify {
		if delete(m, x.Column.Name); x.Action == sql.AlterRename {
			m[x.NewName] = value
		}
	}
}

func (g *generator) checkDefinitions(v *Vnode) {
	g.t.Helper()
	for name := range g.tables {
		t, tags := v.Table(name), g.tags[g.stableOf(name)]
		var values []col.Value
		for _, tag := range tags {
			values = append(values, g.details[name].tags[tag.Name])
		}
		if s := t.Schema(); !slices.Equal(s.Live(), g.columnsOf(name)) || !slices.Equal(s.Tags(), tags) || !slices.Equal(t.Tags(), values) {
			g.t.Fatalf("table %s: got %v %v %v, want %v %v %v", name, s.Live(), s.Tags(), t.Tags(), g.columnsOf(name), tags, values)
		}
	}
}

// age changes KEEP and advances the time. The store's windows are then two to four seconds wide. A
// longer KEEP accepts older rows again, but does not restore those that have expired.
func (g *generator) age() {
	keep := time.Duration(30_000+g.rng.IntN(4000)) * time.Millisecond
	if keep%(3*time.Millisecond) == 0 { // one time in three
		keep *= 2
	}
	g.aged = max(g.aged, 30*time.Second) + time.Duration(g.rng.IntN(3000))*time.Millisecond
	write(g.t, g.v, op.SetKeep{Keep: keep})
	_, err := g.v.Propose(g.t.Context(), op.KindAge, op.AppendAge(hlc.At(testNow.Add(g.aged)), op.AgeSteady))
	must(g.t, err)
	g.oldest = testNow.Add(g.aged - keep).UnixMilli()
	g.expired = max(g.expired, g.oldest)
	old := func(ts int64, _ modelRow) bool { return ts < g.oldest }
	for _, rows := range g.tables {
		maps.DeleteFunc(rows, old)
	}
	for _, t := range g.trash {
		maps.DeleteFunc(t.rows, old)
	}
}
