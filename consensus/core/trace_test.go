package core

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// TestTraces runs the scripts under testdata/trace, which show when the rules take effect.
//
// The directive "setup" runs the commands below it silently. "trace" also prints the messages, effects
// and fields of Status or HostHealth that its arguments name, and always those in alwaysTraced.
// "MsgVote>w" selects the messages to one machine, here the arbitrator.
//
//	trace Feed Commit
//	cut b; propose a x; run 1s
//	----
//	250ms a: Mode:async            a field has changed, 250 ms after the start of the directive
//	250ms..1s/250ms a>w: Feed ...  a has sent this to the arbitrator four times
//	1s b [1 2]: Role:master        the groups are listed if there are several
func TestTraces(t *testing.T) {
	kinds := map[peer.Kind]string{}
	for name, n := range wireConstants(t, "Kind") {
		kinds[peer.Kind(n)] = strings.TrimPrefix(name, "Kind")
	}
	datadriven.Walk(t, "testdata/trace", func(t *testing.T, path string) {
		cryptotest.SetGlobalRandom(t, 1)
		tr := &tracer{cluster: newCluster(t), kinds: kinds, syncTime: map[string]time.Duration{}, fields: map[fieldKey]string{}}
		tr.observe, tr.wire = tr.step, tr.filter
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			tr.start, tr.topics = tr.now.Truncate(tr.conf.Tick), slices.Clone(alwaysTraced)
			for _, arg := range d.CmdArgs {
				tr.topics = append(tr.topics, arg.Key)
			}
			tr.recordFields()
			tr.lines = nil
			for line := range strings.FieldsFuncSeq(d.Input, func(r rune) bool { return r == ';' || r == '\n' }) {
				words := strings.Fields(line)
				tr.do(words[0], words[1:])
				tr.settle()
				tr.recordFields()
			}
			if d.Cmd == "setup" {
				return ""
			}
			return tr.String()
		})
	})
}

var alwaysTraced = []string{"Role", "Mode", "Arbitrator", "Refused", "Halt"}

// tracer records what the hosts of a cluster do, and adds faults to those of the stories.
type tracer struct {
	*cluster
	kinds    map[peer.Kind]string
	severed  []string                 // "a>b": these frames are lost
	dropped  []string                 // the names of the messages that are lost
	syncTime map[string]time.Duration // by host
	latency  time.Duration            // from the tick of a to the rest of that tick; less than a tick
	reports  HealthReports

	start  time.Duration
	topics []string
	lines  []traceLine
	fields map[fieldKey]string // as last recorded
}

type traceLine struct {
	who, text string
	times     []time.Duration
	groups    []id.Group
	isChange  bool // of fields; such lines stay in order, and are not merged over time
}

type fieldKey struct {
	host  string
	group id.Group // zero for HostHealth
	name  string
}

// do runs one command: one of those below, one of TestStories, or an event such as "a Form Group:2".
func (tr *tracer) do(cmd string, args []string) {
	duration := func(s string) time.Duration {
		d, err := time.ParseDuration(s)
		if err != nil {
			tr.t.Fatal(err)
		}
		return d
	}
	switch cmd {
	case "groups": // groups 1,2 a b: the first host leads
		for n := range strings.SplitSeq(args[0], ",") {
			g, _ := strconv.Atoi(n)
			tr.form(id.Group(g), args[1:])
			tr.host(args[1]).m.withGroup(id.Group(g), (*group).campaign)
		}
	case "run", "load": // load 1s a: a proposes an entry on every tick
		for range duration(args[0]) / tr.conf.Tick {
			if cmd == "load" {
				tr.fill(tr.host(args[1]), 1)
			}
			tr.now = tr.now.Truncate(tr.conf.Tick)
			tr.run(tr.conf.Tick)
			tr.recordFields()
		}
	case "sever": // sever a>b a>w; without arguments, it repairs all links
		tr.severed = args
	case "drop": // drop Answer MsgApp; without arguments, it drops nothing
		tr.dropped = args
	case "election-timeout": // before the first host is used
		tr.conf = tr.conf.WithTimeouts(duration(args[0]), tr.conf.SilentAfter)
	case "latency":
		tr.latency = duration(args[0])
	case "sync-time":
		tr.syncTime[args[0]] = duration(args[1])
	case "twin": // replace the arbitrator of a pair with one that has only enrolled the same replicas
		tr.arb = newArbitrator()
		for _, s := range tr.host("a").m.Status() {
			tr.toArb(tr.host("a"), []peer.Message{{Kind: peer.KindEnroll, Group: s.Group, To: 3, Enroll: &peer.Enroll{Witness: arbUUID}}})
		}
	case "fail":
		a := tr.host(args[0])
		a.inbox = append(a.inbox, Failed{Group: 2, Err: errors.New("bad entry")})
	case "show": // show a Commit Last
		a := tr.host(args[0])
		for _, s := range a.m.Status() {
			for _, name := range args[1:] {
				tr.record(a.name, s.Group, name+":"+tr.statusField(a, s, name), true)
			}
		}
	case "verdicts": // verdicts a w: for group 2, from the last HealthCheck of each host
		for _, name := range args {
			v := tr.reports.Without(id.UUID{name[0]}, 2)
			tr.record("without "+name, 0, obstacleNames[v.Obstacle]+" "+describe(v, "Obstacle"), true)
		}
		tr.reports = nil
	default:
		if cmd == "all" || len(cmd) == 1 {
			tr.inject(cmd, args[0], strings.Join(args[1:], " "))
			return
		}
		d := &datadriven.TestData{Cmd: cmd}
		for _, arg := range args {
			d.CmdArgs = append(d.CmdArgs, datadriven.CmdArg{Key: arg})
		}
		tr.command(tr.t, d)
	}
}

var obstacleNames = []string{"no leader", "changing", "only voter", "minority", "silent", "unfit", "stopped", "behind", "unreachable", "slow", "safe"}

// inject passes an event to one host, or to "all".
func (tr *tracer) inject(to, event, fields string) {
	events := []Event{
		Attach{}, ChangeMembers{}, Checkpointed{}, ConfirmCopies{}, Create{}, DiskDamaged{}, DiskSpace{}, DiskTight{}, Drop{}, EnrollWitness{},
		Forget{}, Form{}, HealthCheck{}, Link{}, Placement{}, Propose{}, Read{}, Received{}, Retain{}, RetainAtMost{}, Stopping{},
		Transfer{}, Withdraw{},
	}
	value := reflect.New(reflect.TypeOf(events[slices.IndexFunc(events, func(e Event) bool { return reflect.TypeOf(e).Name() == event })]))
	if err := literal.Parse(fields, value.Interface()); err != nil {
		tr.t.Fatal(err)
	}
	if r, ok := value.Interface().(*Received); ok {
		r.Role = peer.Member
		if r.From == arbUUID {
			r.Role = peer.Arbitrator
		}
	}
	for _, name := range tr.names() {
		if a := tr.host(name); to == "all" || to == name {
			a.inbox = append(a.inbox, value.Elem().Interface().(Event))
		}
	}
}

// step implements cluster.observe.
func (tr *tracer) step(a *host, events []Event, effects []Effect) (performed []Effect) {
	if _, ticks := events[len(events)-1].(Tick); ticks && a.name == "a" {
		defer func() { tr.now += tr.latency }()
	}
	for _, e := range events {
		if r, ok := e.(Received); ok && r.From == arbUUID {
			tr.recordFrame("w>"+a.name, r.Messages)
		}
	}
	for _, e := range effects {
		switch e := e.(type) {
		case Send:
			link := a.name + ">" + tr.nameOf(e.To)
			tr.recordFrame(link, e.Messages)
			if slices.Contains(tr.severed, link) {
				continue
			}
		case Write:
			if took := tr.syncTime[a.name]; took > 0 {
				a.log.Do(e.Ops)
				a.delayed = append(a.delayed, delayedEvent{tr.now + took, Written{Seq: e.Seq}})
				continue
			}
		case HealthChecked:
			if tr.reports == nil {
				tr.reports = HealthReports{}
			}
			tr.reports[a.uuid] = e.Report
		}
		if name := reflect.TypeOf(e).Name(); slices.Contains(tr.topics, name) {
			var g id.Group
			if field := reflect.ValueOf(e).FieldByName("Group"); field.IsValid() {
				g = field.Interface().(id.Group)
			}
			tr.record(a.name, g, name+" "+describe(e, "Group", "Ticket", "Report", "Leadership", "Attempt", "ElectedAt", "HeardAt", "Seq", "Ops"), false)
		}
		performed = append(performed, e)
	}
	return performed
}

// filter implements cluster.wire.
func (tr *tracer) filter(msgs []peer.Message) []peer.Message {
	return slices.DeleteFunc(slices.Clone(msgs), func(m peer.Message) bool { return slices.Contains(tr.dropped, tr.messageName(m)) })
}

func (tr *tracer) messageName(m peer.Message) string {
	if m.Kind == peer.KindRaft {
		return m.Raft.GetType().String()
	}
	return tr.kinds[m.Kind]
}

func (tr *tracer) recordFrame(link string, msgs []peer.Message) {
	for _, m := range msgs {
		text := tr.messageName(m)
		if !slices.Contains(tr.topics, text) && !slices.Contains(tr.topics, text+link[1:]) {
			continue
		}
		if r := m.Raft; r.GetReject() {
			text += " Reject"
		} else if entries := r.GetEntries(); len(entries) > 0 {
			text += fmt.Sprintf(" (%d,%d]", r.GetIndex(), r.GetIndex()+uint64(len(entries)))
		} else if _, gone := peer.ParseLeaderGone(r.GetContext()); gone {
			text += " LeaderGone"
		}
		g := m.Group
		m.Group = 0
		fields := describe(m, "Kind", "From", "To", "Raft", "Ping", "Seq", "Generation", "Enroll", "Leader", "Witness")
		tr.record(link, g, text+" "+strings.TrimPrefix(fields, text+":"), false)
	}
}

// describe formats a struct without its outer braces.
func describe(x any, omit ...string) string {
	text := literal.Format(x, omit...)
	return text[1 : len(text)-1]
}

// statusField formats a field of s, or returns "" if there is none. For Members it returns their roles.
func (tr *tracer) statusField(a *host, s Status, name string) string {
	switch name {
	case "LogStart":
		return fmt.Sprint(a.m.groups[s.Group].log.start.Index)
	case "Members":
		var roles []string
		for _, m := range s.Members {
			roles = append(roles, tr.nameOf(m.UUID)+"="+m.Role.String())
		}
		return strings.Join(roles, ",")
	}
	if field := reflect.ValueOf(s).FieldByName(name); field.IsValid() {
		return cmp.Or(literal.Format(field.Interface()), "none")
	}
	return ""
}

// hostField is like statusField for the state of a host. Link-b is the health of its link to b.
func (tr *tracer) hostField(a *host, name string) string {
	if to, ok := strings.CutPrefix(name, "Link-"); ok && to != a.name {
		link := a.m.Health().Links[id.UUID{to[0]}]
		return []string{"untested", "passed", "failed"}[link.Result] + " " + describe(link, "Result")
	}
	switch name {
	case "Unfit":
		return cmp.Or(a.m.Health().Unfit, "no")
	case "DiskSlow":
		return fmt.Sprint(a.m.DiskSlow())
	}
	return ""
}

// recordFields records the traced fields that have changed.
func (tr *tracer) recordFields() {
	for _, name := range tr.names() {
		a := tr.host(name)
		compare := func(g id.Group, get func(field string) string) {
			var changes []string
			for _, topic := range tr.topics {
				if key, value := (fieldKey{name, g, topic}), get(topic); value != tr.fields[key] {
					changes = append(changes, topic+":"+value)
					tr.fields[key] = value
				}
			}
			if len(changes) > 0 {
				tr.record(name, g, strings.Join(changes, " "), true)
			}
		}
		for _, s := range a.m.Status() {
			compare(s.Group, func(field string) string { return tr.statusField(a, s, field) })
		}
		compare(0, func(field string) string { return tr.hostField(a, field) })
	}
}

// record adds a line, or adds g to an equal line of the same time.
func (tr *tracer) record(who string, g id.Group, text string, isChange bool) {
	line := traceLine{who: who, text: strings.Join(strings.Fields(text), " "), times: []time.Duration{tr.now - tr.start}, isChange: isChange}
	if g != 0 && len(tr.host("a").m.groups) > 1 {
		for i, l := range tr.lines {
			if l.who == who && l.text == line.text && l.times[0] == line.times[0] && !slices.Contains(l.groups, g) {
				tr.lines[i].groups = append(l.groups, g)
				return
			}
		}
		line.groups = []id.Group{g}
	}
	tr.lines = append(tr.lines, line)
}

// String returns the lines in order, with the times of all repetitions on the first.
func (tr *tracer) String() string {
	var merged []traceLine
	for _, line := range tr.lines {
		i := slices.IndexFunc(merged, func(l traceLine) bool {
			return l.who == line.who && l.text == line.text && slices.Equal(l.groups, line.groups)
		})
		if i < 0 || line.isChange {
			merged = append(merged, line)
		} else {
			merged[i].times = append(merged[i].times, line.times...)
		}
	}
	var out strings.Builder
	for _, l := range merged {
		if l.groups != nil {
			l.who += fmt.Sprint(" ", l.groups)
		}
		fmt.Fprintf(&out, "%s %s: %s\n", formatTimes(l.times), l.who, l.text)
	}
	return out.String()
}

// formatTimes abbreviates three or more evenly spaced times as first..last/interval.
func formatTimes(times []time.Duration) string {
	var parts []string
	for len(times) > 0 {
		n := 1
		for n < len(times) && times[n]-times[n-1] == times[1]-times[0] {
			n++
		}
		if n < 3 || times[1] == times[0] {
			parts, times = append(parts, times[0].String()), times[1:]
		} else {
			parts, times = append(parts, fmt.Sprintf("%v..%v/%v", times[0], times[n-1], times[1]-times[0])), times[n:]
		}
	}
	return strings.Join(parts, ",")
}
