package hosttest

import (
	"errors"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A change of an account ends the permits that it forbids, and no others.
func TestPermitEndsWithItsRight(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d VGROUPS 1", "CREATE DATABASE e VGROUPS 1", "CREATE TABLE d.a (ts TIMESTAMP, v INT)", "CREATE TABLE d.b (ts TIMESTAMP, v INT)")
		read := func(database, table string) sql.Permission {
			return sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: database, Name: table}}
		}
		needs := map[string]sql.Permission{
			"table": read("d", "a"), "database": read("e", ""), "catalog": read(sql.InformationSchema, "ins_tables"), "cluster": {Right: sql.RightSysinfo},
		}
		for change, ended := range map[string]string{
			"GRANT WRITE ON d.* TO joe":       "",
			"REVOKE READ ON d.a FROM joe":     "table catalog",
			"REVOKE READ ON d.b FROM joe":     "catalog",
			"REVOKE READ ON e.* FROM joe":     "database catalog",
			"ALTER USER joe SYSINFO 0":        "cluster catalog",
			"ALTER USER joe PASS 'different'": "table database catalog cluster",
		} {
			c.Exec("CREATE USER joe PASS 'something' SYSINFO 1", "GRANT READ ON d.a TO joe", "GRANT READ ON d.b TO joe", "GRANT READ ON e.* TO joe")
			permits := map[string]*access.Permit{}
			for name, need := range needs {
				permits[name] = c.Services(0).Access.NewPermit(access.Session{User: "joe"}, need)
			}
			c.Exec(change)
			for name, p := range permits {
				if err := p.Check(t.Context()); (err != nil) != strings.Contains(ended, name) {
					t.Errorf("%s, %s: got %v", change, name, err)
				}
			}
			c.Exec("DROP USER joe")
		}
	})
}

// A grant on a table, or on its super table, covers it. USING needs a grant on the super table,
// unless the table already belongs to it.
func TestTableRights(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d VGROUPS 1", "CREATE STABLE d.granted (ts TIMESTAMP, v INT) TAGS (k INT)", "CREATE STABLE d.secret (ts TIMESTAMP, v INT) TAGS (k INT)",
			"CREATE TABLE d.mine USING d.granted TAGS (1) d.shared USING d.secret TAGS (1) d.hidden USING d.secret TAGS (2)",
			"CREATE USER joe PASS 'something'", "GRANT WRITE ON d.granted TO joe", "GRANT ALL ON d.shared TO joe")
		rights, joe := c.Services(0).Access, access.Session{User: "joe", Database: "d"}
		for _, want := range []struct {
			table, using string
			read, write  bool
		}{
			{"mine", "", false, true},
			{"mine", "granted", false, true},
			{"mine", "secret", false, false},
			{"shared", "secret", true, true},
			{"shared", "nosuch", true, false},
			{"hidden", "granted", false, false},
			{"fresh", "", false, false},
			{"fresh", "granted", false, true},
			{"fresh", "secret", false, false},
		} {
			read, errRead := rights.MayRead(t.Context(), joe, sql.TableName{Name: want.table})
			write, errWrite := rights.MayWrite(t.Context(), joe, sql.TableName{Name: want.table}, want.using)
			if err := errors.Join(errRead, errWrite); err != nil || read != want.read || write != want.write {
				t.Errorf("got read %t, write %t, %v; want %+v", read, write, err, want)
			}
		}
	})
}
