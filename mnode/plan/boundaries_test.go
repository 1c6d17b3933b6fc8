package plan

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// TestBoundaries runs testdata/boundaries. Each line changes a few facts about one healthy cluster, and
// shows the answer to the question of the last "ask" line after an arrow. The edits after the colon of
// that line apply to all its cases. The fields are in the notation of package literal.
//
// The cluster has the dnodes 1, 2 and 3, and an arbitrator. The database d has one vgroup,
// group 2, with the replicas 1 and 2 on those dnodes. Dnode 1 leads all groups.
func TestBoundaries(t *testing.T) {
	w := newTestCluster(t, true)
	w.addHosts(2, 3)
	o := meta.DefaultOptions()
	o.Replica, o.Vgroups = 2, 1
	w.commit(command.CreateDatabase{Name: "d", Options: o, Hosts: [][]id.Host{{1, 2}}})
	w.settle(nil)
	w.now = w.now.Add(24 * time.Hour)
	w.reconcile()

	text, err := os.ReadFile("testdata/boundaries")
	if err != nil {
		t.Fatal(err)
	}
	var question, common string
	lines := strings.Split(string(text), "\n")
	for i, line := range lines {
		if rest, ok := strings.CutPrefix(line, "ask "); ok {
			question, common, _ = strings.Cut(rest, ": ")
		} else if edits, _, ok := strings.Cut(line, " →"); ok {
			p := w.plannerOnCopy()
			for edit := range strings.SplitSeq(common+"; "+edits, "; ") {
				p.edit(t, edit)
			}
			lines[i] = edits + " → " + cmp.Or(questions[question](p), "nothing")
		}
	}
	golden.Check(t, "boundaries", []byte(strings.Join(lines, "\n")))
}

var questions = map[string]func(p *planner) string{
	"plan": func(p *planner) string {
		var parts []string
		actions, tasks := Next(p.now, p.view, p.facts)
		for _, a := range actions {
			var step any = a
			if proposal, ok := a.(Propose); ok {
				step = proposal.Command
			}
			_, name, _ := strings.Cut(fmt.Sprintf("%T", step), ".")
			parts = append(parts, name+literal.Format(step, "UUID", "Leader", "Witness", "Epoch", "Since", "Configured", "Request"))
		}
		for _, task := range tasks {
			parts = append(parts, strings.TrimSuffix(task.What+": "+firstWords(task.Waiting), ": "))
		}
		return strings.Join(parts, " | ")
	},
	"hosts": func(p *planner) string {
		hosts, complete := p.facts.AvailableHosts(p.now, p.view)
		_, needed := VgroupNeeding(p.now, p.view, p.facts, 2)
		return fmt.Sprintf("available %v, complete %t, d in service %t, d needs 2 %t, 2 follows %t",
			hosts, complete, InService(p.now, p.view, p.facts, "d"), needed, p.facts.FollowsMetadata(p.now, 2))
	},
	"balance": func(p *planner) string { return firstWords(p.balanceBlocker()) },
	"move to 1 and 3": func(p *planner) string {
		return firstWords(CheckMoveFeasible(command.MoveGroup{Group: 2, Hosts: []id.Host{1, 3}}, p.now, p.view, p.facts))
	},
	"switch over to west": func(p *planner) string {
		text := fmt.Sprint(CheckSwitchover(command.BeginSwitchover{To: "west"}, p.now, p.view, p.facts))
		return firstWords(strings.TrimPrefix(text, "cannot switch over to site west: "))
	},
	"split": func(p *planner) string {
		waiting := p.planSplit(p.view.Databases[0])
		if len(p.actions) > 0 {
			return "phase " + p.actions[0].(Propose).Command.(command.StepSplit).To.String()
		}
		return waiting
	},
}

func firstWords(x any) string {
	words := strings.Fields(strings.TrimPrefix(fmt.Sprint(x), "<nil>"))
	return strings.Join(words[:min(len(words), 9)], " ")
}

// addHosts admits the dnodes with these numbers, and lets them join the mnode group.
func (w *testCluster) addHosts(hosts ...id.Host) {
	for _, n := range hosts {
		endPoint := fmt.Sprintf("%c:6030", 'a'+n-1)
		w.commit(command.CreateDnode{EndPoint: endPoint})
		w.addHost(n, id.UUID{uuidA[0] + byte(n) - 1}, endPoint)
	}
	w.settle(nil)
}

// plannerOnCopy returns a planner whose View and Facts may be edited.
func (w *testCluster) plannerOnCopy() *planner {
	f := w.facts
	f.Hosts, f.ChangeRequestedAt = maps.Clone(f.Hosts), maps.Clone(f.ChangeRequestedAt)
	for n, h := range f.Hosts {
		h.Report = w.report(n, w.hosts[n])
		f.Hosts[n] = h
	}
	return &planner{now: w.now, view: w.v.Clone(), facts: &f}
}

var (
	editSyntax = regexp.MustCompile(`^(\w*) ?(\d*) ?(\d*) ?(.*)$`)
	agoSyntax  = regexp.MustCompile(`ago\(([^)]*)\)`)
)

// edit sets fields of the record that the start of text names. ago(3s) stands for a time, @c for
// the directory of dnode 3, and @w for that of the arbitrator.
func (p *planner) edit(t *testing.T, text string) {
	text = agoSyntax.ReplaceAllStringFunc(text, func(s string) string {
		d, _ := time.ParseDuration(s[len("ago(") : len(s)-1])
		return strconv.Quote(p.now.Add(-d).Format(time.RFC3339Nano))
	})
	text = strings.NewReplacer("@c", strconv.Quote(uuidC.String()), "@w", strconv.Quote(uuidW.String())).Replace(text)
	words := editSyntax.FindStringSubmatch(text)
	x, _ := strconv.Atoi(words[2])
	y, _ := strconv.Atoi(words[3])
	host := p.facts.Hosts[id.Host(x)]
	var record any
	switch words[1] {
	case "", "healthy":
		return
	case "view":
		record = p.view
	case "facts":
		record = p.facts
	case "database":
		record = &p.view.Databases[0]
	case "dnode": // dnode 2
		record = &p.view.Dnodes[x-1]
	case "group": // group 2
		record = &p.view.Groups[x-1]
	case "member": // member 2 1: replica 1 of group 2, which may be new
		g := &p.view.Groups[x-1]
		if y > len(g.Members) {
			g.Members = append(g.Members, meta.Member{Replica: id.Replica(y), Created: p.now})
		}
		record = &g.Members[y-1]
	case "received": // received 2: the arrival of the report of dnode 2
		record = &host
	case "report":
		record = &host.Report
	case "replica": // replica 1 2: the report of dnode 1 on group 2, which may be new
		if y > len(host.Report.Groups) {
			host.Report.Groups = append(host.Report.Groups, GroupReport{Epoch: p.view.Groups[y-1].Epoch})
		}
		host.Report.Groups[y-1].Group = id.Group(y)
		record = &host.Report.Groups[y-1]
	case "leader": // leader 2 1: its view of replica 1 of group 2, which may be new
		g := &p.facts.Hosts[1].Report.Groups[x-1]
		g.Members = slices.Grow(g.Members, 1)[:max(len(g.Members), y)]
		g.Members[y-1].Replica = id.Replica(y)
		record = &g.Members[y-1]
	}
	if err := literal.Parse(words[4], record); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if slices.Contains([]string{"received", "report", "replica"}, words[1]) {
		p.facts.Hosts[id.Host(x)] = host
	}
}
