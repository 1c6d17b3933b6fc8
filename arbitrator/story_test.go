package arbitrator

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The directories of the hosts and arbitrators in the scripts.
var (
	hostA           = id.UUID{0xa}
	hostB           = id.UUID{0xb}
	hostC           = id.UUID{0xc}
	selfUUID        = id.UUID{0xf}
	otherArbitrator = id.UUID{0xe}
)

const testCluster = id.Cluster(9) // the default cluster of the tests

// scriptRunner drives one machine with the commands of a script. Its store loses unsynced writes
// on a restart.
type scriptRunner struct {
	m         *Machine
	now       time.Duration
	lastFrame time.Duration // time of the last frame
	store     map[Key]Record
	survivors []Survivor // in the store
	pending   []Write
	durable   uint64
}

func TestStories(t *testing.T) {
	datadriven.Walk(t, "testdata/stories", func(t *testing.T, path string) {
		s := &scriptRunner{m: NewMachine(DefaultConfig(), selfUUID, 0, nil), store: map[Key]Record{}}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			return s.do(t, d)
		})
	})
}

func (s *scriptRunner) do(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "say": // one frame; the arguments name the sender and connected hosts, each line is a message
		r := Received{Cluster: testCluster, From: hostA, To: selfUUID}
		for _, arg := range d.CmdArgs {
			switch arg.Key {
			case "b":
				r.From = hostB
			case "a":
			case "c":
				r.From = hostC
			case "to-elsewhere":
				r.To = otherArbitrator
			case "beside-a":
				r.Others = []ConnectedHost{{hostA, 1}}
			case "beside-b":
				r.Others = []ConnectedHost{{hostB, 2}}
			case "cluster":
				arg.Scan(t, 0, &r.Cluster)
			case "no-place":
				r.ClusterLimit = true
			default:
				d.Fatalf(t, "unknown argument %s", arg.Key)
			}
		}
		for line := range strings.Lines(d.Input) {
			r.Messages = append(r.Messages, parseMessage(t, line))
		}
		s.lastFrame = s.now
		return s.show(checkedStep(s.m, s.now, []Event{r}))
	case "ask": // like "say", but repeats while the response is "ask again"
		for {
			output := s.do(t, &datadriven.TestData{Pos: d.Pos, Cmd: "say", CmdArgs: d.CmdArgs, Input: d.Input})
			if !strings.Contains(output, "ask again") {
				return output
			}
			s.now += maxRecoveryRequestGap / 2
		}
	case "sync":
		for _, w := range s.pending {
			if len(w.Survivors) > 0 {
				s.survivors = w.Survivors // there is one cluster
			}
			for _, k := range w.Removed {
				delete(s.store, k)
			}
			for _, rec := range w.Records {
				s.store[rec.Key] = rec
			}
			s.durable = w.Seq
		}
		s.pending = nil
		return s.show(checkedStep(s.m, s.now, []Event{Synced{Seq: s.durable}}))
	case "after":
		d, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		s.now += d
		return ""
	case "room": // sets each cluster's share and the common budget, in groups, and prints the usage
		if len(d.CmdArgs) > 0 {
			var share, common int
			d.ScanArgs(t, "share", &share)
			d.ScanArgs(t, "common", &common)
			s.m.cfg.Share, s.m.cfg.Common = share*groupBytes, common*groupBytes
		}
		return fmt.Sprintf("%d of %d common", s.m.Budget().Common/groupBytes, s.m.cfg.Common/groupBytes)
	case "restart": // loses unsynced writes
		var records []Record
		for _, rec := range s.store {
			if err := rec.Check(); err != nil {
				t.Fatal(err)
			}
			records = append(records, rec)
		}
		s.m, s.pending = NewMachine(s.m.cfg, selfUUID, s.durable, records, s.survivors...), nil
		return s.records()
	case "rolled-back":
		return s.show(checkedStep(s.m, s.now, []Event{RolledBack{Cluster: testCluster}}))
	case "records":
		return s.records()
	case "status": // the arguments name the connected hosts
		return s.leads(d)
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
		return ""
	}
}

// leads formats the group counts that the status would report.
func (s *scriptRunner) leads(d *datadriven.TestData) string {
	hosts := map[string]id.UUID{"a": hostA, "b": hostB}
	view := connView{now: s.now, lastFrame: s.lastFrame, connected: map[id.UUID]bool{}}
	for _, arg := range d.CmdArgs {
		view.connected[hosts[arg.Key]] = true
	}
	view.allConnected = len(view.connected) == len(hosts)
	data, by := s.m.dataStatus(testCluster, &view)
	return fmt.Sprintf("%+v, a leads %d, b leads %d", data, by[hostA], by[hostB])
}

func (s *scriptRunner) records() string {
	var b strings.Builder
	for _, rec := range s.m.Records() {
		fmt.Fprintf(&b, "%s\n", showRecord(rec))
	}
	return b.String()
}

func (s *scriptRunner) show(effects []Effect) string {
	var b strings.Builder
	for _, e := range effects {
		switch e := e.(type) {
		case Write:
			s.pending = append(s.pending, e)
			for _, x := range e.Survivors {
				fmt.Fprintf(&b, "write %d: %s went on alone, grown since: %t\n", e.Seq, hostName(x.Directory), x.Expired)
			}
			for _, rec := range e.Records {
				fmt.Fprintf(&b, "write %d: %s\n", e.Seq, showRecord(rec))
			}
			for _, k := range e.Removed {
				fmt.Fprintf(&b, "write %d: remove %d/%d\n", e.Seq, k.Group, k.Replica)
			}
		case Send:
			for _, msg := range e.Messages {
				fmt.Fprintf(&b, "to %s: %s\n", hostName(e.To), showMessage(msg))
			}
		case Report:
			bad := ""
			if e.IsError {
				bad = "ALARM "
			}
			fmt.Fprintf(&b, "%s%s %v\n", bad, e.Message, e.Args[2:])
		}
	}
	if b.Len() == 0 {
		return "nothing"
	}
	return b.String()
}

func hostName(u id.UUID) string {
	switch u {
	case hostA:
		return "a"
	case hostB:
		return "b"
	case hostC:
		return "c"
	}
	return "nobody"
}

func showRecord(r Record) string {
	if r.Retired {
		return fmt.Sprintf("%d/%d retired", r.Group, r.Replica)
	}
	s := fmt.Sprintf("%d/%d term %d vote %d commit %d (term %d) last %d", r.Group, r.Replica, r.Term, r.Vote, r.Commit, r.CommitTerm, r.Last)
	for _, run := range r.Runs {
		s += fmt.Sprintf(" %d:%d", run.First, run.Term)
	}
	if r.Tainted {
		s += " TAINTED"
	}
	return s
}

func showMessage(m peer.Message) string {
	head := fmt.Sprintf("%d/%d->%d ", m.Group, m.From, m.To)
	switch m.Kind {
	case peer.KindRaft:
		s := fmt.Sprintf("%s%s term %d", head, m.Raft.GetType(), m.Raft.GetTerm())
		if m.Raft.GetReject() {
			s += " reject"
		}
		return s
	case peer.KindAnswer:
		s := fmt.Sprintf("%sanswer %d term %d last %d generation %d", head, m.Answer.Seq, m.Answer.Term, m.Answer.Last, m.Answer.Generation)
		if m.Answer.Reject {
			s += " reject"
		}
		return s
	case peer.KindRefusal:
		return head + "refused: " + m.Refusal.String()
	case peer.KindEnrolled:
		return head + "enrolled"
	case peer.KindRetired:
		return head + "retired"
	case peer.KindPong:
		return "pong"
	case peer.KindRecoveryResponse:
		switch m.RecoveryResponse.Permission {
		case peer.Permitted:
			return "go on alone"
		case peer.RetryLater:
			return "ask again"
		case peer.OtherAlive:
			return hostName(m.RecoveryResponse.Directory) + " lives"
		case peer.OtherContinued:
			return hostName(m.RecoveryResponse.Directory) + " went on alone"
		case peer.LeftBehind:
			return fmt.Sprintf("group %d has gone on without you", m.Group)
		}
	case peer.KindPosition:
		return fmt.Sprintf("%sposition term %d last %d", head, m.Term, m.Index)
	}
	return fmt.Sprintf("%skind %d", head, m.Kind)
}

// parseMessage parses a script line such as "feed 7/3 from=1 seq=1 ...".
func parseMessage(t *testing.T, line string) peer.Message {
	t.Helper()
	words := strings.Fields(line)
	n := map[string]uint64{}
	flag := map[string]bool{}
	var m peer.Message
	var runs []peer.Run
	witness := selfUUID
	for i, w := range words[1:] {
		key, value, ok := strings.Cut(w, "=")
		switch {
		case i == 0 && strings.Contains(w, "/"):
			if _, err := fmt.Sscanf(w, "%d/%d", &m.Group, &m.To); err != nil {
				t.Fatal(err)
			}
		case key == "witness":
			witness = otherArbitrator
		case key == "runs":
			for _, r := range strings.Split(value, ",") {
				var run peer.Run
				if _, err := fmt.Sscanf(r, "%d:%d", &run.First, &run.Term); err != nil {
					t.Fatal(err)
				}
				runs = append(runs, run)
			}
		case ok:
			v, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			n[key] = v
		default:
			flag[w] = true
		}
	}
	m.From = id.Replica(n["from"])
	raft := func(kind raftpb.MessageType) {
		m.Kind, m.Lease = peer.KindRaft, flag["lease"]
		m.Raft = &raftpb.Message{
			Type: kind.Enum(), From: new(n["from"]), To: new(uint64(m.To)), Term: new(n["term"]),
			Index: new(n["last"]), LogTerm: new(n["lastterm"]), Commit: new(n["commit"]),
		}
		if flag["transfer"] {
			m.Raft.Context = campaignTransfer
		}
		if flag["a-is-gone"] {
			m.Raft.Context = peer.LeaderGone(hostA)
		}
		if flag["b-is-gone"] {
			m.Raft.Context = peer.LeaderGone(hostB)
		}
	}
	switch words[0] {
	case "enroll":
		m.Kind, m.Enroll = peer.KindEnroll, &peer.Enroll{Witness: witness}
	case "retire":
		m.Kind, m.Enroll = peer.KindRetire, &peer.Enroll{Witness: witness}
	case "survive": // the arguments are the arbitrator's replicas that the host knows of
		m = peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{Witness: witness, OthersLost: flag["others-lost"]}}
		for _, w := range words[1:] {
			var x peer.WitnessReplica
			if n, _ := fmt.Sscanf(w, "%d/%d", &x.Group, &x.Replica); n == 2 {
				m.RecoveryRequest.Replicas = append(m.RecoveryRequest.Replicas, x)
			}
		}
	case "position":
		m.Kind = peer.KindPosition
	case "ping":
		m.Kind = peer.KindPing
		m.Ping.Election = time.Duration(n["election"]) * time.Millisecond
	case "goodbye":
		m.Kind = peer.KindGoodbye
	case "vote":
		raft(raftpb.MsgVote)
	case "prevote":
		raft(raftpb.MsgPreVote)
	case "beat":
		raft(raftpb.MsgHeartbeat)
	case "append":
		raft(raftpb.MsgApp)
	case "timeoutnow":
		raft(raftpb.MsgTimeoutNow)
	case "feed":
		m.Kind = peer.KindFeed
		m.Feed = &peer.Feed{
			Seq: n["seq"], Term: id.Term(n["term"]), Base: id.Index(n["base"]), BaseTerm: id.Term(n["baseterm"]),
			BaseCommitted: flag["committed"], Runs: runs, Last: id.Index(n["last"]), Commit: id.Index(n["commit"]), Lease: flag["lease"],
		}
	default:
		t.Fatalf("unknown message %q", words[0])
	}
	return m
}
