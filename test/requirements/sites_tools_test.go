package requirements

import (
	"bufio"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// This file tests tnode switchover, tnode placement and tnode drill on one cluster of 2 + 2 hosts.
// A switchover can end before a test's signal arrives, so cli/sites also tests each order of events.

// toolCluster is a cluster with dnodes 1 and 2 in site a, and 3 and 4 in site b.
type toolCluster struct{ *programs.Cluster }

func TestSiteTools(t *testing.T) {
	t.Parallel()
	c := toolCluster{programs.StartSites(t, "a", "a", "b", "b")}
	hosts := c.hostFlag(0)

	step(t, "placement show and apply", func(t *testing.T) {
		apply := func(code int, json string, words ...string) {
			tnode(t, code, "placement apply"+hosts+" "+writeFile(t, t.TempDir(), "placement.json", json), words...)
		}
		apply(0, `{"primary_site": "a", "rules": [{"dnode": 2, "role": "follower"}]}`)
		shown := tnode(t, 0, "placement show"+hosts, `"primary_site": "a"`, `"role": "follower"`)
		apply(0, shown)
		apply(1, `{"primary_site": "a", "rules": [{"dc": "b", "role": "voter"}]}`, "outside the primary site")
		apply(1, `{"primary": "b"}`, "unknown field")
		tnode(t, 0, "placement show"+hosts, shown)
		apply(0, `{"primary_site": "a"}`)
	})

	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 4 VGROUPS 8")
	programs.Query(t, c.Client, "CREATE TABLE plant.t (ts TIMESTAMP, n BIGINT)")

	step(t, "a switchover checks its preconditions", func(t *testing.T) {
		c.awaitPrimary(t, "a")
		tnode(t, 1, "switchover --to c"+hosts, "fail      site c has hosts")
		programs.Query(t, c.Client, "ALTER DNODE 1 ROLE VOTER")
		tnode(t, 1, "switchover --to b --check"+hosts, "a rule makes dnode 1")
		programs.Query(t, c.Client, "ALTER DNODE 1 ROLE DEFAULT")
		programs.Query(t, c.Client, "ALTER SITE 'b' DRAIN")
		tnode(t, 1, "switchover --to b --check"+hosts, "it is drained", "fail      every group can commit without site a")
		programs.Query(t, c.Client, "ALTER SITE 'b' UNDRAIN")
		c.awaitPrimary(t, "a")
	})

	step(t, "planned switchover", func(t *testing.T) {
		mnodes := func() []string { return programs.Column(t, programs.Query(t, c.Client, "SHOW MNODES"), "id") }
		before, writes := mnodes(), load.Start(t, c.Client, "plant.t")
		tnode(t, 0, "switchover --to b"+hosts, "0 in site a, 9 in site b", "site b is primary")
		writes.Check()
		if after, master := mnodes(), c.mnodeMaster(t); !slices.Equal(before, after) || master < 2 {
			t.Errorf("mnodes %v led by dnode %d, want %v led from site b", after, master+1, before)
		}
		c.awaitPrimary(t, "b")
		tnode(t, 0, "switchover --to b"+hosts, "already primary")
	})

	afterDrill := func(t *testing.T) {
		c.awaitPrimary(t, "b")
		checkNoDrillDatabase(t, c.Client)
	}
	step(t, "drill", func(t *testing.T) {
		out := tnode(t, 0, "drill --max-stall 1m"+hosts, "total time", "ms to site a", "ms to site b", "longest stall")
		if !regexp.MustCompile(`rows lost +0 of [1-9]`).MatchString(out) {
			t.Error("want some rows written, and none lost")
		}
		afterDrill(t)
	})

	step(t, "drill aborts above max stall", func(t *testing.T) {
		aborted := false
		code, out := watchTnode(t, "drill"+hosts, func(line string, _ *os.Process) {
			if aborted = aborted || strings.HasPrefix(line, "aborting"); aborted {
				c.signalAll(syscall.SIGCONT)
			} else if strings.HasPrefix(line, "done") {
				c.signalAll(syscall.SIGSTOP)
			}
		})
		if code != 1 || !strings.Contains(out, "a write stalled for more than 2s") {
			t.Errorf("exit code %d, want 1 because of the stall", code)
		}
		afterDrill(t)
	})

	// disturb runs a switchover through the mnode master, and calls fault once it has started. The
	// command must report the true outcome, and all masters must end in that site (S5).
	from, to := "b", "a"
	disturb := func(t *testing.T, fault func(tool *os.Process, master *programs.Process)) (rolledBack bool) {
		first := c.mnodeMaster(t)
		master := c.Hosts[first]
		code, out := watchTnode(t, "switchover --to "+to+c.hostFlag(first), func(line string, tool *os.Process) {
			if strings.HasPrefix(line, "started") {
				fault(tool, master)
			} else if master.Cmd == nil && (strings.HasPrefix(line, "rollback") || strings.HasPrefix(line, "done")) {
				master.Start()
			}
		})
		if code == 0 {
			from, to = to, from
		} else if !strings.Contains(out, "rolled back to site "+from) {
			t.Fatalf("exit code %d without a rollback", code)
		}
		c.awaitPrimary(t, from)
		return code != 0
	}
	step(t, "interrupt kills the transaction", func(t *testing.T) {
		programs.Await(t, "an interrupt arrives before the switchover ends", func() bool {
			return disturb(t, func(tool *os.Process, _ *programs.Process) { tool.Signal(os.Interrupt) })
		})
	})
	step(t, "mnode master dies", func(t *testing.T) {
		disturb(t, func(_ *os.Process, master *programs.Process) { master.StopWith(syscall.SIGKILL) })
	})
}

// hostFlag returns the flag -h with all hosts, starting at the given index.
func (c toolCluster) hostFlag(first int) string {
	var list []string
	for _, h := range slices.Concat(c.Hosts[first:], c.Hosts[:first]) {
		list = append(list, h.HTTP)
	}
	return " -h " + strings.Join(list, ",")
}

func (c toolCluster) signalAll(s syscall.Signal) {
	for _, h := range c.Hosts {
		h.Cmd.Process.Signal(s)
	}
}

// mnodeMaster returns the index of the host that leads the metadata.
func (c toolCluster) mnodeMaster(t *testing.T) int {
	var dnode int64
	programs.Await(t, "the metadata has a master", func() bool {
		rows := programs.Query(t, c.Client, "SHOW MNODES")
		if i := slices.Index(programs.Column(t, rows, "role"), "master"); i >= 0 {
			dnode, _ = rows.Int(i, rows.Index("id"))
		}
		return dnode > 0
	})
	return int(dnode - 1)
}

// awaitPrimary waits until every host reports site as primary with all masters, and the pre-checks pass.
func (c toolCluster) awaitPrimary(t *testing.T, site string) {
	t.Helper()
	index := slices.Index([]string{"a", "b"}, site)
	programs.AwaitAfter(t, commandTimeout, "all masters are in site "+site, func() (bool, string) {
		for _, h := range c.Hosts {
			m, err := c.Client.ReplicationMode(t.Context(), h.HTTP)
			if err != nil || m.State != "sync" || m.PrimarySite != site || m.Sites[index].Masters != m.Groups {
				return false, fmt.Sprintf("%+v, %v", m, err)
			}
		}
		code, out := programs.Run(t, "", "tnode", "switchover", "--check", "--to", []string{"b", "a"}[index], "-h", c.Hosts[0].HTTP)
		return code == 0, out
	})
}

// watchTnode runs tnode, and calls react with each line as soon as it is printed.
func watchTnode(t *testing.T, args string, react func(line string, tool *os.Process)) (code int, out string) {
	t.Helper()
	cmd := command(t, programs.Path("tnode"), strings.Fields(args)...)
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out += lines.Text() + "\n"
		react(lines.Text(), cmd.Process)
	}
	cmd.Wait()
	t.Logf("%s\n%s", args, out)
	return cmd.ProcessState.ExitCode(), out
}

// checkNoDrillDatabase fails if a drill has left its database behind, even in the trash.
// It does not read the status, where an intermittent alarm can name a database after its drop.
func checkNoDrillDatabase(t *testing.T, c *client.Client) {
	t.Helper()
	for _, show := range []string{"SHOW DATABASES", "SHOW DROPPED DATABASES"} {
		if rows := fmt.Sprint(programs.Query(t, c, show).Data); strings.Contains(rows, "drill_") {
			t.Errorf("%s: %s", show, rows)
		}
	}
}

func TestDrillOnPair(t *testing.T) {
	t.Parallel()
	c := testhost.StartPair(t)
	c.AwaitHealthy()
	host := " -h " + c.Hosts[0].HTTP
	drill := "drill --max-stall 1m" + host
	checkClean := func(passed bool) {
		t.Helper()
		checkNoDrillDatabase(t, c.Client)
		if out := tnode(t, 0, "status"+host); strings.Contains(out, "drained") || strings.Contains(out, "drill passed") != passed {
			t.Errorf("want no drain, and passed = %v:\n%s", passed, out)
		}
	}

	code, _ := watchTnode(t, drill, func(line string, tool *os.Process) {
		if strings.HasPrefix(line, "started") {
			tool.Signal(syscall.SIGHUP)
		}
	})
	if code == 0 {
		t.Error("an interrupted drill succeeded")
	}
	checkClean(false)

	c.AwaitHealthy()
	tnode(t, 0, drill, "ms to dnode 1", "ms to dnode 2", " 0 of ")
	checkClean(true)

	c.Arbitrator.Stop()
	tnode(t, 1, drill, "a pre-check failed", "arbitrator")
	checkClean(true)
}
