package command

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds CREATE VIEW and DROP VIEW. The commands do not parse a view's query. The host that
// receives the statement checks it, and so does each query that reads the view.

// The views of a cluster are bounded, because the metadata is sent to every host on every change.
// Those in the trash count too, so UNDROP cannot exceed the limits.
const (
	maxViews     = 1000
	maxViewBytes = 2 << 20
)

// CreateView stores a view. It sets View.Created. An empty View.Owner means the owner of the replaced
// view, or else Account.
type CreateView struct {
	Database  string
	View      meta.SQLView
	OrReplace bool   `json:",omitzero"`
	Account   string // the sender
}

func (c CreateView) apply(v *meta.View, now time.Time) meta.Result {
	db := mutableDatabase(v, c.Database)
	if db == nil {
		return Reject(errcode.NoDatabase, "Database not exist: %s", c.Database)
	}

	view, others := c.View, slices.Clone(db.Views)
	view.Created, view.Owner = now, cmp.Or(c.View.Owner, c.Account)
	count, bytes := countViews(v)
	i, exists := db.SearchViews(view.Name)
	if exists {
		old := db.Views[i]
		if !c.OrReplace {
			return Reject(errcode.TableExists, "View already exists: %s: to change it, use CREATE OR REPLACE VIEW", old.Name)
		}
		if err := checkViewOwner(v, old, c.Account); err != nil {
			return RejectWith(err)
		}
		view.Created, view.Owner = old.Created, cmp.Or(c.View.Owner, old.Owner)
		others = slices.Delete(others, i, i+1)
		count, bytes = count-1, bytes-len(old.Query)
	}

	if count >= maxViews || bytes+len(view.Query) > maxViewBytes {
		return Reject(errcode.Invalid,
			"Invalid parameters: a cluster has at most %d views with %d MiB of SQL in all, "+
				"including those of dropped databases: drop one first",
			maxViews, maxViewBytes>>20)
	}
	db.Views = slices.Insert(others, i, view)
	return meta.Result{}
}

// countViews returns the number of all views, and the length of their queries.
func countViews(v *meta.View) (count, bytes int) {
	add := func(db meta.Database) {
		count += len(db.Views)
		for _, view := range db.Views {
			bytes += len(view.Query)
		}
	}
	for _, db := range v.Databases {
		add(db)
	}
	for _, t := range v.Trash {
		add(t.Database)
	}
	return count, bytes
}

// checkViewOwner returns an error unless an account may replace or drop a view.
func checkViewOwner(v *meta.View, view meta.SQLView, account string) error {
	if u, _ := v.User(account); u.Super || account == view.Owner {
		return nil
	}
	return meta.Errorf(errcode.Denied, "Permission denied: only user %s or a super user may replace or drop view %s", view.Owner, view.Name)
}

// DropView removes a view, and the grants on it. It fails with errcode.NoTable if there is no such view.
type DropView struct {
	View    sql.TableName
	Account string // the sender
	// KeepGrants is set if a table has taken the view's name, and with it the grants.
	KeepGrants bool `json:",omitzero"`
}

func (c DropView) apply(v *meta.View, now time.Time) meta.Result {
	view, exists := v.SQLView(c.View)
	if !exists {
		return Reject(errcode.NoTable, "View does not exist: %s", c.View)
	}
	if err := checkViewOwner(v, view, c.Account); err != nil {
		return RejectWith(err)
	}

	db := mutableDatabase(v, c.View.Database)
	i, _ := db.SearchViews(view.Name)
	db.Views = slices.Concat(db.Views[:i], db.Views[i+1:]) // nil if it is empty, as after decoding
	if c.KeepGrants {
		return meta.Result{}
	}
	return ForgetTables{Database: db.Name, Tables: []string{view.Name}}.apply(v, now)
}
