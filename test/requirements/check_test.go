package requirements

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestCheck(t *testing.T) {
	t.Parallel()
	b := startSite(t, "timezone Asia/Tokyo")
	a := startSite(t)
	a.Create(t, "plant", "VGROUPS 1 KEEP 100d")
	a.Run(t, `CREATE DATABASE ship VGROUPS 1 COMMENT 'it\'s afloat'`, "CREATE DATABASE fine VGROUPS 1 PRECISION 'ns'",
		"CREATE USER ann PASS 'a long one'", "GRANT READ ON plant.* TO ann", "CREATE TABLE plant.notes (ts TIMESTAMP, x INT, y NCHAR(8))")
	b.Create(t, "plant", "VGROUPS 2 KEEP 10d")
	b.Run(t, "CREATE DATABASE fine VGROUPS 1", "CREATE TABLE plant.notes (ts TIMESTAMP, y NCHAR(8), x INT)")
	a.Write(t, "plant", 0, 100)
	a.Run(t, "INSERT INTO plant.m0 VALUES (NOW - 50d, 1)")

	var found listing
	step(t, "differences in the configuration are reported", func(t *testing.T) {
		found = a.pipe(t, 1, "check -t "+b.Peer)
		found.Want(t, 1, "subject=setting.*").Want(t, 1, "verdict=differs", `description=.*Asia/Tokyo \(\+0900\) at `+b.Peer)
	})
	step(t, "differences in databases, options, tables, users and privileges are reported", func(t *testing.T) {
		found.Want(t, 1, "subject=database ship", "verdict=differs", "description=missing at "+b.Peer)
		found.Want(t, 1, "subject=database plant", "verdict=note", "description=VGROUPS 1.*VGROUPS 2.*")
		found.Want(t, 1, "subject=database plant", "verdict=differs", "statement=.* KEEP 100d", "at="+b.Peer)
		found.Want(t, 1, "subject=table plant.notes", `description=.*y NCHAR\(8\).*the order differs.*`)
		found.Want(t, 2, "subject=user ann")
	})
	step(t, "fix creates missing objects and prints the other statements", func(t *testing.T) {
		left := a.pipe(t, 1, "check --fix -t "+b.Peer)
		left.Want(t, 0, "subject=database ship")
		for _, f := range left.Want(t, 2, "subject=user ann") {
			b.Run(t, strings.Replace(client.Text(f["statement"]), "<password>", "'another one'", 1))
		}
		tnode(t, 1, "pipe check -c "+a.Conf+" -t "+b.Peer, "the same accounts and privileges", "run manually at "+b.Peer+": ALTER DATABASE plant KEEP 100d;")
	})
	step(t, "an immutable option is rejected with an explanation", func(t *testing.T) {
		found.Want(t, 1, "subject=database fine", "verdict=differs", "description=PRECISION.*")
		a.pipe(t, 1, "start -i p --merge -t "+b.Peer, "PRECISION 'ns' at the source and 'ms' at the sink", "create it with PRECISION 'ns'", "ALTER DATABASE fine REPLICATE 0")
		checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", b.HTTP, "-s", "ALTER DATABASE fine PRECISION 'ns'"), 1, "precision is fixed")
		a.Run(t, "ALTER DATABASE fine REPLICATE 0")
		settle(t, a)
	})
	step(t, "only rows within the shorter KEEP are compared", func(t *testing.T) {
		a.pipe(t, 0, "check").Want(t, 1, "subject=rows of plant", "verdict=equal", "description=100 rows in 10 tables")
	})
	step(t, "a value written at the sink is found, and fix leaves it", func(t *testing.T) {
		b.Run(t, fmt.Sprintf("INSERT INTO plant.m0 VALUES (%d, 7)", yesterday))
		left := a.pipe(t, 1, "check p plant --fix").Want(t, 2, "verdict=differs", "statement=")
		left.Want(t, 1, "description=100 rows.*no reverse pipe from.*")
		left.Want(t, 1, "description=.*the sink has newer values.*")
		b.Show(t, "SELECT v FROM plant.m0").Want(t, 1, "v=7")
	})
	step(t, "fix names the tables that it cannot repair", func(t *testing.T) {
		b.Run(t, "INSERT INTO plant.m1 VALUES (NOW - 1h, 1)", "INSERT INTO plant.notes (ts) VALUES (NOW - 1h)",
			"ALTER TABLE plant.m2 SET TAG k = 99", "CREATE TABLE plant.extra USING plant.meters TAGS (9)")
		left := a.pipe(t, 1, "check p plant --fix").Want(t, 5, "verdict=differs", "statement=")
		left.Want(t, 2, "subject=table plant.(m1|notes)", "description=.*the sink has rows that the source lacks.*")
		left.Want(t, 1, "subject=table plant.m2", "description=.*k=2.*k=99.*SET TAG")
		left.Want(t, 1, "subject=table plant.extra", "description=only at .*"+b.HTTP+".*")
	})
}
