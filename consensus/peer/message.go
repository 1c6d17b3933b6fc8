package peer

import (
	"bytes"
	"cmp"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file defines the messages between data hosts and the arbitrator; codec.go encodes them.
// Hosts and arbitrators are identified by the UUIDs of their data directories. A witness is the
// arbitrator's place in one group, and a feed carries a leader's log positions to it. Rules such as
// R11 are in docs/internals/quorum.md, and S7 is in docs/internals/sites.md.

// A Class selects which of the two message connections between two hosts carries a message.
type Class uint8

const (
	// Beats carries latency-critical messages: votes, heartbeats, feeds and their responses. It
	// has its own connection and is written first.
	Beats Class = iota
	// Bulk carries Raft appends, which must stay in order.
	Bulk
)

// Kind is the type of a Message.
type Kind uint8

// The message kinds. Each comment starts with the Message field that holds the payload, if any.
// The values are part of the wire format.
const (
	KindRaft             Kind = 1  // Raft: a Raft library message between two replicas
	KindFeed             Kind = 2  // Feed: leader to arbitrator (R11)
	KindAnswer           Kind = 3  // Answer: arbitrator to leader, at most one per feed (R12)
	KindRefusal          Kind = 4  // Refusal: arbitrator to host, instead of a Raft response (R25)
	KindHung             Kind = 5  // Term: the leader's disk hangs; the receiver should take over (R43)
	KindGoodbye          Kind = 6  // the sender is shutting down; its groups may campaign at once (R32)
	KindPing             Kind = 7  // liveness probe to the arbitrator (R19); with a Group, a health check of any voter (R48)
	KindPong             Kind = 8  // response to KindPing
	KindEnroll           Kind = 9  // Enroll: mnode leader to arbitrator (R25)
	KindEnrolled         Kind = 10 // Enroll, echoed: the record is durable
	KindRetire           Kind = 11 // Enroll: remove this replica permanently (R24)
	KindRetired          Kind = 12 // Enroll, echoed: the replica is retired
	KindCompact          Kind = 13 // Index: the leader allows compaction of the log up to here
	KindPosition         Kind = 14 // Term, Index: the arbitrator's log position (R35, R58), or a host's query of it (R35)
	KindUnready          Kind = 15 // Term: the target of a leader transfer cannot serve yet; the leader stays (R33)
	KindRecoveryRequest  Kind = 16 // RecoveryRequest: a stopped host asks the arbitrator for permission to run alone (R35)
	KindRecoveryResponse Kind = 17 // RecoveryResponse: response to KindRecoveryRequest
	KindBeacon           Kind = 18 // the sender leads the mnode; sent only in a cluster with several sites (S7)

	// From here on, a body starts with its length, so that a receiver can skip an unknown kind. Kind 21 is retired.

	KindHostHeartbeat    Kind = 19 // Heartbeats, Lease: a host's leaders to the arbitrator (R49)
	KindHostHeartbeatAck Kind = 20 // Heartbeats: those that the arbitrator accepts, without their Commit
	KindDiskResponse     Kind = 22 // SyncTime: from an arbitrator; a vote waits for its disk (R47)
	KindVersion          Kind = 23 // Version: host to arbitrator, once per connection; the Net itself sends and consumes it

	KindStorage    Kind = 24 // Storage, unless it is durable: arbitrator to host, otherwise like KindVersion
	KindProbe      Kind = 25 // Ping.At, PaddingBytes: tests a link with a large frame, and an arbitrator's disk (R48)
	KindProbeReply Kind = 26 // Ping.At; an arbitrator also echoes PaddingBytes, and adds its SyncTime
	KindHostState  Kind = 27 // State: data host to data host (R44)

	KindClusterName Kind = 28 // ClusterName: host to arbitrator, also after each change; otherwise like KindVersion
	KindAlerting    Kind = 29 // Alerting: arbitrator to host, otherwise like KindClusterName
)

// A Message is sent from one member of a group to another. From and To are replica IDs in that
// group. The identities of the two directories belong to the connection, which has verified them.
type Message struct {
	Kind     Kind
	Group    id.Group   // zero for KindGoodbye and KindBeacon, and for KindPing and KindPong outside a health check
	From, To id.Replica // zero for kinds that concern hosts

	Raft *raftpb.Message // KindRaft
	// Lease is set in a heartbeat to the arbitrator when the leader is healthy and asks it to
	// refuse votes for a while (R26). It is false while the leader's disk hangs (R43).
	Lease   bool
	Feed    *Feed    // KindFeed
	Answer  *Answer  // KindAnswer
	Refusal Refusal  // KindRefusal
	Term    id.Term  // KindHung, KindPosition, KindUnready
	Enroll  *Enroll  // KindEnroll to KindRetired
	Index   id.Index // KindCompact, KindPosition
	Ping    Ping     // KindPing; echoed in KindPong

	Heartbeats   []Heartbeat    // KindHostHeartbeat, KindHostHeartbeatAck
	SyncTime     time.Duration  // KindDiskResponse, KindProbeReply
	PaddingBytes int            // KindProbe, KindProbeReply: the number of zero bytes that follow
	State        HostState      // KindHostState
	Version      string         // KindVersion
	Storage      mounts.Storage // KindStorage
	ClusterName  string         // KindClusterName
	Alerting     Alerting       // KindAlerting

	RecoveryRequest  *RecoveryRequest  // KindRecoveryRequest
	RecoveryResponse *RecoveryResponse // KindRecoveryResponse
}

// HostState is what other data hosts need to know about a host to choose leaders (R44).
type HostState struct {
	SyncTime time.Duration // of its disk; zero if unknown
	Disk     DiskCondition
	Ahead    bool // it leads a group whose newest entries are on no data quorum
}

// DiskCondition is the condition of a data host's disk. The values are part of the wire format.
type DiskCondition uint8

// The conditions, from best to worst.
const (
	DiskGood    DiskCondition = iota
	DiskSlow                  // much slower than that of another host (R51)
	DiskDamaged               // it has data that cannot be read
	DiskNoRows                // too full for rows (R52)
	DiskFull                  // too full for any log entry
)

// Ping is the payload of a host's liveness probe to the arbitrator.
type Ping struct {
	At       time.Duration // send time on the host's clock; the echo gives the round-trip time
	Election time.Duration // the cluster's election timeout; zero if unspecified
}

// MaxFeedEntries limits Last - Base of a Feed (R11b). The arbitrator rejects a longer feed before
// it allocates memory for it.
const MaxFeedEntries = 4096

// leaderGone is the prefix of the contexts that LeaderGone returns.
const leaderGone = "LeaderGone"

// LeaderGone returns the Raft Context for a vote or pre-vote request from a replica that has proof that
// the process of its last leader, in directory u, has exited (R32). It ends the lease that the
// arbitrator granted to that host (R26).
func LeaderGone(u id.UUID) []byte { return append([]byte(leaderGone), u[:]...) }

// ParseLeaderGone decodes a context created by LeaderGone. ok is false for any other context.
func ParseLeaderGone(context []byte) (u id.UUID, ok bool) {
	rest, found := bytes.CutPrefix(context, []byte(leaderGone))
	if !found || len(rest) != len(u) {
		return id.UUID{}, false
	}
	return id.UUID(rest), true
}

// A Run is a range of entries that were written in Term. It starts at First and extends to the
// next run or the end of the feed.
type Run struct {
	First id.Index
	Term  id.Term
}

// A Feed is the only information that the arbitrator receives about a group's log: a base position
// and the terms of the entries after it. It is idempotent, and may be duplicated, delayed or lost
// (R11).
//
// Invariants, which the decoder verifies with Check:
//
//	Base <= Last <= Base + MaxFeedEntries, Commit <= Last
//	Runs is empty when Last == Base; else Runs[0].First == Base+1
//	Runs[i+1].First > Runs[i].First, Runs[i+1].Term > Runs[i].Term
//	Runs[0].Term >= BaseTerm, last run's Term <= Term
type Feed struct {
	Seq           uint64   // sequence number within the leader's term, from 1
	Term          id.Term  // the leader's term
	Base          id.Index // the arbitrator's log may start here
	BaseTerm      id.Term
	BaseCommitted bool // Base <= the leader's commit index: the arbitrator may jump to it
	Runs          []Run
	Last          id.Index // never above the leader's durable index (R10)
	Commit        id.Index
	Lease         bool // as Message.Lease (R26)
}

// Check returns an error for the first invariant that f violates.
func (f *Feed) Check() error {
	switch {
	case f.Seq == 0 || f.Term == 0:
		return fmt.Errorf("feed %d of term %d: both must be at least 1", f.Seq, f.Term)
	case f.Last < f.Base || f.Last-f.Base > MaxFeedEntries:
		return fmt.Errorf("feed of entries %d to %d: at most %d", f.Base, f.Last, MaxFeedEntries)
	case f.Commit > f.Last:
		return fmt.Errorf("feed commits %d above its last entry %d", f.Commit, f.Last)
	case (f.Base == 0) != (f.BaseTerm == 0):
		return fmt.Errorf("feed starts after entry %d of term %d: both or neither must be zero", f.Base, f.BaseTerm)
	case f.BaseTerm > f.Term:
		return fmt.Errorf("feed of term %d starts in later term %d", f.Term, f.BaseTerm)
	case (len(f.Runs) == 0) != (f.Last == f.Base):
		return fmt.Errorf("feed of entries %d to %d has %d runs", f.Base, f.Last, len(f.Runs))
	}

	at, term := f.Base, f.BaseTerm
	for i, r := range f.Runs {
		switch {
		case i == 0 && r.First != f.Base+1, i > 0 && r.First <= at, r.First > f.Last:
			return fmt.Errorf("feed run %d starts at %d after %d", i, r.First, at)
		case r.Term < term || (i > 0 && r.Term == term) || r.Term > f.Term || r.Term == 0:
			return fmt.Errorf("feed run %d has term %d after %d in term %d", i, r.Term, term, f.Term)
		}
		at, term = r.First, r.Term
	}
	return nil
}

// An Answer is the arbitrator's response to a Feed. Each feed gets at most one (R12).
type Answer struct {
	Seq        uint64   // Seq of the feed
	Term       id.Term  // the arbitrator's term; if above the feed's, the leader is deposed
	Last       id.Index // last index that is durable on the arbitrator
	Reject     bool     // the feed did not match its log; resend with Base = commit (R13)
	Generation uint64   // counts the arbitrator's syncs; never decreases (R30)
}

// A Refusal is the reason why the arbitrator sends no Raft response. The values are part of the
// wire format.
type Refusal uint8

// The refusals of R25 and R11b.
const (
	WrongWitness Refusal = 1 // this replica ID was never enrolled in this directory
	UnknownGroup Refusal = 2 // no record of this group; enroll first
	Tainted      Refusal = 3 // the record is behind a position that it once acknowledged
	TooLong      Refusal = 4 // the feed exceeds MaxFeedEntries
	Retired      Refusal = 5 // the replica was permanently retired
	Full         Refusal = 6 // no capacity for another record of this cluster
)

var refusalNames = map[Refusal]string{
	WrongWitness: "wrong witness",
	UnknownGroup: "unknown group",
	Tainted:      "tainted",
	TooLong:      "feed too long",
	Retired:      "retired",
	Full:         "capacity exhausted",
}

// String describes the refusal for logs and alarms.
func (r Refusal) String() string {
	return cmp.Or(refusalNames[r], fmt.Sprintf("refusal %d", uint8(r)))
}

// Enroll asks the arbitrator to keep a record for one replica ID of one group, bound to the
// arbitrator's directory. It is idempotent. A replica ID that is bound to another directory, or
// was retired, is refused.
type Enroll struct {
	Witness id.UUID // the directory that is to vote
}

// RecoveryRequest asks the arbitrator whether the sender may continue as the only host of its cluster
// (R35).
type RecoveryRequest struct {
	Witness id.UUID // the arbitrator's directory
	Dnode   id.Host // the sender's dnode ID; informational only
	At      uint64  // the sender's clock, in Unix seconds; informational only
	// OthersLost is an operator's assertion that any host that continued without the sender is lost.
	OthersLost bool
	Replicas   []WitnessReplica // the replicas of Witness, according to the sender's log
}

// A WitnessReplica is an arbitrator's voting replica in one group.
type WitnessReplica struct {
	Group   id.Group
	Replica id.Replica
}

// RecoveryResponse is the arbitrator's response to RecoveryRequest.
type RecoveryResponse struct {
	Permission Permission
	Directory  id.UUID // the host that is alive or has continued alone
	Dnode      id.Host // dnode ID of Directory
	At         uint64  // when it continued alone, by its own clock
}

// Permission states whether a host may continue alone and, if not, why. The values are part of the
// wire format.
type Permission uint8

// The responses to RecoveryRequest.
const (
	Permitted      Permission = 1 // the sender, and no other host, may continue alone
	RetryLater     Permission = 2 // retry; the arbitrator is still checking for another host
	OtherAlive     Permission = 3 // Directory is connected to the arbitrator
	OtherContinued Permission = 4 // Directory has continued alone
	LeftBehind     Permission = 5 // Message.Group has changed its members without this host
)

// SlowWitnessSync is the Message.SyncTime from which an arbitrator gets a warning. It still votes (R47),
// but while a data host is offline, each write waits for up to two of its syncs.
const SlowWitnessSync = 300 * time.Millisecond
