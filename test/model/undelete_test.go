package model

import (
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// UNDELETE must restore the values that one DELETE has removed, unless they were written since.
// It must report the rows that it cannot restore.

// A deletion is one DELETE statement.
type deletion struct {
	cluster  *cluster // the one that ran it
	name     string
	owner    *table // nil for the super table
	from, to int64

	childPurged bool // a table was purged with its deleted rows
}

// deletedRows holds what a deletion has removed from one table.
type deletedRows struct {
	order     int // among the deletions of the table
	rows      map[int64]row
	rewritten map[int64]bool
	purged    bool // in part, by a later deletion
}

func (r *run) newDeletion(name string, owner *table, from, to int64) *deletion {
	x := &deletion{cluster: r.cluster, name: name, owner: owner, from: r.deletedFrom(from), to: to}
	if r.grace {
		r.deletions = append(r.deletions, x)
	}
	return x
}

// save records the rows of t that x is about to remove.
func (x *deletion) save(t *table) {
	if x.from > x.to {
		return
	}
	saved := &deletedRows{order: len(t.deleted), rows: maps.Clone(t.rows), rewritten: map[int64]bool{}}
	maps.DeleteFunc(saved.rows, func(ts int64, _ row) bool { return ts < x.from || ts > x.to })
	if t.deleted == nil {
		t.deleted = map[*deletion]*deletedRows{}
	}
	t.deleted[x] = saved
}

// discardEarlier removes the range of x from the earlier deletions of t in its cluster.
func (x *deletion) discardEarlier(t *table) {
	for y, saved := range t.deleted {
		overlaps := y.from <= x.to && x.from <= y.to
		if overlaps && y.cluster == x.cluster && saved.order < t.deleted[x].order {
			saved.purged = true
			maps.DeleteFunc(saved.rows, func(ts int64, _ row) bool { return x.from <= ts && ts <= x.to })
		}
	}
}

// forgetDeleted removes cells that are written from all deletions.
func (t *table) forgetDeleted(ts int64, values row) {
	for _, saved := range t.deleted {
		saved.rewritten[ts] = true
		for column := range values {
			delete(saved.rows[ts], column)
		}
	}
}

func (t *table) liveAndDeletedRows() []row {
	rows := slices.Collect(maps.Values(t.rows))
	for _, saved := range t.deleted {
		rows = slices.AppendSeq(rows, maps.Values(saved.rows))
	}
	return rows
}

// deleteIDs returns the IDs that SHOW DELETES lists for a table or super table, oldest first.
func (r *run) deleteIDs(name string) (ids []string) {
	rows := programs.Query(r.T, r.Client, "SHOW d.DELETES")
	for i := range rows.Data {
		if rows.Text(i, rows.Index("name")) == name && rows.Text(i, rows.Index("sql")) != deliveredDelete {
			ids = append(ids, rows.Text(i, rows.Index("id")))
		}
	}
	return ids
}

// pickDeletion checks SHOW DELETES for the name of a random deletion, and returns one of its deletions
// with its ID. It returns nil if there is none.
func (r *run) pickDeletion() (x *deletion, id string) {
	listed := slices.DeleteFunc(slices.Clone(r.deletions), func(x *deletion) bool {
		return x.cluster != r.cluster || r.db.tables[x.name] != x.owner
	})
	name := superTable
	if len(listed) > 0 {
		name = pick(r, listed).name
	}
	listed = slices.DeleteFunc(listed, func(x *deletion) bool { return x.name != name })
	ids := r.deleteIDs(name)
	delivered := r.lastDeleteIsDelivered(name)
	if len(ids) != len(listed) {
		r.T.Fatalf("SHOW DELETES has %v, want %d statements for %s", ids, len(listed), name)
	}
	if len(listed) == 0 {
		if !delivered {
			r.refuses("SHOW DELETES", "UNDELETE FROM d.%s", name)
		}
		return nil, ""
	}
	i := r.IntN(len(listed))
	return listed[i], ids[i]
}

func (r *run) undelete() {
	x, id := r.pickDeletion()
	if x == nil {
		return
	}
	statement := "UNDELETE FROM d." + x.name + " ID " + id
	if r.twoWay() && x.owner == nil {
		r.purgeUnmodelledTrash()
	}
	want, gap := r.db.undelete(x)
	if gap != "" {
		r.refuses(gap, "%s", statement)
		return
	}
	if got := r.exec("%s", statement); got != want {
		r.T.Fatalf("UNDELETE reports %d rows, want %d", got, want)
	}
	r.removeDeletion(x)
}

// purgeUnmodelledTrash empties the trash, which with two-way pipes also holds tables that the model lacks.
func (r *run) purgeUnmodelledTrash() {
	for _, name := range childNames {
		if r.dropped()[name] != nil || r.db.trash[name] != nil {
			r.purgeSameName(name)
		}
	}
}

// undelete restores the rows of x. It returns their number, and part of the error if some are missing.
func (d *database) undelete(x *deletion) (restored int, gap string) {
	if x.childPurged {
		gap = "purged"
	}
	recreated := map[*table]string{}
	for name, t := range d.trash {
		if live := d.tables[name]; live != nil && d.isChild(live) {
			recreated[t] = name
		} else if t.deleted[x] != nil {
			gap = "in the trash"
		}
	}
	for _, t := range slices.AppendSeq(slices.Collect(maps.Values(d.tables)), maps.Keys(recreated)) {
		saved := t.deleted[x]
		if saved == nil {
			continue
		}
		if saved.purged {
			gap = "purged"
		}
		for ts, values := range saved.rows {
			maps.DeleteFunc(values, func(_, value string) bool { return value == "NULL" })
			switch {
			case len(values) == 0 && saved.rewritten[ts]:
			case ts < d.oldest:
				gap = "older than KEEP"
			case recreated[t] != "":
				d.merge(recreated[t], &table{schema: t.schema, rows: map[int64]row{ts: values}}, true)
				restored++
			default:
				t.write(ts, maps.Clone(values))
				restored++
			}
		}
	}
	return restored, gap
}

func (r *run) purgeDelete() {
	x, id := r.pickDeletion()
	if x == nil {
		return
	}
	r.exec("PURGE DELETE FROM d.%s ID %s", x.name, id)
	r.refuses("SHOW DELETES", "UNDELETE FROM d.%s ID %s", x.name, id)
	for _, t := range slices.AppendSeq(slices.Collect(maps.Values(r.db.tables)), maps.Values(r.db.trash)) {
		if t.deleted[x] != nil {
			x.discardEarlier(t)
		}
	}
	r.removeDeletion(x)
}

func (r *run) removeDeletion(x *deletion) {
	r.deletions = slices.DeleteFunc(r.deletions, func(y *deletion) bool { return y == x })
}

// deliveredDelete marks the lines of SHOW DELETES that came through a pipe. The model does not undo them.
const deliveredDelete = "(from another cluster)"

func (r *run) lastDeleteIsDelivered(name string) (delivered bool) {
	rows := programs.Query(r.T, r.Client, "SHOW d.DELETES")
	for i := range rows.Data {
		if rows.Text(i, rows.Index("name")) == name {
			delivered = rows.Text(i, rows.Index("sql")) == deliveredDelete
		}
	}
	return delivered
}
