package model

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the steps and checks that use queries other than SELECT *.

// insertSelect copies a column of one table to a column of another, or of the same table.
func (r *run) insertSelect() {
	sourceName, source := r.pickTable(r.db.tables)
	if source == nil {
		return
	}
	targetName, target := r.pickTable(r.db.tables)
	from, to := pick(r, source.columns), pick(r, target.columns)
	r.exec("INSERT INTO d.%s (ts, %s) SELECT ts, %s FROM d.%s", targetName, to, from, sourceName)
	for ts, values := range source.rows {
		if ts >= r.db.oldest {
			target.write(ts, row{to: cmp.Or(values[from], "NULL")})
		}
	}
}

// insertByName writes a row through the super table, which creates the child table if necessary.
func (r *run) insertByName() {
	name, site, column := pick(r, childNames), r.IntN(sites), pick(r, r.db.super.columns)
	ts, value := max(r.timestamp(), r.db.oldest), strconv.Itoa(r.IntN(1e6))
	r.exec("INSERT INTO d.%s (tbname, site, ts, %s) VALUES ('%s', %d, %d, %s)", superTable, column, name, site, ts, value)
	if r.db.tables[name] == nil {
		r.db.createLike(name, &table{site: site}, true)
	}
	r.db.tables[name].write(ts, row{column: value})
}

// checkTagQuery compares a query that uses the tag index and partial aggregates with the model.
func (r *run) checkTagQuery() {
	site, column := r.IntN(sites), pick(r, r.db.super.columns)
	var want []string
	for name, t := range r.db.tables {
		if !r.db.isChild(t) || t.site != site {
			continue
		}
		count, newest, last := 0, int64(0), "NULL"
		for ts, values := range t.rows {
			if value := cmp.Or(values[column], "NULL"); ts >= r.db.oldest && value != "NULL" {
				if count++; ts > newest {
					newest, last = ts, value
				}
			}
		}
		want = append(want, fmt.Sprintf("%s n=%d v=%s", name, count, last))
	}
	slices.Sort(want)
	query := fmt.Sprintf("SELECT tbname, COUNT(%s) n, LAST(%[1]s) v FROM d.%s WHERE site = %d GROUP BY tbname ORDER BY tbname", column, superTable, site)
	if got := r.rowLines("", programs.Query(r.T, r.Client, query)); !slices.Equal(got, want) {
		r.T.Fatalf("%s: got %q, want %q", query, got, want)
	}
}
