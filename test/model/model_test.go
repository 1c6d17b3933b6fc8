package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// superTable is the name of the only super table. Its only tag is site.
const superTable = "meters"

// A row maps a column to its value as SQL text, which may be "NULL". A column
// that was never written has no entry.
type row map[string]string

// A schema lists the value columns of a table. Child tables share the schema of
// their super table.
type schema struct{ columns []string }

// A table is a child table or a plain table.
type table struct {
	*schema
	site int           // tag of a child table
	rows map[int64]row // by timestamp in milliseconds

	deleted map[*deletion]*deletedRows // see undelete_test.go
}

// A database is the expected content of the database under test.
type database struct {
	super  *schema
	tables map[string]*table
	trash  map[string]*table // at most one dropped table for each name
	oldest int64             // KEEP hides the rows before this timestamp
}

func (d *database) isChild(t *table) bool { return t.schema == d.super }

// write sets the given columns of a row and leaves its other columns unchanged.
func (t *table) write(ts int64, values row) {
	if t.rows[ts] == nil {
		t.rows[ts] = row{}
	}
	maps.Copy(t.rows[ts], values)
	t.forgetDeleted(ts, values)
}

// delete removes the rows of t with timestamps in [from, to]. It returns their
// number, without those that KEEP hides.
func (d *database) delete(t *table, from, to int64) (visible int) {
	for ts := range t.rows {
		if from <= ts && ts <= to {
			delete(t.rows, ts)
			if ts >= d.oldest {
				visible++
			}
		}
	}
	return visible
}

// renameColumn renames a column in every table with schema s, including tables
// in the trash. An empty new name drops the column.
func (d *database) renameColumn(s *schema, old, name string) {
	at := slices.Index(s.columns, old)
	if s.columns[at] = name; name == "" {
		s.columns = slices.Delete(s.columns, at, at+1)
	}
	for _, t := range slices.AppendSeq(slices.Collect(maps.Values(d.tables)), maps.Values(d.trash)) {
		if t.schema != s {
			continue
		}
		for _, r := range t.liveAndDeletedRows() {
			if value, ok := r[old]; ok && name != "" {
				r[name] = value
			}
			delete(r, old)
		}
	}
}

// clone returns a copy of the live tables and their visible rows that shares no memory with d.
func (d *database) clone() *database {
	c := &database{super: &schema{slices.Clone(d.super.columns)}, tables: map[string]*table{}}
	for name, t := range d.tables {
		copied := c.createLike(name, t, d.isChild(t))
		for ts, r := range t.rows {
			if ts >= d.oldest {
				copied.write(ts, r)
			}
		}
	}
	return c
}

// createLike creates an empty table with the tag or the columns of t.
func (d *database) createLike(name string, t *table, child bool) *table {
	created := &table{schema: d.super, site: t.site, rows: map[int64]row{}}
	if !child {
		created.schema = &schema{slices.Clone(t.columns)}
	}
	d.tables[name] = created
	return created
}

// merge copies a table of a backup or of the trash to name. It adds missing rows
// and sets the cells that were never written to the saved values, except for
// NULLs. It skips the rows that are older than KEEP.
func (d *database) merge(name string, saved *table, child bool) {
	t := d.tables[name]
	if t == nil {
		t = d.createLike(name, saved, child)
	}
	t.columns = append(t.columns, without(saved.columns, t.columns)...)
	for ts, r := range saved.rows {
		if ts < d.oldest {
			continue
		}
		missing := maps.Clone(r)
		maps.DeleteFunc(missing, func(column, value string) bool { return value == "NULL" || t.rows[ts][column] != "" })
		t.write(ts, missing)
	}
}

// lines returns the content in the format of cluster.lines: one sorted line for
// each table and one for each row.
func (d *database) lines() (lines []string) {
	for name, t := range d.tables {
		lines = append(lines, "table "+name)
		for ts, r := range t.rows {
			if ts < d.oldest {
				continue
			}
			var line strings.Builder
			fmt.Fprintf(&line, "%s ts=%d", name, ts)
			for _, column := range t.columns {
				value, ok := r[column]
				if !ok {
					value = "NULL"
				}
				fmt.Fprintf(&line, " %s=%s", column, value)
			}
			if d.isChild(t) {
				fmt.Fprintf(&line, " site=%d", t.site)
			}
			lines = append(lines, line.String())
		}
	}
	slices.Sort(lines)
	return lines
}
