package upgrade

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// TestOldStore: programs with Badger and without send each other copies, and follow each other in
// one directory after kill -9. At last Badger's files go, and all rows are there.
func TestOldStore(t *testing.T) {
	if !*long {
		t.Skip("make upgrade runs it")
	}
	before, now := buildBefore(t), programs.Path("")
	c := newCluster(t, before)
	a, b := c.hosts[0], c.hosts[1]
	c.must("CREATE DATABASE one REPLICA 1 VGROUPS 2") // one on each host
	c.must("CREATE STABLE one.s (ts TIMESTAMP, n BIGINT) TAGS (k INT)")
	start, rows := time.Now().UnixMilli(), int64(0)
	insert := func() {
		for i := range 24 {
			var values strings.Builder
			for range []int{1, 7, 2000}[i%3] {
				rows++
				fmt.Fprintf(&values, "(%d, %d)", start+rows, rows*rows*rows*7919%(1<<40))
			}
			c.must(fmt.Sprintf("INSERT INTO one.t%d USING one.s TAGS (1) VALUES %s", i%8, &values))
		}
	}
	kill := func(p *programs.Process, version string) {
		insert()
		p.End(syscall.SIGKILL)
		p.From = version
		p.Start()
	}
	// No program shows where its log begins. After two checkpoints a new replica needs a copy.
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		insert()
	}
	kill(b, now)
	insert()
	c.must("ALTER DATABASE one REPLICA 2")
	c.compare()
	for _, h := range c.hosts {
		programs.Await(t, "each version has got a copy of one.s", func() bool { return len(filesOf(h, "progress")) > 0 })
	}
	for _, step := range []struct {
		host    *programs.Process
		version string
	}{{b, before}, {b, now}, {a, now}} {
		c.whole()
		kill(step.host, step.version)
		c.compare()
	}
	programs.AwaitSeen(t, "the old stores go", func() (bool, string) {
		left := append(filesOf(a, "MANIFEST"), filesOf(b, "MANIFEST")...)
		return len(left) == 0, fmt.Sprint(left)
	})
	c.compare()
	if got, _ := c.must("SELECT COUNT(*) FROM one.s").Int(0, 0); got != rows {
		t.Errorf("got %d rows, want %d", got, rows)
	}
}

// filesOf is the files of a name in the states of a host's vnodes.
func filesOf(p *programs.Process, name string) (paths []string) {
	_ = filepath.WalkDir(p.Dir, func(path string, _ fs.DirEntry, _ error) error { // files come and go
		if filepath.Base(path) == name && strings.HasPrefix(filepath.Base(filepath.Dir(path)), "state-") {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}
