package requirements

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestReplicaCommands(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	for _, db := range []string{"plant", "ship", "log", "audit"} {
		a.Create(t, db, "VGROUPS 1")
		a.Write(t, db, 0, 100)
	}
	id := testStartCommand(t, a, b)
	testControlCommands(t, a, b, id)
	testLimitAndRemove(t, a, b, id)
}

func testStartCommand(t *testing.T, a, b *site) (id string) {
	step(t, "the error says what to configure", func(t *testing.T) {
		a.pipe(t, 1, "status", "replication is not enabled", "tnode pipe start")
		checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", a.HTTP, "-s", "START PIPE p"), 1, "Replication is not enabled", "CREATE PIPE")
	})
	step(t, "start needs both sides", func(t *testing.T) {
		closedPort := programs.LocalAddr(programs.FreePort(t))
		a.pipe(t, 2, "start", "specify the sink cluster with -t")
		a.pipe(t, 3, "start -t "+closedPort, "the sink "+closedPort+" is unreachable")
		tnode(t, 3, "pipe start -f "+closedPort+" -t "+b.Peer, "the source "+closedPort+" is unreachable")
		a.pipe(t, 1, "start -t "+a.HTTP, "belong to the same cluster")
		a.pipe(t, 1, "start -t "+b.Peer+" plnat", "no database plnat")
		a.pipe(t, 1, "start -t "+b.Peer+" --sink-password-file "+writeFile(t, a.Dir, "wrong", "wrong"), "rejected the login of root", "--sink-password")
		a.Show(t, "SHOW PIPES").Want(t, 0)
	})
	step(t, "start prints an ID and runs the initial sync", func(t *testing.T) {
		id = a.pipe(t, 0, "start -t "+b.Peer+" plant", "copied 100 rows").Want(t, 1, "pipe=[a-z]{4,8}", "result=created").Cell("pipe")
		b.Show(t, "SELECT COUNT(*) AS n FROM plant.meters").Want(t, 1, "n=100")
		b.Show(t, "SHOW DATABASES").Want(t, 1)
	})
	step(t, "any form of the address finds that pipe", func(t *testing.T) {
		for _, sink := range []string{b.Peer, b.HTTP, "http://" + b.HTTP, programs.LocalAddr(programs.FreePort(t)) + "," + b.Peer} {
			a.pipe(t, 0, "start -t "+sink+" plant").Want(t, 1, "pipe="+id, "result=started")
		}
		a.Show(t, "SHOW PIPES").Want(t, 1).Want(t, 1, "sink=http://"+b.HTTP, "databases=plant")
	})
	step(t, "start -i adds a database", func(t *testing.T) {
		a.pipe(t, 0, "start -i "+id+" ship")
		a.pipe(t, 0, "start -i "+id+" ship")
		a.pipe(t, 0, "status "+id).Want(t, 2)
		converge(t, a, b, "ship", 100)
		a.pipe(t, 1, "start -i nosuch ship", "it has "+id)
	})
	step(t, "all but log and audit, also later ones", func(t *testing.T) {
		a.pipe(t, 0, "start --no-wait -t "+b.Peer, "replicates only plant", "--all")
		a.pipe(t, 0, "start --all -t "+b.Peer)
		a.Run(t, "CREATE DATABASE later VGROUPS 1")
		settle(t, a)
		b.Show(t, "SHOW DATABASES").Want(t, 3).Want(t, 3, "name=plant|ship|later")
	})
	step(t, "a switch for each database, also an empty one", func(t *testing.T) {
		a.Show(t, "SHOW REPLICATION DATABASES").Want(t, 1, "db_name=later", "enabled=1", "pipes="+id)
		a.Run(t, "ALTER DATABASE later REPLICATE 0")
		a.Show(t, "SHOW REPLICATION DATABASES").Want(t, 3, "enabled=0")
		a.pipe(t, 0, "status").Want(t, 0, "database=later")
		a.Run(t, "CREATE TABLE later.t (ts TIMESTAMP, v INT)", "ALTER DATABASE later REPLICATE 1")
		b.AwaitRows(t, "SHOW later.TABLES", "table_name=t")
		settle(t, a)
	})
	return id
}

func testControlCommands(t *testing.T, a, b *site, id string) {
	step(t, "status and diff have their columns", func(t *testing.T) {
		for verb, want := range map[string]string{
			"pipe diff":   "pipe database source sink vgroup_id current latest diff",
			"pipe status": "pipe task source sink database status note",
		} {
			head := strings.Split(tnode(t, 0, verb+" -c "+a.Conf+" "+id), "\n")[1]
			if got := strings.Join(strings.Fields(strings.ReplaceAll(head, "│", "")), " "); got != want {
				t.Errorf("%s: got %q, want %q", verb, got, want)
			}
		}
	})
	step(t, "stop keeps the position, and warns", func(t *testing.T) {
		a.pipe(t, 0, "stop "+id+" ship", "WAL_RETENTION_SIZE")
		a.pipe(t, 0, "status").Want(t, 1, "status=paused").Want(t, 1, "database=ship")
		rows := 100
		programs.Await(t, "new rows are no longer shipped", func() bool { // The host takes a moment to stop the stream.
			a.Write(t, "ship", rows, rows+1)
			a.Write(t, "plant", rows, rows+1)
			rows++
			b.AwaitCount(t, "plant", rows)
			return len(b.Show(t, fmt.Sprintf("SELECT v FROM ship.meters WHERE ts >= %d", yesterday+int64(rows-5)))) == 0
		})
		a.Write(t, "ship", rows, 1000)
		a.pipe(t, 0, "diff "+id+" ship", "is paused").Want(t, 1).Want(t, 1, "diff="+positive)
	})
	step(t, "restart resumes from that position", func(t *testing.T) {
		a.pipe(t, 0, "restart "+id+" ship")
		converge(t, a, b, "ship", 1000)
		a.Show(t, showStreams).Want(t, 1, "db_name=ship", "state=ENABLED", "resynced_rows=100") // All of these rows are from the initial sync.
	})
	step(t, "the status while the sink is down, and after", func(t *testing.T) {
		settle(t, a)
		b.Stop()
		for n := range 2 {
			a.Write(t, "ship", 1000+n, 1001+n)
		}
		a.AwaitRows(t, showStreams, "db_name=ship", "note=no answer.*")
		a.pipe(t, 0, "status").Want(t, 1, "database=ship", "status=interrupted", "note=no answer from http://"+b.HTTP+".*")
		a.pipe(t, 0, "diff "+id+" ship").Want(t, 1, "diff=[2-9]")
		a.pipe(t, 3, "check", "is unreachable")
		b.Boot(t)
		a.pipe(t, 0, "restart")
		settle(t, a)
		diff := a.pipe(t, 0, "diff "+id+" ship")
		diff.Want(t, 1, "diff=0", "current="+diff.Cell("latest"))
	})
}

func testLimitAndRemove(t *testing.T, a, b *site, id string) {
	step(t, "the number of sinks has a limit, and one command applies to all pipes", func(t *testing.T) {
		const create = "CREATE PIPE p%d WITH SOURCE ('source.databases'='none') WITH SINK ('sink.node-urls'='127.0.0.1:1')"
		for n := 2; n <= 16; n++ {
			a.Run(t, fmt.Sprintf(create, n))
		}
		if _, err := a.Client.Exec(t.Context(), fmt.Sprintf(create, 17)); !strings.Contains(fmt.Sprint(err), "at most 16") {
			t.Errorf("got %v, want the limit", err)
		}
		a.pipe(t, 0, "stop")
		a.Show(t, "SHOW PIPES").Want(t, 16, "state=DISABLED")
		a.pipe(t, 0, "restart")
		a.Show(t, "SHOW PIPES").Want(t, 16, "state=ENABLED")
	})
	step(t, "remove after stop, or by force", func(t *testing.T) {
		a.pipe(t, 1, "remove "+id, "--force")
		a.pipe(t, 0, "stop "+id)
		a.pipe(t, 0, "remove "+id).Want(t, 1, "result=removed")
		a.pipe(t, 0, "remove "+id, "nothing to remove")
		a.pipe(t, 0, "remove p2 --force")
		a.Show(t, "SHOW PIPES").Want(t, 14).Want(t, 0, "name=p2|"+id)
		converge(t, a, b, "ship", 1002)
	})
}

// A pipe trusts a sink's own certificate, and later commands trust what the pipe does.
func TestPipeOverTLS(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 1")
	a.pipe(t, 0, "start -i p -t "+b.Peer)

	cert, key := filepath.Join(b.Dir, "crt"), filepath.Join(b.Dir, "key")
	const selfSigned = "req -x509 -newkey ed25519 -nodes -subj /CN=b -addext subjectAltName=IP:127.0.0.1"
	checkCommand(t, command(t, "openssl", append(strings.Fields(selfSigned), "-out", cert, "-keyout", key)...), 0)
	b.Stop()
	b.Configure("tlsCert "+cert, "tlsKey "+key)
	b.Start()
	programs.Await(t, "the sink serves", func() bool { return b.CountLog("msg=serving") == 2 })

	a.pipe(t, 3, "start -t https://"+b.HTTP, "unknown authority", "--sink-ca")
	a.pipe(t, 0, "start -t https://"+b.HTTP+" --sink-ca "+cert, "Running").Want(t, 1, "pipe=p", "sink=https://"+b.HTTP)
	a.pipe(t, 0, "status --both")
	a.pipe(t, 3, "check -t https://"+b.HTTP, "unknown authority") // -t may name any cluster
}
