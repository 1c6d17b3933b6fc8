package requirements

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// guide runs the commands on pages of docs/guides, one code block at a time. The first line of a
// block names the host to run it on.
type guide struct {
	a, b   *site
	dir    string
	blocks map[string][]string // blocks not yet run, by section heading
}

var pipeGuides = []string{
	"guides/sites/replication.md",
	"guides/sites/replication-operations.md",
	"reference/pipes.md#accounts-of-pipes",
}

func newGuide(t *testing.T, pages ...string) *guide {
	g := &guide{dir: t.TempDir(), blocks: map[string][]string{}}
	g.a, g.b = twoSites(t)
	for _, page := range pages {
		for _, section := range regexp.MustCompile(`\n##+ `).Split(docs.Read(t, page), -1) {
			heading, _, _ := strings.Cut(section, "\n")
			for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
				g.blocks[heading] = append(g.blocks[heading], m[1])
			}
		}
	}
	config := client.DefaultConfig()
	config.Password = "something better"
	for _, s := range []*site{g.a, g.b} {
		s.Run(t, "ALTER USER root PASS 'something better'")
		s.Client = programs.DialWith(t, config, s.Process)
	}
	writeFile(t, g.dir, "root.txt", config.Password)
	writeFile(t, g.dir, "mirror.txt", "a long one")
	return g
}

// follow runs the next block under a heading, expects words in its output and returns the block.
func (g *guide) follow(t *testing.T, heading string, words ...string) string {
	t.Helper()
	block := g.next(t, heading)
	checkCommand(t, g.command(t, block), 0, words...)
	return block
}

// await repeats the next block under a heading until it succeeds with words in its output. The
// block must not change anything.
func (g *guide) await(t *testing.T, heading string, words ...string) {
	t.Helper()
	block := g.next(t, heading)
	programs.AwaitSeen(t, fmt.Sprintf("the output has %q", words), func() (bool, string) {
		out, err := g.command(t, block).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", block, err, out)
		}
		return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(string(out), w) }), string(out)
	})
}

// next removes and returns the next block under a heading.
func (g *guide) next(t *testing.T, heading string) string {
	t.Helper()
	blocks := g.blocks[heading]
	if len(blocks) == 0 {
		t.Fatalf("no commands are left under %q", heading)
	}
	g.blocks[heading] = blocks[1:]
	return blocks[0]
}

// command returns a shell that runs a block on the site that its first line names.
func (g *guide) command(t *testing.T, block string) *exec.Cmd {
	on := g.a
	if strings.HasPrefix(block, "# on b") {
		on = g.b
	}
	wrapper := `tnode() { case "$*" in *" -f "*) command tnode "$@";; *) command tnode "$@" -c ` + on.Conf + ";; esac; }\n"
	cmd := command(t, "sh", "-ec", wrapper+strings.NewReplacer("a.example.com:6030", g.a.Peer, "b.example.com:6030", g.b.Peer).Replace(block))
	cmd.Dir = g.dir
	return cmd
}

func TestGuides(t *testing.T) {
	t.Parallel()
	g := newGuide(t, pipeGuides...)
	a, b := g.a, g.b
	a.Create(t, "plant", "VGROUPS 1")
	a.Write(t, "plant", 0, 100)
	a.Run(t, "CREATE USER ann PASS 'a long one'", "GRANT READ ON plant.* TO ann")
	var join string
	step(t, "two clusters are joined", func(t *testing.T) {
		join = g.follow(t, "Start replication", "pipe twin", "Running: the last resync copied")
		// The pipe from b starts second. That makes the pipe from a resync once more, at its next handshake.
		// The last resync has therefore copied either all rows or none, and only the check counts them.
		g.await(t, "Start replication", "running", "100 rows")
		g.follow(t, "Check the status", a.Peer, b.Peer)
		g.follow(t, "Check the lag", "lag_ms")
		g.follow(t, "Compare and repair", "100 rows")
	})
	step(t, "one side down", func(t *testing.T) {
		g.follow(t, "Take one cluster offline")
		g.follow(t, "Take one cluster offline", "stopped")
		b.Stop()
		a.Write(t, "plant", 100, 200)
		g.follow(t, "Change the schema")
		g.follow(t, "WAL retention", "runway_seconds")
		b.Boot(t)
		g.follow(t, "Take one cluster offline", "started")
		g.follow(t, "Resync after a long outage", "Running")
		converge(t, a, b, "plant", 200)
	})
	step(t, "one side is reinstalled", func(t *testing.T) {
		b.Stop()
		if err := errors.Join(os.RemoveAll(filepath.Join(b.Dir, "data")), os.RemoveAll(filepath.Join(b.Dir, "log"))); err != nil {
			t.Fatal(err)
		}
		siteOf(t, b.Start()).ready(t).Run(t, "ALTER USER root PASS 'something better'")
		g.blocks["Start replication"] = append(g.blocks["Start replication"], join)
		g.follow(t, "Start replication", "started", "created")
		converge(t, a, b, "plant", 200)
	})
	step(t, "a conflict", g.conflict)
	step(t, "the schema owner", func(t *testing.T) {
		g.follow(t, "Drop or rename a column", a.Peer)
		g.follow(t, "Drop or rename a column", "local")
	})
	step(t, "a dedicated account, and removing the pipes", func(t *testing.T) {
		g.follow(t, "Create an account manually")
		a.AwaitRows(t, "SHOW GRANTS", "user_name=mirror") // otherwise check would report a difference
		b.AwaitRows(t, "SHOW GRANTS", "user_name=ann")
		g.follow(t, "Create an account manually", "Running")
		a.Create(t, "later", "") // the pipe's account creates it at the sink
		b.AwaitRows(t, "SHOW DATABASES", "name=later")
		a.Write(t, "later", 0, 1)
		converge(t, a, b, "later", 1)
		settle(t, a, b)
		g.follow(t, "Remove replication", "removed")
		a.Show(t, "SHOW PIPES").Want(t, 0)
		b.Show(t, "SHOW PIPES").Want(t, 0)
		converge(t, a, b, "plant", 202)
	})
	for heading, left := range g.blocks {
		if len(left) > 0 && heading != "Make it read-only" && heading != "Fail over" { // TestReadOnlyStandby runs those
			t.Errorf("blocks under %q were not run: %q", heading, left)
		}
	}
}

func (g *guide) conflict(t *testing.T) {
	a, b := g.a, g.b
	settle(t, a, b)
	b.Stop()
	a.Run(t, "ALTER STABLE plant.meters ADD COLUMN level INT", "INSERT INTO plant.m0 (ts, level) VALUES (NOW, 1)")
	a.Stop()
	b.Boot(t)
	b.Run(t, "ALTER STABLE plant.meters ADD COLUMN level DOUBLE", "INSERT INTO plant.m1 (ts, level) VALUES (NOW, 2.5)")
	a.Boot(t)
	task := a.AwaitRows(t, showStreams, "note=.*level INT.*level DOUBLE.*RENAME it on one side.*SKIP PIPE.*").Cell("task")
	skip := g.blocks["Skip an entry"]
	skip[0] = strings.Replace(skip[0], "2-938", task, 1)
	g.follow(t, "Skip an entry", "SKIPPED")
	settle(t, a)
	g.follow(t, "Resolve a schema conflict")
	settle(t, b, a)
	password := filepath.Join(g.dir, "root.txt")
	a.pipe(t, 1, "check --password-file "+password, "the source password is not sent to it", "--sink-password-file")
	a.pipe(t, 1, "check --fix twin plant -t "+b.Peer+" --password-file "+password).Want(t, 1, "verdict=differs").Want(t, 1, "description=.*--any-order.*")
	converge(t, a, b, "plant", 202)
	for _, s := range []*site{a, b} {
		s.Show(t, "SELECT SUM(level) AS x, SUM(level_2) AS y FROM plant.meters").Want(t, 1, "x=2.5", "y=1")
	}
}

// TestHubGuide follows the guide with two single hosts, and without TLS. a is the site, and b the hub.
func TestHubGuide(t *testing.T) {
	t.Parallel()
	g := newGuide(t, "guides/sites/hub.md")
	adapt := strings.NewReplacer("# on the hub", "# on b", "REPLICA 2 ", "", "https://h1.example.com:6041,https://h2.example.com:6041", "http://"+g.b.HTTP)
	for _, blocks := range g.blocks {
		for i := range blocks {
			blocks[i] = adapt.Replace(blocks[i])
		}
	}
	writeFile(t, g.dir, "ship7.txt", "a long one")
	g.a.Run(t, "CREATE DATABASE plant VGROUPS 1 KEEP 30d", "CREATE STABLE plant.pumps (ts TIMESTAMP, flow DOUBLE) TAGS (hall INT)",
		"INSERT INTO plant.p1 USING plant.pumps TAGS (1) VALUES (NOW - 5h, 10) (NOW - 3h, 15)")
	g.follow(t, "Add a site")
	g.follow(t, "Add a site", "pipe hub", "copied 2 rows")
	g.follow(t, "Add a site", "plant_ship7", "12.5")
	g.follow(t, "Watch the sites", "plant_ship7", "connected")
	g.follow(t, "Send only summaries")
	g.follow(t, "Send only summaries", "Running")
	g.a.AwaitRows(t, "SELECT COUNT(*) AS n FROM history.pumps WHERE _n > 0", "n=2")
	g.a.Run(t, "START PIPE hub") // sends the summaries before the interval has passed
	g.await(t, "Send only summaries", "history_ship7", "12.")
	for heading, left := range g.blocks {
		if len(left) > 0 {
			t.Errorf("blocks under %q were not run: %q", heading, left)
		}
	}
}

func TestExamples(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	step(t, "the scripts ship 1,210,000 rows", func(t *testing.T) {
		const examples = "../../examples/pipe/"
		checkCommand(t, command(t, examples+"source.sh", b.HTTP, writeFile(t, a.Dir, "password", "taosdata"), "-h", a.HTTP), 0, "1210000")
		settle(t, a)
		checkCommand(t, command(t, examples+"sink.sh", "-h", b.HTTP), 0, "price", "1210000")
		a.pipe(t, 0, "check").Want(t, 1, "verdict=equal", "description=1210000 rows in 5001 tables")
	})
	step(t, "a pipe runs over https", func(t *testing.T) {
		cert, key := filepath.Join(b.Dir, "crt"), filepath.Join(b.Dir, "key")
		const selfSigned = "req -x509 -newkey ed25519 -nodes -subj /CN=b -addext subjectAltName=IP:127.0.0.1"
		checkCommand(t, command(t, "openssl", append(strings.Fields(selfSigned), "-out", cert, "-keyout", key)...), 0)
		b.Stop()
		b.Configure("tlsCert "+cert, "tlsKey "+key)
		b.Start()
		programs.Await(t, "the sink serves", func() bool { return b.CountLog("msg=serving") == 2 })
		a.pipe(t, 3, "start -t https://"+b.HTTP, "unknown authority", "--sink-ca")
		a.pipe(t, 0, "start -t https://"+b.HTTP+" --sink-ca "+cert, "Running").Want(t, 1, "pipe=example", "sink=https://"+b.HTTP)
	})
}
