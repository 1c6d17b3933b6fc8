package guides

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

const (
	replicationPage = "guides/sites/replication.md"
	operationsPage  = "guides/sites/replication-operations.md"
)

// twins are the two clusters of the guides to replication.
type twins struct {
	*guide
	a, b *readme.Site
}

// newTwins prepares the files that the guides ask for. Afterwards plant has 100 rows on a.
func newTwins(t *testing.T, a, b *readme.Site) twins {
	machines := map[string]*readme.Machine{"a": a.Hosts[0], "b": b.Hosts[0]}
	for _, m := range machines {
		m.Save("root.txt", readme.Password+"\n")
	}
	generatePassword(t, "reference/pipes.md#create-an-account-manually", "mirror.txt", b.Hosts[0], a.Hosts[0])
	a.CopyCA(b.Hosts[0], "a.crt")
	b.CopyCA(a.Hosts[0], "b.crt")
	for _, s := range []*readme.Site{a, b} { // each has created the README's collector
		s.Run(t, "DROP USER line2")
	}
	a.Run(t, createMeters)
	write(t, a, 0, 100)
	return twins{newGuide(t, machines, replicationPage, operationsPage, "reference/pipes.md#accounts-of-pipes"), a, b}
}

// twoSingleHosts installs the smallest clusters that the guide allows.
func twoSingleHosts(t *testing.T) twins {
	n, init := readme.NewNetwork(t), docs.Command(t, replicationPage, "tnode init ")
	return newTwins(t, n.Install(init), n.Install(strings.Replace(init, " a.", " b.", 1)))
}

// join follows the first section, and returns the command that creates the pipes.
func (g twins) join(t *testing.T) string {
	t.Helper()
	start := g.follow(t, "Start replication", "pipe twin", "Running: the last resync copied")
	// The pipe from b starts second. That makes the pipe from a resync once more, at its next handshake.
	// The last resync has therefore copied either all rows or none, and only the check counts them.
	g.await(t, "Start replication", "running", "100 rows")
	return start
}

// Each pipe must reach, and trust, the host that the command does not name.
func TestTwoPairs(t *testing.T) {
	t.Parallel()
	n := readme.NewNetwork(t)
	g := newTwins(t, installPair(t, n, "a", "a2", "w"), installPair(t, n, "b", "b2", "w2"))
	g.join(t)
	g.follow(t, "Check the status", "https://a2.example.com:6041", "https://b2.example.com:6041")

	a := g.machines["a"]
	a.Run(t, docs.Command(t, replicationPage, "cat /etc/tnode/ca.crt"))
	a.Run(t, readme.WithPassword("tnode sql -h b2.example.com,a2.example.com --ca both.crt -p -s 'SHOW DATABASES'"), "plant")

	g.a.Stop()
	g.b.Stop()
	write(t, g.a, 100, 110)
	write(t, g.b, 110, 120)
	converge(t, g.a, g.b, 120)
}

func TestReplication(t *testing.T) {
	t.Parallel()
	g := twoSingleHosts(t)
	a, b := g.a, g.b
	a.Run(t, "CREATE USER ann PASS 'a long one'", "GRANT READ ON plant.* TO ann")
	start := g.join(t)
	g.follow(t, "Check the status", "https://a.example.com:6041", "https://b.example.com:6041")
	g.follow(t, "Check the lag", "lag_ms")
	g.follow(t, "Compare and repair", "100 rows")

	bubble.Step(t, "one side is down", func(t *testing.T) {
		g.follow(t, "Take one cluster offline")
		g.follow(t, "Take one cluster offline", "stopped")
		b.Stop()
		write(t, a, 100, 200)
		g.follow(t, "Change the schema")
		g.follow(t, "WAL retention", "runway_seconds")
		b.Boot(t)
		g.follow(t, "Take one cluster offline", "started")
		g.follow(t, "Resync after a long outage", "Running")
		converge(t, a, b, 200)
	})
	bubble.Step(t, "one side is reinstalled", func(t *testing.T) {
		b.Reinstall(t)
		b.CopyCA(a.Hosts[0], "b.crt")
		a.Hosts[0].Run(t, start, "started", "created")
		converge(t, a, b, 200)
	})
	bubble.Step(t, "a conflict", g.conflict)
	bubble.Step(t, "the schema owner", func(t *testing.T) {
		g.follow(t, "Drop or rename a column", "a.example.com")
		g.follow(t, "Drop or rename a column", "local")
	})
	bubble.Step(t, "other accounts, and removing the pipes", func(t *testing.T) {
		renew := docs.Command(t, "reference/pipes.md#accounts-of-pipes", "tnode pipe start -i twin")
		a.Hosts[0].Run(t, readme.WithPassword(renew), "Running")
		g.follow(t, "Create an account manually")
		a.AwaitRows(t, "SHOW GRANTS", "user_name=mirror") // otherwise check would report a difference
		b.AwaitRows(t, "SHOW GRANTS", "user_name=ann")
		g.follow(t, "Create an account manually", "Running")

		a.Create(t, "later", "") // the pipe's account creates it at the sink
		b.AwaitRows(t, "SHOW DATABASES", "name=later")
		a.Write(t, "later", 0, 1)
		testsite.Converge(t, a.Site, b.Site, "later", 1)

		testsite.Settle(t, a.Site, b.Site)
		g.follow(t, "Remove replication", "removed")
		a.Show(t, "SHOW PIPES").Want(t, 0)
		b.Show(t, "SHOW PIPES").Want(t, 0)
		converge(t, a, b, 202)
	})
	g.checkComplete(t, "Make it read-only", "Fail over") // TestStandby runs those
}

func (g twins) conflict(t *testing.T) {
	a, b := g.a, g.b
	testsite.Settle(t, a.Site, b.Site)
	b.Stop()
	a.Run(t, "ALTER STABLE plant.meters ADD COLUMN level INT", "INSERT INTO plant.m0 (ts, level) VALUES (NOW, 1)")
	a.Stop()
	b.Boot(t)
	b.Run(t, "ALTER STABLE plant.meters ADD COLUMN level DOUBLE", "INSERT INTO plant.m1 (ts, level) VALUES (NOW, 2.5)")
	a.Boot(t)

	// A reader copies the task from the status. The super table is held back in each vgroup.
	// In the seconds before that, the task can have another name.
	const refusal = "note=.*level INT.*level DOUBLE.*RENAME it on one side.*held back.*SKIP PIPE.*"
	task := a.AwaitRows(t, testsite.ShowStreams, refusal).Cell("task")
	machine, skip := g.next(t, "Skip an entry")
	machine.Run(t, strings.Replace(skip, "2-938", task, 1), "SKIPPED")
	g.follow(t, "Resolve a schema conflict")
	testsite.Settle(t, b.Site, a.Site)

	machine.Run(t, "! tnode pipe check --password-file root.txt", "the source password is not sent to it", "--sink-password-file")
	machine.Run(t, "! tnode pipe check --fix twin plant --sink-password-file root.txt", "differs", "--any-order")
	converge(t, a, b, 202)
	for _, s := range []*readme.Site{a, b} {
		s.Show(t, "SELECT SUM(level) AS x, SUM(level_2) AS y FROM plant.meters").Want(t, 1, "x=2.5", "y=1")
	}
}

func TestStandby(t *testing.T) {
	t.Parallel()
	g := twoSingleHosts(t)
	a, b := g.a, g.b
	machine, start := g.next(t, "Start replication")
	machine.Run(t, strings.Replace(start, "--both ", "--merge ", 1), "Running") // as the guide says
	g.follow(t, "Make it read-only", "readonly")
	b.CheckRejected(t, "DELETE FROM plant.meters", "read-only")
	a.Run(t, "ALTER STABLE plant.meters ADD COLUMN x INT")
	testsite.Settle(t, a.Site)

	for range 3 {
		g.follow(t, "Fail over")
	}
	b.Run(t, "ALTER STABLE plant.meters DROP COLUMN x")
	write(t, b, 100, 105)
	converge(t, a, b, 105)
	a.CheckRejected(t, "DELETE FROM plant.meters", "read-only")
}

func TestExampleScripts(t *testing.T) {
	t.Parallel()
	g := twoSingleHosts(t)
	a, b := g.machines["a"], g.machines["b"]
	examples, err := filepath.Abs("../../examples/pipe")
	if err != nil {
		t.Fatal(err)
	}

	a.Run(t, examples+"/source.sh b.example.com:6041 b.crt root.txt", "1210000")
	testsite.Settle(t, g.a.Site)
	b.Run(t, examples+"/sink.sh", "price", "1210000")
	a.Run(t, "tnode pipe check example example --sink-password-file root.txt", "equal", "1210000 rows in 5001 tables")
}
