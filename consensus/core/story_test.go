package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// cluster runs the machines of data hosts and one arbitrator with a perfect network and instant
// disks, so that a script can show the effect of a single failure. Timing under faults is tested
// by the simulation (test/sim).
type cluster struct {
	t               *testing.T
	now             time.Duration
	hosts           map[string]*host
	arb             *arbitrator.Machine
	offline         map[string]bool // hosts that are not stepped and receive nothing
	hung            map[string]bool // hosts whose disks complete no write
	unplugged       map[string]bool // hosts that run but are disconnected from the network
	arbitratorDelay time.Duration   // latency of the arbitrator's responses
	slowBulk        bool            // a host receives one Bulk frame per tick; Beats are not delayed
	sent            int             // bytes of entries that hosts have sent to each other
	arbitratorMsgs  map[string]int  // messages to the arbitrator, by kind
	log             strings.Builder
	next            uint64
	conf            Config
	// wire, if set, sees every frame and returns the messages that arrive.
	wire func([]peer.Message) []peer.Message
	// observe, if set, sees every Step and returns the effects that are performed.
	observe func(a *host, events []Event, effects []Effect) []Effect
	// answers holds the result of each enrolment and each refused request, by ticket.
	answers map[uint64]error
	copies
}

type host struct {
	name      string
	uuid      id.UUID
	m         *Machine
	log       *waltest.MemoryLog
	written   []wal.Op // everything in log
	cached    int      // the disk loses written[cached:] in a power cut; zero: nothing
	inbox     []Event
	pending   []Event        // Written events withheld while the disk hangs
	bulkQueue []Event        // frames queued while slowBulk is set
	delayed   []delayedEvent // responses from a distant arbitrator
	list
	history []string // the leader changes that this host reported
}

// delayedEvent is an event that is delivered at a given time.
type delayedEvent struct {
	at time.Duration
	Event
}

var arbUUID = id.UUID{'w'}

const clusterID = id.Cluster(7)

func newCluster(t *testing.T) *cluster {
	return &cluster{
		t: t, hosts: map[string]*host{}, offline: map[string]bool{}, hung: map[string]bool{}, unplugged: map[string]bool{}, arbitratorMsgs: map[string]int{},
		arb: newArbitrator(), conf: DefaultConfig(), copies: newCopies(), answers: map[uint64]error{},
	}
}

func newArbitrator() *arbitrator.Machine {
	return arbitrator.NewMachine(arbitrator.DefaultConfig(), arbUUID, 0, nil)
}

func (cl *cluster) host(name string) *host {
	a := cl.hosts[name]
	if a == nil {
		a = &host{name: name, uuid: id.UUID{name[0]}, log: waltest.NewMemoryLog()}
		a.m = NewMachine(cl.conf, a.uuid, a.log)
		cl.hosts[name] = a
	}
	return a
}

func (cl *cluster) names() []string { return slices.Sorted(maps.Keys(cl.hosts)) }

// form creates a group on the named hosts. If their number is even, it adds the arbitrator.
func (cl *cluster) form(g id.Group, names []string) {
	var spec GroupSpec
	spec.Group, spec.Formed = g, true
	for i, n := range names {
		spec.Members = append(spec.Members, Member{Replica: id.Replica(i + 1), UUID: cl.host(n).uuid})
	}
	if len(names)%2 == 0 {
		w := id.Replica(len(names) + 1)
		spec.Members = append(spec.Members, Member{Replica: w, UUID: arbUUID, Witness: true})
		cl.toArb(cl.host(names[0]), []peer.Message{{Kind: peer.KindEnroll, Group: g, To: w, Enroll: &peer.Enroll{Witness: arbUUID}}})
	}
	for i, n := range names {
		spec.Replica = id.Replica(i + 1)
		a := cl.host(n)
		a.inbox = append(a.inbox, Create{Spec: spec})
		for _, m := range spec.Members {
			if m.UUID != a.uuid {
				a.inbox = append(a.inbox, Link{Peer: m.UUID, State: peer.LinkUp, Arbitrator: m.Witness})
			}
		}
	}
	cl.settle()
}

// run advances the clock by d, one tick at a time.
func (cl *cluster) run(d time.Duration) {
	for end := cl.now + d; cl.now < end; {
		cl.now += DefaultConfig().Tick
		for _, n := range cl.names() {
			if a := cl.hosts[n]; !cl.offline[n] {
				k := min(len(a.bulkQueue), 1)
				a.inbox = append(a.inbox, a.bulkQueue[:k]...)
				a.bulkQueue = a.bulkQueue[k:]
				for len(a.delayed) > 0 && a.delayed[0].at <= cl.now {
					a.inbox, a.delayed = append(a.inbox, a.delayed[0].Event), a.delayed[1:]
				}
				a.inbox = append(a.inbox, Tick{})
			}
		}
		cl.settle()
	}
}

// settle steps the machines until no online host has pending events.
func (cl *cluster) settle() {
	const maxRounds = 100_000

	for busy, round := true, 0; busy; round++ {
		if round == maxRounds {
			cl.t.Fatalf("at %v, the machines exchange messages without a pause", cl.now)
		}

		busy = false
		for _, n := range cl.names() {
			a := cl.hosts[n]
			if cl.offline[n] || len(a.inbox) == 0 {
				continue
			}
			busy = true
			events := a.inbox
			a.inbox = nil
			effects := checkedStep(a.m, cl.now, events)
			if cl.observe != nil {
				effects = cl.observe(a, events, effects)
			}
			if !cl.crashIfDue(a) {
				cl.perform(a, effects)
			}
		}
	}
}

// checkedStep steps m, and panics if that breaks an invariant.
func checkedStep(m *Machine, now time.Duration, events []Event) []Effect {
	effects := m.Step(now, events)
	if err := m.CheckInvariants(); err != nil {
		panic(err)
	}
	return effects
}

func (cl *cluster) perform(a *host, effects []Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case Write:
			a.log.Do(e.Ops)
			a.written = append(a.written, e.Ops...)
			a.pending = append(a.pending, Written{Seq: e.Seq})
		case Send:
			cl.send(a, e)
		case Apply:
			for _, en := range e.Entries {
				a.applied = append(a.applied, string(en.Data))
			}
			a.at = e.Index
			cl.finish(a, Applied{Group: e.Group, Index: e.Index})
		case Capture, Install, Fetch:
			cl.performSnapshotEffect(a, e)
		case Enrolled:
			cl.answers[e.Ticket] = nil
		case Refused:
			cl.answers[e.Ticket] = e.Err
			if cl.handleSnapshotRefusal(e) {
				continue
			}
			fmt.Fprintf(&cl.log, "%s refuses: %v\n", a.name, e.Err)
		case ReadReady:
			fmt.Fprintf(&cl.log, "%s may read at %d\n", a.name, e.Index)
		case LeaderChange:
			if e.Self {
				fmt.Fprintf(&cl.log, "%s is master of %d\n", a.name, e.Group)
			}
		case FailedOver:
			a.history = append(a.history, fmt.Sprintf("%s leads %d groups, before %s: %v; detection %v, vote %v, first write %v, %v", a.name,
				e.Groups, cl.nameOf(e.From), e.Cause, e.Detection, e.Vote, e.FirstWrite, e.Mode))
		case Deposed:
			a.history = append(a.history, fmt.Sprintf("%s led %v: %v %v", a.name, e.Ended, e.Cause, e.StalledFor))
		case ArbitratorChange:
			fmt.Fprintf(&cl.log, "%s: arbitrator state changed from=%v to=%v\n", a.name, e.From, e.To)
		case WritesLost:
			writer := "an unknown host"
			if !e.Writer.IsZero() {
				writer = cl.nameOf(e.Writer)
			}
			fmt.Fprintf(&cl.log, "%s: lost entries were written by %s\n", a.name, writer)
		case Report:
			if e.IsError {
				fmt.Fprintf(&cl.log, "%s: %s %s\n", a.name, e.Message, args(e.Args))
			}
		}
	}
	if !cl.hung[a.name] {
		a.inbox = append(a.inbox, a.pending...)
		a.pending = nil
	}
}

func args(list []any) string {
	var parts []string
	for i := 0; i+1 < len(list); i += 2 {
		if k := list[i]; k == "from" || k == "to" || k == "reason" || k == "err" {
			parts = append(parts, fmt.Sprintf("%v=%v", k, list[i+1]))
		}
	}
	return strings.Join(parts, " ")
}

func (cl *cluster) nameOf(u id.UUID) string {
	if u.IsZero() {
		return "nobody"
	}
	return string(u[0])
}

// transmit returns the messages of a frame that reach the other end.
func (cl *cluster) transmit(msgs []peer.Message) []peer.Message {
	if cl.wire == nil {
		return msgs
	}
	return cl.wire(msgs)
}

func (cl *cluster) send(a *host, e Send) {
	if cl.unplugged[a.name] || cl.losesAck(a.name, e) {
		return
	}
	if e.To == arbUUID {
		cl.toArb(a, e.Messages)
		return
	}
	for _, msg := range e.Messages {
		for _, entry := range msg.Raft.GetEntries() {
			cl.sent += len(entry.GetData())
		}
	}
	for _, n := range cl.names() {
		if b := cl.hosts[n]; b.uuid == e.To && !cl.offline[n] && !cl.unplugged[n] && !cl.losesOffer(n, e) {
			to := &b.inbox
			if cl.slowBulk && e.Class == peer.Bulk {
				to = &b.bulkQueue
			}
			*to = append(*to, Received{From: a.uuid, Role: peer.Member, Messages: cl.transmit(e.Messages)})
		}
	}
}

func (cl *cluster) toArb(a *host, msgs []peer.Message) {
	for _, m := range msgs {
		cl.arbitratorMsgs[fmt.Sprint(m.Kind)]++
		if m.Kind == peer.KindFeed {
			cl.arbitratorMsgs["feeds"]++
		}
	}
	if cl.offline["arbitrator"] {
		return
	}
	effects := cl.arb.Step(cl.now, []arbitrator.Event{arbitrator.Received{Cluster: clusterID, From: a.uuid, To: arbUUID, Messages: cl.transmit(msgs)}})
	for len(effects) > 0 {
		var after []arbitrator.Event
		for _, e := range effects {
			switch e := e.(type) {
			case arbitrator.Write:
				after = append(after, arbitrator.Synced{Seq: e.Seq})
			case arbitrator.Send:
				if answer := (Received{From: arbUUID, Role: peer.Arbitrator, Messages: cl.transmit(e.Messages)}); cl.arbitratorDelay > 0 {
					a.delayed = append(a.delayed, delayedEvent{cl.now + cl.arbitratorDelay, answer})
				} else {
					a.inbox = append(a.inbox, answer)
				}
			}
		}
		if effects = nil; len(after) > 0 {
			effects = cl.arb.Step(cl.now, after)
		}
	}
}

func (cl *cluster) change(a *host, c Change) {
	cl.next++
	a.inbox = append(a.inbox, ChangeMembers{Group: 2, Ticket: cl.next, Change: c})
	cl.run(200 * time.Millisecond)
}

// addVoter adds host a and the arbitrator as voters to a group with a single voter. Host a catches
// up from the log.
func (cl *cluster) addVoter(a, master *host, group id.Group) {
	spec := GroupSpec{Group: group, Replica: 2001, Formed: true}
	for i, u := range []id.UUID{{'a'}, {'b'}, arbUUID} {
		spec.Members = append(spec.Members, Member{Replica: id.Replica(i + 1), UUID: u, Witness: u == arbUUID})
	}
	a.inbox = append(a.inbox, Create{Spec: spec})
	cl.change(master, Change{AddLearner: []Member{{Replica: 2001, UUID: a.uuid}}})
	cl.toArb(master, []peer.Message{{Kind: peer.KindEnroll, Group: group, To: 2002, Enroll: &peer.Enroll{Witness: arbUUID}}})
	cl.change(master, Change{AddVoter: []Member{{Replica: 2001, UUID: a.uuid}, {Replica: 2002, UUID: arbUUID, Witness: true}}})
	cl.run(time.Second)
}

// recover rewrites a host's log as tnode recover does (R35).
func (cl *cluster) recover(a *host, group id.Group) {
	all, err := ReadRecoveryStates(a.log)
	if err != nil {
		cl.t.Fatal(err)
	}
	for _, r := range all {
		if r.Group != group {
			continue
		}
		for _, mem := range r.Members {
			if mem.Witness {
				cl.toArb(a, []peer.Message{{Kind: peer.KindRetire, Group: group, To: mem.Replica, Enroll: &peer.Enroll{Witness: arbUUID}}})
			}
		}
		op := r.ForceSingleMember(r.Replica+1000, a.uuid, []byte("recovered"))
		a.log.Do([]wal.Op{op})
		fmt.Fprintf(&cl.log, "%s had %d entries, and goes on as replica %d\n", a.name, r.Last.Index, r.Replica+1000)
	}
	a.inbox = nil
}

func (cl *cluster) restart(name string) {
	a := cl.host(name)
	a.inbox, a.pending = nil, nil
	cl.abortFetchesFrom(a)
	a.m = NewMachine(cl.conf, a.uuid, a.log)
	for _, g := range a.log.Groups() {
		a.list.reopen(g.Checkpoint)
		a.inbox = append(a.inbox, Attach{Group: g.Group, Applied: a.list.at})
	}
	delete(cl.offline, name)

	for _, n := range cl.names() {
		switch {
		case n == name:
		case cl.offline[n] || cl.unplugged[n] || cl.unplugged[name]:
			a.inbox = append(a.inbox, Link{Peer: cl.hosts[n].uuid, State: peer.LinkUnreachable})
		default:
			a.inbox = append(a.inbox, Link{Peer: cl.hosts[n].uuid, State: peer.LinkUp})
		}
	}
}

// reboot restarts a host after a power cut, in which its disk loses the writes in its cache.
func (cl *cluster) reboot(name string) {
	a := cl.host(name)
	if a.cached > 0 {
		a.written, a.cached = a.written[:a.cached], 0
		a.log = waltest.NewMemoryLog()
		a.log.Do(a.written)
	}
	cl.restart(name)
	a.inbox = append(a.inbox, Booted{Wait: 2 * time.Minute})
}

func (cl *cluster) status(g id.Group) {
	for _, n := range cl.names() {
		if cl.offline[n] {
			fmt.Fprintf(&cl.log, "%s away\n", n)
			continue
		}
		for _, st := range cl.hosts[n].m.Status() {
			if st.Group == g {
				fmt.Fprintf(&cl.log, "%s %s arbitrator=%s mode=%s applied=%d %s\n",
					n, st.Role, st.Arbitrator, st.Mode, st.Applied, strings.Join(cl.hosts[n].applied, " "))
			}
		}
	}
}

// TestStories runs the scripts under testdata/story.
func TestStories(t *testing.T) {
	datadriven.Walk(t, "testdata/story", func(t *testing.T, path string) {
		cryptotest.SetGlobalRandom(t, 1) // seed the election timeouts so that a campaigns first
		cl := newCluster(t)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			cl.command(t, d)
			out := cl.log.String()
			cl.log.Reset()
			return out
		})
	})
}

func (cl *cluster) command(t *testing.T, d *datadriven.TestData) {
	name := func() string { return d.CmdArgs[0].Key }
	group := id.Group(2)
	switch d.Cmd {
	case "form", "form-mnode":
		if d.Cmd == "form-mnode" {
			group = id.Mnode
		}
		var names []string
		for _, a := range d.CmdArgs {
			names = append(names, a.Key)
		}
		cl.form(group, names)
	case "run":
		dur, err := time.ParseDuration(name())
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		cl.run(dur)
	case "far": // set the arbitrator's latency
		dur, err := time.ParseDuration(name())
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		cl.arbitratorDelay = dur
	case "propose":
		cl.next++
		a := cl.host(name())
		a.inbox = append(a.inbox, Propose{Group: group, Tickets: []uint64{cl.next}, Data: [][]byte{[]byte(d.CmdArgs[1].Key)}})
		cl.settle()
	case "read":
		cl.next++
		a := cl.host(name())
		a.inbox = append(a.inbox, Read{Group: group, Ticket: cl.next})
		cl.settle()
	case "kill": // the other hosts get LinkRefused
		cl.offline[name()] = true
		for _, n := range cl.names() {
			cl.hosts[n].inbox = append(cl.hosts[n].inbox, Link{Peer: cl.host(name()).uuid, State: peer.LinkRefused})
		}
		cl.settle()
	case "cut":
		cl.offline[name()] = true
	case "unplug":
		cl.unplugged[name()] = true
	case "plug":
		delete(cl.unplugged, name())
	case "full":
		a := cl.host(name())
		a.inbox = append(a.inbox, DiskSpace{Full: true})
		cl.settle()
	case "goodbye": // the host sends a goodbye and goes offline
		a := cl.host(name())
		a.inbox = append(a.inbox, Leaving{})
		cl.settle()
		cl.offline[name()] = true
	case "campaign": // the named hosts campaign simultaneously
		for _, n := range d.CmdArgs {
			a := cl.host(n.Key)
			if err := a.m.groups[group].node.Campaign(); err != nil {
				t.Fatal(err)
			}
			a.m.touch(a.m.groups[group])
			a.inbox = append(a.inbox, Link{}) // a no-op event, to trigger a Step
		}
		cl.settle()
	case "transfer":
		a := cl.host(name())
		a.inbox = append(a.inbox, Transfer{Group: group, To: 2})
		cl.settle()
	case "history": // print the leader changes since the last history command
		for _, n := range cl.names() {
			for _, line := range cl.hosts[n].history {
				fmt.Fprintln(&cl.log, line)
			}
			cl.hosts[n].history = nil
		}
	case "heal":
		delete(cl.offline, name())
		if a := cl.hosts[name()]; a != nil { // nil for the arbitrator
			a.inbox = nil
		}
	case "ignore-flushes": // the disk keeps all further writes in its cache
		a := cl.host(name())
		a.cached = len(a.written)
	case "reopen": // the replica fails, and its host attaches it again
		a := cl.host(name())
		a.inbox = append(a.inbox, Failed{Group: group, Err: errors.New("too many open files")})
		cl.settle()
		a.list.reopen(a.log.Groups()[0].Checkpoint)
		a.inbox = append(a.inbox, Attach{Group: group, Applied: a.list.at})
		cl.settle()
	case "wait": // print the state of the wait after a boot
		m := cl.host(name()).m
		fmt.Fprintf(&cl.log, "awaits peers: %t, left: %v\n", m.AwaitsPeers(), m.Status()[0].PeerWait.Round(10*time.Second))
	case "end-wait":
		a := cl.host(name())
		a.inbox = append(a.inbox, EndPeerWait{Group: group})
	case "restart", "reboot":
		if d.Cmd == "reboot" {
			cl.reboot(name())
		} else {
			cl.restart(name())
		}
		for _, n := range cl.names() {
			cl.hosts[n].inbox = append(cl.hosts[n].inbox, Link{Peer: cl.host(name()).uuid, State: peer.LinkUp})
		}
		cl.settle()
	case "join": // join b a: leader a adds b, first as a learner and then as a voter
		a, w := cl.host(name()), id.Replica(9)
		first := cl.host(d.CmdArgs[1].Key)
		spec := GroupSpec{Group: group, Replica: 2, Formed: true, Members: []Member{{Replica: 1, UUID: first.uuid}}}
		a.inbox = append(a.inbox, Create{Spec: spec})
		cl.change(first, Change{AddLearner: []Member{{Replica: 2, UUID: a.uuid}}})
		cl.status(group)
		cl.toArb(first, []peer.Message{{Kind: peer.KindEnroll, Group: group, To: w, Enroll: &peer.Enroll{Witness: arbUUID}}})
		cl.change(first, Change{AddVoter: []Member{{Replica: 2, UUID: a.uuid}, {Replica: w, UUID: arbUUID, Witness: true}}})
	case "newcomer": // newcomer c b: c starts from the initial record, and b adds it
		cl.addVoter(cl.host(name()), cl.host(d.CmdArgs[1].Key), group)
	case "recover": // make a stopped host the only member, and retire the arbitrator's record
		cl.recover(cl.host(name()), group)
	case "hand-over":
		a := cl.host(name())
		a.inbox = append(a.inbox, Stopping{})
		cl.settle()
	case "members":
		for _, st := range cl.host(name()).m.Status() {
			for _, mem := range st.Members {
				fmt.Fprintf(&cl.log, "replica %d witness=%v learner=%v %s\n", mem.Replica, mem.Witness, mem.Learner, mem.Role)
			}
		}
	case "hang":
		cl.hung[name()] = true
	case "unhang":
		delete(cl.hung, name())
	case "status":
		cl.status(group)
	case "distance": // print each host's round-trip time to the arbitrator and how overdue it is
		for _, n := range cl.names() {
			m := cl.hosts[n].m
			fmt.Fprintf(&cl.log, "%s: %v, too far: %t, late: %v\n", n, m.peer(arbUUID).rtt.min(), m.Health().Links[arbUUID].TooFar, m.Status()[0].Unanswered)
		}
	case "said": // print the number of feeds since the last said command
		keys := slices.Collect(maps.Keys(cl.arbitratorMsgs))
		sort.Strings(keys)
		fmt.Fprintf(&cl.log, "feeds=%d\n", cl.arbitratorMsgs["feeds"])
		cl.arbitratorMsgs = map[string]int{}
	default:
		cl.snapshotCommand(t, d)
	}
}
