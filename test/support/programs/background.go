package programs

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// A host waits only for seconds until a super table statement or CREATE DATABASE has finished. It then
// returns an error, and the statement continues in the background. A busy machine is enough to cause that.

// AwaitBackground reports whether err is that of a statement which continues in the background. If so, it
// first waits until the statement has ended. The statement may still have been rejected, because a host
// keeps no result for a client that it has answered. The account of c must be allowed to run SHOW TRANSACTIONS.
func AwaitBackground(t testing.TB, c *client.Client, err error) bool {
	t.Helper()
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok:
		return false
	case strings.Contains(e.Text, "continues in the background"):
		awaitUnlisted(t, c, "SHOW TRANSACTIONS", func(rows *client.Rows, i int) bool {
			object := strings.TrimSuffix(Column(t, rows, "db")[i]+"."+Column(t, rows, "stable")[i], ".")
			return strings.Contains(e.Text, "the statement on "+object+" was accepted")
		})
	case strings.Contains(e.Text, "is still being created"):
		awaitUnlisted(t, c, "SHOW CLUSTER DATABASES", func(rows *client.Rows, i int) bool {
			name, status := Column(t, rows, "name")[i], Column(t, rows, "status")[i]
			return status == "creating" && strings.Contains(e.Text, ": "+name+" is still")
		})
	default:
		return false
	}
	return true
}

// reportDelay is longer than a host needs to learn of a change from the master's response to its next report.
const reportDelay = 1500 * time.Millisecond

// awaitUnlisted waits until no row in the result of statement has matched for reportDelay.
func awaitUnlisted(t testing.TB, c *client.Client, statement string, matches func(rows *client.Rows, i int) bool) {
	t.Helper()
	listed := time.Now()
	AwaitSeen(t, statement+" lists no change in progress", func() (bool, string) {
		asked := time.Now()
		rows, err := c.Query(t.Context(), statement)
		if err != nil {
			listed = time.Now()
			return false, err.Error()
		}
		for i := range rows.Data {
			if matches(rows, i) {
				listed = time.Now()
			}
		}
		return asked.Sub(listed) > reportDelay, fmt.Sprint(rows.Data)
	})
}

// Rejection runs a statement that should be rejected, and returns its error. If the statement continues
// in the background, Rejection waits for its end and repeats it, to learn the reason.
func Rejection(t testing.TB, c *client.Client, statement string) error {
	t.Helper()
	_, err := c.Query(t.Context(), statement)
	if AwaitBackground(t, c, err) {
		_, err = c.Query(t.Context(), statement)
	}
	return err
}
