package testhost

import (
	"cmp"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// CheckCells checks all values of a result. In want, they are separated by spaces, and NULL also stands for an empty text.
func (c *Cluster) CheckCells(statement, want string) {
	c.T.Helper()
	if got := joinCells(c.Query(statement)); got != want {
		c.T.Errorf("%s: got %q, want %q", statement, got, want)
	}
}

// AwaitCells waits until a statement succeeds with the values in want, which has the form of CheckCells.
func (c *Cluster) AwaitCells(statement, want string) {
	c.T.Helper()
	programs.AwaitSeen(c.T, statement+" returns "+want, func() (bool, string) {
		rows, err := c.Client.Query(c.T.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		got := joinCells(rows)
		return got == want, got
	})
}

func joinCells(rows *client.Rows) string {
	var cells []string
	for _, row := range rows.Data {
		for _, cell := range row {
			cells = append(cells, cmp.Or(client.Text(cell), "NULL"))
		}
	}
	return strings.Join(cells, " ")
}
