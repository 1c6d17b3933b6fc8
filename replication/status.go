package replication

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Status is a stream as operators see it.
type Status struct {
	// Current is up to which entry the sink has the log, Latest the last entry that concerns it.
	Current, Latest id.Index
	// Joined says that the sink has answered once, under whichever master: the log is held for it.
	Joined bool
	Sink   id.Cluster    `json:",omitzero"` // zero: it has not answered this host
	Skew   time.Duration `json:",omitzero"` // by how much its clock is ahead, at least
	// Repair is the one under way, or the last. Percent is of the tables, in its pass.
	Repair  Repair `json:",omitzero"`
	Percent int    `json:",omitzero"`

	Failure  Failure       `json:",omitzero"` // zero: all is well
	Failing  time.Duration `json:",omitzero"` // for how long, at its last try
	Refusals int           `json:",omitzero"`
	// Skip is what would get it past a refusal; zero: nothing would.
	Skip mnode.Skip `json:",omitzero"`
}

// Stopped reports whether the stream has given up, but for one try a minute.
func (s *Status) Stopped() bool { return s.Refusals >= MaxRefusals }

// StatusOf is what a replica knows of a pipe without a Sender.
func StatusOf(v *vnode.Vnode, pipe uint64) Status {
	hold := v.Held(pipe)
	noted := progressOf(hold)
	return Status{Current: hold.After, Joined: noted.Sink != "", Repair: noted.Repair}.at(v)
}

// Status is the stream as of its last step. Any goroutine may ask.
func (s *Sender) Status() Status { return s.status.Load().at(s.cfg.Vnode) }

// at adds what the replica says now.
func (s Status) at(v *vnode.Vnode) Status {
	s.Latest, _ = v.Latest()
	s.Current = min(s.Current, s.Latest)
	if tables, _ := v.Counts(); s.Repair.Pass > 0 {
		s.Percent = min(100*s.Repair.Cursor.Tables/max(tables, 1), 99)
	}
	return s
}

func (s *Sender) publish(now time.Duration) {
	m, t := &s.stream, &s.stream.Trouble
	next := Status{Current: m.Read, Joined: true, Repair: m.Repair}
	if m.Anchor.Index == 0 {
		next = StatusOf(s.cfg.Vnode, s.cfg.Pipe.Number)
	}
	if m.Phase == Anchoring {
		next.Repair = Repair{Pass: 1, Why: m.why}
	}
	next.Sink, next.Skew = s.welcome.Cluster, s.skew
	// A stream mends these by its next try.
	if t.Tries > 2 || t.Tries > 0 && t.Cause != Stale && t.Cause != Undescribed {
		next.Failure, next.Failing, next.Refusals = t.Failure, now-t.Since, t.Refusals
	}
	if t.Cause == Refused && t.Act == s.batch.Act && (t.Act == Ship || t.Table != "") {
		next.Skip = mnode.Skip{
			Pipe: s.cfg.Pipe.Name, Number: s.cfg.Pipe.Number, Database: s.cfg.Hello.Database, Group: s.cfg.Vnode.Group(),
			Table: t.Table, First: s.batch.First, Last: s.batch.Upto.Index, Reason: t.Text,
		}
		if t.Table != "" { // its later rows would stop the stream again
			next.Skip.Last = s.cfg.Vnode.Applied()
		}
	}
	s.status.Store(&next)
	s.tell(next)
}

// quietFor is how long a failure lasts before it is logged: longer than an election at the sink.
const quietFor = 3 * time.Second

// tell logs what has changed.
func (s *Sender) tell(now Status) {
	if now.Failing < quietFor {
		now.Failure = Failure{}
	}
	switch was := s.said; {
	case now.Stopped() && !was.Stopped():
		s.cfg.Log.Error("stream is stopped, and tries once a minute: see SHOW PIPES", "refusals", now.Refusals, "err", now.Failure.Text)
	case now.Failure.Cause != "" && now.Failure.Cause != was.Failure.Cause:
		s.cfg.Log.Warn("stream is interrupted", "index", now.Current, "err", now.Failure.Text)
	case now.Failure.Cause == "" && was.Failure.Cause != "":
		s.cfg.Log.Info("stream goes on", "index", now.Current)
	}
	switch was := s.said.Repair; {
	case now.Repair.Pass > 0 && was.Pass == 0:
		s.cfg.Log.Info("stream compares all rows", "reason", now.Repair.Why)
	case now.Repair.Pass == 0 && was.Pass > 0:
		s.cfg.Log.Info("stream has compared all rows: the sink lacks none", "mended_rows", now.Repair.Mended)
	}
	s.said = now
}
