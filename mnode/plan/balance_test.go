package plan

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// testLoad holds the load and the injected faults for balancing tests.
type testLoad struct {
	on               bool // the balance setting of all hosts
	usage            map[id.Group]Usage
	full             id.Host     // host whose disk is full
	slow             id.Host     // host whose learners never catch up
	slowDisk         id.Host     // host that reports DISK_SLOW
	broken           id.Host     // host that cannot create replicas
	rejectsTransfers id.Host     // host that rejects leader transfers
	crash            func() bool // passed to settle by runFor
}

// addTo adds the load to a report.
func (l *testLoad) addTo(r *Report) {
	r.Balance, r.DiskBytes, r.FreeBytes = l.on, 1000<<30, 900<<30
	if r.Dnode == l.full {
		r.FreeBytes = 50 << 30
	}
	if r.Dnode == l.slowDisk {
		r.Findings = append(r.Findings, alarm.Finding{Code: alarm.DiskSlow})
	}
	if r.Dnode == l.broken {
		r.Groups = nil
	}
	for i := range r.Groups {
		r.Groups[i].Usage = l.usage[r.Groups[i].Group]
	}
}

// catchUpLearners brings all members up to date, except for learners on the slow host.
func (w *testCluster) catchUpLearners() {
	for _, raft := range w.rafts {
		for i, m := range raft.members {
			raft.members[i].Match = raft.last
			if d, _ := w.v.DnodeOf(m.UUID); m.Learner && d.ID == w.load.slow {
				raft.members[i].Match = 0
			}
		}
	}
}

func (w *testCluster) balanceLeader(a BalanceLeader) {
	w.facts.Balance.RecordTransfer(w.now, a)
	if m, _ := existingGroup(w.v, a.Group).MemberOnDnode(w.load.rejectsTransfers); m.Replica == a.To {
		fmt.Fprintf(w.log, "transfer group %d: to %d, which does not take it\n", a.Group, a.To)
		return
	}
	w.act(a.Transfer)
}

// checkMove checks M2 after a membership change that removed a voter.
func (w *testCluster) checkMove(raft *testRaft) {
	g, good := existingGroup(w.v, raft.group), 0
	for _, m := range raft.members {
		if !m.Witness && !m.Learner && w.hasLiveReplica(raft, m.UUID) {
			good++
		}
	}
	if g.IsMoving() && good < len(g.Move.Hosts) {
		w.t.Fatalf("M2: a move leaves group %d with %d good replicas:\n%s", g.ID, good, w.log)
	}
}

// runFor runs the master for the given simulated time.
func (w *testCluster) runFor(span time.Duration) {
	for end := w.now.Add(span); w.now.Before(end); {
		w.now = w.now.Add(min(span/4, time.Minute))
		before := w.log.Len()
		if w.rounds(1, w.load.crash); w.log.Len() > before {
			w.settle(w.load.crash)
		}
	}
}

// runBalanceCommand executes a script command about moves or balancing.
func (w *testCluster) runBalanceCommand(d *datadriven.TestData) string {
	number := func(key string) (n uint64) {
		d.MaybeScanArgs(w.t, key, &n)
		return n
	}
	group, dnode := id.Group(number("group")), id.Host(number("dnode"))
	switch d.Cmd {
	case "hosts": // hosts n=N [off]: add hosts up to N; all have balance 1, or 0 with "off"
		for n := w.v.NextDnode; uint64(n) <= number("n"); n++ {
			at := fmt.Sprintf("h%d:6030", n)
			w.commit(command.CreateDnode{EndPoint: at})
			w.addHost(n, id.UUID{byte(n), 0xba}, at)
		}
		w.load.on = !d.HasArg("off")
		w.settle(nil)
	case "use": // use group=N [to=N] gib=N kibs=N: set the size and write rate of groups
		for g := group; g <= max(group, id.Group(number("to"))); g++ {
			w.load.usage[g] = Usage{Bytes: number("gib") << 30, WrittenPerSecond: number("kibs") << 10}
		}
	case "trouble": // trouble [full=N] [slow=N] [refuses=N] [broken=N] [slow-disk=N]
		w.load.slowDisk = id.Host(number("slow-disk"))
		w.load.broken = id.Host(number("broken"))
		w.load.full, w.load.slow, w.load.rejectsTransfers = id.Host(number("full")), id.Host(number("slow")), id.Host(number("refuses"))
	case "pass": // pass <time> [steps]: without steps, print only actions about moves
		span, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			w.t.Fatal(err)
		}
		w.runFor(span)
		return w.filteredLog(d.HasArg("steps")) + w.placementText()
	case "plan":
		return w.planText()
	case "labels": // labels dnode=N rack=N
		return formatResult(w.commit(command.SetLabels{Dnode: dnode, Labels: meta.Labels{Rack: strconv.FormatUint(number("rack"), 10)}}))
	case "switch": // switch default|off|on
		return formatResult(w.commit(command.SetBalance{Switch: meta.BalanceSetting(slices.Index([]string{"default", "off", "on"}, d.CmdArgs[0].Key))}))
	case "balance": // balance [leaders] [group=N]
		return formatResult(w.commit(command.BeginRound{Scope: meta.Scope{Leaders: d.HasArg("leaders"), Group: group}}))
	case "redistribute": // redistribute group=N on=(N,N)
		return w.redistribute(d, group)
	case "kill": // kill [group=N]: cancel the group's move, or else the round
		g, _ := w.v.Group(group)
		return formatResult(w.commit(command.Kill{Number: cmp.Or(g.Move.Number, w.v.Balance.Round.Number)}))
	default:
		w.t.Fatalf("unknown command %s", d.Cmd)
	}
	return ""
}

func (w *testCluster) redistribute(d *datadriven.TestData, group id.Group) string {
	var on []int
	d.ScanArgs(w.t, "on", &on)
	c := command.MoveGroup{Group: group, Reason: "REDISTRIBUTE VGROUP"}
	for _, n := range on {
		c.Hosts = append(c.Hosts, id.Host(n))
	}
	w.reconcile()
	if err := CheckMoveFeasible(c, w.now, w.v, &w.facts); err != nil { // as Master.Exec does
		return formatResult(command.RejectWith(err))
	}
	return formatResult(w.commit(c))
}

func (w *testCluster) filteredLog(steps bool) string {
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(w.log.String())), func(line string) bool {
		return !steps && !slices.ContainsFunc([]string{"Round", "MoveGroup", "called off", "transfer", "refused"}, func(s string) bool { return strings.Contains(line, s) })
	})
	return strings.Join(lines, "")
}

// placementText lists the hosts of each group, with a star for the leader, followed by the tasks.
func (w *testCluster) placementText() string {
	var b strings.Builder
	for _, g := range w.v.Groups {
		fmt.Fprintf(&b, "[%d:", g.ID)
		for _, m := range g.DataMembers() {
			fmt.Fprint(&b, " ", m.Dnode)
			if m.Joining {
				b.WriteString(" joining")
			} else if m.UUID == w.rafts[g.ID].leader {
				b.WriteString("*")
			}
		}
		b.WriteString("]")
	}
	_, tasks := Next(w.now, w.v, &w.facts)
	for _, t := range tasks {
		fmt.Fprintf(&b, "\n%s: %s", t.What, cmp.Or(t.Waiting, "under way"))
	}
	return b.String()
}

func (w *testCluster) planText() string {
	w.now = w.now.Add(time.Second)
	w.reconcile()
	var b strings.Builder
	for _, r := range (&planner{now: w.now, view: w.v, facts: &w.facts}).planRows() {
		if r.Group != 0 {
			fmt.Fprintf(&b, "%s of %d, %d to %d, %d GiB: ", r.Kind, r.Group, r.From, r.To, r.Bytes>>30)
		}
		fmt.Fprintf(&b, "%s (%s)\n", r.Reason, r.Status)
	}
	return b.String()
}

// Each trigger script is rerun with a master crash before one of its steps. The final placement
// must equal that of a run without a crash.
func TestMasterCrashAtEveryStep(t *testing.T) {
	paths, _ := filepath.Glob("testdata/stories/trigger_*")
	if len(paths) == 0 {
		t.Fatal("no stories")
	}
	for _, path := range paths {
		var script []datadriven.TestData
		datadriven.RunTest(t, path, func(_ *testing.T, d *datadriven.TestData) string {
			script = append(script, *d)
			return d.Expected
		})
		run := func(crashAt int) (end string, steps int) {
			w := newTestCluster(t, true)
			w.load.crash = func() bool { steps++; return steps == crashAt }
			for _, d := range script[1:] {
				w.run(&d)
			}
			_, tasks := Next(w.now, w.v, &w.facts)
			return fmt.Sprint(w.members(), tasks), steps
		}
		want, steps := run(0)
		for _, at := range sample.Of(t, 1, uint64(steps)) {
			if got, _ := run(int(at)); got != want {
				t.Fatalf("%s, master crash before step %d of %d: got\n%s\nwant\n%s", path, at, steps, got, want)
			}
		}
	}
}

// move changes the load of a random group and commits a random balancing command.
func (c *chaos) move() {
	g, hosts := c.v.Groups[c.rng.IntN(len(c.v.Groups))], c.v.EligibleHosts()
	c.rng.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	c.load.usage[g.ID] = Usage{Bytes: c.rng.Uint64N(1 << 32), WrittenPerSecond: c.rng.Uint64N(1 << 20)}
	move := command.MoveGroup{Group: g.ID, Hosts: hosts[:min(len(hosts), len(g.DataMembers()))]}
	commands := []command.Command{move, move, command.BeginRound{}, command.Kill{Number: cmp.Or(g.Move.Number, c.v.Balance.Round.Number)},
		command.SetLabels{Dnode: hosts[0], Labels: meta.Labels{Rack: strconv.Itoa(c.rng.IntN(3))}}}
	command := commands[c.rng.IntN(len(commands))]
	c.record("%T %+v: %v", command, command, c.commit(command).Error())
}
