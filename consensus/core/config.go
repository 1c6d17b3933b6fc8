package core

import "time"

// Config holds the Raft timeouts and limits of one host. It is fixed after NewMachine. An engaged
// arbitrator takes part in commits, and an idle one does not; see doc.go. Rules such as R18 are in
// docs/internals/quorum.md.
type Config struct {
	Tick          time.Duration // Raft's time unit and heartbeat interval; default 50 ms (R1)
	ElectionTick  int           // ticks without a leader before an election; default 10 (R1)
	FailoverAfter time.Duration // silence of a leader's host before an election; default 250 ms (R50)
	SilentAfter   time.Duration // replica silence that engages the arbitrator; default 250 ms (R18)
	StallAfter    time.Duration // commit delay that engages it; default 500 ms (R18)
	HealthyFor    time.Duration // healthy time before it is released; default 250 ms (R18)
	MinEngaged    time.Duration // minimum time that it stays engaged; default 500 ms (R18)
	PulseInterval time.Duration // commit index updates to an idle arbitrator; default 5 s (R19)
	HungAfter     time.Duration // age of an unsynced write on a hung disk; default 500 ms (R43)
	StableFor     time.Duration // stable time before leadership is moved; default 5 s (R44)

	MaxUncommittedBytes     uint64 // per group; default 32 MiB
	MaxHostUncommittedBytes uint64 // all groups together; default 64 MiB (R11b)

	// KeepForReplicaBytes is how much of a group's log is retained for a lagging replica.
	// A replica that lags further receives a snapshot. Default 64 MiB. The WAL keeps less if other
	// groups write too; see wal.Log.CompactableIndex.
	KeepForReplicaBytes uint64
	// CatchUpTimeout is how long the log is retained beyond KeepForReplicaBytes for a member that
	// is catching up after a snapshot but makes no progress. A new leader retains the log equally
	// long for members that have not responded yet. Default 1 min.
	CatchUpTimeout time.Duration
	// SnapshotBytesPerSecond limits the total rate at which this host sends snapshots. The host
	// throttles further while snapshots slow down writes. Default 1 GiB/s.
	SnapshotBytesPerSecond uint64
}

// DefaultConfig returns the values that were simulated (docs/internals/quorum.md, R1 and R18).
func DefaultConfig() Config {
	return Config{
		Tick: 50 * time.Millisecond, ElectionTick: 10, FailoverAfter: 250 * time.Millisecond,
		SilentAfter: 250 * time.Millisecond, StallAfter: 500 * time.Millisecond,
		HealthyFor: 250 * time.Millisecond, MinEngaged: 500 * time.Millisecond,
		PulseInterval: 5 * time.Second,
		HungAfter:     500 * time.Millisecond, StableFor: 5 * time.Second,
		MaxUncommittedBytes: 32 << 20, MaxHostUncommittedBytes: 64 << 20,
		KeepForReplicaBytes: 64 << 20, CatchUpTimeout: time.Minute, SnapshotBytesPerSecond: 1 << 30,
	}
}

const (
	// maxTick is the maximum heartbeat interval, regardless of the election timeout.
	// All other timeouts in this package span several ticks.
	maxTick = 50 * time.Millisecond
	// electionTicks and silentTicks are the minimum numbers of ticks before a leader or a
	// replica, respectively, is considered down. They allow for a late tick.
	electionTicks = 10
	silentTicks   = 5
)

// WithTimeouts returns c with the given election timeout and replica timeout (silence), after which the
// leader proceeds without an unresponsive replica. All values that depend on them are derived here.
func (c Config) WithTimeouts(election, silence time.Duration) Config {
	c.Tick = min(maxTick, election/electionTicks, silence/silentTicks)
	c.ElectionTick = int((election + c.Tick - 1) / c.Tick)
	c.SilentAfter, c.FailoverAfter = silence, election/2
	return c
}

// election returns the minimum election timeout.
func (c *Config) election() time.Duration { return c.Tick * time.Duration(c.ElectionTick) }
