package csvfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file reports the stored values that an import has replaced, with the REVERT that puts them back.
//
// The hosts report the period of their records, but a failover or an interruption can lose such a report. The printed
// period therefore also covers the whole import by the cluster's clock. For a resumed import it begins with the first run.

// abandonedWriteTime is how long a host may continue with a write after the import has given it up.
const abandonedWriteTime = time.Second

// changeReport holds what the REVERT needs. It is read before the first write, because an import that fails may reach no host.
type changeReport struct {
	client.Changes
	account string
	began   time.Time // the cluster's time at the start of this run
	local   time.Time // this machine's time at that moment
}

// beginChanges sets m.changes, and adds the start of the import to its checkpoint.
func (m *importer) beginChanges(ctx context.Context) (err error) {
	rows, err := m.Client.Query(ctx, "SELECT CURRENT_USER()")
	if err != nil {
		return err
	}
	if len(rows.Data) != 1 || len(rows.Data[0]) != 1 {
		return errors.New("SELECT CURRENT_USER() has an unknown result: upgrade tnode")
	}
	now, err := m.fetchNow(ctx)
	if err != nil {
		return err
	}

	m.changes = changeReport{account: rows.Text(0, 0), began: now, local: time.Now()}
	m.changes.Values = m.out.Changed
	m.changes.Incomplete = m.out.Offset > 0 // a checkpoint does not count the batch that was in flight
	m.out.Began = cmp.Or(m.out.Began, now)
	return nil
}

// describeChanges returns the report, or "" if the import has changed no stored value.
func (m *importer) describeChanges(hasFailed bool) string {
	c := &m.changes
	were := "were"
	if c.Values == 1 {
		were = "was"
	}
	var summary string
	switch values := screen.Count(c.Values, "stored value"); {
	case c.Values > 0 && c.Incomplete:
		summary = fmt.Sprintf("At least %s %s changed.", values, were)
	case c.Values > 0:
		summary = fmt.Sprintf("%s %s changed.", values, were)
	case c.Incomplete:
		summary = "An interrupted request may have changed stored values."
	default:
		return ""
	}

	end := c.began.Add(time.Since(c.local) + time.Millisecond) // NOW is truncated to milliseconds
	if hasFailed && c.Incomplete {
		end = end.Add(abandonedWriteTime)
	}
	first, last := m.out.Began.UnixNano(), max(end.UnixNano(), c.Last)
	first = min(first, cmp.Or(c.First, first)) // the clock of the other host may differ

	target := m.Table.String()
	if m.Table.Name == "" {
		target = sql.Scope{Database: m.Table.Database}.String()
	}
	return fmt.Sprintf("%s To put them back, run:\n"+
		"  REVERT %s WHERE account = %s AND ts BETWEEN %d AND %d;\n"+
		"That undoes all changes of this account in that period, but removes no added rows. It needs WRITE, and READ on the change log.\n",
		summary, target, quoteText(c.account), first, last)
}
