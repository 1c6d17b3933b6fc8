package mnode

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file holds the Master and its loop, which calls plan.Next and starts the resulting actions.
// The loop is the goroutine of Run. Statements (statement.go) and reports (report.go) run in their
// callers' goroutines, and share the Facts and the tasks with the loop under Master.mu.
//
// Facts are the master's unreplicated observations, such as the hosts' reports. An action is one
// idempotent step of a cluster change. A task describes such a change for SHOW TRANSACTIONS.

// An Executor performs the I/O of a Master. Every call is bounded by its ctx and may be retried.
type Executor interface {
	Proposer
	// Read returns once this host has confirmed that it still leads the group and has applied
	// all entries committed before the call.
	Read(ctx context.Context, group id.Group) error
	// Enroll and Retire create and retire the arbitrator's record of a witness.
	Enroll(ctx context.Context, group id.Group, replica id.Replica, witness id.UUID) error
	Retire(ctx context.Context, group id.Group, replica id.Replica, witness id.UUID) error
	// ChangeMembers asks the leader of a group to change its membership.
	ChangeMembers(ctx context.Context, leader id.UUID, group id.Group, c consensus.Change) error
	// Transfer asks the leader of a group to transfer leadership to another voter. Later reports
	// show whether the transfer succeeded.
	Transfer(ctx context.Context, leader id.UUID, group id.Group, to id.Replica) error
	// Define asks a vgroup to apply a super table statement. refusal is set if the vgroup rejected it.
	Define(ctx context.Context, group id.Group, o plan.DefinitionRequest) (refusal *meta.Error, err error)
	// Push sends a View to a host.
	Push(ctx context.Context, to id.UUID, v *meta.View) error
	// EncodeView encodes v for another host.
	EncodeView(v *meta.View) ([]byte, error)
	// ProbeArbitrator returns the identity of the arbitrator at endPoint.
	ProbeArbitrator(ctx context.Context, endPoint string) (plan.ArbitratorResponse, error)
	// Linked reports whether the host or arbitrator with this UUID is connected to this host.
	Linked(u id.UUID) bool
}

// Settings are the parts of a host's configuration that can change while it runs.
type Settings struct {
	NumOfMnodes int // desired number of metadata replicas
	// OfflineThreshold is how long a dnode may be offline before it is removed, provided that
	// other hosts can take its replicas. Zero disables removal.
	OfflineThreshold time.Duration
	Shared           map[string]string // must be equal on all hosts; never modified
}

// MasterConfig configures a Master. It must not be changed after NewMaster.
type MasterConfig struct {
	Self     id.UUID
	Interval time.Duration   // status report interval; default 1 s
	Settings func() Settings // must not block
	// Recovered is set if this host was recovered with tnode recover. It must then contact the
	// arbitrator, even one that was wiped and that no group needs (R35 in
	// docs/internals/quorum.md).
	Recovered       bool
	BalanceInterval time.Duration // BalanceConfig.Interval
	// Now returns the time for HLC timestamps. If it is nil, the wall clock is used.
	Now func() hlc.Timestamp
}

const (
	retryDelay = 200 * time.Millisecond // delay before a failed action is retried
	// repeatDelay is the delay before a successful action may run again if plan.Next still returns
	// it. It gives the effect time to appear in a report.
	repeatDelay = 200 * time.Millisecond
	// maxActions limits the number of concurrent actions. The rest wait for the next plan.
	maxActions    = 64
	createTimeout = 20 * time.Second // timeout of CREATE DATABASE
	pushKey       = "push view to "  // prefix of the key of an action that sends a View
)

// A Master collects host reports and executes the actions of plan.Next while this host leads the mnode
// group. It resets its state at the start of every term that it leads.
//
// Lock order: Master.mu is held alone. Only methods of Facts and reported.Notify are called under
// it.
type Master struct {
	cfg      MasterConfig
	mnode    *Mnode
	executor Executor
	log      *slog.Logger
	reported loop.Signal   // notified when a report contains a change
	placing  chan struct{} // semaphore that serializes database placement
	leases   leaseTable

	requiredLevel func(command.Command) level.Level // replaced in tests

	mu struct {
		sync.Mutex
		facts      plan.Facts
		tasks      []plan.Task
		taskStarts map[string]time.Time // task start times from the previous master
		outdated   map[string]bool      // end points of dnodes whose binary is too old
	}

	// ---- owned by Run ----
	running    map[string]bool          // actions in progress, by key
	retry      map[string]time.Time     // earliest time at which each action may run again
	nextPlanAt time.Time                // when to plan again at the latest
	failed     map[string]actionFailure // last error of each action
	pushed     map[id.Host]id.Index     // newest View that a host has confirmed
	warned     bool                     // warnEvenReplicas has logged its warning
	taskLogs   map[string]taskLogState  // log state of unfinished tasks
	renewals   renewals                 // of the arbitrator and its witnesses; it outlasts a term
	done       chan actionResult
	wg         sync.WaitGroup
}

// NewMaster returns a Master for a metadata replica. The caller must call Run.
func NewMaster(cfg MasterConfig, replica *Mnode, executor Executor, log *slog.Logger) *Master {
	m := &Master{
		cfg:           cfg,
		mnode:         replica,
		executor:      executor,
		log:           log,
		placing:       make(chan struct{}, 1),
		requiredLevel: command.RequiredLevel,
		renewals:      renewals{},
	}
	m.mu.outdated = map[string]bool{}
	m.mu.facts = m.newFacts()
	return m
}

func (m *Master) newFacts() plan.Facts {
	return plan.Facts{
		Interval: m.cfg.Interval, MasterSince: time.Now(),
		Hosts: map[id.Host]plan.ReceivedReport{}, Enrolled: map[plan.Enrollment]bool{}, Retired: map[plan.Enrollment]bool{},
		RefusedJoins: map[id.Host]time.Time{}, Probed: map[string]plan.ArbitratorResponse{}, Linked: map[id.UUID]bool{},
		ChangeRequestedAt: map[id.Group]time.Time{}, Balance: plan.BalanceFacts{DelayUnit: m.cfg.BalanceInterval},
		ArbitratorFull: map[plan.Enrollment]bool{}, DefinitionResults: map[plan.DefinitionStep]*meta.Error{},
	}
}

// Run acts as the master whenever this host leads the mnode group. It returns when ctx is done.
func (m *Master) Run(ctx context.Context) error {
	for range m.changes(ctx) {
		if term, leads := m.mnode.Leads(); leads {
			m.lead(ctx, term)
		}
	}
	return nil
}

// changes returns an iterator for a loop that waits for a condition. It yields once at the
// start, and then whenever the View, the leadership or a host's report changes, until ctx ends.
// It also yields after each status interval, because reports expire with time.
func (m *Master) changes(ctx context.Context) func(yield func() bool) {
	return func(yield func() bool) {
		for {
			changed, reported := m.mnode.Watch(), m.reported.Watch()
			if !yield() || ctx.Err() != nil {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-reported:
			case <-time.After(m.cfg.Interval):
			}
		}
	}
}

// lead runs the master loop for one term. It returns once leadership is lost and all its actions
// have finished.
func (m *Master) lead(ctx context.Context, term id.Term) {
	ctx, cancel := context.WithCancel(ctx)
	m.beginTerm(term)
	m.wg.Go(func() { m.expireLeases(ctx, term) })
	defer func() {
		cancel()
		m.wg.Wait()
		m.log.Info("no longer mnode master", "term", term)
	}()

	for {
		// Watch before reading the state. Otherwise a change during the plan would not start the next plan.
		changed, reported := m.mnode.Watch(), m.reported.Watch()
		if current, leads := m.mnode.Leads(); !leads || current != term {
			return
		}

		// A plan visits every group, so one plan for each finished action would take quadratic time.
		for len(m.done) > 0 {
			m.finishAction(<-m.done)
		}

		due := time.After(m.reconcile(ctx))
		if loop.Pause(ctx, planPause(len(m.mnode.View().Groups))) != nil {
			return
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-reported:
		case <-due:
		case result := <-m.done:
			m.finishAction(result)
		}
	}
}

// planPause returns the minimum time between two plans, in which events accumulate. It grows with the
// cost of a plan, so that planning does not occupy a core. It is zero for a small cluster.
func planPause(groups int) time.Duration { return time.Duration(groups/50) * time.Millisecond }

// beginTerm resets the state for a new term. Earlier reports are kept, but marked as Relayed.
func (m *Master) beginTerm(term id.Term) {
	m.log.Info("became mnode master", "term", term)
	m.running, m.retry, m.failed = map[string]bool{}, map[string]time.Time{}, map[string]actionFailure{}
	m.pushed, m.warned, m.taskLogs = map[id.Host]id.Index{}, false, map[string]taskLogState{}
	m.done = make(chan actionResult, maxActions) // never blocks: at most maxActions are under way

	m.mu.Lock()
	defer m.mu.Unlock()
	previous := m.mu.facts.Hosts
	m.mu.facts = m.newFacts()
	for n, h := range previous {
		h.Relayed = true
		m.mu.facts.Hosts[n] = h
	}
	m.reported.Notify()
}

// reconcile runs plan.Next and starts the actions that are not yet in progress. It returns the maximum
// delay until the next call.
func (m *Master) reconcile(ctx context.Context) time.Duration {
	now := time.Now()
	m.nextPlanAt = now.Add(m.cfg.Interval)
	v := m.mnode.View()
	m.findArbitrator(ctx, now, v)
	m.updateFacts(func(f *plan.Facts) { f.Prune(now, v) })

	facts := m.Facts()
	for _, a := range v.Former {
		facts.Linked[a.UUID] = m.executor.Linked(a.UUID)
	}
	for _, d := range v.CurrentDnodes() {
		if d.Restoring {
			facts.Linked[d.UUID] = m.executor.Linked(d.UUID)
		}
	}

	m.refreshBalanceFacts(now, v, &facts)
	actions, tasks := plan.Next(now, v, &facts)
	m.startActions(ctx, now, actions)

	for i := range tasks {
		if tasks[i].Waiting == "" && tasks[i].Table == "" {
			tasks[i].Waiting = m.failed[plan.Change{Group: tasks[i].Group}.Key()].err
		}
	}

	m.storeTasks(now, tasks)
	m.push(ctx, now, v, &facts)
	m.warnEvenReplicas(v)
	return m.nextPlanAt.Sub(now)
}

// push sends v to every other host that does not have it yet, and will not receive it through the log.
func (m *Master) push(ctx context.Context, now time.Time, v *meta.View, f *plan.Facts) {
	for _, d := range v.Dnodes {
		if d.Dropped || d.UUID.IsZero() || d.UUID == m.cfg.Self || m.pushed[d.ID] >= v.Index {
			continue
		}
		if h, ok := f.Hosts[d.ID]; ok && !h.Relayed && h.Report.Seen >= v.Index {
			m.pushed[d.ID] = v.Index
			continue
		}
		if f.FollowsMetadata(now, d.ID) {
			continue // if its replica falls behind, the response to its next report carries v
		}

		m.startAction(ctx, now, pushKey+d.EndPoint, func(ctx context.Context) (func(), error) {
			err := m.executor.Push(ctx, d.UUID, v)
			return func() { m.pushed[d.ID] = v.Index }, err
		})
	}
}

// Facts returns a snapshot of the facts, for plan.Next and for the SHOW statements. It copies
// every map that the master changes in place.
func (m *Master) Facts() plan.Facts {
	settings := m.cfg.Settings()
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.mu.facts
	f.NumOfMnodes, f.OfflineThreshold = settings.NumOfMnodes, settings.OfflineThreshold
	f.Hosts, f.RefusedJoins, f.ChangeRequestedAt = maps.Clone(f.Hosts), maps.Clone(f.RefusedJoins), maps.Clone(f.ChangeRequestedAt)
	f.DefinitionResults = maps.Clone(f.DefinitionResults)
	f.Enrolled, f.Retired, f.ArbitratorFull = maps.Clone(f.Enrolled), maps.Clone(f.Retired), maps.Clone(f.ArbitratorFull)
	f.Linked = map[id.UUID]bool{}
	return f
}

// updateFacts changes the facts under their lock. It does not wake the master's loop, which
// plans again after every action anyway.
func (m *Master) updateFacts(change func(f *plan.Facts)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.mu.facts)
}

// checkLeader returns a *consensus.NotLeaderError unless this host is the master.
func (m *Master) checkLeader() error {
	if _, leads := m.mnode.Leads(); leads {
		return nil
	}
	m.mnode.mu.Lock()
	defer m.mnode.mu.Unlock()
	return &consensus.NotLeaderError{Group: id.Mnode, Leader: m.mnode.mu.leader}
}

// warnEvenReplicas warns, once per term, if a group has an even number of replicas and the cluster has no
// arbitrator.
func (m *Master) warnEvenReplicas(v *meta.View) {
	even := slices.ContainsFunc(v.Groups, func(g meta.Group) bool { return len(g.DataMembers())%2 == 0 })
	if even && v.Arbitrator.EndPoint == "" && !m.warned {
		m.warned = true
		m.log.Warn("groups with an even number of replicas have no arbitrator: they become unavailable if half of their hosts are down; " +
			"run ALTER CLUSTER SET arbitrator 'HOST:6042'")
	}
}

// findArbitrator updates Facts.Arbitrator from this host's connection to the arbitrator, or
// otherwise by querying its end point. It queries only if a group has a witness, if the UUID is
// unknown and the cluster has several dnodes, or if this host was recovered.
func (m *Master) findArbitrator(ctx context.Context, now time.Time, v *meta.View) {
	arb := v.Arbitrator
	if arb.EndPoint == "" {
		return
	}

	if !arb.UUID.IsZero() && m.executor.Linked(arb.UUID) {
		m.recordArbitrator(plan.ArbitratorResponse{EndPoint: arb.EndPoint, UUID: arb.UUID, At: now})
		return
	}

	unknown := arb.UUID.IsZero() && len(v.CurrentDnodes()) > 1
	if !v.NeedsArbitrator() && !unknown && !m.cfg.Recovered {
		return
	}

	const key = "contact the arbitrator"
	m.startAction(ctx, now, key, func(ctx context.Context) (func(), error) {
		a, err := m.executor.ProbeArbitrator(ctx, arb.EndPoint)
		return func() {
			m.recordArbitrator(a)
			m.retry[key] = time.Now().Add(m.cfg.Interval)
		}, err
	})
}

func (m *Master) recordArbitrator(a plan.ArbitratorResponse) {
	m.updateFacts(func(f *plan.Facts) { f.Arbitrator = a })
}

// refreshBalanceFacts updates the balancing facts. It computes on the copy f so that it does not block
// incoming reports.
func (m *Master) refreshBalanceFacts(now time.Time, v *meta.View, f *plan.Facts) {
	f.UpdateBalance(now, v)
	m.mu.Lock()
	defer m.mu.Unlock()
	f.Balance.CopyTransfers(m.mu.facts.Balance)
	m.mu.facts.Balance = f.Balance
}
