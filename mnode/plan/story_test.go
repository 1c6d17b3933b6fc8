package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestStories runs the scripts in testdata/stories. Each consists of operator commands and faults,
// followed by the expected actions of the master.
func TestStories(t *testing.T) {
	datadriven.Walk(t, "testdata/stories", func(t *testing.T, path string) {
		var w *testCluster
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "bootstrap" {
				w = newTestCluster(t, !d.HasArg("alone"))
				return w.String()
			}
			return w.run(d)
		})
	})
}

// run executes one script command.
func (w *testCluster) run(d *datadriven.TestData) string {
	w.log.Reset()
	name := func() string { return d.CmdArgs[0].String() }
	var n, dnode int
	d.MaybeScanArgs(w.t, "dnode", &dnode)
	switch d.Cmd {
	case "create-dnode":
		return formatResult(w.commit(command.CreateDnode{EndPoint: name()}))
	case "drop-dnode":
		d.ScanArgs(w.t, "dnode", &n)
		return formatResult(w.commit(command.DropDnode{Dnode: id.Host(n)}))
	case "start": // start <end point> dnode=N uuid=xx
		var u string
		d.ScanArgs(w.t, "uuid", &u)
		return formatResult(w.addHost(id.Host(dnode), id.UUID{hexByte(u)}, name()))
	case "dnodes":
		var list strings.Builder
		for _, d := range w.v.CurrentDnodes() {
			fmt.Fprintf(&list, "dnode %d at %s\n", d.ID, d.EndPoint)
		}
		return list.String()
	case "moved": // moved <end point> dnode=N: the host has a new address
		w.hosts[id.Host(dnode)].endPoint = name()
	case "restore-dnode":
		d.ScanArgs(w.t, "dnode", &n)
		return formatResult(w.commit(command.RestoreDnode{Dnode: id.Host(n)}))
	case "drain": // drain {dnode=N | arbitrator}
		return formatResult(w.commit(command.DrainMachine{Dnode: id.Host(dnode)}))
	case "undrain":
		return formatResult(w.commit(command.UndrainMachine{Dnode: id.Host(dnode)}))
	case "change-secret": // change-secret <byte>
		return formatResult(w.commit(command.ChangeSecret{Secret: peer.Secret{hexByte(name())}}))
	case "create-database", "drop-database", "alter-database":
		return w.database(d, name())
	case "trash-database", "undrop-database", "purge-database": // <name> id=N [as=<name>]
		return w.trash(d, name())
	case "create-stable", "drop-stable", "delete-rows": // <database>.<table> [first=N]
		return w.define(d, name())
	case "create-table": // <database>.<table> group=N: a plain table
		d.ScanArgs(w.t, "group", &n)
		w.tables(id.Group(n))[name()] = "plain"
	case "tables":
		return w.listTables()
	case "start-arbitrator": // start-arbitrator <end point> uuid=xx
		var u string
		d.ScanArgs(w.t, "uuid", &u)
		w.arbs[name()] = &testArbitrator{uuid: id.UUID{hexByte(u)}, up: true, records: map[Enrollment]bool{}}
	case "alter-cluster-arbitrator": // like Master.setArbitrator, which probes it first
		return w.alterArbitrator(d)
	case "configure": // configure [<arbitrator>] [dnode=N]
		return w.configure(d, id.Host(dnode))
	case "upgrade": // upgrade <dnode> [behind=N]: run a binary N levels behind the newest
		fmt.Sscanf(name(), "%d", &n)
		h := w.hosts[id.Host(n)]
		h.behind = 0
		d.MaybeScanArgs(w.t, "behind", &h.behind)
	case "level-before": // the cluster was created by binaries one level behind the newest
		w.v = w.v.Clone()
		w.v.Level--
	case "wait": // wait <time>
		span, err := time.ParseDuration(name())
		if err != nil {
			w.t.Fatal(err)
		}
		w.now = w.now.Add(span)
	case "down", "up":
		if name() == "arbitrator" {
			w.arb.up = d.Cmd == "up"
		} else if a := w.arbs[name()]; a != nil {
			a.up = d.Cmd == "up"
		} else {
			fmt.Sscanf(name(), "%d", &n)
			w.hosts[id.Host(n)].up = d.Cmd == "up"
		}
	case "hang": // hang dnode=N: its disk hangs until the command up
		h := w.hosts[id.Host(dnode)]
		h.up, h.hung = false, true
	case "fill-arbitrator", "empty-arbitrator": // other clusters use up or release its capacity
		w.arb.full = d.Cmd == "fill-arbitrator"
	case "wipe-arbitrator":
		w.arb.uuid, w.arb.records = id.UUID{w.arb.uuid[0] + 1}, map[Enrollment]bool{}
	case "trust-arbitrator": // like Master.trustArbitrator
		return formatResult(w.commit(w.facts.Arbitrator.Accept(w.v)))
	case "retire-all": // as the arbitrator does for tnode recover
		for e := range w.arb.records {
			w.arb.records[e] = false
		}
	case "new-master":
		w.newMaster()
	case "lead":
		fmt.Sscanf(name(), "%d", &n)
		w.leader = id.Host(n)
		for _, raft := range w.rafts {
			if u := w.hosts[w.leader].uuid; w.canLead(raft, u) && raft.leader != u {
				raft.leader, raft.term = u, raft.term+1
			}
		}
	case "settle":
		w.now = w.now.Add(10 * w.facts.Interval) // long enough to detect offline hosts
		w.settle(nil)
		return w.log.String() + w.String()
	case "stray": // a member whose join was cancelled becomes a voter anyway
		var group, replica int
		d.ScanArgs(w.t, "group", &group)
		d.ScanArgs(w.t, "replica", &replica)
		raft := w.rafts[id.Group(group)]
		stray := consensus.Member{Replica: id.Replica(replica), UUID: id.UUID{0x5a}}
		raft.members = append(raft.members, consensus.MemberStatus{Member: stray, Match: raft.last})
	case "steps": // steps <n>
		fmt.Sscanf(name(), "%d", &n)
		w.rounds(n, nil)
		return w.log.String() + w.String()
	default:
		return w.runBalanceCommand(d)
	}
	return ""
}

func (w *testCluster) alterArbitrator(d *datadriven.TestData) string {
	set := command.SetArbitrator{Configured: w.v.Arbitrator.Configured}
	if len(d.CmdArgs) > 0 {
		set.EndPoint = d.CmdArgs[0].String()
		set.UUID = w.arbs[set.EndPoint].uuid
	}
	return formatResult(w.commit(set))
}

func (w *testCluster) configure(d *datadriven.TestData, n id.Host) string {
	to := ""
	if len(d.CmdArgs) > 0 && d.CmdArgs[0].Key != "dnode" {
		to = d.CmdArgs[0].String()
	}
	if n != 0 {
		w.hosts[n].config = to
		return ""
	}
	w.config = to
	for _, h := range w.hosts {
		h.config = ""
	}
	return ""
}

func (w *testCluster) database(d *datadriven.TestData, name string) string {
	if d.Cmd == "drop-database" {
		return formatResult(w.commit(command.DropDatabase{Name: name}))
	}
	o := meta.DefaultOptions()
	d.MaybeScanArgs(w.t, "replica", &o.Replica)
	if d.Cmd == "alter-database" {
		return formatResult(w.commit(command.AlterReplica{Name: name, Replica: o.Replica}))
	}
	d.MaybeScanArgs(w.t, "vgroups", &o.Vgroups)
	w.reconcile() // as Master.awaitReports does
	hosts, _ := w.facts.AvailableHosts(w.now, w.v)
	return formatResult(w.create(name, o, hosts))
}

func formatResult(r meta.Result) string {
	if r.Err != nil {
		return fmt.Sprintf("0x%04X %s", r.Err.Code, r.Err.Text)
	}
	return fmt.Sprintf("%d", r.Number)
}

func hexByte(s string) byte {
	var b byte
	fmt.Sscanf(strings.TrimPrefix(s, "0x"), "%x", &b)
	return b
}
