package pipes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file collects the data for SHOW PIPES and SHOW REPLICATION. No single host has it all,
// because a pipe runs one stream for each vgroup, on that vgroup's leader.
//
//  1. The host that needs the status sends a reportRequest to all hosts, in parallel (gather).
//  2. Each host responds with a report on the vgroups that it leads (Streams.report).
//  3. status.go merges the reports. If a host does not respond, its streams show as interrupted.
//
// A report is a copy that belongs to its request; the statistics in it are read under Streams.mu.
//
// ClusterStatus and RefusedEntries only read. PropagateChanges sends the same request for its side
// effect, which makes all hosts act on a changed pipe.

// MethodReport asks any host for its pipe status.
const MethodReport rpc.JSON[reportRequest, report] = "pipe.report"

const (
	// A host has confirmTimeout to confirm its leadership and reportTimeout to respond.
	confirmTimeout = time.Second
	reportTimeout  = 2 * time.Second
)

// reportRequest selects the content of a report.
type reportRequest struct {
	// View, if not zero, requests an up-to-date report: from metadata with at least this index, and
	// only from leaders that have confirmed their leadership.
	View   id.Index      `json:",omitzero"`
	Window time.Duration `json:",omitzero"` // time window of the totals; zero: since the host started
	Tasks  bool          `json:",omitzero"` // include the most recent batches
	// Update first updates each vgroup's set of pipes from the metadata.
	Update bool `json:",omitzero"`
}

// report is one host's pipe status.
type report struct {
	Streams  []streamReport        // outgoing streams of the vgroups that it leads, running or not
	Pipes    map[uint64]pipeReport // by pipe number
	Incoming []incomingCheckpoint  `json:"Arrivals"` // incoming streams of the vgroups that it leads
	Contacts []contact             `json:"Greetings"`
	Refusals []Refusal             `json:",omitempty"`
}

// streamReport is the status of a pipe at one vgroup, as reported by its leader. Term is zero if no leader
// responded.
type streamReport struct {
	Key                // Pipe and Group
	Term               id.Term
	From               string          // the leader's endpoint
	replication.Status                 // log positions, resync and failure
	Budget             RetentionBudget `json:"Runway"`
	Expiring           bool            `json:",omitzero"` // see applyKeep
}

// unsentAge returns for how long a halted stream has had rows that the sink may lack, and otherwise zero.
// confirmed is the time of the last write that the sink has confirmed.
func (x *streamReport) unsentAge(p meta.Pipe, db meta.Database, confirmed, now time.Time) time.Duration {
	halted := !p.Runs(db.Name) || x.Failure.Cause != ""
	switch {
	case !halted:
		return 0
	case x.Resync.Pass > 0 || !x.Joined: // any row may be missing
		return now.Sub(db.Created)
	case x.Current == x.Latest:
		return 0
	}
	return now.Sub(confirmed)
}

// applyKeep accounts for unsent rows that expire: it sets Expiring, and limits the runway to what is left of
// KEEP. It does nothing unless the sink is a hub: a copy of the database would let the rows expire as well.
func (x *streamReport) applyKeep(p meta.Pipe, db meta.Database, confirmed, now time.Time) {
	if !p.NoRemovals {
		return
	}
	// KEEP can exceed the range of a time.Duration.
	keepSeconds := 60 * float64(db.Options.KeepMinutes)
	ageSeconds := x.unsentAge(p, db, confirmed, now).Seconds()
	x.Expiring = ageSeconds >= 0.75*keepSeconds
	leftSeconds := max(keepSeconds-ageSeconds, 1) // zero would mean unknown
	if leftSeconds < x.Budget.Time.Seconds() {
		x.Budget.Time = time.Duration(leftSeconds) * time.Second
	}
}

// RetentionBudget says how much further a stream may fall behind before the WAL entries that it
// needs are discarded, which forces a resync. The zero value means unknown.
type RetentionBudget struct {
	LeftBytes, BudgetBytes uint64 // the unused part of the limit, and the whole limit
	// Time is how long LeftBytes lasts at the current write rate, or zero if nothing is written. See also applyKeep.
	Time time.Duration
}

func (r RetentionBudget) low() bool       { return r.BudgetBytes > 0 && r.LeftBytes <= r.BudgetBytes/4 }
func (r RetentionBudget) exhausted() bool { return r.BudgetBytes > 0 && r.LeftBytes == 0 }

// pipeReport is one host's statistics for a pipe.
type pipeReport struct {
	Totals Totals
	Tasks  []client.PipeTask `json:",omitempty"`
	Users  string            `json:",omitempty"` // why copying users failed

	HeldPassword bool `json:",omitzero"` // Users is only about a password; see replication.Failure
}

// Serve is the handler of MethodReport.
func (s *Streams) Serve(ctx context.Context, _ id.Group, q reportRequest) (report, error) {
	return s.report(ctx, q), nil
}

// report builds this host's report. If q.View is set, it omits the vgroups whose leadership it
// cannot confirm in time.
func (s *Streams) report(ctx context.Context, q reportRequest) report {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	r, view := s.memoryReport(q), s.host.View()
	if view.Index < q.View {
		var err error
		if view, err = s.host.Refresh(ctx); err != nil {
			return r
		}
	}

	// The vgroups share one deadline. They run in parallel, so that one without a quorum does not use up the time
	// of the others.
	var parts []*report
	var all sync.WaitGroup
	for db, v := range s.ledVgroups(view) {
		part := &report{}
		parts = append(parts, part)
		all.Go(func() {
			if q.Update && !pipesUpToDate(v, view.PipesOf(db.Name)) {
				s.updatePipes(ctx, v, db.Name)
			}
			if q.View == 0 || v.ReadIgnoringSeal(ctx) == nil {
				part.Streams, part.Incoming = s.streamsAt(view, db.Name, v), incomingCheckpoints(s.host.Origin(), db.Name, v)
			}
		})
	}
	all.Wait()

	for _, part := range parts {
		r.Streams, r.Incoming = append(r.Streams, part.Streams...), append(r.Incoming, part.Incoming...)
	}
	return r
}

// memoryReport returns the part of a report that is kept in this host's memory rather than in vgroups.
func (s *Streams) memoryReport(q reportRequest) report {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := report{Pipes: map[uint64]pipeReport{}, Contacts: slices.Collect(maps.Values(s.mu.contacts))}
	r.Refusals = slices.Collect(maps.Values(s.mu.refusals))
	for number, stats := range s.mu.stats {
		p := pipeReport{Totals: stats.last(time.Since(s.began), q.Window), Users: stats.usersErr, HeldPassword: stats.heldPassword}
		if q.Tasks {
			p.Tasks = slices.Clone(stats.tasks)
		}
		r.Pipes[number] = p
	}
	return r
}

// streamsAt returns the status of each outgoing pipe at a vgroup that this host leads.
func (s *Streams) streamsAt(view *meta.View, database string, v *vnode.Vnode) (list []streamReport) {
	for _, p := range view.PipesOf(database) {
		key := s.jobKeyOf(view, database, v, p)
		x := streamReport{Key: key.Key, Term: key.term, From: s.endPoint}
		// Ignore a sender that was started before the last change of its pipe.
		if sender, runs := s.senders.Load(key); runs && p.Runs(database) {
			x.Status = sender.(*replication.Sender).Status()
		} else {
			x.Status = replication.StatusOf(v, p.Number)
		}
		if x.Joined {
			x.Budget = s.host.RetentionBudget(key.Group, max(x.Current, v.RetentionPin(p.Number).RetainAfter))
		}
		db, _ := view.Database(database)
		x.applyKeep(p, db, v.RetentionPin(p.Number).Confirmed.HLCTime.Time(), s.host.Now())
		x.Failure.Text, x.Skip.Reason = sanitize(x.Failure.Text, maxReason), sanitize(x.Skip.Reason, maxReason)
		list = append(list, x)
	}
	return list
}

// maxReason limits the length of an error text from another cluster, in characters.
const maxReason = 2000

// sanitize truncates text from another cluster to limit characters and makes it safe to print on
// one line.
func sanitize(text string, limit int) string {
	return strings.Join(strings.FieldsFunc(printable.Replace(fmt.Sprintf("%.*s", limit, text), '\n'), unicode.IsControl), " ")
}

// gather queries all hosts concurrently. The first report is this host's. The report of a host that
// does not respond is empty.
func (s *Streams) gather(ctx context.Context, q reportRequest) []report {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	others := s.host.Others()
	reports := make([]report, 1+len(others))
	var all sync.WaitGroup
	for i, other := range others {
		all.Go(func() {
			var err error
			if reports[1+i], err = s.fetchReport(ctx, other, q); err != nil { // its streams show as interrupted
				s.log.Debug("fetching stream status from a host failed", "peer", other, "err", err)
			}
		})
	}
	reports[0] = s.report(ctx, q)
	all.Wait()
	return reports
}

func (s *Streams) fetchReport(ctx context.Context, host id.UUID, q reportRequest) (report, error) {
	return MethodReport.Ask(ctx, s.host.Ask, host, 0, q)
}

// ClusterStatus returns the replication status of the whole cluster, with metrics for the given window, or
// for all time if window is zero. It includes finished tasks if tasks is true.
func (s *Streams) ClusterStatus(ctx context.Context, window time.Duration, tasks bool) client.Replication {
	view := s.host.View()
	return s.replication(view, s.gather(ctx, reportRequest{View: view.Index, Window: window, Tasks: tasks}))
}

// replication merges the reports of all hosts.
func (s *Streams) replication(view *meta.View, reports []report) client.Replication {
	now := s.host.Now()
	status := newClusterStatus(view, reports)
	status.started = now.Add(-time.Since(s.began))
	status.previous = s.CachedStatus().Incoming
	return status.replication(now)
}

// RefusedEntries returns the range of log entries that an operator could exclude to unblock a stream whose
// sink rejects them. It returns the zero value if that would not help.
func (s *Streams) RefusedEntries(ctx context.Context, pipe uint64, g id.Group) meta.Skip {
	view := s.host.View()
	return newClusterStatus(view, s.gather(ctx, reportRequest{View: view.Index})).streams[Key{pipe, g}].Skip
}

// PropagateChanges returns once all responsive hosts replicate according to this host's metadata. It also
// updates each vgroup's set of pipes, which determines whether the client's next DELETE or DROP is
// replicated.
func (s *Streams) PropagateChanges(ctx context.Context) {
	s.gather(ctx, reportRequest{View: s.host.View().Index, Update: true})
}
