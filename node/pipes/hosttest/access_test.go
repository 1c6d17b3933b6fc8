package hosttest

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const oldPassword, newPassword = "a long password", "another long one"

// runsAs reports whether a statement of an account succeeds.
func runsAs(t *testing.T, s *site, user, password, statement string) bool {
	t.Helper()
	_, answer, err := apitest.Request(s.Process, http.MethodPost, "/rest/sql", user, password, statement)
	must(t, err)
	return strings.HasPrefix(answer, `{"code":0`)
}

func createWithRow(t *testing.T, s *site, database string, value int) {
	t.Helper()
	s.Run(t, "CREATE DATABASE "+database+" VGROUPS 1", "CREATE TABLE "+database+".t (ts TIMESTAMP, v INT)",
		fmt.Sprintf("INSERT INTO %s.t VALUES (%d, %d)", database, yesterday+int64(value), value))
}

func TestRemovedAccessEndsAtTheSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		createWithRow(t, a, "plant", 1)
		createWithRow(t, b, "payroll", 2)
		b.Run(t, "CREATE USER own PASS '"+oldPassword+"'", "GRANT READ ON payroll.* TO own")
		for _, name := range []string{"anna", "ben", "carl", "dora", "eve", "own", "zoe"} {
			a.Run(t, "CREATE USER "+name+" PASS '"+oldPassword+"'", "GRANT ALL ON plant.* TO "+name)
		}
		a.Run(t, "CREATE PIPE p WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		b.AwaitRows(t, "SELECT v FROM plant.t", "v=1")
		a.Run(t, "START PIPE p") // repeats the offer at once
		for _, name := range []string{"anna", "ben", "carl", "dora", "eve", "zoe"} {
			b.AwaitRows(t, "SHOW GRANTS", "user_name="+name)
		}
		b.Run(t, "GRANT READ ON payroll.* TO eve")
		reads := func(user, password string) bool { return runsAs(t, b, user, password, "SELECT * FROM plant.t") }
		if !reads("anna", oldPassword) || reads("own", oldPassword) {
			t.Fatal("a copied account lacks its grant, or the sink's own account has got one")
		}

		a.Run(t, "STOP PIPE p", "DROP USER anna", "REVOKE ALL ON plant.* FROM ben", "ALTER USER carl PASS '"+newPassword+"'",
			"ALTER USER dora ENABLE 0", "ALTER USER eve PASS '"+newPassword+"'", "START PIPE p")
		a.AwaitRows(t, "SHOW PIPES", "note=.*eve has lost access or has a new password at the source.*ALTER USER eve PASS.*")
		a.Show(t, "SHOW PIPES").Want(t, 0, "note=.*users are not copied.*")
		for _, name := range []string{"anna", "ben", "carl", "dora"} {
			if reads(name, oldPassword) {
				t.Errorf("the old credentials of %s still read the sink", name)
			}
		}
		if !reads("carl", newPassword) || !reads("zoe", oldPassword) || !runsAs(t, b, "own", oldPassword, "SELECT * FROM payroll.t") {
			t.Error("an account is locked out")
		}
		if reads("eve", newPassword) {
			t.Error("the source has set the password of an account that reads payroll")
		}

		b.Run(t, "ALTER USER eve PASS '"+newPassword+"'")
		a.Run(t, "GRANT READ ON plant.* TO ben", "ALTER USER dora ENABLE 1", "CREATE USER zz PASS '"+oldPassword+"'", "START PIPE p")
		b.AwaitRows(t, "SHOW USERS", "name=zz")
		if !reads("ben", oldPassword) || !reads("dora", oldPassword) {
			t.Error("a GRANT or an ENABLE 1 has not followed the removal")
		}
		a.Show(t, "SHOW PIPES").Want(t, 0, "note=.*eve.*")
	})
}

func TestPipeTakesNoDatabaseOfTheSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		createWithRow(t, a, "plant", 1)
		createWithRow(t, b, "payroll", 5000)
		createWithRow(t, b, "stock", 7)
		b.Run(t, "CREATE DATABASE prepared VGROUPS 1")
		a.Run(t, "CREATE USER dev PASS '"+oldPassword+"' CREATEDB 1")
		must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Users: true, Merge: true, Wait: true}))
		asDev := func(statements ...string) {
			t.Helper()
			for _, statement := range statements {
				if !runsAs(t, a, "dev", oldPassword, statement) {
					t.Fatalf("%s has failed", statement)
				}
			}
		}
		awaitHeld := func(database string) {
			t.Helper()
			a.AwaitRows(t, showStreams, "db_name="+database, "note=.*tnode pipe start -i p --merge "+database+".*")
		}

		asDev("CREATE DATABASE payroll VGROUPS 2", "CREATE TABLE payroll.t (ts TIMESTAMP, v INT)", "DROP TABLE payroll.t",
			"CREATE DATABASE prepared VGROUPS 2", "CREATE TABLE prepared.t (ts TIMESTAMP, v INT)", "INSERT INTO prepared.t VALUES (NOW, 3)")
		a.Run(t, "CREATE DATABASE scratch VGROUPS 1 REPLICATE 0", "DROP DATABASE scratch", "UNDROP DATABASE scratch AS stock",
			"ALTER DATABASE stock REPLICATE 1")
		awaitHeld("payroll")
		awaitHeld("stock")
		awaitHeld("prepared") // the sink may add tables later
		merge := func(database string) {
			t.Helper()
			must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Databases: []string{database}, Merge: true}))
		}
		merge("prepared")
		b.AwaitRows(t, "SELECT v FROM prepared.t", "v=3")
		a.Run(t, "START PIPE p")
		programs.Await(t, "dev reads its database at the sink", func() bool { return runsAs(t, b, "dev", oldPassword, "SELECT * FROM prepared.t") })
		b.Show(t, "SELECT v FROM payroll.t").Want(t, 1, "v=5000")
		if runsAs(t, b, "dev", oldPassword, "SELECT * FROM payroll.t") {
			t.Error("the source's account reads the sink's payroll")
		}

		step(t, "the check advises nothing that would open the sink's database", func(t *testing.T) {
			check := func(cause string) {
				t.Helper()
				var out strings.Builder
				checker := tool(t, a, b, oneWay)
				checker.Out = &out
				_, err := checker.Check(t.Context(), nil, nil, true)
				must(t, err)
				if regexp.MustCompile(`(GRANT|REVOKE|ALTER TABLE) .*ledger`).MatchString(out.String()) ||
					!regexp.MustCompile(`user dev: .*ledger.*`+cause).MatchString(out.String()) {
					t.Errorf("want no statement on ledger, and the cause %q:\n%s", cause, &out)
				}
			}
			createWithRow(t, b, "ledger", 1)
			asDev("CREATE DATABASE ledger VGROUPS 1", "CREATE TABLE ledger.t (ts TIMESTAMP, v BOOL)")
			awaitHeld("ledger")
			check("has its own database")
			a.Run(t, "ALTER DATABASE ledger REPLICATE 0")
			check("REPLICATE 0")
		})
		step(t, "the operator merges one database", func(t *testing.T) {
			a.Run(t, "CREATE TABLE stock.more (ts TIMESTAMP, v INT)", "INSERT INTO stock.more VALUES (NOW, 8)", "GRANT READ ON stock.* TO dev")
			err := tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Databases: []string{"stock"}, Wait: true})
			if !strings.Contains(fmt.Sprint(err), "--merge stock") {
				t.Fatalf("naming the database: got %v, want a refusal", err)
			}
			merge("stock")
			b.AwaitRows(t, "SELECT v FROM stock.more", "v=8")
			a.Run(t, "START PIPE p")
			b.AwaitRows(t, "SHOW GRANTS", "user_name=dev", "db_name=stock")
			awaitHeld("payroll")
		})
		step(t, "a database that is created again joins the one that the pipe has fed", func(t *testing.T) {
			a.Run(t, "DROP DATABASE plant")
			createWithRow(t, a, "plant", 2)
			b.AwaitRows(t, "SELECT v FROM plant.t", "v=2")
		})
	})
}

// Neither pipe has made a handshake before, so neither cluster knows where its pipe leads.
func TestPairCreatesOneDatabaseOnBothSides(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		must(t, tool(t, a, b, twoWay).Start(t.Context(), pipe.StartOptions{ID: "p"}))
		for i, s := range []*site{a, b} {
			s.Run(t, "STOP PIPE p")
			createWithRow(t, s, "plant", i+1)
		}
		for _, s := range []*site{a, b} {
			s.Run(t, "START PIPE p")
		}
		for _, s := range []*site{a, b} {
			s.AwaitRows(t, "SELECT SUM(v) AS total FROM plant.t", "total=3")
		}
	})
}
