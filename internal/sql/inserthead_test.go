package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// tablesInsert returns an INSERT with one row of sensorTable for each of n tables.
func tablesInsert(n int, clauses string) string {
	b := []byte("INSERT INTO")
	for i := range n {
		b = fmt.Appendf(b, " d.t%d %sVALUES (1714550400000,20.%d,%d)", i, clauses, i%100, i)
	}
	return string(b)
}

// describeInsert parses an INSERT and returns its targets, values and error as text. If noReuse is
// set, each table is parsed without any state from the previous one.
func describeInsert(tables string, noReuse bool) string {
	s, err := Parse("INSERT INTO " + tables)
	if err != nil {
		return err.Error()
	}
	var out strings.Builder
	insert, batches := s.(*Insert), &Batches{}
	for insert.Next() {
		insert.SetTags(testTags)
		rows, first, err := insert.Read(everyType, testTimeContext, col.Millisecond, batches)
		fmt.Fprintln(&out, printTarget(insert.Target()))
		for i := first; err == nil && i < rows.Len(); i++ {
			for c := range everyType {
				fmt.Fprint(&out, cell(rows, i, c), " ")
			}
		}
		if noReuse {
			insert.header, batches = tableHeader{before: "\x00" + tables}, &Batches{}
		}
	}
	return fmt.Sprint(out.String(), insert.Err())
}

// FuzzTablesAreIndependent checks that the meaning of a table's clause in an INSERT does not depend
// on the previous clause.
func FuzzTablesAreIndependent(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 500
	tables := []string{
		"a (ts) VALUES (1)", "d.B1 (ts) VALUES (2)(3)", "d.`B 1` (ts) VALUES(2)", "e.b (ts) VALUES (2)", "d.select (ts) VALUES (2)",
		"d.5 (ts) VALUES (2)", "a (ts) VALUESX (1)", "a (ts,s) VALUES (1,NULL)", "a (ts,s) VALUES (1,'x')", "a (ts,i8) VALUES (1,2)", "a (ts,i8) VALUES (1,600)",
		"a USING s TAGS (1,'x') (ts) VALUES (1)", "b USING s TAGS (-2.5, 'it''s') (ts) VALUES (1)", "b USING s TAGS (NOW+1s,NULL) (ts) VALUES (1)",
		"s (tbname,line,ts) VALUES ('a',1,2)('b',NULL,NOW())",
		"b USING s TAGS (1) (ts) VALUES (1)", "b USING s TAGS (1,2,3) (ts) VALUES (1)", "b USING z TAGS (1,2) (ts) VALUES (1)", "b (ts) USING s (k) TAGS (1)VALUES (1)",
		"`a`(ts) VALUES (1)", "d. a (ts) VALUES (1)", strings.Repeat("a", MaxName+1) + " (ts) VALUES (1)",
	}
	for _, table := range tables {
		f.Add(table)
	}
	f.Fuzz(func(t *testing.T, table string) {
		for _, other := range tables {
			text := strings.Join([]string{other, table, table, other}, " ")
			if got, want := describeInsert(text, false), describeInsert(text, true); got != want {
				t.Fatalf("%s:\ngot  %s\nwant %s", text, got, want)
			}
		}
	})
}
