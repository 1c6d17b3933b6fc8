package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
)

// This file tests the documented limits that the scripts cannot reach with whole ticks.

const ms = time.Millisecond

func TestNamesFromNewerVersions(t *testing.T) {
	expect.Equal(t, (RoleMaster + 1).String(), "offline")
	expect.Equal(t, (ModeSync + 1).String(), "unknown")
	expect.Equal(t, Cause(numCauses).String(), "unknown")
	expect.Equal(t, CauseDiskSlow.String(), "disk slow")
}

// A longer election timeout does not lengthen the tick, and is rounded up to whole ticks (R1).
func TestWithTimeouts(t *testing.T) {
	for election, want := range map[time.Duration][2]time.Duration{200 * ms: {20 * ms, 200 * ms}, 1000 * ms: {50 * ms, 1000 * ms}, 1001 * ms: {50 * ms, 1050 * ms}} {
		c := DefaultConfig().WithTimeouts(election, 250*ms)
		expect.Equal(t, [2]time.Duration{c.Tick, c.election()}, want)
	}
}

// The required healthy time (R18) and the quiet period of a move (S6) double only within ten minutes.
func TestBackoffsEndAfterTenMinutes(t *testing.T) {
	conf := DefaultConfig()
	for gap, factor := range map[time.Duration]time.Duration{flapWindow - 1: 2, flapWindow: 1} {
		e := newEngagement(conf, 0)
		var move lastMove
		for _, now := range []time.Duration{time.Second, time.Second + gap} {
			e.state = ArbitratorIdle
			e.step(conf, quorumView{now: now})
			move.record(now, conf.StableFor)
		}
		expect.Equal(t, e.healthyFor, factor*conf.HealthyFor)
		expect.Equal(t, move.stableFor, factor*conf.StableFor)
	}
}

// A gap between heartbeats counts for one to two windows, unless it is an outage (R50).
func TestFailoverTimeoutFollowsGaps(t *testing.T) {
	m, l := NewMachine(DefaultConfig(), id.UUID{'a'}, nil), &link{}
	for _, step := range []struct{ gap, want time.Duration }{
		{400 * ms, 250 * ms}, // the first heartbeat ends no gap
		{100 * ms, 250 * ms},
		{0, 250 * ms},
		{500 * ms, 250 * ms},
		{150 * ms, 350 * ms},
		{jitterWindow - 650*ms, 350 * ms},
		{jitterWindow - 1, 350 * ms},
		{1, 250 * ms},
		{499 * ms, 500 * ms},
	} {
		m.now += step.gap
		m.recordHeartbeat(l)
		expect.Equal(t, m.HeartbeatStats().FailoverTimeout, step.want, step)
	}
	expect.Equal(t, m.HeartbeatStats().Count, 7)
	expect.Equal(t, m.HeartbeatStats().Buckets()[0.1], 2)
}

func TestSlowDiskThresholds(t *testing.T) {
	for _, c := range []struct {
		own, other, reportAge time.Duration
		want                  bool
	}{
		{50 * ms, ms, 0, false},
		{50*ms + 1, ms, 0, true},
		{time.Second, 0, 0, false}, // the other disk is not measured yet
		{time.Second, ms, hostStateTTL, true},
		{time.Second, ms, hostStateTTL + 1, false},
	} {
		m := NewMachine(DefaultConfig(), id.UUID{'a'}, nil)
		m.now, m.peer(id.UUID{'b'}).state.SyncTime = c.reportAge, c.other
		for range speedSeconds/2 + 1 {
			expect.Equal(t, m.DiskSlow(), false)
			m.speed.observe(c.own)
			m.compareDisks()
		}
		expect.Equal(t, m.DiskSlow(), c.want, c)
	}
	hung := link{hungAt: time.Minute}
	expect.Equal(t, hung.hostState(time.Minute+slowCooldown-1).Disk, peer.DiskSlow)
	expect.Equal(t, hung.hostState(time.Minute+slowCooldown).Disk, peer.DiskGood)
}

func TestDistanceThresholds(t *testing.T) {
	for rtt, want := range map[time.Duration][2]any{50*ms - 1: {true, 3}, 50 * ms: {false, 3}, 300 * ms: {false, 3}, 300*ms + 1: {false, 6}} {
		var l link
		for range 3 {
			expect.Equal(t, l.rtt.min(), 0)
			l.rtt.add(rtt)
		}
		expect.Equal(t, [2]any{l.rtt.near(50 * ms), l.heartbeatTicks()}, want)
	}
}

// One late reply to a probe is no stall. Neither is the time of two syncs (R48).
func TestProbeReplies(t *testing.T) {
	for _, c := range []struct {
		probes     int
		took, sync time.Duration
		want       LinkHealth
	}{
		{1, minStall, 0, LinkHealth{Result: ProbePassed}},
		{2, minStall, 0, LinkHealth{Result: ProbePassed, Stalls: true}},
		{2, minStall - 1, 0, LinkHealth{Result: ProbePassed}},
		{2, ProbeTimeout - 1, 2 * time.Second, LinkHealth{Result: ProbePassed, SyncTime: 2 * time.Second}},
		{2, ProbeTimeout, 0, LinkHealth{}},
	} {
		m := NewMachine(DefaultConfig(), id.UUID{'a'}, nil)
		m.linkChanged(Link{Peer: arbUUID, State: peer.LinkUp, Arbitrator: true})
		for range c.probes {
			m.sendProbe(arbUUID, m.peer(arbUUID))
			reply := &peer.Message{Ping: peer.Ping{At: m.now}, SyncTime: c.sync}
			m.now += c.took
			m.handleProbeReply(arbUUID, reply)
			m.handleProbeReply(arbUUID, reply) // a repetition is no second measurement
		}
		expect.Equal(t, m.Health().Links[arbUUID], c.want, c)
	}
}

// A replica declines a transfer with more than 1,024 entries to apply, or a stuck state machine (R33).
func TestServesSoon(t *testing.T) {
	cl, a, b := newPair(t)
	cl.slow["b"] = true
	since, g := cl.now, b.m.groups[2]
	cl.writeBatch(a, maxBehind)
	cl.write(a, 1, 1) // b learns of each commit with the next entry
	expect.Equal(t, g.servesSoon(since+maxApplyDelay), true)
	expect.Equal(t, g.servesSoon(since+maxApplyDelay+1), false)
	cl.write(a, 1, 1)
	expect.Equal(t, g.servesSoon(since), false)
}

func TestUncommittedBytesOfAHostAreBounded(t *testing.T) {
	cl, a, _ := newPair(t)
	a.m.conf.MaxHostUncommittedBytes = 100
	cl.hung["b"] = true
	for _, step := range []struct {
		bytes int
		want  error
	}{{99, nil}, {1, nil}, {1, ErrBusy}} {
		cl.write(a, 1, step.bytes)
		expect.Equal(t, cl.answers[0], step.want, step)
	}
	cl.run(time.Second)
	expect.Equal(t, a.m.uncommitted, 0)
}

// A leader that is being removed feeds only positions that a remaining data voter holds (R10b).
func TestFeedLimit(t *testing.T) {
	g := &group{self: 1, conf: newConfiguration(1, Member{Replica: 1}, Member{Replica: 2}, Member{Replica: 3, Witness: true}, Member{Replica: 4})}
	g.log, g.progress = &groupLog{durable: 30}, map[id.Replica]tracker.Progress{2: {Match: 20}, 3: {Match: 28}, 4: {Match: 25}}
	g.conf.set(&raftpb.ConfState{Voters: []uint64{2, 3, 4}, VotersOutgoing: []uint64{1, 2, 3}})
	expect.Equal(t, g.feedLimit(), 25)
	g.conf.set(confOf(1, 2, 3))
	expect.Equal(t, g.feedLimit(), 30)
}

// In a vgroup the site that leads the mnode campaigns first. Then rank and id decide (S4).
func TestOrderOfCampaigns(t *testing.T) {
	m := NewMachine(DefaultConfig(), id.UUID{}, nil)
	hosts := []PlacedHost{{UUID: id.UUID{1}, Site: "east"}, {UUID: id.UUID{2}, Site: "west", Rank: 2}, {UUID: id.UUID{3}, Site: "west", Rank: 1}, {UUID: id.UUID{4}, Site: "east"}}
	m.place(Placement{Hosts: hosts})
	m.heardBeacon(hosts[1].UUID)
	for gid, order := range map[id.Group][]id.Replica{id.Mnode: {1, 4, 3, 2}, 2: {3, 2, 1, 4}} {
		for i, self := range order {
			g := &group{id: gid, self: self, conf: newConfiguration(1)}
			for _, h := range hosts {
				g.conf.bind([]Member{{Replica: id.Replica(h.UUID[0]), UUID: h.UUID}})
			}
			for j, other := range order {
				expect.Equal(t, m.campaignsBefore(g, other), j < i)
			}
		}
	}
}

// A leader blames a transfer or a pause of two election timeouts ago, but no earlier one.
func TestLossCause(t *testing.T) {
	const now = time.Minute
	for _, c := range []struct {
		transfer transfer
		tracker  failoverTracker
		want     Cause
	}{
		{transfer{CauseMoved, now - time.Second}, failoverTracker{tickedAt: now}, CauseMoved},
		{transfer{CauseMoved, now - time.Second - 1}, failoverTracker{tickedAt: now}, CausePartitioned},
		{transfer{}, failoverTracker{tickedAt: now - 150*ms}, CauseFrozen},
		{transfer{}, failoverTracker{tickedAt: now - 149*ms}, CausePartitioned},
		{transfer{}, failoverTracker{tickedAt: now, lastPause: 150 * ms, pauseEnd: now - time.Second}, CauseFrozen},
		{transfer{}, failoverTracker{tickedAt: now, lastPause: 149 * ms, pauseEnd: now}, CausePartitioned},
		{transfer{}, failoverTracker{tickedAt: now, lastPause: time.Second, pauseEnd: now - time.Second - 1}, CausePartitioned},
	} {
		m := &Machine{conf: DefaultConfig(), now: now, failovers: c.tracker}
		got, _ := m.lossCause(&group{leadership: leadership{transfer: c.transfer}})
		expect.Equal(t, got, c.want, c)
	}
}

func TestSnapshotMetaCheck(t *testing.T) {
	conf := exampleRecord().conf
	expect.Equal(t, SnapshotMeta{Index: 1, Term: 1, Record: conf.encode(nil)}.Check(), nil)
	for _, bad := range []SnapshotMeta{{Index: 1, Term: 1}, {Index: 1, Record: conf.encode(nil)}, {Term: 1, Record: conf.encode(nil)}} {
		expect.Equal(t, bad.Check() != nil, true)
	}
}

// TestGroupLog uses the example in the comment of groupLog. The term of each entry equals its index.
func TestGroupLog(t *testing.T) {
	disk, start := waltest.NewMemoryLog(), wal.Position{Index: 10, Term: 10}
	disk.Do([]wal.Op{{Group: 2, Start: &start}})
	l := &groupLog{group: 2, reader: disk, start: start, last: start}
	data := make([]byte, keepRecentBytes/4-24) // four entries fill the cache
	add := func(seq uint64, first, last id.Index) {
		for i := first; i <= last; i++ {
			e := wal.Entry{Index: i, Term: id.Term(i), Data: data}
			disk.Do([]wal.Op{{Group: 2, Entries: []wal.Entry{e}}})
			l.append(seq, []*raftpb.Entry{raftEntry(&e)})
		}
	}
	add(1, 11, 18)
	l.written(1)
	l.shrink(18)
	expect.Equal(t, l.oldest(), 11) // the cache may reach twice its size
	add(2, 19, 20)
	l.shrink(15)
	expect.Equal(t, [2]id.Index{l.oldest(), l.durable}, [2]id.Index{16, 18})

	for i := uint64(9); i <= 21; i++ {
		term, err := l.Term(i)
		expect.Equal(t, err, map[uint64]error{9: raft.ErrCompacted, 21: raft.ErrUnavailable}[i])
		expect.Equal(t, term == i, err == nil)
	}
	for _, c := range []struct {
		lo, hi, maxBytes uint64
		count            int
		err              error
	}{
		{10, 12, 1 << 30, 0, raft.ErrCompacted},
		{11, 21, 1 << 30, 5, nil}, // only the entries from the WAL
		{16, 21, 1 << 30, 5, nil},
		{16, 22, 1 << 30, 0, raft.ErrUnavailable},
		{16, 21, keepRecentBytes, 4, nil},
		{16, 21, keepRecentBytes - 1, 3, nil},
		{16, 21, 0, 1, nil},
	} {
		entries, err := l.Entries(c.lo, c.hi, c.maxBytes)
		expect.Equal(t, err, c.err, c)
		expect.Equal(t, len(entries), c.count, c)
	}

	add(3, 18, 18) // another leader replaces the end of the log, which is then not durable
	l.written(2)
	expect.Equal(t, [3]id.Index{l.oldest(), l.durable, l.last.Index}, [3]id.Index{16, 17, 18})
	l.compact(16)
	expect.Equal(t, [2]uint64{uint64(l.oldest()), l.recentBytes}, [2]uint64{17, keepRecentBytes / 2})

	read, err := ReadEntries(disk, 2, 11, 13, 1<<30)
	expect.Equal(t, err, nil)
	expect.Equal(t, read, []Entry{{12, 12, data}, {13, 13, data}})
}
