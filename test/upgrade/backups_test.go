package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// runTnode runs a subcommand of the tnode in the directory version against the first host.
func (c *cluster) runTnode(version, command string, args ...string) {
	c.T.Helper()
	runIn(c.T, ".", filepath.Join(version, "tnode"), append([]string{command, "-h", c.Hosts[0].HTTP}, args...)...)
}

// mixTools backs up and restores a cluster of each version with the tool of the other.
func mixTools(t *testing.T, before, now string) {
	for hosts, tool := range map[string]string{before: now, now: before} {
		c := newCluster(t, hosts)
		insert := "INSERT INTO d.t VALUES"
		for i := range 200 { // enough for a block
			insert += fmt.Sprintf(" (NOW - %ds, 1)", i)
		}
		c.must(insert)
		backup := filepath.Join(t.TempDir(), "backup")
		c.runTnode(tool, "backup", "-d", "d", backup)
		c.runTnode(tool, "restore", "--as", "e", backup)
		c.awaitText("SELECT SUM(n) FROM e.t", "[[200]]")
	}
}

// moveOlderCluster follows the guide for a cluster that release 0.2.0 has created, with a stream.
func moveOlderCluster(t *testing.T, before, now string) {
	dir := t.TempDir()
	runIn(t, ".", "tar", "--no-same-owner", "-xzf", "../e2e/testdata/unsupported/0.2.0.tar.gz", "-C", dir)
	old := &cluster{programs.NewCluster(t, 2)}
	for i, name := range []string{"arbitrator", "a", "b"} {
		p := old.Processes()[i]
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(p.Dir, "data")); err != nil {
			t.Fatal(err)
		}
		p.BinDir = before
		p.Start()
	}
	old.Client = programs.Dial(t, old.Hosts...)
	old.AwaitHealthy()
	old.awaitLevel(level.OldestPeer)

	b := old.Hosts[1]
	b.Stop()
	runIn(t, b.Dir, "cp", "-a", "data", filepath.Join(dir, "stopped"))
	b.BinDir = now
	b.ExpectStartFailure("a directory with a stream of release 0.2.0", "back up with 0.3.0 and restore")
	runIn(t, b.Dir, "diff", "-r", "data", filepath.Join(dir, "stopped"))
	b.BinDir = before
	b.Start()
	old.AwaitHealthy()

	backup := filepath.Join(dir, "next")
	old.runTnode(before, "backup", "-d", "site", "--base", filepath.Join(dir, "site.backup"), backup)
	fresh := newCluster(t, now)
	fresh.runTnode(now, "restore", backup)
	for _, query := range []string{"SELECT COUNT(*), SUM(s0), SUM(s99) FROM site.opc_dot_ua", "SELECT total FROM site.meters_1h"} {
		fresh.awaitText(query, fmt.Sprint(old.must(query).Data))
	}
	fresh.awaitText("SHOW STREAMS", "ready")
	fresh.sendLines(fresh.Hosts[0], "site", "opc.ua,id=0 s0=1000")
	fresh.awaitText("SELECT MAX(s0) FROM site.opc_dot_ua", "[[1000]]")

	// The other way in the guide creates the stream again, and upgrades in place.
	streams := old.must("SHOW STREAMS")
	for i, name := range programs.Column(t, streams, "stream_name") {
		old.must("DROP STREAM " + name)
		old.must(programs.Column(t, streams, "sql")[i])
	}
	for _, h := range old.Hosts {
		old.upgrade(h, before)
		old.AwaitHealthy()
	}
	for _, h := range old.Hosts { // the guide's wait: 0.3.0 saves its metadata every 5 s, and not when it stops
		programs.Await(t, "the host has saved the new metadata", func() bool {
			saved, err := mnode.ReadCheckpoint(filepath.Join(h.Dir, "data", "mnode"))
			return err == nil && saved.Level == level.OldestPeer
		})
	}
	for _, h := range old.Hosts {
		old.upgrade(h, now)
		old.AwaitHealthy()
	}
	old.awaitLevel(level.Newest)
	const totals = "SELECT total FROM site.meters_1h"
	old.awaitText(totals, fmt.Sprint(fresh.must(totals).Data))
}
