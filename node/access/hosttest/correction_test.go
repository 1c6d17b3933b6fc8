package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestInsertSelectIsAudited(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec("CREATE DATABASE d VGROUPS 1 KEEP 36500d", "CREATE TABLE d.meter (ts TIMESTAMP, flow INT)",
			"CREATE TABLE d.small (ts TIMESTAMP, flow SMALLINT)", "CREATE USER anna PASS 'something'", "GRANT ALL ON d.* TO anna")
		var rows strings.Builder
		for n := range 33_000 { // several pages, of which only the last has a value that does not fit d.small
			fmt.Fprintf(&rows, "(%d,%d)", 1_700_000_000_000+n, n)
		}
		anna := c.As("anna", "something")
		programs.Query(t, anna, "INSERT INTO d.meter VALUES "+rows.String())

		programs.Rejection(t, anna, "INSERT INTO d.small SELECT ts, typo FROM d.meter")
		if err := programs.Rejection(t, anna, "INSERT INTO d.small SELECT ts, flow FROM d.meter"); !strings.Contains(err.Error(), "and remain") {
			t.Fatalf("got %v, want an error after some rows", err)
		}
		for range 2 { // a repetition changes the rows again
			programs.Query(t, anna, "INSERT INTO d.meter (ts, flow) SELECT ts, flow * 2 FROM d.meter WHERE flow < 10")
		}

		programs.Await(t, "both corrections are logged", func() bool { return h.CountLog(`" objects=d.meter`) == 3 }) // and CREATE TABLE
		var got []string
		for line := range strings.Lines(h.Output()) {
			if _, rest, ok := strings.Cut(line, `msg="client change applied" user=anna from=127.0.0.1 `); ok {
				got = append(got, rest)
			}
		}
		if len(got) != 3 || !strings.Contains(got[0], `SELECT ts, flow FROM d.meter" objects=d.small`) || !strings.Contains(got[2], "flow * 2") {
			t.Errorf("want the partly executed statement and both corrections, got\n%s", strings.Join(got, ""))
		}
	})
}
