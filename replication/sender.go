package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file runs the loop that replicates one vgroup to another cluster, the sink. It runs on the
// vgroup's leader. Next asks the Stream state machine for an action, and Do performs it: a handshake,
// a delivery (batch.go), or an update of the retention pin, which keeps the log that the sink still
// needs.
//
// One goroutine calls both and owns all state. After each step it publishes an immutable Status for
// other goroutines. The pin advances only to entries that every vgroup of the sink has confirmed.

// Config configures a Sender. It is immutable after NewSender; a changed pipe needs a new Sender.
type Config struct {
	Handshake HandshakeRequest // handshake request; names the stream and the database
	Pipe      meta.Pipe
	Skips     []meta.Skip  // ranges of this log that an operator has excluded from replication
	Vnode     *vnode.Vnode // leader of the source vgroup
	Groups    []id.Group   // all vgroups of the source database
	Sink      Sink         // connection to the sink
	// Committed returns the group's committed entries that follow after: at least one, and up to
	// about the given size. It returns fault.ErrGap if they have been compacted.
	Committed func(ctx context.Context, after id.Index, bytes int) ([]consensus.Entry, error)
	// Throttle rate-limits a resync. It blocks until the limit allows the given number of bytes.
	Throttle func(ctx context.Context, bytes int) error
	// Now is the clock behind HLC timestamps. It is not used to time pauses.
	Now func() time.Time
	// ObserveClock, if not nil, receives the sink's time after each handshake.
	ObserveClock func(time.Time)
	// Parallel limits concurrent deliveries to the vgroups of the sink. The default is 8.
	Parallel int
	// Done, if set, is called after each batch that had data for a pipe. It must not block.
	Done func(Task)
	Log  *slog.Logger
}

// A Sender replicates one vgroup to one sink. Only Status is safe for concurrent use.
type Sender struct {
	cfg    Config
	status atomic.Pointer[Status]

	// ---- owned by the caller of Run, or of Next and Do ----
	stream     Stream
	event      Event             // result of the last effect
	sinkState  HandshakeResponse // the sink's last handshake response
	skew       time.Duration     // clock offset of the sink, measured in that handshake
	batch      Task              // most recently started batch
	lastLogged Status            // the status that logChanges saw last
	tables     delta.TableCache  // saves catalog lookups from one batch to the next
	// uncounted holds the counts of failed batches that are not yet reported, indexed by Action.
	uncounted [SaveProgress + 1]Counts
}

// NewSender returns a Sender. It starts no goroutine.
func NewSender(cfg Config) *Sender {
	cfg.Parallel = cmp.Or(cfg.Parallel, 8)
	s := &Sender{cfg: cfg}
	s.publishStatus(0)
	return s
}

// Run runs the stream until ctx is done.
func (s *Sender) Run(ctx context.Context) {
	for began := time.Now(); ctx.Err() == nil; {
		_, moved := s.cfg.Vnode.LastPipeEntry()
		effect := s.Next(time.Since(began))
		if effect.Action != Wait {
			s.Do(ctx, effect)
			continue
		}
		if !effect.WakeOnNewEntry {
			moved = nil
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-time.After(effect.Until - time.Since(began)):
		}
	}
}

// Next advances the stream and returns its next effect. Unless that is Wait, the caller must call Do
// before calling Next again.
func (s *Sender) Next(now time.Duration) Effect {
	latest, _ := s.cfg.Vnode.LastPipeEntry()
	effect := s.stream.Step(now, latest, s.event)
	s.event = nil
	s.publishStatus(now)
	return effect
}

// Do performs e and saves the result for Next.
func (s *Sender) Do(ctx context.Context, e Effect) {
	var err error
	switch e.Action {
	case Handshake:
		s.event, err = s.handshake(ctx)
	case StartResync:
		s.event, err = s.startResync(ctx, e.MayHaveLostEntries)
	case Ship:
		s.event, err = s.ship(ctx)
	case Compare:
		s.event, err = s.compare(ctx)
	case Confirm:
		s.event, err = s.confirm(ctx, e.Vgroups)
	case SaveProgress:
		s.event, err = s.saveProgress(ctx)
	}
	switch {
	case errors.Is(err, consensus.ErrOneCopy): // local, because the errors of the sink arrive as a Failure
		s.event = &Failure{Cause: Blocked, Text: "a resync cannot start while the option DEGRADE blocks writes at the source"}
	case err != nil:
		s.event = FailureOf(err)
	}
}

// handshake fetches the checkpoints of the sink's vgroups, and returns them with the local retention pin.
// It sets g.Unknown if a checkpoint names an entry that this log does not have.
func (s *Sender) handshake(ctx context.Context) (g HandshakeDone, _ error) {
	sentAt := s.cfg.Now()
	w, err := s.cfg.Sink.Handshake(ctx, s.cfg.Handshake)
	if err != nil {
		return g, err
	}
	if s.cfg.ObserveClock != nil {
		s.cfg.ObserveClock(w.Clock)
	}
	// The sink read its clock between sentAt and now, so its offset is between w.Clock-now and
	// w.Clock-sentAt. Take the value closest to zero, so that a slow link does not look like skew.
	s.skew = min(w.Clock.Sub(sentAt), max(w.Clock.Sub(s.cfg.Now()), 0))
	if len(w.Groups) == 0 || len(w.Groups) != len(w.Checkpoints) {
		return g, fmt.Errorf("the sink returned %d stream checkpoints for %d vgroups", len(w.Checkpoints), len(w.Groups))
	}
	// Confirm leadership after the response. Otherwise a deposed leader would treat the positions
	// shipped by its successor as unknown.
	if err := s.cfg.Vnode.ReadIgnoringSeal(ctx); err != nil {
		return g, err
	}
	// w.Direct lists the clusters with their own pipes to the sink, whose rows need no forwarding.
	// Such a cluster may lose rows before it has sent them there. Only its stream to this vgroup can
	// detect that, so keep only the clusters that have such a stream.
	own := directSources(s.cfg.Vnode.StreamCheckpoints(), s.cfg.Handshake.Stream.Source, s.cfg.Now())
	w.Direct = slices.DeleteFunc(w.Direct, func(c id.Cluster) bool { return !slices.Contains(own, c) })
	s.sinkState = w
	// g.Sink is a fingerprint of both clusters and the sink's vgroups. A change causes a resync.
	g = HandshakeDone{
		Pin: s.cfg.Vnode.RetentionPin(s.cfg.Pipe.Number), Fingerprint: fmt.Sprint(s.cfg.Handshake.Stream.Source, w.Origin, w.Groups),
		Resyncs: s.cfg.Pipe.Resyncs, Checkpoints: w.Checkpoints, DirectSources: w.Direct,
	}
	if len(s.cfg.Groups) > 0 && w.Newest > slices.Max(s.cfg.Groups) { // the source was restored to a point before a split
		g.Fingerprint += fmt.Sprint(" ", w.Newest)
	}
	g.Progress = progressOf(g.Pin)
	for i, r := range w.Checkpoints {
		at := r.Furthest()
		// A position is valid if it is unchanged since it was verified, or if the last batch set it.
		if known := s.stream.Checkpoints; i < len(known) && at == known[i].Furthest() && !s.stream.lastHandshake.CheckpointNotInLog || at == s.batch.Last {
			continue // do not look it up: its entry may be compacted by now
		}
		found, err := s.hasPosition(ctx, at, g.Pin)
		g.CheckpointNotInLog = !found
		if g.CheckpointNotInLog {
			return g, err
		}
	}
	return g, nil
}

// progressOf decodes the progress stored in a retention pin. If that fails it returns the zero value,
// which triggers a resync.
func progressOf(pin apply.RetentionPin) (p Progress) {
	if json.Unmarshal(pin.SenderState, &p) != nil {
		return Progress{}
	}
	return p
}

// hasPosition reports whether the sink's position p is in this log or is too old to matter.
func (s *Sender) hasPosition(ctx context.Context, p op.Position, h apply.RetentionPin) (bool, error) {
	switch {
	case p.Index == 0, p.Index < h.Confirmed.Index, p == h.Confirmed:
		return true, nil
	case p.Index > s.cfg.Vnode.Applied():
		return false, nil
	}
	entries, err := s.cfg.Committed(ctx, p.Index-1, 1)
	if errors.Is(err, fault.ErrGap) {
		return false, nil
	}
	return len(entries) > 0 && op.PositionOf(entries[0]) == p, err
}

func (s *Sender) startResync(ctx context.Context, mayHaveLostEntries bool) (ResyncStarted, error) {
	pin, err := s.cfg.Vnode.StartResync(ctx, s.cfg.Pipe.Number, mayHaveLostEntries)
	if err == nil && pin.Confirmed.Index == 0 { // the pin was released concurrently
		err = fault.ErrGap
	}
	return ResyncStarted{pin}, err
}

// saveProgress advances the retention pin, and stores in it what the next leader needs to resume.
func (s *Sender) saveProgress(ctx context.Context) (ProgressSaved, error) {
	data, err := json.Marshal(s.stream.Progress)
	if err != nil {
		return ProgressSaved{}, fmt.Errorf("encode stream progress: %w", err)
	}
	return ProgressSaved{}, s.cfg.Vnode.AdvancePin(ctx, s.cfg.Pipe.Number, s.stream.LastShipped, data)
}

// Status is the state of a stream as shown to operators.
type Status struct {
	// Current is the index up to which the sink has the log. Latest is the last entry to replicate.
	Current, Latest id.Index
	// Joined is true once the sink has responded to any leader. The log is then retained for it.
	Joined bool
	Sink   id.Cluster    `json:",omitzero"` // the sink's cluster ID; zero until it responds to this host
	Skew   time.Duration `json:",omitzero"` // how far the sink's clock is ahead; negative if it is behind
	// Resync is the current or last resync. Percent is the share of tables done in its current pass.
	Resync  Resync `json:"Repair,omitzero"`
	Percent int    `json:",omitzero"`

	Failure  Failure       `json:",omitzero"` // zero if the stream is healthy
	Failing  time.Duration `json:",omitzero"` // duration of the failure as of the last attempt
	Refusals int           `json:",omitzero"` // attempts that the sink has refused during this failure
	// Skip is the range of entries that an operator could exclude from replication to get the stream
	// past a refusal. It is zero if that would not help.
	Skip meta.Skip `json:",omitzero"`
}

// Stopped reports whether the stream was refused so often that it retries only once a minute.
func (s *Status) Stopped() bool { return s.Refusals >= MaxRefusals }

// StatusOf returns the status of a pipe at a replica that has no running Sender for it.
func StatusOf(v *vnode.Vnode, pipe uint64) Status {
	pin := v.RetentionPin(pipe)
	progress := progressOf(pin)
	return Status{Current: pin.RetainAfter, Joined: progress.Sink != "", Resync: progress.Resync}.refreshed(v)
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
	if stream.ResyncStart.Index == 0 { // the stream has not loaded its pin yet
		next = StatusOf(s.cfg.Vnode, s.cfg.Pipe.Number)
	}
	if stream.Phase == StartingResync {
		next.Resync = Resync{Pass: 1, Why: stream.resyncCause}
	}
	next.Sink, next.Skew = s.sinkState.Cluster, s.skew
	// Stale and UnknownTable normally resolve on the next attempt, so report them only if they
	// persist.
	if retry.Tries > 2 || retry.Tries > 0 && retry.Cause != Stale && retry.Cause != UnknownTable {
		next.Failure, next.Failing, next.Refusals = retry.Failure, now-retry.Since, retry.Refusals
	}
	// Suggest entries to exclude only if the sink refused the last batch. In a resync, only a single
	// table can be excluded.
	if retry.Cause == Refused && retry.Action == s.batch.Action && (retry.Action == Ship || retry.Table != "") {
		next.Skip = meta.Skip{
			Pipe: s.cfg.Pipe.Name, Number: s.cfg.Pipe.Number, Database: s.cfg.Handshake.Database, Group: s.cfg.Vnode.Group(),
			Table: retry.Table, First: s.batch.First, Last: s.batch.Last.Index, Reason: retry.Text,
		}
		if retry.Table != "" { // later rows of the table would stop the stream again
			next.Skip.Last = s.cfg.Vnode.Applied()
		}
	}
	s.status.Store(&next)
	s.logChanges(next)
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
		s.cfg.Log.Error("stream stopped, retrying once a minute: see SHOW PIPES", "refusals", status.Refusals, "err", status.Failure.Text)
	case status.Failure.Cause != "" && status.Failure.Cause != was.Failure.Cause:
		s.cfg.Log.Warn("stream interrupted", "index", status.Current, "err", status.Failure.Text)
	case status.Failure.Cause == "" && was.Failure.Cause != "":
		s.cfg.Log.Info("stream resumed", "index", status.Current)
	}
	switch was := s.lastLogged.Resync; {
	case status.Resync.Pass > 0 && was.Pass == 0:
		s.cfg.Log.Info("stream resync started", "reason", status.Resync.Why)
	case status.Resync.Pass == 0 && was.Pass > 0:
		s.cfg.Log.Info("stream resync finished", "resynced_rows", status.Resync.RepairedRows)
	}
	s.lastLogged = status
}
