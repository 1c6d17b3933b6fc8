package main

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file implements client statements. Each acknowledged statement is recorded in the model.

// oldSlots is the number of initial slots that are too old for a KEEP of 100 days.
const oldSlots = 2

// todaySlot is the first slot on the day of the epoch. Each of the days before it has two slots, so
// that a resync of the changed days leaves rows out.
const todaySlot = 10

// timeOf returns the timestamp of a slot.
func timeOf(slot int) int64 {
	if slot < oldSlots {
		return epoch.AddDate(0, 0, -200).UnixMilli() + int64(slot)
	}
	daysAgo := max(0, todaySlot-slot+1) / 2
	return epoch.AddDate(0, 0, -daysAgo).UnixMilli() + int64(slot)
}

// columnOf parses a field: "a" is a BIGINT and "a:9" a VARCHAR(9). Names from "x" on are tags.
func columnOf(field string) (c col.Column, tag bool) {
	if name, length, ok := strings.Cut(field, ":"); ok {
		return col.Column{Name: name, Type: col.TypeVarchar, Length: must(strconv.Atoi(length))}, name >= "x"
	}
	return col.Column{Name: field, Type: col.TypeBigInt, Length: 8}, field >= "x"
}

// broadcast runs a statement on all vgroups. A refusal appears only in the trace.
func (c *cluster) broadcast(name string, run func(*group, order) error) {
	_ = c.mnode.define(name, run)
}

// runOnTable runs a statement on the table or super table with the given name, if it exists.
func (c *cluster) runOnTable(name string, run func(g *group, o order, stable bool) error) {
	if g := c.groupOf(name); g.master.Stable(name) != nil {
		c.broadcast(name, func(g *group, o order) error { return run(g, o, true) })
	} else if g.master.Table(name) != nil {
		piped, _ := g.master.OutgoingPipes()
		_ = run(g, order{Date: op.Date{Piped: piped}}, false)
	}
}

// change executes a statement and records its meaning in the model.
func (g *group) change(o order, op op.Op, meaning ...change) error {
	e, err := g.write(o.Wrap(op))
	if err != nil {
		return err
	}
	for _, x := range meaning {
		x.event, x.number, x.binding, x.private = e, o.Number, o.Piped && len(g.c.pipes) > 0, !g.c.joined
		g.c.w.model.changes = append(g.c.w.model.changes, &x)
	}
	return nil
}

func (c *cluster) create(name string, fields []string) {
	columns, tags := []col.Column{{Name: "ts", Type: col.TypeTimestamp, Length: 8}}, []col.Column(nil)
	for _, f := range fields {
		if column, tag := columnOf(f); tag {
			tags = append(tags, column)
		} else {
			columns = append(columns, column)
		}
	}
	meaning := change{kind: created, table: table{name: name}}
	if tags == nil {
		_ = c.groupOf(name).change(order{}, op.CreateTable{Name: name, Columns: columns}, meaning)
		return
	}
	c.broadcast(name, func(g *group, o order) error {
		return g.change(o, op.CreateStable{Name: name, Columns: columns, Tags: tags, IfNotExists: o.lenient, Numbered: o.Numbered}, meaning)
	})
}

// using generates the tags of a child table.
func (d *draft) using(s *catalog.Stable) *op.Using {
	u := &op.Using{Stable: s.Name}
	for _, tag := range s.Schema().Tags() {
		u.Tags = append(u.Tags, d.value(tagTime, tag))
	}
	return u
}

// rows generates n rows with the columns of s that are selected by bits.
func (d *draft) rows(s *catalog.Schema, slot, n, bits int) *col.Rows {
	rows := &col.Rows{}
	for i := range n {
		rows.Timestamps = append(rows.Timestamps, timeOf(slot+i))
	}
	for i, c := range s.Live() {
		if bits>>i&1 == 0 {
			continue
		}
		values := col.Values{Column: c}
		for _, ts := range rows.Timestamps {
			values.AppendValue(d.value(ts, c))
		}
		rows.Columns = append(rows.Columns, values)
	}
	return rows
}

func (c *cluster) createChild(name, stable string) {
	g, tags := c.groupOf(name), c.w.model.draft(table{name, stable})
	if s := g.master.Stable(stable); s != nil {
		e, err := g.write(op.CreateChild{Name: name, Using: *tags.using(s)})
		if tags.end(e, err); err == nil {
			c.w.model.created(e, name)
		}
	}
}

// insert writes rows, and creates the child table if necessary. With twice it also sends a
// duplicate of the statement, with different values so that it can be recognized.
func (c *cluster) insert(name, stable string, slot, n, bits int, twice bool) {
	g, m, in := c.groupOf(name), &c.w.model, op.TableRows{Table: name}
	tags := m.draft(table{name, stable})
	var schema *catalog.Schema
	if t := g.master.Table(name); t != nil {
		schema, tags.table = t.Schema(), tableOf(t)
	} else if s := g.master.Stable(stable); s != nil {
		schema, in.Using = s.Schema(), tags.using(s)
	} else {
		return
	}
	values := m.draft(tags.table)
	var repetitions []op.Op
	if twice {
		in.Rows = m.draft(tags.table).rows(schema, slot, n, bits)
		repetitions = append(repetitions, op.Insert{Tables: []op.TableRows{in}})
	}
	in.Rows = values.rows(schema, slot, n, bits)
	e, err := g.write(op.Insert{Tables: []op.TableRows{in}}, repetitions...)
	if values.end(e, err); err != nil {
		return
	}
	if m.offer(c, nil, int64(n)); hlc.At(g.master.Table(name).Created) == e.timestamp { // no other statement created it first
		tags.end(e, nil)
		m.created(e, name)
	}
}

// restore restores rows to a table that exists. It must fill all absent cells, and change no other.
func (c *cluster) restore(name string, slot, n, bits int) {
	g, before, after := c.groupOf(name), newContents(), newContents()
	t := g.master.Table(name)
	if t == nil || g.proposing {
		return
	}
	before.readTable(g.master, t)
	values, e, reserved := c.w.model.draft(tableOf(t)), event{cluster: c, began: c.w.nextSerial()}, g.last()
	g.restoring = true
	err := g.master.Restore(ctx, []op.TableRows{{Table: name, Rows: values.rows(t.Schema(), slot, n, bits)}})
	if g.restoring = false; err != nil {
		c.w.tracef("    %s refuses: %v", g, err)
		return
	}
	after.readTable(g.master, t)
	values.writes = slices.DeleteFunc(values.writes, func(x *write) bool {
		want, live := before.values[x.place]
		if !live {
			want = x.value
		}
		if got, ok := after.values[x.place]; !ok || got != want {
			c.w.failf("restore", "%s has %s = %d after a restore, want %d", c, x.place, got, want)
		}
		return live
	})
	e.version = version{op.PositionOf(g.log[reserved]).HLCTime, c.origin}
	values.end(e, nil)
	c.w.model.offer(c, nil, int64(n))
}

func (c *cluster) setTag(name string, n int) {
	g := c.groupOf(name)
	if t := g.master.Table(name); t != nil && t.Stable != nil {
		d, tags := c.w.model.draft(tableOf(t)), t.Schema().Tags()
		tag := tags[n%len(tags)]
		d.end(g.write(op.SetTags{Table: name, Names: []string{tag.Name}, Tags: []col.Value{d.value(tagTime, tag)}}))
	}
}

func (c *cluster) delete(name string, span block.Range) {
	c.runOnTable(name, func(g *group, o order, stable bool) error {
		o.Piped, _ = g.master.OutgoingPipes()
		covered := span
		if o.Piped && !c.keeps(span.From) {
			covered.From = timeOf(oldSlots)
		}
		var meaning []change
		for _, t := range g.master.Tables() {
			if x := tableOf(t); x.name == name || x.stable == name {
				meaning = append(meaning, change{kind: deleted, table: x, span: covered, seen: g.values(x.name, "")})
			}
		}
		return g.change(o, op.Delete{Table: name, Stable: stable, Range: span, Numbered: o.Numbered}, meaning...)
	})
}

func (c *cluster) drop(name string, trash bool) {
	grace := catalog.Grace(c.Grace())
	if !trash {
		grace = catalog.Grace{}
	}
	c.runOnTable(name, func(g *group, o order, stable bool) error {
		meaning := change{kind: droppedStable, table: table{name: name}, seen: g.values(name, ""), final: !trash}
		if !stable {
			meaning.kind, meaning.table = droppedTable, tableOf(g.master.Table(name))
		}
		return g.change(o, op.Trash{Name: name, Stable: stable, IfExists: o.lenient, Grace: grace, Numbered: o.Numbered}, meaning)
	})
}

func (c *cluster) untrash(name string, n int, purge bool) {
	list := slices.DeleteFunc(c.groupOf(name).master.Trashed(), func(t *catalog.Trashed) bool { return t.Name != name })
	if len(list) == 0 {
		return
	}
	t, back := list[len(list)-1-n%len(list)], valueSet{}
	run := func(g *group, o order) error {
		cmd := op.Undrop{Name: name, Dropped: t.Dropped, Numbered: o.Numbered}
		if purge {
			return g.change(o, op.Purge(cmd), change{kind: purged, table: table{name: name}, final: true})
		}
		meaning := change{kind: undropped, table: table{name: name}, seen: back, chosen: len(list) > 1 || c.w.model.droppedSameName(c, name, t.Dropped)}
		err := g.change(o, cmd, append(g.displaced(name), meaning)...)
		if err == nil {
			maps.Copy(back, g.values(name, ""))
		}
		return err
	}
	if t.Stable != nil {
		c.broadcast(name, run)
	} else {
		_ = run(c.groupOf(name), order{})
	}
}

// displaced returns the DROPs that the UNDROP of a super table implies: those of its children
// whose names are in use.
func (g *group) displaced(stable string) (drops []change) {
	children := map[table]bool{}
	for _, x := range g.c.w.model.writes {
		if x.stable != stable || children[x.table] || g.c.groupOf(x.name) != g {
			continue
		}
		children[x.table] = true
		if g.master.Table(x.name) != nil || g.master.Stable(x.name) != nil {
			drops = append(drops, change{kind: droppedTable, table: x.table})
		}
	}
	return drops
}

func (c *cluster) alter(name string, action sql.AlterAction, field, newName string) {
	x := sql.Alteration{Action: action, NewName: newName}
	x.Column, x.Tag = columnOf(field)
	c.alterBy(name, x)
}

func (c *cluster) alterBy(name string, x sql.Alteration) {
	c.runOnTable(name, func(g *group, o order, stable bool) error {
		meaning := change{kind: created, table: table{name: name}, field: x.Column.Name, to: x.NewName}
		switch x.Action {
		case sql.AlterRename:
			meaning.kind = renamed
		case sql.AlterDrop:
			meaning.kind, meaning.seen = droppedField, g.values(name, x.Column.Name)
		}
		return g.change(o, op.Alter{Name: name, Stable: stable, Alteration: x, Numbered: o.Numbered}, meaning)
	})
}
