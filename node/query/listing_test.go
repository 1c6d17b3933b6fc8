package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
)

func TestCatalogQueries(t *testing.T) {
	leader := newSampleLeader(t)
	leader.mustRun(t, "CREATE TABLE empty USING st (line) TAGS (3)")
	l := newTestHost(t, leader)
	l.view = leader.view
	l.script(t, `
		SELECT TAGS * FROM st WHERE line > 1 ORDER BY tbname => empty 0 3, w mill 2
		SELECT TAGS v FROM t => 3, 4
		SELECT TAGS v FROM st PARTITION BY tbname SLIMIT 1 => 3, 4
		SELECT TAGS line FROM st WHERE ts > 5 ORDER BY line => 1, 1, 2, 2
		SELECT TAGS line FROM st ORDER BY v => 1, 1, 2, 2
		SHOW TAGS FROM t => t d st site VARCHAR(4) quay, t d st line INT 1
		SHOW CREATE STABLE t => 0x0118
		SHOW NORMAL TABLES => tank
		SHOW CHILD d.TABLES => empty, t, w
		SELECT stable_name, columns FROM information_schema.ins_stables => st 2
		SELECT COUNT(*) FROM information_schema.ins_tables WHERE db_name = DATABASE() => 4
		SELECT COUNT(*) FROM information_schema.ins_tables WHERE db_name = 'other' => 0
		SELECT DISTINCT col_name c FROM information_schema.ins_columns ORDER BY c DESC LIMIT 2 => v, ts
		SELECT table_name FROM information_schema.ins_tags WHERE tag_value IS NULL => empty
		SELECT name FROM information_schema.ins_users WHERE super = 1 => root
		SELECT * FROM information_schema.ins_tables WHERE nosuch = 1 => 0x2602
		SELECT COUNT(*) FROM information_schema.ins_tables GROUP BY type => 3, 1`)
}

func TestShowCreateRoundTrip(t *testing.T) {
	l := newSampleLeader(t)
	l.mustRun(t, `ALTER STABLE st ADD TAG raw VARBINARY(4); ALTER TABLE t SET TAG site = 'a"\\', raw = '\x00ff', line = NULL`)
	ask := func(statement string) *Result {
		r, err := l.run(statement)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.Close)
		return r
	}
	all := func() string {
		return lines(ask("DESCRIBE tank")) + lines(ask("DESCRIBE st")) + lines(ask("SELECT TAGS * FROM t"))
	}
	want, again := all(), "DROP TABLE tank, st"
	for _, name := range []string{"tank", "st", "t"} {
		again += "; " + ask("SHOW CREATE TABLE " + name).Columns[1].Value(0).Text
	}
	if l.mustRun(t, again); all() != want {
		t.Errorf("after %s: got %q, want %q", again, all(), want)
	}
}

func TestCatalogFiltersByRights(t *testing.T) {
	l := newSampleLeader(t)
	l.view.Users = append(l.view.Users, meta.User{Name: "user", Grants: []meta.Grant{
		{Database: "d", Table: "st", Write: true}, {Database: "d", Table: "w", Of: "st", Read: true},
	}})
	for list, want := range map[string]string{"ins_tables": "t\nw", "ins_columns": "st\nt\nw", "ins_tags": "w"} {
		r, err := l.engine.Run(t.Context(), access.Session{User: "user"}, []byte("SELECT DISTINCT table_name FROM information_schema."+list+" ORDER BY 1"))
		if err != nil {
			t.Fatalf("%s: %v", list, err)
		}
		if got := lines(r); got != want {
			t.Errorf("%s: got %q, want %q", list, got, want)
		}
		r.Close()
	}
}

func TestCatalogPaging(t *testing.T) {
	l := newSampleLeader(t)
	l.mustRun(t, "CREATE STABLE wide (ts TIMESTAMP, v INT) TAGS (note VARCHAR(16000))")
	const tables = 3 * exec.PageBytes / 16000
	for i := range tables {
		l.mustRun(t, fmt.Sprintf("CREATE TABLE c%d USING wide TAGS ('%s')", i, strings.Repeat("x", 16000)))
	}
	for _, statement := range []string{"SHOW TABLE TAGS FROM wide", "SELECT * FROM information_schema.ins_tags WHERE tag_name = 'note'"} {
		r, err := l.run(statement)
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		rows := 0
		for more := true; more; more, err = r.Next(t.Context()) {
			rows += r.Rows
		}
		r.Close()
		if rows != tables || err != nil {
			t.Errorf("%s: got %d rows, %v, want %d", statement, rows, err, tables)
		}
	}
}

func TestJSONTagKeys(t *testing.T) {
	newSampleLeader(t).script(t, `
		CREATE STABLE j (ts TIMESTAMP, v INT) TAGS (info JSON) => 0
		INSERT INTO a USING j TAGS ('{"n":10,"s":"quay","on":true}') VALUES (NOW, 1) b USING j TAGS ('{"n":9.5,"s":null}') VALUES (NOW, 2) => 2
		INSERT INTO c USING j TAGS ('{"n":"10","s":"mill"}') VALUES (NOW, 3) e USING j TAGS (NULL) VALUES (NOW, 4) => 2
		SELECT info->'n' FROM j WHERE info CONTAINS 's' ORDER BY 1 => 9.5, 10, "10"
		SELECT v FROM j WHERE info->'n' = 10 => 1
		SELECT v FROM j WHERE '10' = info->'n' => 3
		SELECT v FROM j WHERE info->'n' BETWEEN 9 AND 9.9 => 2
		SELECT v FROM j WHERE info->'s' LIKE 'q%' AND info->'on' => 1
		SELECT SUM(v) FROM j WHERE info->'s' IS NULL => 6
		SELECT site->'s' FROM st => 0x2605
		DELETE FROM j WHERE info->'s' <> 'quay' => 1`)
}
