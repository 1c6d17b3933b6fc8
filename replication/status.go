package replication

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file reports the progress of a stream and why it fails. After each step, the Sender's
// goroutine publishes a new immutable Status and logs what has changed. Any goroutine may read it.
//
// Until a Sender runs, the status comes from the pipe's retention pin: the replicated record of how
// much log the stream still needs, and of its progress.

// Status is the state of a stream as shown to operators.
type Status struct {
	// Current is the index up to which the sink has the log. Latest is the last entry to replicate.
	Current, Latest id.Index
	// Joined is true once the sink has responded to any leader. The log is then retained for it.
	Joined bool
	Sink   id.Cluster    `json:",omitzero"` // the sink's cluster ID; zero until it responds to this host
	Skew   time.Duration `json:",omitzero"` // how far the sink's clock is ahead; negative if it is behind
	// Resync is the current or last resync. Percent is the share of tables done in its current pass.
	// Resync.Pass is zero unless a resync is running.
	Resync  Resync `json:"Repair,omitzero"`
	Percent int    `json:",omitzero"`

	Failure  Failure       `json:",omitzero"` // zero if the stream is healthy
	Failing  time.Duration `json:",omitzero"` // duration of the failure as of the last attempt
	Refusals int           `json:",omitzero"` // attempts that the sink has refused during this failure
	// Suspended counts the suspended tables. If it is set, Failure is the conflict of one of them, and
	// the other tables are replicated.
	Suspended int `json:"Held,omitzero"`
	// Skip is the range of entries that an operator could exclude from replication to get the stream
	// past a refusal. It is zero if that would not help.
	Skip meta.Skip `json:",omitzero"`
	// Lingering is true while the unsent entries wait for the pipe's interval.
	Lingering bool `json:",omitzero"`
	// Discarding says why the sink keeps discarding rows. It is empty if the sink does not.
	Discarding string `json:",omitempty"`
}

// Stopped reports whether the stream was refused so often that it retries only once a minute.
func (s *Status) Stopped() bool { return s.Refusals >= MaxRefusals }

// StatusOf returns the status of a pipe at a replica that has no running Sender for it.
func StatusOf(v *vnode.Vnode, pipe uint64) Status {
	pin := v.RetentionPin(pipe)
	progress := progressOf(pin)
	s := Status{Current: pin.RetainAfter, Joined: progress.Fingerprint != "", Resync: progress.Resync}
	s.showSuspended(&progress)
	return s.refreshed(v)
}

// Status returns the status as of the stream's last step. It is safe for concurrent use.
func (s *Sender) Status() Status { return s.status.Load().refreshed(s.cfg.Vnode) }

// refreshed returns s updated with the current state of v.
func (s Status) refreshed(v *vnode.Vnode) Status {
	s.Latest, _ = v.LastPipeEntry()
	s.Current = min(s.Current, s.Latest)
	if tables, _ := v.Counts(); s.Resync.Pass > 0 {
		s.Percent = min(100*s.Resync.Cursor.Tables/max(tables, 1), 99)
	}
	return s
}

// publishStatus derives a new Status from the stream, makes it visible to other goroutines, and logs what
// has changed.
func (s *Sender) publishStatus(now time.Duration) {
	stream, retry := &s.stream, &s.stream.Retry
	next := Status{Current: stream.ScannedIndex, Joined: true, Resync: stream.Resync}
	next.showSuspended(&stream.Progress)
	if next.Suspended > 0 {
		next.Skip = s.skipFor(next.Failure, stream.Suspended[next.Suspended-1].First)
	}

	if stream.ResyncStart.Index == 0 { // the stream has not loaded its pin yet
		next = StatusOf(s.cfg.Vnode, s.cfg.Pipe.Number)
	}
	if stream.Phase == StartingResync {
		next.Resync = Resync{Pass: 1, Why: stream.resyncCause}
	}

	next.Sink, next.Skew = s.sinkState.Cluster, s.skew
	next.Lingering = stream.last.WakeOnFullBatch
	next.Discarding = s.discards.lastingCause(s.cfg.Now())

	// Stale and UnknownTable normally resolve on the next attempt, so report them only if they
	// persist.
	transient := retry.Cause == Stale || retry.Cause == UnknownTable
	if retry.Tries > 2 || (retry.Tries > 0 && !transient) {
		next.Failure, next.Failing, next.Refusals = retry.Failure, now-retry.Since, retry.Refusals
		next.Suspended, next.Skip = 0, meta.Skip{}
	}

	// Suggest entries to exclude only if the sink refused the last batch. In a resync, only a single
	// table can be excluded.
	if retry.Cause == Refused && retry.Action == s.lastTask.Action && (retry.Action == Ship || retry.Table != "") {
		next.Skip = s.skipFor(retry.Failure, s.lastTask.First)
	}

	s.status.Store(&next)
	s.logChanges(next)
}

// skipFor returns the entries from first on that an operator could skip after a refusal.
func (s *Sender) skipFor(refusal Failure, first id.Index) meta.Skip {
	k := meta.Skip{
		Pipe: s.cfg.Pipe.Name, Number: s.cfg.Pipe.Number, Database: s.cfg.Handshake.Database, Group: s.cfg.Vnode.Group(),
		Table: refusal.Table, First: first, Last: s.lastTask.Last.Index, Reason: refusal.Text,
	}
	if refusal.Table != "" { // later rows of the table would be refused again
		k.Last = s.cfg.Vnode.Applied()
	}
	return k
}

// failureLogDelay is how long a failure must last to be logged. It is longer than an election at the sink.
const failureLogDelay = 3 * time.Second

// logChanges logs changes of the status.
func (s *Sender) logChanges(status Status) {
	if status.Failing < failureLogDelay {
		status.Failure = Failure{}
	}

	switch was := s.lastLogged; {
	case status.Stopped() && !was.Stopped():
		s.cfg.Log.Error("pipe stopped, retrying once a minute: see SHOW PIPES", "refusals", status.Refusals, "err", status.Failure.Text)
	case status.Failure.Cause != "" && status.Failure.Cause != was.Failure.Cause:
		s.cfg.Log.Warn("pipe interrupted", "index", status.Current, "err", status.Failure.Text)
	case status.Failure.Cause == "" && was.Failure.Cause != "":
		s.cfg.Log.Info("pipe resumed", "index", status.Current)
	}

	switch was := s.lastLogged.Resync; {
	case status.Resync.Pass > 0 && was.Pass == 0:
		s.cfg.Log.Info("pipe resync started", "reason", status.Resync.Why)
	case status.Resync.Pass == 0 && was.Pass > 0:
		s.cfg.Log.Info("pipe resync finished", "resynced_rows", status.Resync.RepairedRows)
	}

	s.lastLogged = status
}
