package mnode

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the actions that Plan returns, and executes them for the Master. Each action
// runs in its own goroutine, and at most one runs per key. That goroutine changes the Master's
// state only through updateFacts. It sends its result to the goroutine of Master.Run, which owns
// the running, retry and failed maps. A failed action runs again only if a later plan still returns
// it.

// An Action is one step for the master to execute. Its key identifies it for deduplication, retries
// and logging.
type Action interface{ key() string }

// The actions. Each is idempotent. Plan observes its effect in the View or in the Facts.
type (
	// Propose proposes a command.
	Propose struct{ Command Command }

	// Enroll asks the arbitrator to create a witness record, or to retire it permanently.
	Enroll struct {
		Enrollment
		Retire bool
	}

	// Change asks the leader of a group to change its members.
	Change struct {
		Group  id.Group
		Leader id.UUID
		Change consensus.Change
	}

	// Transfer asks the leader of a group to transfer leadership to another voter.
	Transfer struct {
		Group  id.Group
		Leader id.UUID
		To     id.Replica
	}

	// BalanceLeader is a Transfer for load balancing. The master records it to avoid retrying, because a
	// failed attempt briefly stalls the group's writes.
	BalanceLeader struct {
		Transfer
		Term id.Term // the term of the current leader
	}

	// ApplyDefinition asks the leader of a vgroup to apply a definition.
	ApplyDefinition struct {
		Group id.Group
		Order DefinitionRequest
	}

	// ProbeArbitrator queries the UUID of the arbitrator at an end point.
	ProbeArbitrator struct{ EndPoint string }
)

func (a Propose) key() string {
	return fmt.Sprintf("note %s %+v", strings.TrimPrefix(fmt.Sprintf("%T", a.Command), "mnode."), a.Command)
}

func (a Enroll) key() string {
	verb := "enroll"
	if a.Retire {
		verb = "retire"
	}
	return fmt.Sprintf("%s replica %d of group %d at arbitrator %s", verb, a.Replica, a.Group, a.Witness.Short())
}

func (a Change) key() string { return fmt.Sprintf("change members of group %d", a.Group) }

func (a Transfer) key() string {
	return fmt.Sprintf("transfer leadership of group %d to replica %d", a.Group, a.To)
}

func (a ApplyDefinition) key() string {
	return fmt.Sprintf("definition %d in vgroup %d", a.Order.Number, a.Group)
}

func (a ProbeArbitrator) key() string { return "contact arbitrator at " + a.EndPoint }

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

// startAction runs an action in a new goroutine, unless it is already running, its retry delay has not
// elapsed, or maxActions are running.
func (s *Master) startAction(ctx context.Context, now time.Time, key string, act func(context.Context) (func(), error)) {
	if s.running[key] || len(s.running) >= maxActions {
		return // the loop plans again when any action finishes
	}
	if at := s.retry[key]; now.Before(at) {
		if at.Before(s.nextPlanAt) {
			s.nextPlanAt = at
		}
		return
	}
	s.running[key] = true
	done := s.done
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, actionTimeout)
		defer cancel()
		after, err := act(ctx)
		// The transport already logs unreachable hosts.
		done <- actionResult{key: key, err: err, after: after, quiet: strings.HasPrefix(key, pushKey)}
	})
}

// execute executes one action. If it succeeds, the master loop calls after, unless that is nil.
func (s *Master) execute(ctx context.Context, a Action) (after func(), err error) {
	switch a := a.(type) {
	case Propose:
		result, err := s.propose(ctx, Request{}, a.Command)
		if err == nil {
			err = result.Error()
		}
		return func() { s.logCommand(a.Command) }, err
	case Enroll:
		if !s.executor.Linked(a.Witness) {
			return nil, errors.New("the arbitrator is not connected")
		}
		if a.Retire {
			err = s.executor.Retire(ctx, a.Group, a.Replica, a.Witness)
		} else {
			err = s.executor.Enroll(ctx, a.Group, a.Replica, a.Witness)
		}
		if errors.Is(err, consensus.ErrRetired) {
			a.Retire, err = true, nil // the witness is already retired: record that instead
		}
		if full := errors.Is(err, consensus.ErrWitnessFull); full || err == nil {
			s.updateFacts(func(f *Facts) { f.ArbitratorFull[a.Enrollment] = full })
		}
		return func() { s.recordEnrollment(a) }, err
	case Change:
		s.updateFacts(func(f *Facts) { f.Changing[a.Group] = time.Now() })
		return nil, s.executor.ChangeMembers(ctx, a.Leader, a.Group, a.Change)
	case Transfer:
		s.updateFacts(func(f *Facts) { f.Transferred[a.Group] = time.Now() })
		return nil, s.executor.Transfer(ctx, a.Leader, a.Group, a.To)
	case BalanceLeader:
		s.updateFacts(func(f *Facts) { f.Balance.recordTransfer(time.Now(), a) })
		return s.execute(ctx, a.Transfer)
	case ApplyDefinition:
		refusal, err := s.executor.Define(ctx, a.Group, a.Order)
		return func() { s.recordDefinitionStep(DefinitionStep{a.Order.Number, a.Group}, refusal) }, err
	case ProbeArbitrator:
		u, err := s.executor.ProbeArbitrator(ctx, a.EndPoint)
		return func() { s.recordProbe(a.EndPoint, u) }, err
	}
	panic(a) // every Action is above
}

// logCommand logs the notable commands that the master has proposed.
func (s *Master) logCommand(c Command) {
	switch c := c.(type) {
	case SetArbitrator:
		s.log.Info("arbitrator set", "end_point", c.EndPoint, "uuid", c.UUID)
	case StepSplit:
		s.logSplit(c)
	case NoteFailover:
		s.logFailover(c.Failover)
	case SetLevel:
		s.log.Info("cluster feature level raised: hosts with older versions are no longer admitted", "level", c.Level)
	case BeginRound:
		s.log.Info("balancing started", "reason", c.Reason, "leaders_only", c.Leaders)
	case EndRound:
		s.log.Info("balancing finished")
	case MoveGroup:
		s.log.Info("vgroup move started", "group", c.Group, "to", c.Hosts, "reason", c.Reason)
	case EndMove:
		if c.Failure != "" {
			s.log.Warn("vgroup move canceled", "group", c.Group, "reason", c.Failure)
		}
	case DropDnode:
		s.log.Error("dnode removed: offline for longer than offlineThreshold; its replicas will be rebuilt on other hosts", "host", c.Dnode)
	}
}

// finishAction records the outcome of an action. It logs a persistent failure once.
func (s *Master) finishAction(o actionResult) {
	defer s.pruneRetries()
	delete(s.running, o.key)
	if o.err == nil {
		s.retry[o.key] = time.Now().Add(repeatDelay)
		if s.failed[o.key].logged {
			s.log.Info("cluster change resumed", "action", o.key)
		}
		delete(s.failed, o.key)
		if o.after != nil {
			o.after()
		}
		return
	}
	s.retry[o.key] = time.Now().Add(retryDelay)
	if errors.Is(o.err, context.Canceled) || o.quiet {
		return
	}
	was, now := s.failed[o.key], actionFailure{err: o.err.Error(), logged: true}
	switch {
	case was.err != now.err:
		now.logged = false
	case !was.logged:
		s.log.Warn("cluster change failed, retrying", "action", o.key, "err", o.err)
	}
	s.failed[o.key] = now
}

// pruneRetries bounds the retry and failed maps by deleting expired entries.
func (s *Master) pruneRetries() {
	if len(s.retry) < 4*maxActions {
		return
	}
	now := time.Now()
	maps.DeleteFunc(s.retry, func(_ string, at time.Time) bool { return now.After(at) })
	maps.DeleteFunc(s.failed, func(key string, _ actionFailure) bool { _, recent := s.retry[key]; return !recent })
}
