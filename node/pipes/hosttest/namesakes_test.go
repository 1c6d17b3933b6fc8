package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestOneWayPipeNeedsConsentForADatabaseOfTheSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		createWithRow(t, a, "plant", 1)
		createWithRow(t, b, "plant", 2)
		for _, names := range [][]string{nil, {"plant"}} {
			err := tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "office", Databases: names})
			if !strings.Contains(fmt.Sprint(err), "tnode pipe start -i office --merge plant") {
				t.Fatalf("with the names %v: got %v, want a refusal", names, err)
			}
		}
		b.Show(t, "SELECT SUM(v) AS total FROM plant.t").Want(t, 1, "total=2")

		options := pipe.StartOptions{ID: "office", Databases: []string{"plant"}, Merge: true, Wait: true}
		must(t, tool(t, a, b, oneWay).Start(t.Context(), options))
		b.AwaitRows(t, "SELECT SUM(v) AS total FROM plant.t", "total=3")

		a.Run(t, "DROP PIPE office") // the two are related now
		must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "again", Merge: true, Users: true, Wait: true}))

		step(t, "a merge covers no later database of the sink, even one that it replicates onwards", func(t *testing.T) {
			b.Run(t, "DROP DATABASE plant", "CREATE PIPE onward WITH SINK ('sink.node-urls'='127.0.0.1:1')")
			createWithRow(t, b, "plant", 7)
			a.Run(t, "CREATE USER ben PASS '"+oldPassword+"'", "GRANT READ ON plant.* TO ben", "START PIPE again")
			a.AwaitRows(t, showStreams, "note=.*has its own database.*")
			b.AwaitRows(t, "SHOW USERS", "name=ben")
			b.Show(t, "SHOW GRANTS").Want(t, 0, "user_name=ben")
			b.Show(t, "SELECT SUM(v) AS total FROM plant.t").Want(t, 1, "total=7")
		})
	})
}

func TestNamesakesNeedConsent(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		createWithRow(t, a, "plant", 1)
		for _, s := range []*site{a, b} {
			s.Run(t, "CREATE USER anna PASS '"+oldPassword+"'", "CREATE USER boss PASS '"+oldPassword+"' SUPER 1")
		}
		a.Run(t, "GRANT READ ON plant.* TO anna", "CREATE USER ben PASS '"+oldPassword+"'")
		err := tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Users: true})
		if text := fmt.Sprint(err); !strings.Contains(text, "accounts: anna.") || !strings.Contains(text, "--merge") {
			t.Fatalf("got %v, want a refusal that lists anna", err)
		}
		a.Show(t, "SHOW PIPES").Want(t, 0)

		must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Users: true, Merge: true, Wait: true}))
		programs.Await(t, "anna has her grant at the sink", func() bool { return runsAs(t, b, "anna", oldPassword, "SELECT * FROM plant.t") })

		a.Run(t, "DROP USER anna") // ben is a copy
		b.AwaitRows(t, "SELECT COUNT(*) AS n FROM information_schema.ins_users WHERE name IN ('anna', 'ben')", "n=1")
		a.Run(t, "DROP PIPE p")
		must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "again", Users: true, Wait: true}))
	})
}

func TestRemovalsActByName(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		createWithRow(t, a, "plant", 1)
		a.Run(t, "CREATE USER old PASS '"+oldPassword+"'", "DROP USER old", "CREATE USER maker PASS '"+oldPassword+"' CREATEDB 1")
		b.Run(t, "CREATE USER old PASS '"+oldPassword+"'")
		must(t, tool(t, a, b, oneWay).Start(t.Context(), pipe.StartOptions{ID: "p", Users: true, Wait: true}))

		a.Run(t, "STOP PIPE p")
		names := []string{"anna", "ben", "carl", "dora", "boss"}
		for _, s := range []*site{a, b} {
			for _, name := range names {
				s.Run(t, "CREATE USER "+name+" PASS '"+oldPassword+"'", "GRANT READ ON plant.* TO "+name)
			}
		}
		b.Run(t, "ALTER USER boss SUPER 1", "GRANT READ ON plant.* TO old")
		a.Run(t, "DROP USER anna", "REVOKE READ ON plant.* FROM ben", "ALTER USER carl PASS '"+newPassword+"'",
			"ALTER USER dora ENABLE 0", "DROP USER boss", "ALTER USER maker CREATEDB 0 SYSINFO 0", "START PIPE p")

		a.AwaitRows(t, "SHOW PIPES", "note=.*Run at the sink: DROP USER boss.*")
		b.Show(t, "SHOW USERS").Want(t, 1, "name=maker", "createdb=0", "sysinfo=0")
		for _, name := range append(names, "old") {
			if got, want := runsAs(t, b, name, oldPassword, "SELECT * FROM plant.t"), name == "boss" || name == "old"; got != want {
				t.Errorf("%s reads the sink: got %v, want %v", name, got, want)
			}
		}

		b.Run(t, "ALTER USER boss PASS '"+newPassword+"'", "CREATE USER anna PASS '"+newPassword+"'")
		a.Run(t, "CREATE USER zz PASS '"+oldPassword+"'", "START PIPE p")
		b.AwaitRows(t, "SHOW USERS", "name=zz")
		a.AwaitRows(t, "SHOW PIPES", "note=")
		b.Show(t, "SHOW USERS").Want(t, 1, "name=anna") // the drop has acted once
	})
}
