package query

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// The tables of one INSERT share buffers. Each must still get its own rows and tags, and keep
// the values of the columns that the statement does not name.
func TestMultiTableInsertKeepsRowsSeparate(t *testing.T) {
	for _, forwarded := range []bool{false, true} {
		leader := newTestHost(t, nil)
		coordinator := leader
		if forwarded {
			coordinator = newTestHost(t, leader)
		}
		leader.mustRun(t, "CREATE STABLE m (ts TIMESTAMP, v INT, s VARCHAR(9)) TAGS (k INT)")
		now := time.Now().UnixMilli()
		for _, step := range []struct{ table, want string }{ // # is the number of the table, and @ is a timestamp
			{"t# USING m TAGS (#) VALUES (@, #, 'a#')", "# # a#"},
			{"t# (ts, s) VALUES (@, 'b#')", "# # b#"},
			{"t# (v, ts) VALUES (NULL, @)", "# 0 b#"},
			{"t# (ts, v) VALUES (@, 1#) t# (ts, s) VALUES (@, 'c#')", "# 1# c#"},
			{"t# (ts, v) VALUES (@, 2#) t# (ts, s) VALUES (@+1s, 'd#')", "# 2# c#\n# 0 d#"},
			{"t# (s, v, ts) VALUES (NULL, 3#, @+1s) ('e#', 4#, @)", "# 4# e#\n# 3# 0"},
			{"t# (ts) VALUES (@)", "# 4# e#\n# 3# 0"},
		} {
			of := func(text string, n int) string {
				return strings.NewReplacer("#", fmt.Sprint(n+1), "@", fmt.Sprint(now+int64(n))).Replace(text)
			}
			const tables = 70 // more than one word of the NULL bitmap
			insert := []string{"INSERT INTO"}
			for n := range tables {
				insert = append(insert, of(step.table, n))
			}
			coordinator.mustRun(t, strings.Join(insert, " "))
			for n := range tables {
				r, err := leader.run(of("SELECT k, v, s FROM t#", n))
				if err != nil {
					t.Fatal(err)
				}
				if got, want := lines(r), of(step.want, n); got != want {
					t.Fatalf("forwarded=%v, %s: got %q, want %q", forwarded, step.table, got, want)
				}
				r.Close()
			}
		}
	}
}

// An INSERT allocates nothing per table between parsing and the log entry. Only some slices grow.
func TestTablesOfAnInsertAllocateNothing(t *testing.T) {
	const tables = 2000
	leader := newTestHost(t, nil)
	leader.view.Databases[0].Groups = []id.Group{2}
	leader.mustRun(t, "CREATE STABLE m (ts TIMESTAMP, v INT, s VARCHAR(9)) TAGS (k INT); "+createTables(tables))
	follower := newTestHost(t, leader)
	follower.view = leader.view
	follower.catchUp(t)
	for _, table := range []string{" d.t%d VALUES (NOW, 1, 'x')", " t%[1]d USING m TAGS (%[1]d) (ts, v) VALUES (NOW, 1)"} {
		insert := []byte("INSERT INTO")
		for n := range tables {
			insert = fmt.Appendf(insert, table, n)
		}
		for _, coordinator := range []*testHost{leader, follower} {
			got := testing.AllocsPerRun(5, func() {
				// A new router repeats its first id. A duplicate is not applied, which excludes the store.
				*coordinator.engine.router = *route.New(coordinator, time.UTC, 100+coordinator.engine.config.Boot)
				coordinator.mustRun(t, string(insert))
			})
			if got > tables/4 {
				t.Errorf("%s, forwarded=%v: %v allocations for %d tables", table, coordinator == follower, got, tables)
			}
		}
	}
}
