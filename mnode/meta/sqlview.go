package meta

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// An SQLView is a query with a name, which CREATE VIEW stores. It is unrelated to View. Its record is part
// of its database, so it goes to the trash with that database.
type SQLView struct {
	Name    string
	Owner   string // the account that may replace or drop it; the view lends none of its rights
	Created time.Time
	Query   SQL // its unqualified tables belong to the view's database
}

// SearchViews returns the index in db.Views that the view of this name has, or would have.
func (db Database) SearchViews(name string) (i int, found bool) {
	return slices.BinarySearchFunc(db.Views, name, func(v SQLView, name string) int { return cmp.Compare(v.Name, name) })
}

// SQLView returns the view with a qualified name.
func (v *View) SQLView(name sql.TableName) (SQLView, bool) {
	db, _ := v.Database(name.Database)
	if i, found := db.SearchViews(name.Name); found {
		return db.Views[i], true
	}
	return SQLView{}, false
}

// Statement returns the statement that creates v in a database. Its field Query is nil.
func (v SQLView) Statement(database string) *sql.CreateView {
	return &sql.CreateView{View: sql.TableName{Database: database, Name: v.Name}, Owner: v.Owner, Text: string(v.Query)}
}
