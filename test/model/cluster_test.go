package model

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A cluster is the set of processes under test. At most one of them is down.
type cluster struct {
	*programs.Cluster
	name string            // in the log of the test
	down *programs.Process // nil if all processes run

	gateway *programs.Process // the running host that receives statements; Client is connected to it

	wasSplit bool
	backups  string    // directory of the series of incremental backups
	backedUp *database // content at the last backup; nil before the first

	backedUpSamples expectation // of the collector, at the last backup
}

// startCluster starts the processes, and waits until the cluster is healthy.
func startCluster(name string, processes *programs.Cluster) *cluster {
	c := &cluster{Cluster: processes, name: name, backups: processes.T.TempDir()}
	c.Start()
	c.connect(c.Hosts[0])
	c.AwaitHealthy()
	return c
}

// connect sends all further statements to host, once the cluster answers there.
func (c *cluster) connect(host *programs.Process) {
	c.gateway, c.Client = host, programs.Dial(c.T, host)
	programs.AwaitSeen(c.T, "the host serves", func() (bool, string) {
		s, err := c.Client.Status(c.T.Context(), host.HTTP)
		if err == nil {
			err = c.Client.Ping(c.T.Context(), host.HTTP)
		}
		return err == nil && s.Service != "none", fmt.Sprintf("%+v, %v", s, err)
	})
}

// serves reports whether the cluster can run statements.
func (c *cluster) serves() bool { return c.down != c.gateway }

// crash sends SIGKILL to a process and leaves it down.
func (c *cluster) crash(p *programs.Process) {
	c.T.Logf("%s: kill %s at %s", c.name, p.Name, p.Peer)
	p.StopWith(syscall.SIGKILL)
	c.down = p
}

// kill crashes a process and connects to a surviving host. A single
// host is restarted at once.
func (c *cluster) kill(p *programs.Process) {
	c.crash(p)
	if c.Arbitrator == nil {
		c.restart()
		return
	}
	c.connect(c.Hosts[slices.IndexFunc(c.Hosts, func(h *programs.Process) bool { return h != p })])
}

// restart starts the process that is down, if any, and waits until it has caught up.
func (c *cluster) restart() {
	if p := c.down; p != nil {
		c.T.Logf("%s: start %s at %s", c.name, p.Name, p.Peer)
		c.down = nil
		if p.Start() != c.Arbitrator {
			c.connect(p)
		}
	}
	c.AwaitHealthy()
}

// reboot kills a host, starts it again and connects to it. A host that is down
// already is only started.
func (c *cluster) reboot(host *programs.Process) {
	if c.down != host {
		c.restart()
		c.crash(host)
	}
	c.restart()
}

// exec runs a statement that must succeed and returns the number of affected rows.
func (c *cluster) exec(format string, args ...any) int {
	c.T.Helper()
	statement := fmt.Sprintf(format, args...)
	c.T.Logf("%s: %s", c.name, statement)
	affected, err := c.Client.Exec(c.T.Context(), statement)
	if err != nil {
		c.T.Fatalf("%s: %v", statement, err)
	}
	return int(affected)
}

// refuses runs a statement that must fail with an error that contains want.
func (c *cluster) refuses(want, format string, args ...any) {
	c.T.Helper()
	statement := fmt.Sprintf(format, args...)
	c.T.Logf("%s: %s (must be refused)", c.name, statement)
	if _, err := c.Client.Exec(c.T.Context(), statement); err == nil || !strings.Contains(err.Error(), want) {
		c.T.Fatalf("%s: got %v, want an error with %q", statement, err, want)
	}
}

// dropped returns the ids of the tables in the trash of database d, by name.
func (c *cluster) dropped() map[string][]string {
	rows, ids := programs.Query(c.T, c.Client, "SHOW d.DROPPED TABLES"), map[string][]string{}
	for i, name := range programs.Column(c.T, rows, "name") {
		ids[name] = append(ids[name], rows.Text(i, rows.Index("id")))
	}
	return ids
}

// purge removes all tables with the given name from the trash of database d.
func (c *cluster) purge(name string) {
	for _, id := range c.dropped()[name] {
		c.exec("PURGE TABLE d.`%s` ID %s", name, id)
	}
}

// splitWhile doubles the number of vgroups, once in a run, and calls during while the split runs.
func (c *cluster) splitWhile(during func()) {
	if c.wasSplit {
		return
	}
	c.wasSplit = true
	c.restart()
	c.exec("ALTER DATABASE d VGROUPS 4")
	during()
	programs.Await(c.T, "the new vgroups serve", func() bool {
		return programs.ColumnHasOnly(c.T, c.Client, "SELECT `vgroups` FROM information_schema.ins_databases WHERE name = 'd'", "vgroups", "4")
	})
}

// tool runs a subcommand of tnode that must succeed.
func (c *cluster) tool(command string, args ...string) {
	c.T.Helper()
	c.toolExits(0, command, args...)
}

// toolExits runs a subcommand of tnode that must exit with the given code.
func (c *cluster) toolExits(want int, command string, args ...string) {
	c.T.Helper()
	c.T.Logf("%s: tnode %s %s", c.name, command, args)
	if code, out := programs.Run(c.T, "", "tnode", append([]string{command, "-h", c.gateway.HTTP}, args...)...); code != want {
		c.T.Fatalf("tnode %s: exit code %d: %s", command, code, out)
	}
}

// lines returns the content of a database in the format of database.lines, without the collector's tables.
func (c *cluster) lines(database string) ([]string, error) {
	tables, err := c.Client.Query(c.T.Context(), "SHOW "+database+".TABLES")
	if err != nil {
		return nil, err
	}
	var lines []string
	queries := map[string]string{"": "SELECT tbname, * FROM " + database + "." + superTable}
	for _, name := range programs.Column(c.T, tables, "table_name") {
		if isCollected(name) {
			continue
		}
		lines = append(lines, "table "+name)
		if slices.Contains(plainNames, name) {
			queries[name] = "SELECT * FROM " + database + "." + name
		}
	}
	for prefix, query := range queries {
		rows, err := c.Client.Query(c.T.Context(), query)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", query, err)
		}
		lines = append(lines, c.rowLines(prefix, rows)...)
	}
	slices.Sort(lines)
	return lines, nil
}

// rowLines formats each row after prefix.
func (c *cluster) rowLines(prefix string, rows *client.Rows) (lines []string) {
	for i, cells := range rows.Data {
		var line strings.Builder
		line.WriteString(prefix)
		for j, column := range rows.Columns {
			switch text := rows.Text(i, j); {
			case column.Name == "tbname":
				line.WriteString(text)
			case column.Name == "ts":
				ts, err := time.Parse(time.RFC3339Nano, text)
				if err != nil {
					c.T.Fatal(err)
				}
				fmt.Fprintf(&line, " ts=%d", ts.UnixMilli())
			case cells[j] == nil:
				fmt.Fprintf(&line, " %s=NULL", column.Name)
			default:
				fmt.Fprintf(&line, " %s=%s", column.Name, text)
			}
		}
		lines = append(lines, line.String())
	}
	return lines
}

// compare reports whether a database has exactly the wanted content, and describes any difference.
func (c *cluster) compare(database string, want []string) (equal bool, difference string) {
	got, err := c.lines(database)
	if err != nil {
		return false, err.Error()
	}
	return slices.Equal(got, want), fmt.Sprintf("%d lines, want %d\nmissing: %q\nunexpected: %q",
		len(got), len(want), without(want, got), without(got, want))
}

// check fails the test unless a database has exactly the wanted content.
func (c *cluster) check(database string, want []string) {
	c.T.Helper()
	if equal, difference := c.compare(database, want); !equal {
		c.T.Fatalf("%s: database %s differs from the model: %s", c.name, database, difference)
	}
}

// await is like check, but gives a pipe time to deliver.
func (c *cluster) await(database string, want []string) {
	c.T.Helper()
	programs.AwaitSeen(c.T, c.name+": database "+database+" equals the model", func() (bool, string) { return c.compare(database, want) })
}

func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
}
