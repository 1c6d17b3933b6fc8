package plan

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// testCluster simulates the environment of Next, without real time or disks. It has hosts that
// reconcile their replicas with the View, arbitrators, and Raft groups that apply membership
// changes immediately.
type testCluster struct {
	t       *testing.T
	now     time.Time
	v       *meta.View
	index   id.Index
	facts   Facts
	hosts   map[id.Host]*testHost
	arb     *testArbitrator // the current arbitrator, or the first
	arbs    map[string]*testArbitrator
	config  string // arbitrator setting of the hosts that have no setting of their own
	rafts   map[id.Group]*testRaft
	vgroups map[id.Group]*testVgroup
	leader  id.Host // preferred leader of all groups, as with two hosts (R44)
	log     *strings.Builder
	load    testLoad

	commands []command.Envelope // all committed commands
}

// replaceKeyed puts an empty arbitrator with the enrolment key in the place of a.
func (a *testArbitrator) replaceKeyed(u id.UUID) {
	a.uuid, a.records, a.keyed = u, map[Enrollment]bool{}, true
}

// testHost is a simulated data host. A voter's replica that it has lost is never recreated.
type testHost struct {
	uuid     id.UUID
	endPoint string
	up       bool
	hung     bool // it sends reports although it is not up
	seen     *meta.View
	held     map[id.Group]id.Replica
	config   string      // its own arbitrator setting; empty: testCluster.config
	labels   meta.Labels // its configuration key labels
	pinned   []uint64    // Report.PinnedSplits
	cutOff   id.UUID     // an arbitrator that it reports no connection to
	behind   int         // number of feature levels that its binary is behind the newest
}

type testArbitrator struct {
	uuid    id.UUID
	up      bool
	keyed   bool                // it has the cluster's enrolment key
	full    bool                // it has no space for another record
	records map[Enrollment]bool // false: permanently retired
}

// testRaft is the configuration that a group has applied.
type testRaft struct {
	group   id.Group
	members []consensus.MemberStatus
	last    id.Index
	leader  id.UUID
	term    id.Term
}

func newTestCluster(t *testing.T, arbitrator bool) *testCluster {
	w := &testCluster{
		t: t, now: t0, v: &meta.View{}, index: 1, hosts: map[id.Host]*testHost{}, rafts: map[id.Group]*testRaft{},
		vgroups: map[id.Group]*testVgroup{}, load: testLoad{usage: map[id.Group]Usage{}},
		arbs: map[string]*testArbitrator{}, leader: 1, log: &strings.Builder{},
	}
	bootstrap := command.BootstrapCluster{Cluster: 7, Name: "plant", Secret: peer.Secret{1}, EndPoint: "a:6030", UUID: uuidA, RootHash: testHash, Level: level.Newest}
	if arbitrator {
		w.arb = &testArbitrator{uuid: uuidW, up: true, records: map[Enrollment]bool{}}
		w.arbs["w:6042"], w.config = w.arb, "w:6042"
		bootstrap.Arbitrator, bootstrap.Witness = w.config, uuidW
	}
	w.hosts[1] = &testHost{uuid: uuidA, endPoint: "a:6030", up: true, held: map[id.Group]id.Replica{id.Mnode: 1}}
	w.rafts[id.Mnode] = &testRaft{group: id.Mnode, last: 100, members: []consensus.MemberStatus{
		{Member: consensus.Member{Replica: 1, UUID: uuidA}, Match: 100},
	}}
	w.newMaster()
	w.commit(bootstrap)
	return w
}

// newMaster simulates a master change by discarding all unreplicated state.
func (w *testCluster) newMaster() {
	w.facts = Facts{
		NumOfMnodes: 3, Interval: time.Second, OfflineThreshold: 10 * 24 * time.Hour, MasterSince: w.now,
		Hosts: map[id.Host]ReceivedReport{}, Enrolled: map[Enrollment]bool{}, Retired: map[Enrollment]bool{},
		Probed: map[string]ArbitratorResponse{}, Linked: map[id.UUID]bool{}, ChangeRequestedAt: map[id.Group]time.Time{},
		DefinitionResults: map[DefinitionStep]*meta.Error{}, Balance: BalanceFacts{DelayUnit: 5 * time.Minute},
	}
}

func (w *testCluster) commit(c command.Command) meta.Result {
	w.index++
	next := w.v.Clone()
	e := command.Envelope{At: w.now, Command: c}
	w.commands = append(w.commands, e)
	r := e.Apply(next, w.index, 1)
	if err := next.Check(); err != nil {
		w.t.Fatalf("%+v violates an invariant: %v", c, err)
	}
	w.v = next
	return r
}

// create creates a database on the given hosts, as Master.proposeDatabase does.
func (w *testCluster) create(name string, o meta.Options, hosts []id.Host) meta.Result {
	return w.commit(command.CreateDatabase{Name: name, Options: o, Hosts: place(hosts, w.facts.layout(w.v), o.Vgroups, o.Replica)})
}

// reconcile makes every running host apply the View and send a report.
func (w *testCluster) reconcile() {
	for _, h := range w.hosts {
		if h.up {
			h.seen = w.v
			w.reconcileHost(h)
		}
	}
	w.elect()
	w.catchUpLearners()
	for n, h := range w.hosts {
		if h.up {
			w.facts.Hosts[n] = ReceivedReport{Report: w.report(n, h), At: w.now}
		} else if h.hung {
			r := w.report(n, h)
			r.UnwritableFor = time.Minute
			w.facts.Hosts[n] = ReceivedReport{Report: r, At: w.now}
		}
	}
	if a := w.arbs[w.v.Arbitrator.EndPoint]; a != nil {
		if w.arb = a; a.up {
			w.facts.Arbitrator = ArbitratorResponse{EndPoint: w.v.Arbitrator.EndPoint, UUID: a.uuid, Keyed: a.keyed, At: w.now}
		}
	}
	w.facts.Prune(w.now, w.v)
	w.facts.UpdateBalance(w.now, w.v)
	for _, d := range w.v.Dnodes {
		w.facts.Linked[d.UUID] = w.alive(d.UUID)
	}
	for _, former := range w.v.Former {
		a := w.arbs[former.EndPoint]
		w.facts.Linked[former.UUID] = a != nil && a.up && a.uuid == former.UUID
	}
}

// elect chooses a leader for every group that has a quorum but no leader. It prefers the host
// w.leader.
func (w *testCluster) elect() {
	for _, raft := range w.rafts {
		if w.canLead(raft, raft.leader) && w.quorum(raft) {
			continue
		}
		raft.leader = id.UUID{}
		if !w.quorum(raft) {
			continue
		}
		raft.term++
		for _, m := range raft.members {
			if w.canLead(raft, m.UUID) && (raft.leader.IsZero() || m.UUID == w.hosts[w.leader].uuid) {
				raft.leader = m.UUID
			}
		}
	}
}

// canLead reports whether directory u is a running data voter of the group.
func (w *testCluster) canLead(raft *testRaft, u id.UUID) bool {
	return w.hasLiveReplica(raft, u) && slices.ContainsFunc(raft.members, func(m consensus.MemberStatus) bool {
		return m.UUID == u && !m.Witness && !m.Learner
	})
}

func (w *testCluster) reconcileHost(h *testHost) {
	for _, g := range h.seen.Groups {
		m, mine := g.MemberByUUID(h.uuid)
		replica, has := h.held[g.ID]
		if has && (g.State == meta.Dropping || !mine || m.Replica != replica) {
			delete(h.held, g.ID)
			has = false
		}
		if mine && !has && (g.State == meta.Creating || g.State == meta.Formed && m.Joining) {
			h.held[g.ID] = m.Replica
		}
		if g.State == meta.Formed && w.rafts[g.ID] == nil {
			raft := &testRaft{group: g.ID, last: 1}
			for _, f := range g.Founders {
				raft.members = append(raft.members, consensus.MemberStatus{
					Member: consensus.Member{Replica: f.Replica, UUID: f.UUID, Witness: f.Witness}, Match: 1,
				})
			}
			w.rafts[g.ID] = raft
		}
	}
}

func (w *testCluster) report(n id.Host, h *testHost) Report {
	r := Report{
		Dnode: n, UUID: h.uuid, EndPoint: h.endPoint, Level: level.Newest - level.Level(h.behind), Version: fmt.Sprint("version ", -h.behind), Done: h.seen.Index, Seen: h.seen.Index,
		Settings: map[string]string{SettingArbitrator: cmp.Or(h.config, w.config)}, Secret: h.seen.Cluster.SecretNumber, Labels: h.labels,
		PinnedSplits: h.pinned,
	}
	if arb := h.seen.Arbitrator.UUID; w.arbitratorUp(arb) && arb != h.cutOff {
		r.Arbitrator, r.ArbitratorSecret = arb, h.seen.Cluster.SecretNumber
	}
	if spare := h.seen.Spare.UUID; w.arbitratorUp(spare) && spare != h.cutOff {
		r.Spare, r.SpareSecret = spare, h.seen.Cluster.SecretNumber
	}
	for g, replica := range h.held {
		rec, _ := h.seen.Group(g)
		report := GroupReport{Status: consensus.Status{Group: g, Self: replica, Formed: rec.State == meta.Formed}, Epoch: rec.Epoch}
		if raft := w.rafts[g]; raft != nil && rec.State == meta.Formed {
			report.Last, report.Term = raft.last, raft.term
			report.Leader, report.Role = raft.leader, consensus.RoleSlave
			if raft.leader == h.uuid {
				report.Role, report.Shipped = consensus.RoleMaster, w.shipped(h.seen, rec)
			}
			report.Members = slices.Clone(raft.members)
			for i := range report.Members {
				switch m := &report.Members[i]; {
				case m.UUID == raft.leader:
					m.Role = consensus.RoleMaster
				case !m.Witness && w.alive(m.UUID):
					m.Role = consensus.RoleSlave
				default:
					m.Role = consensus.RoleOffline
				}
				if m := report.Members[i]; m.Witness && w.retired(Enrollment{g, m.Replica, m.UUID}) {
					report.Refusal = peer.Retired
				}
			}
		}
		r.Groups = append(r.Groups, report)
	}
	slices.SortFunc(r.Groups, func(a, b GroupReport) int { return cmp.Compare(a.Group, b.Group) })
	w.load.addTo(&r)
	return r
}

// quorum reports whether enough voters are up.
func (w *testCluster) quorum(raft *testRaft) bool {
	up, all := 0, 0
	for _, m := range raft.members {
		if m.Learner {
			continue
		}
		all++
		if m.Witness && w.arbitratorUp(m.UUID) || !m.Witness && w.hasLiveReplica(raft, m.UUID) {
			up++
		}
	}
	return up > all/2
}

// arbitratorUp reports whether the arbitrator with directory u is running at an end point that is
// recorded in the View.
func (w *testCluster) arbitratorUp(u id.UUID) bool {
	return w.findArbitrator(u) != nil
}

func (w *testCluster) findArbitrator(u id.UUID) *testArbitrator {
	for _, known := range append(slices.Clone(w.v.Former), w.v.Arbitrator, meta.Arbitrator{EndPoint: w.v.Spare.EndPoint}) {
		if a := w.arbs[known.EndPoint]; a != nil && a.up && a.uuid == u {
			return a
		}
	}
	return nil
}

// hasLiveReplica reports whether the host with directory u is running and has a replica of the
// group. It has none if the group was formed without it.
func (w *testCluster) hasLiveReplica(raft *testRaft, u id.UUID) bool {
	for _, h := range w.hosts {
		if h.uuid == u {
			_, has := h.held[raft.group]
			return h.up && has
		}
	}
	return false
}

// enrolled reports whether an arbitrator has a record, whether or not it is up.
func (w *testCluster) enrolled(e Enrollment) bool {
	for _, a := range w.arbs {
		if a.uuid == e.Witness && a.records[e] {
			return true
		}
	}
	return false
}

// retired reports whether a running arbitrator has retired the record e.
func (w *testCluster) retired(e Enrollment) bool {
	a := w.findArbitrator(e.Witness)
	if a == nil {
		return false
	}
	live, known := a.records[e]
	return known && !live
}

func (w *testCluster) alive(u id.UUID) bool {
	for _, h := range w.hosts {
		if h.uuid == u {
			return h.up
		}
	}
	return false
}

// act executes one action and logs it.
func (w *testCluster) act(a Action) {
	switch a := a.(type) {
	case Propose:
		r := w.commit(a.Command)
		fmt.Fprintf(w.log, "decide %s%s\n", strings.TrimPrefix(fmt.Sprintf("%T", a.Command), "command."), describe(a.Command, r))
	case Enroll:
		what := "enroll"
		if a.Retire {
			what = "retire"
		}
		arb := w.findArbitrator(a.Witness)
		if arb == nil {
			if w.arbUp() {
				w.t.Fatalf("%s for another directory: %+v", what, a)
			}
			fmt.Fprintf(w.log, "%s group %d replica %d: no answer\n", what, a.Group, a.Replica)
			return
		}
		if live, known := arb.records[a.Enrollment]; !a.Retire && known && !live {
			w.facts.Retired[a.Enrollment] = true // as Master.execute does
			fmt.Fprintf(w.log, "enroll group %d replica %d: it was retired\n", a.Group, a.Replica)
			return
		}
		if !a.Retire { // as Master.execute does
			w.facts.ArbitratorFull = map[Enrollment]bool{a.Enrollment: arb.full}
			if arb.full {
				fmt.Fprintf(w.log, "enroll group %d replica %d: no room\n", a.Group, a.Replica)
				return
			}
		}
		arb.records[a.Enrollment] = !a.Retire
		if a.Retire {
			w.facts.Retired[a.Enrollment] = true
		} else {
			w.facts.Enrolled[a.Enrollment] = true
		}
		fmt.Fprintf(w.log, "%s group %d replica %d\n", what, a.Group, a.Replica)
	case Change:
		w.change(a)
	case ApplyDefinition:
		w.applyDefinition(a)
	case BalanceLeader:
		w.balanceLeader(a)
	case Transfer:
		raft := w.rafts[a.Group]
		i := slices.IndexFunc(raft.members, func(m consensus.MemberStatus) bool { return m.Replica == a.To })
		if i < 0 || !w.canLead(raft, raft.members[i].UUID) {
			w.t.Fatalf("%+v: the target cannot lead", a)
		}
		raft.leader, raft.term = raft.members[i].UUID, raft.term+1
		fmt.Fprintf(w.log, "transfer group %d: to %d\n", a.Group, a.To)
	case ProbeArbitrator:
		if arb := w.arbs[a.EndPoint]; arb == nil || !arb.up {
			fmt.Fprintf(w.log, "ask %s: no answer\n", a.EndPoint)
		} else {
			fmt.Fprintf(w.log, "ask %s: %s\n", a.EndPoint, arb.uuid.Short())
			w.facts.Probed[a.EndPoint] = ArbitratorResponse{EndPoint: a.EndPoint, UUID: arb.uuid, Keyed: arb.keyed, At: w.now}
		}
	}
}

func describe(c command.Command, r meta.Result) string {
	out := ""
	switch c := c.(type) {
	case command.AddMember:
		out = fmt.Sprintf(" group %d dnode %d: replica %d", c.Group, c.Dnode, r.Number)
	case command.SetVoters:
		out = fmt.Sprintf(" group %d: %v", c.Group, c.Voters)
	case command.BeginRound:
		out = ": " + c.Reason
	case command.MoveGroup:
		out = fmt.Sprintf(" %d to %v: %s", c.Group, c.Hosts, c.Reason)
	case command.EndMove:
		if out = fmt.Sprint(" ", c.Group); c.Failure != "" {
			out += ", called off: " + c.Failure
		}
	case command.FormGroup:
		out = fmt.Sprintf(" %d", c.Group)
	case command.PlaceGroup:
		out = fmt.Sprintf(" %d: as %d", c.Group, r.Number)
	case command.RemoveGroup:
		out = fmt.Sprintf(" %d", c.Group)
	case command.ForgetMember:
		out = fmt.Sprintf(" group %d replica %d", c.Group, c.Replica)
	case command.RemoveDnode:
		out = fmt.Sprintf(" %d", c.Dnode)
	case command.DropDnode:
		out = fmt.Sprintf(" %d", c.Dnode)
	case command.MoveDnode:
		out = fmt.Sprintf(" %d to %s", r.Number, c.EndPoint)
	case command.KeepDnode:
		out = fmt.Sprintf(" %d", c.Dnode)
	case command.MarkOffline:
		out = fmt.Sprintf(" %d, since %s", c.Dnode, sinceStart(c.Since))
	case command.SetArbitrator:
		out = fmt.Sprintf(" %s %s", c.EndPoint, c.UUID.Short())
	}
	if r.Err != nil {
		out += " refused: " + r.Err.Text
	}
	return out
}

func sinceStart(at time.Time) string {
	if at.IsZero() {
		return "it is back"
	}
	return at.Sub(t0).Round(time.Minute).String()
}

// change applies a membership change as package consensus would, and checks the rules that only
// the planner enforces.
func (w *testCluster) change(a Change) {
	raft := w.rafts[a.Group]
	w.facts.ChangeRequestedAt[a.Group] = w.now
	fmt.Fprintf(w.log, "change group %d:", a.Group)
	for _, m := range a.Change.AddLearner {
		fmt.Fprintf(w.log, " learner %d", m.Replica)
		raft.members = append(raft.members, consensus.MemberStatus{Member: m, Match: raft.last})
	}
	for _, m := range a.Change.AddVoter {
		fmt.Fprintf(w.log, " voter %d", m.Replica)
		if m.Witness && !w.enrolled(Enrollment{a.Group, m.Replica, m.UUID}) {
			w.t.Fatalf("group %d: replica %d votes before it is enrolled", a.Group, m.Replica)
		}
		raft.members = slices.DeleteFunc(slices.Clone(raft.members), func(x consensus.MemberStatus) bool { return x.Replica == m.Replica })
		raft.members = append(raft.members, consensus.MemberStatus{Member: m, Match: raft.last})
	}
	for _, r := range a.Change.Remove {
		fmt.Fprintf(w.log, " not %d", r)
		if slices.ContainsFunc(raft.members, func(m consensus.MemberStatus) bool { return m.Replica == r && m.UUID == raft.leader }) {
			w.t.Fatalf("group %d: the leader is removed (R21)", a.Group)
		}
		raft.members = slices.DeleteFunc(slices.Clone(raft.members), func(x consensus.MemberStatus) bool { return x.Replica == r })
	}
	fmt.Fprintln(w.log)
	if !w.quorum(raft) {
		w.t.Fatalf("group %d lost its quorum: too few of its new voters are up", a.Group)
	}
	if slices.ContainsFunc(existingGroup(w.v, a.Group).DataMembers(), func(m meta.Member) bool { return !m.Joining && slices.Contains(a.Change.Remove, m.Replica) }) {
		w.checkMove(raft)
	}
	data, witnesses := 0, 0
	for _, m := range raft.members {
		switch {
		case m.Witness:
			witnesses++
		case !m.Learner:
			data++
		}
	}
	if data == 0 || witnesses > 1 || witnesses == 1 && data%2 == 1 {
		w.t.Fatalf("group %d has %d data voters and %d witnesses (R7)", a.Group, data, witnesses)
	}
}

// settle runs the master until it is idle. If crash is not nil, it is called before every action,
// and the master is replaced if it returns true.
func (w *testCluster) settle(crash func() bool) {
	w.rounds(maxRounds, crash)
}

const maxRounds = 10000

// rounds runs up to n planning rounds.
func (w *testCluster) rounds(n int, crash func() bool) {
	idle := 0
	for range n {
		w.now = w.now.Add(100 * time.Millisecond)
		w.reconcile()
		actions, tasks := Next(w.now, w.v, &w.facts)
		waits := slices.ContainsFunc(tasks, func(t Task) bool { return t.Waiting == evacuationThrottledReason })
		if b := &w.facts.Balance; waits && len(actions) == 0 && b.inMovePause(w.now) && b.movedAt.Before(w.now) {
			fmt.Fprintln(w.log, "a pause")
			w.now, idle = w.now.Add(b.DelayUnit/movePauseDivisor), 0
			continue
		}
		done := false
		before := w.log.Len()
		for _, a := range actions {
			if crash != nil && crash() {
				fmt.Fprintln(w.log, "a new master")
				w.newMaster()
				done = true
				break
			}
			w.act(a)
			done = true
		}
		if done && w.log.Len() > before {
			idle = 0
		} else if idle++; idle > 2*int(ActionTimeout/time.Second) {
			return // no timeout is pending
		} else {
			w.now = w.now.Add(time.Second)
		}
		if stuck := (!w.arbUp() || w.arb != nil && w.arb.full) && onlyEnrollments(actions); len(actions) > 0 && (stuck || onlyProbes(actions) && len(w.facts.Probed) == 0) {
			return
		}
	}
	if n == maxRounds {
		w.t.Fatalf("never settles:\n%s", w.log)
	}
}

func (w *testCluster) arbUp() bool { return w.arb == nil || w.arb.up }

func onlyProbes(actions []Action) bool {
	return !slices.ContainsFunc(actions, func(a Action) bool { _, ok := a.(ProbeArbitrator); return !ok })
}

func onlyEnrollments(actions []Action) bool {
	return !slices.ContainsFunc(actions, func(a Action) bool { _, ok := a.(Enroll); return !ok })
}

// addHost admits and starts the host of a dnode that has been created.
func (w *testCluster) addHost(n id.Host, u id.UUID, endPoint string) meta.Result {
	r := w.commit(command.AdmitDnode{EndPoint: endPoint, UUID: u, Vouched: true})
	if r.Err == nil {
		w.hosts[n] = &testHost{uuid: u, endPoint: endPoint, up: true, held: map[id.Group]id.Replica{}}
	}
	return r
}

// String lists the groups with their members, followed by the tasks.
func (w *testCluster) String() string {
	var b strings.Builder
	for _, g := range w.v.Groups {
		fmt.Fprintf(&b, "group %d %s %s:", g.ID, g.Database, g.State)
		for _, m := range g.Members {
			name := fmt.Sprintf("dnode %d", m.Dnode)
			if m.Witness {
				name = "arbitrator " + m.UUID.Short()
			}
			mark := ""
			if m.Joining {
				mark = " joining"
			}
			if m.Leaving {
				mark = " leaving"
			}
			fmt.Fprintf(&b, " [%d %s%s]", m.Replica, name, mark)
		}
		b.WriteByte('\n')
	}
	_, tasks := Next(w.now, w.v, &w.facts)
	for _, t := range tasks {
		of := fmt.Sprintf("group %d", t.Group)
		if t.Dnode != 0 {
			of = fmt.Sprintf("dnode %d", t.Dnode)
		}
		fmt.Fprintf(&b, "%s of %s: %s\n", t.What, of, cmp.Or(t.Waiting, "under way"))
	}
	return b.String()
}

// A fixed scenario must reach the same final state when the master is replaced before random
// steps. No progress may depend on the master's unreplicated state.
func TestConvergesAcrossMasterChanges(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		w := newTestCluster(t, true)
		crash := func() bool { return rng.IntN(3) == 0 }
		w.settle(crash)
		w.commit(command.CreateDnode{EndPoint: "b:6030"})
		w.addHost(2, uuidB, "b:6030")
		w.settle(crash)
		o := meta.DefaultOptions()
		o.Replica = 2
		w.create("demo", o, w.v.EligibleHosts())
		w.settle(crash)
		w.arb.replaceKeyed(id.UUID{0xef})
		w.settle(crash)
		w.create("other", o, w.v.EligibleHosts())
		w.commit(command.DropDatabase{Name: "demo"})
		w.settle(crash)
		w.hosts[2].up = false
		w.create("third", o, w.v.EligibleHosts()) // includes the offline host
		w.settle(crash)
		w.hosts[2].up = true
		w.settle(crash)
		for _, g := range w.v.Vgroups("third") {
			if _, arbitrated := g.Witness(); g.State != meta.Formed || len(g.DataMembers()) != 2 || !arbitrated {
				t.Fatalf("seed %d: group created with a host offline is now %+v\nafter\n%s", seed, g, w.log)
			}
		}
		w.commit(command.DropDatabase{Name: "third"})
		w.settle(crash)
		w.commit(command.CreateDnode{EndPoint: "c:6030"})
		w.addHost(3, uuidC, "c:6030")
		w.settle(crash)
		w.commit(command.AlterReplica{Name: "other", Replica: 3})
		w.settle(crash)
		w.commit(command.RestoreDnode{Dnode: 2}) // its directory is lost
		w.hosts[2].up = false
		w.settle(crash)
		w.addHost(2, id.UUID{0xb2}, "b:6030")
		w.settle(crash)
		w.arbs["w2:6042"] = &testArbitrator{uuid: id.UUID{0xe2}, up: true, records: map[Enrollment]bool{}}
		w.commit(command.SetArbitrator{EndPoint: "w2:6042", UUID: id.UUID{0xe2}, Configured: "w:6042"})
		w.commit(command.AlterReplica{Name: "other", Replica: 2})
		w.settle(crash)
		w.commit(command.DropDnode{Dnode: 3})
		w.settle(crash)
		if got, want := w.members(), "1: 1 2 w\n4: 1 2 w\n5: 1 2 w\n"; got != want {
			t.Fatalf("seed %d: got\n%s\nwant\n%s\nafter\n%s", seed, got, want, w.log)
		}
		for at, arb := range w.arbs {
			for e, live := range arb.records {
				g, _ := w.v.Group(e.Group)
				m, member := g.Witness()
				if live && (!member || m.Replica != e.Replica || m.UUID != e.Witness) {
					t.Errorf("seed %d: the arbitrator %s still keeps %+v", seed, at, e)
				}
			}
		}
	}
}

// members lists the members of each group: dnodes by number, and w for the arbitrator. It omits
// replica IDs, which depend on how often a step was restarted.
func (w *testCluster) members() string {
	var b strings.Builder
	for _, g := range w.v.Groups {
		var names []string
		for _, m := range g.Members {
			name := fmt.Sprint(m.Dnode)
			if m.Witness {
				name = "w"
			}
			if m.Joining || m.Leaving || w.v.DirectoryLost(m) {
				name += " on its way"
			}
			names = append(names, name)
		}
		slices.Sort(names)
		fmt.Fprintf(&b, "%d: %s\n", g.ID, strings.Join(names, " "))
	}
	return b.String()
}
