package testsite

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// A Listing is a query result, or the --json output of tnode pipe.
type Listing []map[string]any

// Where returns the rows that meet all conditions. Each condition has the form column=pattern.
func (l Listing) Where(conditions ...string) Listing {
	l = slices.Clone(l)
	for _, c := range conditions {
		column, pattern, _ := strings.Cut(c, "=")
		matches := regexp.MustCompile("^(?s:" + pattern + ")$").MatchString
		l = slices.DeleteFunc(l, func(row map[string]any) bool {
			cell, has := row[column]
			return !has || !matches(client.Text(cell))
		})
	}
	return l
}

// Want is like Where, but fails the test unless exactly the given number of rows match.
func (l Listing) Want(t *testing.T, rows int, conditions ...string) Listing {
	t.Helper()
	found := l.Where(conditions...)
	if len(found) != rows {
		t.Fatalf("got %d rows with %q, want %d, in %v", len(found), conditions, rows, l)
	}
	return found
}

// Cell returns a value of the first row as text.
func (l Listing) Cell(column string) string { return client.Text(l[0][column]) }

// Positive is the pattern of an integer above zero.
const Positive = "[1-9][0-9]*"

// ListingOf converts a query result.
func ListingOf(rows *client.Rows) (l Listing) {
	for _, cells := range rows.Data {
		row := map[string]any{}
		for i, c := range rows.Columns {
			row[c.Name] = cells[i]
		}
		l = append(l, row)
	}
	return l
}
