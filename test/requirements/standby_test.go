package requirements

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestReadOnlyStandby checks what READONLY refuses. test/guides follows the failover to a standby.
func TestReadOnlyStandby(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 1")
	a.Write(t, "plant", 0, 20)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	b.Run(t, "CREATE DATABASE own VGROUPS 1", "CREATE TABLE own.t (ts TIMESTAMP, v INT)")
	b.Run(t, "ALTER DATABASE plant READONLY 1")
	b.Stop()
	b.Boot(t)

	step(t, "clients cannot write", func(t *testing.T) {
		const remedy = "ALTER DATABASE plant READONLY 0"
		for _, statement := range []string{
			"INSERT INTO plant.m0 VALUES (NOW, 1)", "INSERT INTO own.t VALUES (NOW, 1) plant.m0 VALUES (NOW, 1)", "DELETE FROM plant.meters",
			"CREATE TABLE plant.t (ts TIMESTAMP, v INT)", "CREATE TABLE plant.m9 USING plant.meters TAGS (9)",
			"ALTER STABLE plant.meters ADD COLUMN x INT", "ALTER TABLE plant.m0 SET TAG k = 9",
			"DROP TABLE plant.m0", "DROP STABLE plant.meters", "UNDROP TABLE plant.m0",
		} {
			b.CheckRejected(t, statement, "read-only", remedy)
		}
		backup := t.TempDir() + "/backup"
		tnode(t, 0, "backup -h "+b.HTTP+" "+backup)
		tnode(t, 1, "restore --merge -h "+b.HTTP+" "+backup, remedy)
	})
	step(t, "everything else works", func(t *testing.T) {
		b.Run(t, "INSERT INTO own.t VALUES (NOW, 1)", "SHOW plant.DROPPED TABLES", "ALTER DATABASE plant KEEP 3000d")
		b.Show(t, "SHOW REPLICATION DATABASES").Want(t, 1, "readonly=1", "db_name=plant")
		a.Run(t, "ALTER STABLE plant.meters ADD COLUMN x INT", "DROP TABLE plant.m0")
		a.Write(t, "plant", 21, 24)
		converge(t, a, b, "plant", 20)
	})
}

// revertAfter runs do, and then reverts the site's data directory to its earlier state.
func (s *site) revertAfter(t *testing.T, do func()) {
	t.Helper()
	data, snapshot := filepath.Join(s.Dir, "data"), filepath.Join(s.Dir, "snapshot")
	s.Stop()
	checkCommand(t, command(t, "cp", "-a", "--sparse=always", data, snapshot), 0)
	s.Boot(t)
	do()
	s.Stop()
	if err := errors.Join(os.RemoveAll(data), os.Rename(snapshot, data)); err != nil {
		t.Fatal(err)
	}
	s.Boot(t)
}

// fix runs tnode pipe check --fix until it has a verdict, and checks the exit code.
// There is no verdict while a stream compares rows, which a restart or an UNDROP starts.
func (s *site) fix(t *testing.T, code int) (l listing) {
	t.Helper()
	const undecided = 4
	programs.AwaitSeen(t, "check --fix has a verdict", func() (bool, string) {
		settle(t, s)
		cmd := command(t, programs.Path("tnode"), "pipe", "check", "--fix", "--json", "-f", s.Peer)
		out, err := cmd.Output()
		got := cmd.ProcessState.ExitCode()
		if got != undecided && (got != code || json.Unmarshal(out, &l) != nil) {
			t.Fatalf("check --fix: got %v, want exit code %d: %s", err, code, out)
		}
		return got == code, string(out)
	})
	return l
}

// TestFixRefillsStandby makes a one-way standby differ from its source, and follows the
// advice of tnode pipe check --fix. The source's rows and tags must never change.
func TestFixRefillsStandby(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Write(t, "d", 0, 20)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	const all = "SELECT tbname, * FROM d.meters ORDER BY ts"
	original := fmt.Sprint(a.Show(t, all))
	refill := func(t *testing.T) {
		t.Helper()
		a.fix(t, 0).Want(t, 1, "subject=rows of d", "verdict=equal", "description=20 rows.*")
		if x, y := fmt.Sprint(a.Show(t, all)), fmt.Sprint(b.Show(t, all)); x != original || y != original {
			t.Fatalf("got %s at the source and %s at the sink, want %s", x, y, original)
		}
	}
	advice := func(t *testing.T, table, pattern string) listing {
		t.Helper()
		return a.fix(t, 1).Want(t, 1, "subject=table "+table, "description="+pattern)
	}
	ownRow := fmt.Sprintf("INSERT INTO d.m0 VALUES (%d, 1)", yesterday-1)

	step(t, "after a wrong DELETE", func(t *testing.T) {
		b.Run(t, "DELETE FROM d.meters")
		a.pipe(t, 1, "check")
		refill(t)
	})
	step(t, "a row that only the standby has is discarded", func(t *testing.T) {
		b.Run(t, ownRow)
		advice(t, "d.m0", ".*DROP the table there and run --fix again")
		b.Run(t, "DROP TABLE d.m0")
		refill(t)
		b.Run(t, "UNDROP TABLE d.m0 AS saved")
		b.Show(t, "SELECT v FROM d.saved").Want(t, 4).Want(t, 1, "v=1")
		b.Run(t, "DROP TABLE d.saved")
	})
	step(t, "the standby has newer tags", func(t *testing.T) {
		b.Run(t, "ALTER TABLE d.m3 SET TAG k = 9")
		advice(t, "d.m3", ".*at the source with ALTER TABLE .*SET TAG")
		a.Run(t, "ALTER TABLE d.m3 SET TAG k = 3")
		refill(t)
	})
	step(t, "the source has forgotten a DELETE", func(t *testing.T) {
		a.revertAfter(t, func() {
			a.Run(t, "DELETE FROM d.m4")
			b.AwaitCount(t, "d", 18)
		})
		advice(t, "d.m4", ".*Export the missing rows and insert them again")
		a.Write(t, "d", 0, 20)
		refill(t)
	})
	for _, table := range []string{"m1", "meters"} {
		forgetDrop := func(t *testing.T) {
			a.revertAfter(t, func() {
				a.Run(t, "DROP TABLE d."+table)
				b.AwaitRows(t, "SHOW d.DROPPED TABLES", "name="+table)
				settle(t, a)
			})
		}
		step(t, "the source has forgotten a DROP of "+table, func(t *testing.T) {
			forgetDrop(t)
			b.Run(t, advice(t, "d."+table, "in the trash at http://"+b.HTTP+".*").Cell("statement"))
			refill(t)
		})
		step(t, "the standby has also purged "+table, func(t *testing.T) {
			forgetDrop(t)
			b.Run(t, "PURGE TABLE d."+table)
			_, statements, _ := strings.Cut(advice(t, "d."+table, "hidden at http://"+b.HTTP+".*").Cell("description"), "run there: ")
			a.Run(t, strings.Split(statements, "; ")...)
			refill(t)
		})
	}
	step(t, "a row that only the standby has is kept", func(t *testing.T) {
		b.Run(t, ownRow)
		advice(t, "d.m0", ".*merge both sides with tnode pipe start --both.*")
		a.pipe(t, 0, "start --both -t "+b.Peer)
		converge(t, a, b, "d", 21)
	})
}

// TestFixRefillsRelay follows the advice for a sink whose own removals are replicated.
func TestFixRefillsRelay(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	last := startSite(t)
	a.Create(t, "d", "VGROUPS 1")
	a.Write(t, "d", 0, 20)
	a.pipe(t, 0, "start -t "+b.Peer)
	b.pipe(t, 0, "start -t "+last.Peer)

	b.Run(t, "DROP TABLE d.m1", fmt.Sprintf("INSERT INTO d.m0 VALUES (%d, 1)", yesterday-1))
	converge(t, b, last, "d", 18)
	a.Write(t, "d", 20, 28)
	found := a.fix(t, 1)
	found.Want(t, 1, "subject=table d.m0", "description=.*DELETE the rows that only the sink has")
	b.Run(t, found.Want(t, 1, "subject=table d.m1").Cell("statement"), fmt.Sprint("DELETE FROM d.m0 WHERE ts = ", yesterday-1))
	a.fix(t, 0)
	converge(t, a, b, "d", 28)
	converge(t, b, last, "d", 28)
}
