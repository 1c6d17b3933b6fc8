package hosttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// TestGrantsOnSuperTables checks that a grant on a super table covers all its child tables, in any
// vgroup, and that the account sees nothing else in the database.
func TestGrantsOnSuperTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE one REPLICA 1 VGROUPS 2")
		c.Exec("CREATE STABLE one.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
		c.Exec("CREATE STABLE one.tanks (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
		var pumps []string
		for i := range 6 {
			pumps = append(pumps, fmt.Sprint("p", i))
			c.Exec(fmt.Sprintf("CREATE TABLE one.p%[1]d USING one.pumps TAGS (%[1]d) one.t%[1]d USING one.tanks TAGS (%[1]d)", i))
		}
		c.Exec("CREATE DATABASE other")
		c.Exec("CREATE USER joe PASS 'something'")
		c.Exec("GRANT ALL ON one.pumps TO joe")
		for _, h := range c.Hosts {
			joe := dialAs(t, h, "joe", "something")
			programs.Await(t, "joe is known at "+h.HTTP, func() bool { return len(programs.Query(t, joe, "SHOW DATABASES").Data) == 1 })
			for i, p := range pumps {
				programs.Query(t, joe, "SELECT * FROM one."+p)
				programs.Query(t, joe, "INSERT INTO one."+p+" VALUES (1700000000000, 1)")
				for _, s := range []string{"SELECT * FROM one.t%d", "INSERT INTO one.t%d VALUES (1700000000000, 1)", "INSERT INTO one.t%d USING one.pumps TAGS (1) VALUES (1700000000000, 1)"} {
					var denied *client.Error
					if _, err := joe.Query(t.Context(), fmt.Sprintf(s, i)); !errors.As(err, &denied) || denied.Code != client.CodeDenied {
						t.Errorf("%s at %s: got %v, want a refusal", fmt.Sprintf(s, i), h.HTTP, err)
					}
				}
			}
			if got := programs.Column(t, programs.Query(t, joe, "SHOW one.TABLES"), "table_name"); !slices.Equal(got, pumps) {
				t.Errorf("joe sees the tables %v, want %v", got, pumps)
			}
			if got := programs.Column(t, programs.Query(t, joe, "SHOW one.STABLES"), "stable_name"); !slices.Equal(got, []string{"pumps"}) {
				t.Errorf("joe sees the super tables %v, want pumps", got)
			}
		}
	})
}

// TestGrantsApplyOnAllHosts checks that a grant applies on both hosts, also after both restart.
// Access must end when the grant is revoked, the table is dropped or the account is disabled.
func TestGrantsApplyOnAllHosts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
		c.AwaitHealthy()
		c.Exec("CREATE USER joe PASS 'something'")
		reads := func(h *programs.Process) bool {
			_, err := dialAs(t, h, "joe", "something").Query(context.Background(), "SELECT COUNT(*) FROM d.t")
			return err == nil
		}
		everywhere := func(want bool, why string) {
			t.Helper()
			for _, h := range c.Hosts {
				programs.Await(t, why+" at "+h.HTTP, func() bool { return reads(h) == want })
			}
		}
		everywhere(false, "no grant")
		c.Exec("GRANT READ ON d.t TO joe")
		everywhere(true, "a grant")
		c.RestartHosts()
		everywhere(true, "a grant after a restart")
		c.Exec("DROP TABLE d.t")
		c.Exec("CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
		everywhere(false, "another table of that name")
		c.Exec("GRANT READ ON d.* TO joe")
		everywhere(true, "a new grant")
		c.Exec("REVOKE READ ON d.* FROM joe")
		everywhere(false, "a grant that was revoked")
		c.Exec("GRANT READ ON *.* TO joe")
		everywhere(true, "a grant on everything")
		c.Exec("ALTER USER joe ENABLE 0")
		everywhere(false, "an account that is locked")
	})
}

// A stolen token must not be able to change the password, and must stay invalid after the account
// is disabled and enabled again.
func TestTokenCannotKeepAccount(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec("CREATE USER joe PASS 'something'")
		_, answer := request(t, h, http.MethodGet, "/rest/login/joe/something", "", "", "")
		var login struct{ Desc string }
		if err := json.Unmarshal([]byte(answer), &login); err != nil {
			t.Fatal(err)
		}
		withToken := func(statement, want string) {
			t.Helper()
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.HTTP+"/rest/sql", strings.NewReader(statement))
			r.Header.Set("Authorization", "Taosd "+login.Desc)
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if got, _ := io.ReadAll(resp.Body); !strings.Contains(string(got), want) {
				t.Errorf("%s: got %s, want %s", statement, got, want)
			}
		}
		withToken("SELECT 1", `"code":0`)
		withToken("ALTER USER joe PASS 'that of a thief'", "a token cannot change a password")
		c.Exec("ALTER USER joe ENABLE 0")
		c.Exec("ALTER USER joe ENABLE 1")
		withToken("SELECT 1", "Authentication failure")
		programs.Query(t, dialAs(t, h, "joe", "something"), "SELECT 1")
	})
}

func TestStatusNamesNoHiddenDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "backupMaxAge 1s") // the alarm BACKUP_OVERDUE names all databases
		h := c.Hosts[0]
		c.Exec(
			"CREATE DATABASE plant", "CREATE DATABASE payroll", "CREATE USER tenant PASS 'something'", "GRANT ALL ON plant.* TO tenant",
		)
		for _, path := range []string{"/api/v1/status", "/api/v1/safe?host=1"} {
			for user, password := range map[string]string{"tenant": "something", "root": "taosdata"} {
				_, answer := request(t, h, http.MethodGet, path, user, password, "")
				if !strings.Contains(answer, "plant") || strings.Contains(answer, "payroll") != (user == "root") {
					t.Errorf("%s, %s: got %s", user, path, answer)
				}
			}
		}

		c.Exec("CREATE PIPE ab WITH SOURCE ('source.databases'='plant,payroll') WITH SINK ('sink.node-urls'='127.0.0.1:1')")
		tenant := dialAs(t, h, "tenant", "something")
		for _, statement := range []string{"SHOW PIPES", "SHOW ALARMS"} {
			programs.Await(t, statement+" names payroll for root", func() bool { return strings.Contains(fmt.Sprint(c.Query(statement)), "payroll") })
			if answer := fmt.Sprint(programs.Query(t, tenant, statement)); strings.Contains(answer, "payroll") {
				t.Errorf("%s, tenant: got %s", statement, answer)
			}
		}
	})
}

func TestInsertPrivilegeDestroysNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec(
			"CREATE DATABASE d", "CREATE USER feeder PASS 'something'",
			"GRANT WRITE ON d.* TO feeder", "GRANT INSERT ON d.* TO feeder", "REVOKE WRITE ON d.* FROM feeder",
		)
		for _, line := range []string{`m,a=1 v=1,s="x"`, `m,a=1,b=2 w=1,x=2,s="` + strings.Repeat("x", 99) + `"`} {
			if status, answer := request(t, h, http.MethodPost, "/write?db=d", "feeder", "something", line); status != http.StatusNoContent {
				t.Fatalf("%s: got %d %s", line, status, answer)
			}
		}
		feeder := dialAs(t, h, "feeder", "something")
		if got := fmt.Sprint(programs.Query(t, feeder, "SHOW GRANTS").Data); got != "[[feeder insert d ]]" {
			t.Errorf("got the grants %s, want only INSERT on d", got)
		}
		const insert = "INSERT INTO d.c USING d.s TAGS (1, 2) VALUES (NOW, 1, 'text')"
		programs.Query(t, feeder, "CREATE STABLE d.s (ts TIMESTAMP, v INT, w VARCHAR(9)) TAGS (a INT, b INT)")
		programs.Query(t, feeder, insert)
		for _, s := range []string{
			"UNDELETE FROM d.c", "PURGE DELETE FROM d.c", "SHOW d.DELETES",
			"DELETE FROM d.c", "DROP TABLE d.c", "DROP STABLE d.s", "DROP DATABASE d", "ALTER DATABASE d KEEP 10", "SELECT * FROM d.c",
			"ALTER STABLE d.s DROP COLUMN v", "ALTER STABLE d.s DROP TAG a", "ALTER STABLE d.s RENAME TAG a z", "ALTER TABLE d.c SET TAG a = 5",
			"UNDROP TABLE d.c", "PURGE TABLE d.c", "ALTER STABLE d.s MODIFY COLUMN v DOUBLE",
		} {
			testhost.CheckRejected(t, feeder, s, client.CodeDenied, "")
		}
		if _, err := feeder.Query(t.Context(), "ALTER STABLE d.s MODIFY COLUMN w VARCHAR(1)"); err == nil {
			t.Error("MODIFY has narrowed a column")
		}
		c.Exec("ALTER DATABASE d READONLY 1")
		testhost.CheckRejected(t, feeder, insert, client.CodeDenied, "read-only")
		c.Exec("ALTER DATABASE d READONLY 0")
		for granted, revoked := range map[string]string{"INSERT": "ALL", "WRITE": "INSERT", "REPLICATE": "INSERT"} {
			c.Exec("GRANT " + granted + " ON d.* TO feeder")
			testhost.CheckRejected(t, c.Client, "REVOKE "+revoked+" ON d.s FROM feeder", 0x03D3, "would keep")
			c.Exec("REVOKE " + revoked + " ON d.* FROM feeder")
			testhost.CheckRejected(t, feeder, insert, client.CodeDenied, "GRANT INSERT")
		}
	})
}

// TestEndpointsRevealNoOtherDatabase checks the endpoints of pipes, backup and restore.
func TestEndpointsRevealNoOtherDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec(
			"CREATE DATABASE payroll VGROUPS 1", "CREATE DATABASE plant VGROUPS 1", "CREATE DATABASE gone VGROUPS 1",
			"CREATE USER joe PASS 'something'", "GRANT ALL ON plant.* TO joe",
			"CREATE USER mirror PASS 'something'", "GRANT REPLICATE ON plant.* TO mirror", "GRANT REPLICATE ON gone.* TO mirror", "DROP DATABASE gone",
		)
		call := func(user, method, path, body string) string {
			_, answer := request(t, h, method, path, user, "something", body)
			return answer
		}
		answers := func(user, db string) []string {
			sink := pipes.NewClient(meta.PipeSink{URLs: []string{"http://" + h.HTTP}, User: user, Password: "something"})
			defer sink.Close()
			stream := op.StreamID{Source: 77, Group: 2, Pipe: 1}
			_, handshakeErr := sink.Handshake(t.Context(), replication.HandshakeRequest{Stream: stream, Database: db, Options: meta.DefaultOptions()})
			_, delivered := sink.Deliver(t.Context(), replication.DeliveryRequest{Database: db, Group: 3, Delivery: delta.Delivery{Stream: stream}})
			return []string{
				fmt.Sprint(handshakeErr), fmt.Sprint(delivered),
				call(user, http.MethodPost, "/api/v1/restore/"+db, "x"), call(user, http.MethodPost, "/api/v1/backup/done", db),
			}
		}
		for _, db := range []string{"plant", "payroll", "gone", "never"} {
			for _, got := range answers("joe", db) {
				if !strings.Contains(got, "has no REPLICATE on "+db+".*") {
					t.Errorf("%s without REPLICATE: got %s", db, got)
				}
			}
		}
		if got := fmt.Sprint(answers("mirror", "plant")); strings.Contains(got, "denied") {
			t.Errorf("with REPLICATE: got %s", got)
		}
		if got := answers("mirror", "gone")[0]; !strings.Contains(got, "was dropped") {
			t.Errorf("a database that the account has replicated: got %s", got)
		}
		for want, got := range map[string]string{
			`"plant"`:              call("joe", http.MethodGet, "/api/v1/vnodes", ""),
			"no READ on *.*":       call("joe", http.MethodGet, "/api/v1/backup", ""),
			"database of vgroup 2": call("joe", http.MethodPost, "/api/v1/backup/2", ""),
		} {
			if !strings.Contains(got, want) || strings.Contains(got, "payroll") || strings.Contains(got, "gone") {
				t.Errorf("got %s, want %s and no other database", got, want)
			}
		}
	})
}

const adminPassword = "a long password"

func TestAdministrators(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		for _, name := range []string{"anna", "ben"} {
			c.Exec("CREATE USER " + name + " PASS '" + adminPassword + "' SUPER 1")
		}
		for _, statement := range []string{
			"CREATE DATABASE plant", "CREATE USER joe PASS 'something'", "GRANT READ ON plant.* TO joe",
			"ALTER USER joe PASS 'something else' SYSINFO 0", "ALTER USER anna PASS '" + adminPassword + "'",
		} {
			if _, answer := request(t, h, http.MethodPost, "/rest/sql", "anna", adminPassword, statement); !strings.HasPrefix(answer, `{"code":0`) {
				t.Errorf("%s: %s", statement, answer)
			}
		}
		h.AwaitLog(`user=anna from=127.0.0.1 statement="GRANT READ`)
		for _, statement := range []string{
			"ALTER USER root PASS 'something'", "ALTER USER ROOT PASS 'something'", "DROP USER root",
			"ALTER USER ben PASS 'something'", "ALTER USER ben ENABLE 0", "ALTER USER ben SUPER 0", "DROP USER ben",
			"ALTER USER joe SUPER 1", "CREATE USER eve PASS 'something' SUPER 1", "ALTER USER anna SUPER 0",
		} {
			if !isDenied(t, h, "anna", adminPassword, statement) {
				t.Errorf("an administrator may run %s", statement)
			}
		}

		backup := filepath.Join(t.TempDir(), "backup")
		tool := backups.New(c.Client, os.Stderr)
		if err := tool.Save(t.Context(), nil, backup); err != nil {
			t.Fatal(err)
		}
		c.Exec("ALTER USER anna SUPER 0")
		c.Exec("DROP USER ben")
		if err := tool.RestoreUsers(t.Context(), backup, "", nil); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"anna", "ben"} {
			if !isDenied(t, h, name, adminPassword, "DROP DATABASE plant") {
				t.Errorf("%s is still an administrator", name)
			}
		}
	})
}

// dialAs returns a client of one host that logs in as user.
func dialAs(t *testing.T, h *programs.Process, user, password string) *client.Client {
	t.Helper()
	config := client.DefaultConfig()
	config.User, config.Password = user, password
	return programs.DialWith(t, config, h)
}
