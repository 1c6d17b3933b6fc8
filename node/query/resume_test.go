package query

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// newPumps returns a pair with eight tables of which each takes many pages.
func newPumps(t *testing.T) (*pairHost, *Engine) {
	s, e := newHostPair(t, 0, 0)
	e.config.PageBytes = 64 << 10
	var rows []byte
	for i := range int64(300) {
		rows = fmt.Appendf(rows, "(%d, %d, '')", start+i, i)
	}
	forEachPump(t, e, "INSERT INTO p# USING st TAGS (#) VALUES "+string(rows))
	return s, e
}

func forEachPump(t *testing.T, e *Engine, statement string) {
	for i := range 8 {
		run(t, e, strings.ReplaceAll(statement, "#", fmt.Sprint(i)))
	}
}

const selectPumps = "SELECT tbname, v, site, REPEAT('x', 8000) FROM st "

// readInterrupted returns the sorted rows of selectPumps. It calls interrupt after the first page.
func readInterrupted(t *testing.T, e *Engine, clauses string, interrupt func()) (rows []string, err error) {
	r, err := e.Run(t.Context(), access.Session{User: "root", Database: "d"}, []byte(selectPumps+clauses))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	synctest.Wait()
	interrupt()
	for more := true; more && err == nil; more, err = r.Next(t.Context()) {
		for i := range r.Rows {
			rows = append(rows, fmt.Sprint(r.Columns[0].Value(i), r.Columns[1].Value(i), r.Columns[2].Value(i)))
		}
	}
	slices.Sort(rows)
	return rows, err
}

func TestQueryKeepsTagsAcrossPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, e := newPumps(t)
		for _, clauses := range []string{
			"", "PARTITION BY site", "WHERE site IN (0, 1, 2, 3, 4)", "WHERE site < 5 ORDER BY ts DESC",
			"WHERE site < 5 UNION ALL " + selectPumps + "WHERE site >= 5",
		} {
			for _, site := range sample.From(t, []string{"-1", "99"}) {
				want, _ := readInterrupted(t, e, clauses, func() {})
				got, err := readInterrupted(t, e, clauses, func() {
					forEachPump(t, e, "ALTER TABLE p# SET TAG site = 3")
					forEachPump(t, e, "ALTER TABLE p# SET TAG site = "+site)
					s.leadsBoth.Store(!s.leadsBoth.Load())
				})
				if err != nil || !slices.Equal(got, want) {
					t.Errorf("%q, site %s: got %d rows, %v; want the same %d as before", clauses, site, len(got), err, len(want))
				}
				forEachPump(t, e, "ALTER TABLE p# SET TAG site = #")
			}
		}
	})
}

func TestQueryFailsInsteadOfReadingPartOfATable(t *testing.T) {
	for _, clauses := range sample.From(t, []string{"", "PARTITION BY site"}) {
		for _, changes := range []string{
			"DROP TABLE p0, p1, p2, p3, p4, p5, p6, p7",
			"DROP STABLE st; CREATE STABLE st (ts TIMESTAMP, v BIGINT) TAGS (site INT)",
			"ALTER STABLE st ADD TAG hall INT; ALTER STABLE st DROP TAG site; ALTER STABLE st RENAME TAG hall site",
			"ALTER STABLE st RENAME TAG site hall; ALTER STABLE st ADD TAG site INT",
		} {
			synctest.Test(t, func(t *testing.T) {
				_, e := newPumps(t)
				rows, err := readInterrupted(t, e, clauses, func() {
					for change := range strings.SplitSeq(changes, ";") {
						run(t, e, change)
					}
				})
				if err == nil || !strings.Contains(err.Error(), "retry the query") {
					t.Errorf("%q, %s: got %d rows, %v", clauses, changes, len(rows), err)
				}
			})
		}
	}
}

// expireEmptyTables removes the tables that newHostPair has created.
func expireEmptyTables(t *testing.T, s *pairHost) {
	for _, v := range s.replicas {
		table := binary.AppendUvarint(nil, uint64(v.Tables()[0].ID))
		mark, err := v.Propose(t.Context(), op.KindMarkTables, table)
		if err != nil {
			t.Fatal(err)
		}
		body := binary.AppendUvarint(nil, uint64(mark.Pos))
		if _, err := v.Propose(t.Context(), op.KindExpireTables, append(body, table...)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestQuerySurvivesExpiry(t *testing.T) {
	for _, clauses := range sample.From(t, []string{"ORDER BY ts", "WHERE site < 5 ORDER BY ts DESC", "PARTITION BY site"}) {
		synctest.Test(t, func(t *testing.T) {
			s, e := newPumps(t)
			want, _ := readInterrupted(t, e, clauses, func() {})
			got, err := readInterrupted(t, e, clauses, func() {
				expireEmptyTables(t, s)
				forEachPump(t, e, "INSERT INTO q# USING st TAGS (#) VALUES (NOW, 1, '')")
				run(t, e, "ALTER STABLE st ADD TAG hall INT")
			})
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%q: got %d rows, %v; want the same %d as before", clauses, len(got), err, len(want))
			}
		})
	}
}

func TestQueryFailsWithoutTagHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, e := newPumps(t)
		run(t, e, "ALTER STABLE st ADD TAG note VARCHAR(16000)")
		rows, err := readInterrupted(t, e, "WHERE site < 9 ORDER BY ts", func() {
			for i := range 20 {
				forEachPump(t, e, fmt.Sprintf("ALTER TABLE p# SET TAG site = 9, note = '%16000d'", i))
			}
		})
		if err == nil || !strings.Contains(err.Error(), "retry the query") {
			t.Errorf("got %d rows, %v", len(rows), err)
		}
	})
}

// The second branch of the union requests its first pages after the switch.
func TestQueryFinishesOnSupersededVgroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, e := newPumps(t)
		rows, err := readInterrupted(t, e, "UNION ALL "+selectPumps, func() {
			db := &s.view.Databases[0]
			db.Split = meta.Split{Phase: meta.Switched, Epoch: 7, Groups: db.Groups}
			s.replicas[2].Supersede()
			s.replicas[3].Supersede()
			if got := e.PinnedSplits(); !slices.Equal(got, []uint64{7}) {
				t.Errorf("the query pins the splits %v", got)
			}
		})
		if err != nil || len(rows) != 2*8*300 || e.PinnedSplits() != nil {
			t.Errorf("got %d rows, %v; the splits %v remain pinned", len(rows), err, e.PinnedSplits())
		}
	})
}
