package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

const password = "a long password"

// A plant is a cluster with the database d. In its statements, @0 to @9 stand for ten times of yesterday, a second apart.
type plant struct {
	*testhost.Cluster
	start int64 // @0, in milliseconds
	times *strings.Replacer
}

func newPlant(c *testhost.Cluster) *plant {
	p := &plant{Cluster: c, start: time.Now().Add(-24 * time.Hour).Truncate(time.Second).UnixMilli()}
	var pairs []string
	for i := range int64(10) {
		pairs = append(pairs, fmt.Sprint("@", i), fmt.Sprint(p.start+1000*i))
	}
	p.times = strings.NewReplacer(pairs...)
	p.run("CREATE DATABASE d VGROUPS 2", "CREATE TABLE d.t (ts TIMESTAMP, v DOUBLE, note VARCHAR(20))",
		"CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE) TAGS (site VARCHAR(20))",
		"CREATE TABLE d.p1 USING d.pumps TAGS ('north') d.p2 USING d.pumps TAGS ('south')")
	return p
}

func startPlant(t *testing.T, config ...string) *plant { return newPlant(testhost.Start(t, config...)) }

// run runs statements as root.
func (p *plant) run(statements ...string) {
	p.T.Helper()
	for _, s := range statements {
		p.Exec(p.times.Replace(s))
	}
}

// account creates one with grants such as "READ ON d.*".
func (p *plant) account(name string, grants ...string) *client.Client {
	p.T.Helper()
	p.run("CREATE USER " + name + " PASS '" + password + "'")
	for _, g := range grants {
		p.run("GRANT " + g + " TO " + name)
	}
	return p.As(name, password)
}

// runAs runs statements that must succeed.
func (p *plant) runAs(c *client.Client, statements ...string) {
	p.T.Helper()
	for _, s := range statements {
		if _, err := c.Query(p.T.Context(), p.times.Replace(s)); err != nil {
			p.T.Fatalf("%s: %v", s, err)
		}
	}
}

// overwrite gives the row @0 of each table the value 1, and then 2.
func (p *plant) overwrite(tables ...string) {
	p.T.Helper()
	for _, table := range tables {
		p.run("INSERT INTO "+table+" (ts, v) VALUES (@0, 1)", "INSERT INTO "+table+" (ts, v) VALUES (@0, 2)")
	}
}

const (
	listValues = "SELECT old_value, new_value FROM change_log.d ORDER BY ts"
	listTables = "SELECT tbl FROM change_log.d ORDER BY tbl"
)
