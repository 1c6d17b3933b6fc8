package pipes

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file merges the hosts' reports (report.go) into the status that SHOW PIPES and tnode status
// display, with advice for the operator. A pipe replicates databases to another cluster, the sink.
// A stream is the part of a pipe for one vgroup, and a task is one batch of a stream. The functions
// change no shared state.
//
// Each stream shows two values. Its state says whether it is meant to run: enabled, disabled by an
// operator, or stopped after repeated refusals by the sink. Its status says what it is doing:
// running, resyncing, discarding, interrupted or paused. A pipe shows the values of its worst stream.

// clusterStatus derives the status shown to operators from the View and the hosts' reports. It is pure.
//
// Invariant: a stream is shown as running only if its current leader has had a response from the
// sink, and no resync is in progress. Its Diff, the number of log entries that are not yet
// delivered, is then all that the sink lacks.
type clusterStatus struct {
	view    *meta.View
	reports []report
	streams map[Key]streamReport // if two leaders report, the higher term wins

	started  time.Time                 // when this host started
	previous []client.IncomingDatabase // its previous result
}

func newClusterStatus(view *meta.View, reports []report) clusterStatus {
	s := clusterStatus{view: view, reports: reports, streams: map[Key]streamReport{}}
	for _, r := range reports {
		for _, x := range r.Streams {
			if x.Term > s.streams[x.Key].Term {
				s.streams[x.Key] = x
			}
		}
	}
	return s
}

// streamsOf iterates over all streams that p should have, with their database names. A stream that
// no leader has reported has only its Group set.
func (s clusterStatus) streamsOf(p meta.Pipe) iter.Seq2[string, streamReport] {
	return func(yield func(string, streamReport) bool) {
		for _, db := range s.view.Databases {
			if db.NoReplicate || !p.Selects(db.Name) {
				continue
			}
			for _, g := range db.Groups {
				x := s.streams[Key{p.Number, g}]
				x.Group = g
				if !yield(db.Name, x) {
					return
				}
			}
		}
	}
}

// replication returns the status of all outgoing pipes and incoming streams.
func (s clusterStatus) replication(now time.Time) client.Replication {
	all := client.Replication{Sources: s.sources(now), Incoming: s.incoming(now)}
	for _, p := range s.view.Pipes {
		all.Pipes = append(all.Pipes, s.pipeRow(p))
	}
	return all
}

// pipeRow returns the status of one outgoing pipe, with its streams and tasks.
func (s clusterStatus) pipeRow(p meta.Pipe) client.Pipe {
	row := client.Pipe{
		Name:        p.Name,
		Sink:        p.Sink.URLs,
		SinkCluster: clusterName(p.Known.Cluster),
		Databases:   p.Databases,
		Created:     p.Created,
	}
	if p.All {
		row.Databases = append([]string{"*"}, p.Databases...)
	}

	mostRefusals := 0
	for database, x := range s.streamsOf(p) {
		streamRow := x.row(p, database)
		if p.Runs(database) && waitsForSchemaChange(s.view, database) {
			streamRow.Note = "waiting for a super table statement to finish before starting: see SHOW TRANSACTIONS"
		}
		if dnode := s.awaitedHost(p, &x); p.Runs(database) && dnode != 0 {
			streamRow.Note = fmt.Sprintf("waiting for dnode %d, the previous master, to report whether the pipe has crashed it again. "+
				"To continue at once, run %s and then %s", dnode, &sql.SwitchPipe{Name: p.Name, Stop: true}, startStatement(p))
		}
		if p.Runs(database) && isParked(s.view, p) {
			streamRow.Status = client.PipeInterrupted
			streamRow.Note = "parked after a crash, and resumes automatically: see SHOW TRANSACTIONS"
		}

		row.Streams = append(row.Streams, streamRow)
		row.Tasks = append(row.Tasks, x.unfinishedTasks(streamRow)...)
		mostRefusals = max(mostRefusals, x.Refusals)
		row.SinkCluster = cmp.Or(row.SinkCluster, clusterName(x.Sink))
	}

	for _, skip := range s.view.Skips {
		if skip.Number == p.Number {
			row.Skips++
		}
	}

	stats := s.mergedStats(p)
	row.PipeHealth = worstHealth(p, row.Streams)
	row.Metrics = stats.Totals.metrics()
	row.Tasks = append(row.Tasks, stats.Tasks...)
	row.Refusals = mostRefusals
	row.MaxRefusals = replication.MaxRefusals
	row.Note = s.pipeNote(p, &row, stats)
	return row
}

// awaitedHost returns the other host whose attempt keeps a leader from starting its stream, or zero.
// See Streams.runAttempts.
func (s clusterStatus) awaitedHost(p meta.Pipe, x *streamReport) id.Host {
	if x.Term == 0 || x.Sink != 0 {
		return 0
	}
	for _, a := range s.view.Job(p.Job).Running {
		if d, _ := s.view.Dnode(a.Dnode); a.Part == x.Group && d.EndPoint != x.From {
			return a.Dnode
		}
	}
	return 0
}

// mergedStats sums the statistics of all hosts for p. The newest task is first.
func (s clusterStatus) mergedStats(p meta.Pipe) (all pipeReport) {
	for _, r := range s.reports {
		part := r.Pipes[p.Number]
		all.Totals.add(part.Totals)
		all.Tasks = append(all.Tasks, part.Tasks...)
		if all.Users == "" {
			all.Users, all.HeldPassword = part.Users, part.HeldPassword
		}
	}
	slices.SortStableFunc(all.Tasks, func(a, b client.PipeTask) int { return b.Ended.Compare(a.Ended) })
	all.Tasks = all.Tasks[:min(len(all.Tasks), maxTasks)]
	return all
}

// severity ranks a stream by the sum of the values for its state and its status; unlisted ones
// count as zero. From best to worst: paused (0), running (1), resyncing (2), discarding (3), interrupted (4),
// and stopped and interrupted (5). A pipe is therefore paused only if all its streams are.
var severity = map[string]int{
	client.PipeRunning:     1,
	client.PipeResyncing:   2,
	client.PipeDiscarding:  3,
	client.PipeInterrupted: 4,
	client.PipeStopped:     1,
}

// worstHealth returns the health of a pipe: the state of its worst stream, the total backlog, and
// the shortest time until a stream exceeds its WAL retention.
func worstHealth(p meta.Pipe, streams []client.PipeStream) client.PipeHealth {
	switch {
	case len(streams) == 0 && p.Stopped:
		return client.PipeHealth{
			State:  client.PipeDisabled,
			Status: client.PipePaused,
			Note:   "stopped by an operator: run " + startStatement(p),
		}
	case len(streams) == 0:
		return client.PipeHealth{
			State:  client.PipeEnabled,
			Status: client.PipeRunning,
			Note:   "no databases to replicate, so the sink is not contacted",
		}
	}

	worst := slices.MaxFunc(streams, func(a, b client.PipeStream) int {
		return severity[a.State] + severity[a.Status] - severity[b.State] - severity[b.Status]
	})
	h := worst.PipeHealth
	notesDiffer := slices.ContainsFunc(streams, func(x client.PipeStream) bool { return x.Note != h.Note })
	if notesDiffer && h.Note != "" { // say which stream the note is about
		h.Note = fmt.Sprintf("database %s, vgroup %d: %s", worst.Database, worst.Vgroup, h.Note)
	}

	h.Diff = 0
	for _, x := range streams {
		h.Diff += x.Diff
		if h.RunwaySeconds == nil || x.RunwaySeconds != nil && *x.RunwaySeconds < *h.RunwaySeconds {
			h.RunwaySeconds = x.RunwaySeconds
		}
	}
	return h
}

// pipeNote returns the note of a pipe's worst stream, followed by any other data that is not replicated.
func (s clusterStatus) pipeNote(p meta.Pipe, row *client.Pipe, stats pipeReport) string {
	var notes, paused, missing []string
	addIf := func(applies bool, note string) {
		if applies {
			notes = append(notes, note)
		}
	}
	for _, x := range row.Streams {
		if x.Status == client.PipePaused && row.Status != client.PipePaused {
			paused = append(paused, x.Database)
		}
	}
	for _, name := range p.Databases {
		if db, exists := s.view.Database(name); !exists || db.NoReplicate {
			missing = append(missing, name)
		}
	}
	addIf(row.Note != "", row.Note)
	addIf(paused != nil, "partly stopped: run "+startStatement(p, slices.Compact(paused)...))
	addIf(missing != nil, "databases that do not exist in this cluster or have REPLICATE 0: "+strings.Join(missing, ", "))
	usersErr := stats.Users
	if usersErr != "" && !stats.HeldPassword {
		usersErr = "users are not copied: " + usersErr
	}
	addIf(usersErr != "" && row.Status != client.PipeInterrupted, usersErr)
	addIf(p.OwnOnly, "forwarding is off: rows from other clusters are not sent, and not counted in diff")
	addIf(row.Skips > 0, fmt.Sprintf("tasks SKIPPED: %d, see SHOW REPLICATION SKIPS", row.Skips))
	return strings.Join(notes, "; ")
}

// startStatement returns the statement that starts a pipe.
func startStatement(p meta.Pipe, databases ...string) string {
	return (&sql.SwitchPipe{Name: p.Name, Databases: databases}).String()
}

// row returns the stream's line in SHOW REPLICATION STREAMS.
func (x *streamReport) row(p meta.Pipe, database string) client.PipeStream {
	row := client.PipeStream{
		Database: database, Vgroup: uint32(x.Group), Task: taskName(x.Group, cmp.Or(x.Skip.First, x.Current+1)), Source: x.From,
		Current: uint64(x.Current), Latest: uint64(x.Latest), ResyncedRows: x.Resync.RepairedRows, Lingering: x.Lingering,
	}
	row.State, row.Status, row.Note = x.classify(p, database)
	row.Refusals = x.Refusals
	row.MaxRefusals = replication.MaxRefusals
	row.Diff = uint64(x.Latest - x.Current)
	if x.Resync.Pass > 0 {
		row.ResyncPercent = new(int64(x.Percent))
	}
	if r := x.Budget; r.Time > 0 || r.exhausted() {
		row.RunwaySeconds = new(int64(r.Time.Seconds()))
	}
	return row
}

// classify returns the state, status and note of the stream. The first matching case wins.
func (x *streamReport) classify(p meta.Pipe, database string) (state, status, note string) {
	switch {
	case !p.Runs(database):
		return client.PipeDisabled, client.PipePaused, "stopped by an operator. " + x.retentionNote() + ": " + x.advice(p, database)
	case x.Term == 0:
		return client.PipeEnabled, client.PipeInterrupted, "the vgroup has no reachable master: see SHOW VGROUPS"
	case x.Stopped():
		return client.PipeStopped, client.PipeInterrupted, x.Failure.Text + "; " + x.advice(p, database)
	case x.Failure.Cause != "":
		return client.PipeEnabled, client.PipeInterrupted, x.Failure.Text + "; " + x.advice(p, database)
	case x.Discarding != "":
		return client.PipeEnabled, client.PipeDiscarding, "the sink keeps discarding rows, because " + x.Discarding + "; " + discardAdvice
	case x.Resync.Pass > 0:
		return client.PipeEnabled, client.PipeResyncing,
			fmt.Sprintf("resyncing, %d %% of pass %d: %s", x.Percent, x.Resync.Pass, x.Resync.Why)
	case !x.Joined: // the sink has not yet responded to any leader
		return client.PipeEnabled, client.PipeResyncing, "connecting to the sink for the initial sync"
	case x.Sink == 0: // this leader has had no response from the sink yet
		return client.PipeEnabled, client.PipeInterrupted, "connecting to the sink"
	}
	return client.PipeEnabled, client.PipeRunning, ""
}

// retentionNote describes the log retention of a paused stream.
func (x *streamReport) retentionNote() string {
	if x.Budget.exhausted() || x.Term != 0 && !x.Joined {
		return "No WAL retention is left for it, so it may need a full resync"
	}
	return "The WAL is retained up to its retention limit, after which a full resync is needed"
}

// advice returns the action that an operator should take for the stream.
func (x *streamReport) advice(p meta.Pipe, database string) string {
	switch {
	case !p.Runs(database) && p.Stopped:
		return "run " + startStatement(p)
	case !p.Runs(database):
		return "run " + startStatement(p, database)
	case x.Failure.Cause == "":
		return "if it does not catch up, check the network link and the sink's load"
	case x.Failure.Cause == replication.ClockAhead:
		return clockAdvice
	case x.Failure.Cause == replication.Blocked:
		return "bring back the other site or host of this cluster, or accept a single copy with " +
			sql.AlterOption(database, "degrade", 0).String()
	case x.Failure.Cause != replication.Refused:
		return "replication resumes automatically when the sink is available. " +
			"If the sink's address or CA has changed, run " + reconnectCommand(p, true)
	case x.Failure.Login:
		return "if the sink was reinstalled, or the account was dropped or changed there, run " + reconnectCommand(p, false)
	}

	next := "the pipe retries by itself, and continues once that cause has ended"
	if x.Suspended > 0 {
		next = fmt.Sprintf("tables held back: %d; all others are replicated. "+
			"If a collector writes the column, rename it on the side that does not have the collector's type. "+
			"The missing rows then follow automatically", x.Suspended)
	}
	if x.Skip.First != 0 {
		skip := sql.SkipPipe{Name: p.Name, Vgroup: uint64(x.Group), Index: uint64(x.Skip.First)}
		return next + ". Only if the sink does not need these rows, run " + skip.String()
	}
	return next
}

const discardAdvice = "this cluster still has the rows: run tnode pipe check --fix for the remedy, " +
	"or correct the timestamps or KEEP if they are too old"

const clockAdvice = "check time synchronization (NTP) on both clusters: if both write the same row, the cluster whose clock is ahead wins"

// reconnectCommand returns the command that gives a pipe new credentials and, if its sink has moved,
// a new address. ALTER PIPE cannot do that: tnode pipe start may have created the pipe's account,
// with a password that the operator does not know.
func reconnectCommand(p meta.Pipe, moved bool) string {
	command, user := "tnode pipe start -i "+p.Name, p.Sink.User
	if moved && p.Sink.Secure() {
		command += " -t https://HOST:PORT"
	} else if moved {
		command += " -t HOST:PORT"
	}
	if p.Sink.CA != "" {
		command += " --sink-ca FILE"
	}
	if sql.IsPipeAccount(user) || user == "root" {
		return command + " --sink-user root --sink-password"
	}
	return command + " --sink-user USER --sink-password" // only super users may see the account name
}

// unfinishedTasks returns the stream's pending or failed task, if it has one.
func (x *streamReport) unfinishedTasks(row client.PipeStream) []client.PipeTask {
	t := client.PipeTask{
		Task:     row.Task,
		Database: row.Database,
		Vgroup:   row.Vgroup,
		Kind:     replication.Ship.String(),
		State:    "PENDING",
		Last:     row.Latest,
		Details:  row.Note,
	}
	resyncing := x.Resync.Pass > 0 || !x.Joined
	if resyncing {
		t.Kind = replication.Compare.String()
	}
	if x.Refusals > 0 {
		t.State = "FAILED"
	} else if x.Term == 0 || row.Diff == 0 && !resyncing {
		return nil
	}
	return []client.PipeTask{t}
}

// clusterName formats a cluster ID as in SHOW CLUSTER. It returns "" for zero.
func clusterName(c id.Cluster) string {
	if c == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(c), 10)
}
