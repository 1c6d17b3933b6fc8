package pipes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
)

// This file caches the replication status for metrics and tnode status, and derives the alarms of
// pipes from it. A pipe replicates databases to another cluster, the sink, with one stream per
// vgroup. Only the goroutine of watch replaces the cached status.

const (
	// watchInterval is the refresh interval of the CachedStatus. A host with no incoming or
	// outgoing pipes refreshes it only every idleRounds intervals.
	watchInterval = time.Second
	idleRounds    = 10
	// maxClockSkew is the tolerated clock skew between two clusters, the same as between two hosts.
	maxClockSkew = 5 * time.Second
)

// A CachedStatus is an immutable snapshot of the replication status, for callers that must not
// block.
type CachedStatus struct {
	client.Replication                   // of the whole cluster
	Totals             map[string]Totals // of this host, by pipe
	Received           map[string]int64  // bytes of the deliveries to this host, by database
	Findings           []alarm.Finding   // about the streams of this host
	SiteFindings       []alarm.Finding   // about the sites of this hub; each host finds them itself
}

// CachedStatus returns the most recent status, which is about a second old.
func (s *Streams) CachedStatus() *CachedStatus { return s.cachedStatus.Load() }

// watch refreshes the CachedStatus until ctx is done.
func (s *Streams) watch(ctx context.Context) {
	for round := 0; loop.Tick(ctx, watchInterval) == nil; round++ {
		view, was := s.host.View(), s.CachedStatus()
		s.mu.Lock()
		maps.DeleteFunc(s.mu.stats, func(n uint64, _ *pipeStats) bool { return !slices.Contains(pipeNumbers(view.Pipes), n) })
		maps.DeleteFunc(s.mu.refusals, func(_ string, r Refusal) bool { return r.expired(view, s.host.Now()) })
		idle := len(view.Pipes)+len(was.Pipes)+len(was.Sources)+len(was.Incoming)+len(s.mu.contacts) == 0
		s.mu.Unlock()
		if idle && round%idleRounds != 0 {
			continue
		}
		reports, now := s.gather(ctx, reportRequest{}), s.host.Now()
		next := &CachedStatus{
			Replication: s.replication(view, reports),
			Totals:      map[string]Totals{},
			Received:    map[string]int64{},
			Findings:    newClusterStatus(view, reports[:1]).findings(now, was.Findings), // reports[0] is this host's
		}
		cluster := newClusterStatus(view, reports)
		next.SiteFindings = slices.Concat(cluster.refusalFindings(now), cluster.healthFindings(next.Incoming))
		for _, p := range view.Pipes {
			next.Totals[p.Name] = reports[0].Pipes[p.Number].Totals
		}
		for _, c := range reports[0].Contacts {
			next.Received[c.Database] += c.Bytes
		}
		s.cachedStatus.Store(next)
	}
}

// findings returns at most one finding per pipe and alarm code. A finding is a problem that becomes
// an alarm if it lasts. before is the previous result: a CLOCK_SKEW finding is reused from it, so
// that the clock readings in its text do not change with every refresh.
func (s clusterStatus) findings(now time.Time, before []alarm.Finding) (found []alarm.Finding) {
	for _, p := range s.view.Pipes {
		add := func(code alarm.Code, description, action string) {
			f := alarm.Finding{Code: code, Object: "pipe " + p.Name, Description: description, Action: action}
			same := func(o alarm.Finding) bool { return o.Code == code && o.Object == f.Object }
			if i := slices.IndexFunc(before, same); i >= 0 && code == alarm.ClockSkew {
				f = before[i]
			}
			if !slices.ContainsFunc(found, same) {
				found = append(found, f)
			}
		}
		for database, x := range s.streamsOf(p) {
			x.addFindings(now, p, database, add)
		}
		switch stats := s.mergedStats(p); {
		case stats.HeldPassword:
			add(alarm.PipeInterrupted, stats.Users, "run that statement at the sink; a new password there also ends this alarm")
		case stats.Users != "":
			add(alarm.PipeInterrupted, "users cannot be copied to the sink: "+stats.Users,
				"if the pipe's account is the cause, give it IMPORTUSERS 1 at the sink, or run "+reconnectCommand(p, false))
		}
	}
	return found
}

// addFindings calls add for each alarm of the stream: delivery, discarded rows, clock skew and retention.
func (x *streamReport) addFindings(now time.Time, p meta.Pipe, database string, add func(code alarm.Code, description, action string)) {
	switch {
	case x.Suspended > 0:
		add(alarm.PipeStopped, fmt.Sprintf("a table of database %s is not replicated: %s", database, x.Failure.Text), x.advice(p, database))
	case x.Stopped():
		add(alarm.PipeStopped, fmt.Sprintf("the sink has refused database %s %d times: %s", database, x.Refusals, x.Failure.Text),
			x.advice(p, database))
	case x.Failure.Cause != "":
		add(alarm.PipeInterrupted, fmt.Sprintf("database %s cannot be replicated to the sink: %s", database, x.Failure.Text),
			x.advice(p, database))
	}

	if x.Discarding != "" {
		add(alarm.SamplesDiscarded, fmt.Sprintf("the sink keeps discarding rows of database %s, because %s", database, x.Discarding),
			discardAdvice)
	}

	switch {
	case x.Failure.Cause == replication.ClockAhead:
		add(alarm.ClockSkew, "the sink is rejecting rows: "+x.Failure.Text, clockAdvice)
	case x.Skew.Abs() > maxClockSkew:
		add(alarm.ClockSkew, fmt.Sprintf("the sink's clock showed %s when this cluster's clock showed %s",
			now.Add(x.Skew).UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339)), clockAdvice)
	}

	switch {
	case x.Expiring:
		add(alarm.RunwayLow, "rows of database "+database+" that the hub may lack have reached 75 % of KEEP: "+
			"they may expire here before they are sent",
			"extend KEEP with ALTER DATABASE until the pipe has caught up; "+x.advice(p, database))
	case x.Budget.exhausted():
		add(alarm.RunwayLow, "the WAL of database "+database+" exceeds WAL_RETENTION_SIZE or was truncated: "+
			"no rows are lost, but a full resync may be needed", x.advice(p, database))
	case x.Budget.low():
		add(alarm.RunwayLow, "at most 25 % of the WAL retention limit (WAL_RETENTION_SIZE) of database "+database+" is left: "+
			"a full resync is needed if it is exceeded",
			x.advice(p, database))
	}
}
