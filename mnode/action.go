package mnode

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file executes the actions that plan.Next returns. Each action runs in its own goroutine, and
// at most one runs per key. That goroutine changes the Master's state only through updateFacts. It
// sends its result to the goroutine of Master.Run, which owns the running, retry and failed maps. A
// failed action runs again only if a later plan still returns it.
//
// An action is one idempotent step of a cluster change. Its key is a description, such as "change
// members of group 3". Facts are the master's observations, which the next plan reads.

// actionResult is the result of one action.
type actionResult struct {
	key   string
	err   error
	after func() // run by the loop when err is nil
	quiet bool   // do not log a failure
}

// actionFailure is the last error of an action. It is logged on its second occurrence, because the first
// may only mean that the peer is not connected yet.
type actionFailure struct {
	err    string
	logged bool
}

// startActions calls startAction for the actions of a plan. The definitions of one account get only a
// share of maxActions, because a DELETE may take long in every vgroup.
func (m *Master) startActions(ctx context.Context, now time.Time, actions []plan.Action) {
	held := map[string]int{} // running actions by account
	for _, a := range actions {
		if d, ok := a.(plan.ApplyDefinition); ok && m.running[a.Key()] {
			held[d.Request.Account]++
		}
	}

	for _, a := range actions {
		d, _ := a.(plan.ApplyDefinition)
		before := len(m.running)
		if d.Request.Account != "" && !rate.WithinShare(held[d.Request.Account]+1, maxActions-before-1, 1) {
			continue
		}

		act := func(ctx context.Context) (func(), error) { return m.execute(ctx, a) }
		if p, ok := a.(plan.Propose); ok && !m.renewals.allows(now, p.Command) {
			act = func(context.Context) (func(), error) { return nil, errTooManyRenewals }
		}
		m.startAction(ctx, now, a.Key(), act)
		held[d.Request.Account] += len(m.running) - before
	}
}

// startAction runs an action in a new goroutine, unless it is already running, its retry delay has not
// elapsed, or maxActions are running.
// act does the I/O. The function that it returns becomes actionResult.after.
func (m *Master) startAction(ctx context.Context, now time.Time, key string, act func(context.Context) (func(), error)) {
	if m.running[key] || len(m.running) >= maxActions {
		return // the loop plans again when any action finishes
	}
	if at := m.retry[key]; now.Before(at) {
		if at.Before(m.nextPlanAt) {
			m.nextPlanAt = at
		}
		return
	}

	m.running[key] = true
	done := m.done
	m.wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, plan.ActionTimeout)
		defer cancel()
		after, err := act(ctx)
		// The transport already logs unreachable hosts.
		done <- actionResult{key: key, err: err, after: after, quiet: strings.HasPrefix(key, pushKey)}
	})
}

// execute executes one action. If it succeeds, the master loop calls after, unless that is nil.
func (m *Master) execute(ctx context.Context, a plan.Action) (after func(), err error) {
	switch a := a.(type) {
	case plan.Propose:
		result, err := m.propose(ctx, meta.Request{}, a.Command)
		if err == nil {
			err = result.Error()
		}
		return func() {
			m.renewals.record(time.Now(), a.Command)
			m.logCommand(a.Command)
		}, err
	case plan.Enroll:
		if !m.executor.Linked(a.Witness) {
			return nil, errors.New("the arbitrator is not connected")
		}

		if a.Retire {
			err = m.executor.Retire(ctx, a.Group, a.Replica, a.Witness)
		} else {
			err = m.executor.Enroll(ctx, a.Group, a.Replica, a.Witness)
		}

		if errors.Is(err, consensus.ErrRetired) {
			a.Retire, err = true, nil // the witness is already retired: record that instead
		}
		if full := errors.Is(err, consensus.ErrWitnessFull); full || err == nil {
			m.updateFacts(func(f *plan.Facts) { f.ArbitratorFull[a.Enrollment] = full })
		}
		return func() { m.recordEnrollment(a) }, err
	case plan.Change:
		m.updateFacts(func(f *plan.Facts) { f.ChangeRequestedAt[a.Group] = time.Now() })
		return nil, m.executor.ChangeMembers(ctx, a.Leader, a.Group, a.Change)
	case plan.Transfer:
		return nil, m.executor.Transfer(ctx, a.Leader, a.Group, a.To)
	case plan.BalanceLeader:
		m.updateFacts(func(f *plan.Facts) { f.Balance.RecordTransfer(time.Now(), a) })
		return m.execute(ctx, a.Transfer)
	case plan.ApplyDefinition:
		refusal, err := m.executor.Define(ctx, a.Group, a.Request)
		return func() { m.recordDefinitionStep(plan.DefinitionStep{Number: a.Request.Number, Group: a.Group}, refusal) }, err
	case plan.ProbeArbitrator:
		response, err := m.executor.ProbeArbitrator(ctx, a.EndPoint)
		return func() { m.recordProbe(response) }, err
	}
	panic(a) // every Action is above
}

// finishAction records the outcome of an action. It logs a persistent failure once.
func (m *Master) finishAction(result actionResult) {
	defer m.pruneRetries()
	delete(m.running, result.key)

	if result.err == nil {
		m.retry[result.key] = time.Now().Add(repeatDelay)
		if m.failed[result.key].logged {
			m.log.Info("cluster change resumed", "action", result.key)
		}
		delete(m.failed, result.key)
		if result.after != nil {
			result.after()
		}
		return
	}

	m.retry[result.key] = time.Now().Add(retryDelay)
	if errors.Is(result.err, context.Canceled) || result.quiet {
		return
	}

	previous, current := m.failed[result.key], actionFailure{err: result.err.Error(), logged: true}
	switch {
	case previous.err != current.err:
		current.logged = false
	case !previous.logged:
		m.log.Warn("cluster change failed, retrying", "action", result.key, "err", result.err)
	}
	m.failed[result.key] = current
}

// pruneRetries bounds the retry and failed maps by deleting expired entries.
func (m *Master) pruneRetries() {
	if len(m.retry) < 4*maxActions {
		return
	}
	now := time.Now()
	maps.DeleteFunc(m.retry, func(_ string, at time.Time) bool { return now.After(at) })
	maps.DeleteFunc(m.failed, func(key string, _ actionFailure) bool { _, recent := m.retry[key]; return !recent })
}

// recordProbe records the response of a prospective arbitrator.
func (m *Master) recordProbe(a plan.ArbitratorResponse) {
	m.updateFacts(func(f *plan.Facts) { f.Probed = map[string]plan.ArbitratorResponse{a.EndPoint: a} })
}

// recordEnrollment records that the arbitrator has confirmed an Enroll.
func (m *Master) recordEnrollment(a plan.Enroll) {
	m.updateFacts(func(f *plan.Facts) {
		if a.Retire {
			f.Retired[a.Enrollment] = true
		} else {
			f.Enrolled[a.Enrollment] = true
		}
	})
}

// recordDefinitionStep records that a vgroup has applied or rejected a definition.
func (m *Master) recordDefinitionStep(step plan.DefinitionStep, refusal *meta.Error) {
	m.updateFacts(func(f *plan.Facts) { f.DefinitionResults[step] = refusal })
}

// logCommand logs the notable commands that the master has proposed.
func (m *Master) logCommand(c command.Command) {
	switch c := c.(type) {
	case command.SetArbitrator:
		m.log.Info("arbitrator set", "end_point", c.EndPoint, "uuid", c.UUID)
	case command.StepSplit:
		m.logSplit(c)
	case command.NoteFailover:
		m.logFailover(c.Failover)
	case command.SetLevel:
		m.log.Info("cluster feature level raised: hosts with older versions are no longer admitted", "level", c.Level)
	case command.BeginRound:
		m.log.Info("balancing started", "reason", c.Reason, "leaders_only", c.Leaders)
	case command.EndRound:
		m.log.Info("balancing finished")
	case command.MoveGroup:
		m.log.Info("vgroup move started", "group", c.Group, "to", c.Hosts, "reason", c.Reason)
	case command.EndMove:
		if c.Failure != "" {
			m.log.Warn("vgroup move canceled", "group", c.Group, "reason", c.Failure)
		}
	case command.EndSwitchover:
		if c.Failure != "" {
			m.log.Error("switchover rolled back", "reason", c.Failure)
		} else {
			m.log.Info("switchover finished")
		}
	case command.DropDnode:
		m.log.Error("dnode removed: offline for longer than offlineThreshold; its replicas will be rebuilt on other hosts", "host", c.Dnode)
	}
}

func (m *Master) logSplit(c command.StepSplit) {
	switch {
	case c.Why == "":
		m.log.Info("database split changed phase", "database", c.Name, "phase", c.To.String())
	case c.To == meta.NoSplit:
		m.log.Error("database split canceled: provide more disk space or catalogMemory, then run ALTER DATABASE again",
			"database", c.Name, "reason", c.Why)
	default:
		m.log.Warn("switch to new vgroups postponed", "database", c.Name, "reason", c.Why)
	}
}

// logFailover logs the cause and the timing of a leader change.
func (m *Master) logFailover(f meta.Failover) {
	lastHealthy, detection, write := f.Times()
	log := m.log
	if !lastHealthy.IsZero() {
		log = log.With("last_contact", lastHealthy,
			"detection", detection.Round(time.Millisecond), "first_write", write.Round(time.Millisecond))
	}
	log.Info("master change recorded", "from", f.From, "to", f.To, "cause", f.Cause.String(), "info", f.Info(), "groups", f.Groups,
		"vote", f.Vote.Round(time.Millisecond), "mode", f.Mode.String())
}
