package mnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file runs metadata statements on the master, in the goroutine of the caller. The master
// makes the checks and choices that need the hosts' reports, such as the hosts of new vgroups, and
// proposes a command. Some statements then wait for their effect. The master's loop does that work,
// so it continues if the caller stops waiting.
//
// The checks read the View, which is the replicated metadata, and the Facts, which are the master's
// unreplicated state, such as the hosts' reports.

// Exec runs one statement on the master. CREATE DATABASE waits until the database is usable.
//
// A *consensus.NotLeaderError or consensus.ErrLost means that the statement was not applied. After
// consensus.ErrUnknownOutcome, which takes precedence, retry with the same Request.
// A statement that is invalid returns a nil error, with the reason in Result.Err.
func (m *Master) Exec(ctx context.Context, request meta.Request, c command.Command) (meta.Result, error) {
	if err := m.checkLeader(); err != nil {
		return meta.Result{}, err
	}

	switch x := c.(type) {
	case command.CreateDatabase:
		return m.createDatabase(ctx, request, x)
	case command.SplitDatabase:
		return m.splitDatabase(ctx, request, x)
	case command.Define:
		return m.define(ctx, request, x)
	case command.BeginAttempt, command.EndAttempt, command.AddFastHashes:
		request = meta.Request{} // they are idempotent, and would displace the results of statements
	case command.DropDnode:
		if d, ok := m.mnode.View().Dnode(x.Dnode); ok && d.UUID == m.cfg.Self {
			return command.Reject(errcode.MnodeMaster,
				"Cannot drop mnode which is leader: dnode %d; run tnode drain %d to transfer leadership, then retry",
				d.ID, d.ID), nil
		}
	case command.RestoreDnode:
		return m.restoreDnode(ctx, request, x)
	case command.MoveGroup:
		// A retried request skips the check, so that it gets its original result.
		if f := m.Facts(); !m.mnode.View().HasResult(request) {
			if err := plan.CheckMoveFeasible(x, time.Now(), m.mnode.View(), &f); err != nil {
				return command.RejectWith(err), nil
			}
		}
	case command.BeginSwitchover:
		if _, err := m.awaitReports(ctx); err != nil {
			return meta.Result{}, err
		}
		if v := m.mnode.View(); !v.HasResult(request) {
			if err := plan.CheckSwitchover(x, time.Now(), v, new(m.Facts())); err != nil {
				return command.RejectWith(err), nil
			}
		}
	case command.SetArbitrator:
		if !x.UUID.IsZero() {
			return m.trustArbitrator(ctx, request, x.UUID)
		}
		return m.setArbitrator(ctx, request, x.EndPoint)
	case command.BootstrapCluster, command.AddMember, command.SetVoters, command.ForgetMember, command.FormGroup,
		command.PlaceGroup, command.EndDefinition, command.StepSplit, command.RemoveGroup,
		command.RemoveDnode, command.KeepDnode, command.MarkOffline, command.NoteFailover, command.Recover,
		command.EndSecret, command.SetLevel, command.EndMove, command.EndRound,
		command.EndSwitchover, command.SwapLease, command.ForgetCrashes, command.NumberJob, command.SucceedDnode:
		return command.Reject(errcode.Invalid, "Invalid parameters: %T is an internal command", c), nil
	}

	return m.propose(ctx, request, command.EncryptPipePassword(m.mnode.View().Cluster, c))
}

// restoreElectionWait is how long restoreDnode waits for the elections that follow the loss of a host.
const restoreElectionWait = 5 * time.Second

// restoreDnode proposes c once other hosts are known to have all rows of the dnode.
func (m *Master) restoreDnode(ctx context.Context, request meta.Request, c command.RestoreDnode) (meta.Result, error) {
	wait, cancel := context.WithTimeout(ctx, restoreElectionWait)
	defer cancel()

	var database string
	for range m.changes(wait) {
		if err := m.checkLeader(); err != nil {
			return meta.Result{}, err
		}
		if d, running := m.dnodeRunning(c.Dnode); running {
			return command.Reject(errcode.Conflict,
				"dnode %d is running at %s with its data directory: there is nothing to restore. "+
					"If another machine suggested this statement, its fqdn is wrong; "+
					"to use a new disk, stop tnode first, then retry",
				d.ID, d.EndPoint), nil
		}

		v := m.mnode.View()
		if err := command.CheckRestorable(v, c.Dnode); err != nil {
			return meta.Result{Err: err}, nil
		}
		g, needed := plan.VgroupNeeding(time.Now(), v, new(m.Facts()), c.Dnode)
		if !needed {
			return m.propose(ctx, request, c)
		}
		database = g.Database
	}

	return command.Reject(errcode.Conflict,
		"dnode %d may have the only copy of acknowledged rows, because database %s has no master without it: "+
			"keep its data directory, follow the action for NO_MASTER in tnode status, and then retry", c.Dnode, database), nil
}

// Newest performs a linearizable read: the returned View includes every change that was visible on
// any host before the call.
func (m *Master) Newest(ctx context.Context) (*meta.View, error) {
	if err := m.checkLeader(); err != nil {
		return nil, err
	}
	if err := m.executor.Read(ctx, id.Mnode); err != nil {
		return nil, fmt.Errorf("read metadata: %w", err)
	}
	return m.mnode.View(), nil
}

// BalancePlan lists the moves in progress, followed by the planned moves of the current or due
// round. If there is no such round, it lists the moves that BALANCE VGROUP would make.
func (m *Master) BalancePlan(ctx context.Context) ([]plan.BalanceRow, error) {
	v, err := m.Newest(ctx)
	if err != nil {
		return nil, err
	}
	f := m.Facts()
	return plan.BalanceRows(time.Now(), v, &f), nil
}

// propose appends c to the log. It rejects c if the cluster's feature level is too low for it.
func (m *Master) propose(ctx context.Context, request meta.Request, c command.Command) (meta.Result, error) {
	if current, need := m.mnode.View().Level, m.requiredLevel(c); !current.Has(need) {
		return RejectLevel(need, current), nil
	}
	return propose(ctx, m.executor, command.Envelope{Request: request, At: m.proposalTime(c).UTC(), Command: c})
}

// RejectLevel returns the result of a statement that needs a higher feature level than the cluster has.
func RejectLevel(need, current level.Level) meta.Result {
	return command.Reject(errcode.Conflict,
		"all hosts must be upgraded first: this requires feature level %d, and the cluster is at level %d; "+
			"the level rises once every data host is online with the new version", need, current)
}

// proposalTime returns the proposal time of c. The time of a Define becomes an HLC timestamp that other
// clusters see. Other commands use the wall clock, because plan.Next compares their times with it.
func (m *Master) proposalTime(c command.Command) time.Time {
	if _, isDefine := c.(command.Define); isDefine && m.cfg.Now != nil {
		return m.cfg.Now().Time()
	}
	return time.Now()
}

// checkLeaderAfterPropose is like checkLeader, for a statement that is already in the log. Its
// error also wraps consensus.ErrUnknownOutcome, because the next master completes the statement.
func (m *Master) checkLeaderAfterPropose() error {
	if err := m.checkLeader(); err != nil {
		return fmt.Errorf("%w: the statement was accepted: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil
}

// setArbitrator switches to the arbitrator at endPoint, provided that it responds and is trusted. An empty
// endPoint removes the arbitrator.
func (m *Master) setArbitrator(ctx context.Context, request meta.Request, endPoint string) (meta.Result, error) {
	set := command.SetArbitrator{EndPoint: endPoint, Configured: m.mnode.View().Arbitrator.Configured}
	if endPoint != "" {
		if err := command.CheckEndPoint(endPoint); err != nil {
			return command.RejectWith(err), nil
		}
		a, err := m.probeArbitrator(ctx, endPoint)
		if err != nil {
			return command.Reject(errcode.Conflict, "the arbitrator was not changed: %v", err), nil
		}
		if !a.Trusted(m.mnode.View()) {
			return command.Reject(errcode.Conflict,
				"the arbitrator was not changed: an unknown one responds at %s; tnode status shows how to accept it", endPoint), nil
		}
		set.UUID = a.UUID
	}

	return m.proposeAndLog(ctx, request, set)
}

// trustArbitrator accepts the directory u if it responds at the end point of the arbitrator or the spare (R57).
func (m *Master) trustArbitrator(ctx context.Context, request meta.Request, u id.UUID) (meta.Result, error) {
	v := m.mnode.View()
	var found []string
	for _, endPoint := range []string{v.Arbitrator.EndPoint, v.Spare.EndPoint} {
		if endPoint == "" {
			continue
		}
		switch a, err := m.probeArbitrator(ctx, endPoint); {
		case err != nil:
			found = append(found, err.Error())
		case a.UUID != u:
			found = append(found, endPoint+" has another fingerprint")
		default:
			return m.proposeAndLog(ctx, request, a.Accept(m.mnode.View()))
		}
	}

	why := cmp.Or(strings.Join(found, "; "), "the cluster has no arbitrator")
	return command.Reject(errcode.Conflict, "arbitrator %s was not accepted: %s", u, why), nil
}

// probeArbitrator returns the response of the arbitrator at endPoint, or an error with its remedy.
func (m *Master) probeArbitrator(ctx context.Context, endPoint string) (plan.ArbitratorResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, plan.ActionTimeout)
	defer cancel()
	a, err := m.executor.ProbeArbitrator(ctx, endPoint)
	if description, action, rejected := peer.ExplainRejection(err); rejected {
		return a, fmt.Errorf("%s %s: %s", endPoint, description, action)
	}
	if err != nil {
		return a, fmt.Errorf("no arbitrator responds at %s: check that tarbitrator is running there (%w)", endPoint, err)
	}
	return a, nil
}

func (m *Master) proposeAndLog(ctx context.Context, request meta.Request, c command.Command) (meta.Result, error) {
	result, err := m.propose(ctx, request, c)
	if err == nil && result.Err == nil {
		m.logCommand(c)
	}
	return result, err
}

// defineTimeout is how long a super table statement waits for vgroups without a leader. It outlasts an
// election.
const defineTimeout = 5 * time.Second

// define proposes c and waits until every vgroup has applied it. After each defineTimeout it returns
// an error if c is blocked or no further vgroup has answered. The definition then continues in the
// background. A retry on any master waits for the same definition.
func (m *Master) define(ctx context.Context, request meta.Request, c command.Define) (meta.Result, error) {
	result, err := m.propose(ctx, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}

	for answers := 0; ; {
		if ended, done, err := m.awaitDefinition(ctx, result.Number); done || err != nil {
			return ended, err
		}
		if ctx.Err() != nil {
			return meta.Result{}, fmt.Errorf("define super table %s: %w", c.Table, ctx.Err())
		}

		before, reason := answers, m.defineWaitReason(c)
		answers = m.countAnswers(result.Number)
		if answers == before || reason != "" {
			return result, meta.Errorf(errcode.Conflict,
				"Conflict transaction not completed: "+
					"the statement on %s was accepted and continues in the background%s; see SHOW TRANSACTIONS",
				strings.TrimSuffix(c.Database+"."+c.Table, "."), reason)
		}
	}
}

// awaitDefinition waits for the result of a definition, for at most defineTimeout.
func (m *Master) awaitDefinition(ctx context.Context, number uint64) (_ meta.Result, done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, defineTimeout)
	defer cancel()
	for range m.changes(ctx) {
		if err := m.checkLeaderAfterPropose(); err != nil {
			return meta.Result{}, false, err
		}
		if unfinished, refusal := m.mnode.View().DefinitionState(number); !unfinished {
			return meta.Result{Number: number, Err: refusal}, true, nil
		}
	}
	return meta.Result{}, false, nil
}

// countAnswers returns the number of vgroups that have answered an unfinished definition.
func (m *Master) countAnswers(number uint64) (n int) {
	for step := range m.Facts().DefinitionResults {
		if step.Number == number {
			n++
		}
	}
	return n
}

// defineWaitReason returns a message suffix with the reason c is blocked, or "" if unknown.
func (m *Master) defineWaitReason(c command.Define) string {
	for _, t := range m.Tasks() {
		if t.Database == c.Database && t.Table == c.Table && t.Waiting != "" {
			return ": " + t.Waiting
		}
	}
	return ""
}

// splitDatabase chooses the hosts of the new vgroups and returns once the split has started.
func (m *Master) splitDatabase(ctx context.Context, request meta.Request, c command.SplitDatabase) (meta.Result, error) {
	return m.proposePlaced(ctx, request, func(v *meta.View, f *plan.Facts, hosts []id.Host) (_ command.Command, err error) {
		if needed, _ := c.Check(v); needed { // otherwise apply determines the result
			c.Hosts, err = plan.PlaceSplit(c, v, f, hosts)
		}
		return c, err
	})
}

// createDatabase creates a database and waits until it is usable, for at most createTimeout.
func (m *Master) createDatabase(ctx context.Context, request meta.Request, c command.CreateDatabase) (meta.Result, error) {
	waiting, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	if err := m.awaitDnodes(waiting, c); err != nil {
		return meta.Result{}, err
	}

	result, err := m.proposeDatabase(waiting, request, c)
	if err != nil || result.Err != nil {
		return result, err
	}
	return result, m.awaitInService(waiting, c.Name)
}

// proposeDatabase chooses the hosts of the vgroups and proposes c, retrying if the placement is
// stale. Calls are serialized, so that each placement accounts for the previous one.
func (m *Master) proposeDatabase(ctx context.Context, request meta.Request, c command.CreateDatabase) (meta.Result, error) {
	if err := c.Options.Check(); err != nil {
		return command.RejectWith(err), nil
	}

	select {
	case m.placing <- struct{}{}:
		defer func() { <-m.placing }()
	case <-ctx.Done():
		return meta.Result{}, fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
	}

	return m.proposePlaced(ctx, request, func(v *meta.View, f *plan.Facts, hosts []id.Host) (_ command.Command, err error) {
		// For a retry or a command that fails anyway, apply determines the result.
		if c.Hosts, err = plan.PlaceDatabase(c, v, f, hosts); err != nil && c.Check(v) == nil && !v.HasResult(request) {
			return nil, err
		}
		return c, nil
	})
}

// proposePlaced proposes the command that place returns, or rejects the request with its error. It
// repeats both steps if the placement is stale by the time it is applied.
func (m *Master) proposePlaced(
	ctx context.Context, request meta.Request,
	place func(*meta.View, *plan.Facts, []id.Host) (command.Command, error),
) (meta.Result, error) {
	for {
		hosts, err := m.awaitReports(ctx)
		if err != nil {
			return meta.Result{}, err
		}
		c, err := place(m.mnode.View(), new(m.Facts()), hosts)
		if err != nil {
			return command.RejectWith(err), nil
		}
		result, err := m.propose(ctx, request, c)
		if err != nil || !errors.Is(result.Error(), command.ErrStalePlacement) {
			return result, err
		}
	}
}

// awaitReports returns the available hosts. A new master first waits for the initial reports, so
// that it does not skip a host that has not reported yet.
func (m *Master) awaitReports(ctx context.Context) ([]id.Host, error) {
	for range m.changes(ctx) {
		if err := m.checkLeader(); err != nil {
			return nil, err
		}
		f := m.Facts()
		if hosts, known := f.AvailableHosts(time.Now(), m.mnode.View()); known && len(hosts) > 0 {
			return hosts, nil
		}
	}
	return nil, fmt.Errorf("find hosts for a database: %w", ctx.Err())
}

// awaitDnodes waits while c needs a dnode that was created but has not joined yet. Joining takes up
// to a second, and scripts run CREATE DATABASE right after CREATE DNODE. It does not wait if c has
// any other error, which apply then reports.
func (m *Master) awaitDnodes(ctx context.Context, c command.CreateDatabase) error {
	var unjoined []string
	for range m.changes(ctx) {
		if err := m.checkLeader(); err != nil {
			return err
		}
		v := m.mnode.View()
		unjoined = unjoinedDnodes(v)
		missing := c.Options.Replica - len(v.EligibleHosts())
		if !errors.Is(c.Check(v), &meta.Error{Code: errcode.OutOfDnodes}) || len(unjoined) < missing {
			return nil
		}
	}

	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return meta.Errorf(errcode.OutOfDnodes,
			"more dnodes are needed: %d for REPLICA %d; not reported yet: %s; check that tnode is running there",
			c.Options.Replica, c.Options.Replica, strings.Join(unjoined, ", "))
	}
	return fmt.Errorf("create database %s: %w", c.Name, ctx.Err())
}

// unjoinedDnodes returns the display names of the dnodes that were created but have never joined.
func unjoinedDnodes(v *meta.View) []string {
	var names []string
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() && !d.Dropping {
			names = append(names, fmt.Sprintf("dnode %d (%s)", d.ID, d.EndPoint))
		}
	}
	return names
}

// awaitInService waits until the database is in service. It fails if this host loses leadership and
// so stops receiving reports; a retry of the request then waits on the next master.
func (m *Master) awaitInService(ctx context.Context, database string) error {
	for range m.changes(ctx) {
		if err := m.checkLeaderAfterPropose(); err != nil {
			return err
		}
		f, v := m.Facts(), m.mnode.View()
		if _, ok := v.Database(database); !ok || plan.InService(time.Now(), v, &f, database) {
			return nil // in service, or dropped during creation
		}
	}

	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return meta.Errorf(errcode.Creating,
			"Database in creating status: %s is still being created, see SHOW CLUSTER DATABASES%s",
			database, m.createWaitReason(m.mnode.View(), database))
	}
	return fmt.Errorf("create database %s: %w", database, ctx.Err())
}

// createWaitReason returns a message suffix with the reason the creation is blocked, or "" if it
// is unknown.
func (m *Master) createWaitReason(v *meta.View, database string) string {
	for _, t := range m.Tasks() {
		if g, ok := v.Group(t.Group); ok && g.Database == database && t.Waiting != "" {
			return "; reason: " + t.Waiting
		}
	}
	return ""
}
