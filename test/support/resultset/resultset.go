// Package resultset compares the result of a query with rows that a test has computed.
//
// A cell is nil (NULL), a bool, a string or a float64. A timestamp is a float64 that counts
// milliseconds since 1970.
package resultset

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// Query runs a statement and returns its cells.
func Query(ctx context.Context, c *client.Client, statement string) ([][]any, error) {
	rows, err := c.Query(ctx, statement)
	if err != nil {
		return nil, err
	}
	for _, row := range rows.Data {
		for i, cell := range row {
			if n, ok := cell.(json.Number); ok {
				row[i], err = n.Float64()
			} else if text, ok := cell.(string); ok && rows.Columns[i].Type == "TIMESTAMP" {
				var t time.Time
				t, err = time.Parse(time.RFC3339, text)
				row[i] = float64(t.UnixMilli())
			}
			if err != nil {
				return nil, fmt.Errorf("read column %s: %w", rows.Columns[i].Name, err)
			}
		}
	}
	return rows.Data, nil
}

// Compare orders two cells of one column. NULL comes first.
func Compare(a, b any) int {
	switch {
	case a == b:
		return 0
	case a == nil:
		return -1
	case b == nil:
		return 1
	}
	if x, ok := a.(float64); ok {
		if y, ok := b.(float64); ok {
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b))
}

// Sort sorts rows by all columns, so that Diff ignores their original order. Columns with rounding
// errors must follow the columns that identify a row.
func Sort(rows [][]any) {
	slices.SortFunc(rows, func(a, b []any) int { return slices.CompareFunc(a, b, Compare) })
}

// Diff returns an error that describes the first difference, or nil. Two whole numbers must be
// equal. Other numbers may differ by a rounding error.
func Diff(got, want [][]any) error {
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || !slices.EqualFunc(got[i], want[i], equal) {
			return fmt.Errorf("got %d rows, want %d; row %d is %s, want %s", len(got), len(want), i, format(got, i), format(want, i))
		}
	}
	return nil
}

func equal(a, b any) bool {
	x, xOK := a.(float64)
	y, yOK := b.(float64)
	if !xOK || !yOK || x == math.Trunc(x) && y == math.Trunc(y) {
		return a == b
	}
	return math.Abs(x-y) <= 1e-9*max(1, math.Abs(y))
}

func format(rows [][]any, i int) string {
	if i >= len(rows) {
		return "absent"
	}
	text, _ := json.Marshal(rows[i]) // all cells are JSON values
	return string(text)
}
