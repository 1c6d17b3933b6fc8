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

// Action is one step that the master takes next.
type Action interface{ key() string }

// The actions. Each may be taken twice without harm, and each shows its effect
// in the View or in a report, which is how the plan learns of it.
type (
	// Decide proposes a command.
	Decide struct{ Command Command }

	// Enroll asks the arbitrator to keep a record, or to retire it for ever.
	Enroll struct {
		Enrolment
		Retire bool
	}

	// Change asks the leader of a group to change its members.
	Change struct {
		Group  id.Group
		Leader id.UUID
		Change consensus.Change
	}

	// Transfer asks the leader of a group to hand it to another voter.
	Transfer struct {
		Group  id.Group
		Leader id.UUID
		To     id.Replica
	}

	// Shift is a Transfer for the sake of balance. The master remembers it: one that is not
	// followed costs the group's writers a moment, and is not worth a second try.
	Shift struct {
		Transfer
		Term id.Term // that is to end
	}

	// Spread has the master of a vgroup carry out a definition.
	Spread struct {
		Group id.Group
		Order Order
	}

	// Ask finds out which arbitrator answers at an end point.
	Ask struct{ EndPoint string }
)

// The keys name an action in logs, too.
func (a Decide) key() string {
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
	return fmt.Sprintf("hand group %d over to replica %d", a.Group, a.To)
}

func (a Spread) key() string {
	return fmt.Sprintf("definition %d in vgroup %d", a.Order.Number, a.Group)
}

func (a Ask) key() string { return "ask for an arbitrator at " + a.EndPoint }

// outcome is what became of one action.
type outcome struct {
	key   string
	err   error
	after func() // run by the loop when err is nil
	quiet bool   // a failure is no news
}

// failure is why an action has not succeeded. It is news once it has happened
// twice: the first time the other side may just not be connected yet.
type failure struct {
	err    string
	logged bool
}

// start runs one action in a goroutine of its own unless it is under way, has
// just failed, or too many are.
func (s *Master) start(ctx context.Context, now time.Time, key string, act func(context.Context) (func(), error)) {
	if s.running[key] || len(s.running) >= maxActions {
		return // its end, or another's, makes the loop look again
	}
	if at := s.retry[key]; now.Before(at) {
		if at.Before(s.again) {
			s.again = at
		}
		return
	}
	s.running[key] = true
	done := s.done
	s.wait.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, actionTimeout)
		defer cancel()
		after, err := act(ctx)
		// The network says itself whom it does not reach.
		done <- outcome{key: key, err: err, after: after, quiet: strings.HasPrefix(key, pushKey)}
	})
}

// act carries out one action. What it returns is run by the loop.
func (s *Master) act(ctx context.Context, a Action) (after func(), err error) {
	switch a := a.(type) {
	case Decide:
		result, err := s.propose(ctx, Request{}, a.Command)
		if err == nil {
			err = result.Error()
		}
		return func() { s.logDecided(a.Command) }, err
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
			a.Retire, err = true, nil // the answer to another question
		}
		if full := errors.Is(err, consensus.ErrWitnessFull); full || err == nil {
			s.updateFacts(func(f *Facts) { f.NoRoom[a.Enrolment] = full })
		}
		return func() { s.enrolled(a) }, err
	case Change:
		s.updateFacts(func(f *Facts) { f.Changing[a.Group] = time.Now() })
		return nil, s.executor.ChangeMembers(ctx, a.Leader, a.Group, a.Change)
	case Transfer:
		s.updateFacts(func(f *Facts) { f.Transferred[a.Group] = time.Now() })
		return nil, s.executor.Transfer(ctx, a.Leader, a.Group, a.To)
	case Shift:
		s.updateFacts(func(f *Facts) { f.Balance.shift(time.Now(), a) })
		return s.act(ctx, a.Transfer)
	case Spread:
		refusal, err := s.executor.Define(ctx, a.Group, a.Order)
		return func() { s.defined(Step{a.Order.Number, a.Group}, refusal) }, err
	case Ask:
		u, err := s.executor.AskArbitrator(ctx, a.EndPoint)
		return func() { s.asked(a.EndPoint, u) }, err
	}
	panic(a) // every Action is above
}

// logDecided logs what a master has decided without being asked.
func (s *Master) logDecided(c Command) {
	switch c := c.(type) {
	case SetArbitrator:
		s.log.Info("arbitrator in force", "end_point", c.EndPoint, "uuid", c.UUID)
	case StepSplit:
		s.logSplit(c)
	case NoteFailover:
		s.logFailover(c.Failover)
	case SetLevel:
		s.log.Info("the cluster's level has risen: programs of an older version are not let in any more", "level", c.Level)
	case BeginRound:
		s.log.Info("balancing begins", "reason", c.Reason, "leaders_only", c.Leaders)
	case EndRound:
		s.log.Info("balancing ends")
	case MoveGroup:
		s.log.Info("vgroup moves", "group", c.Group, "to", c.Hosts, "reason", c.Reason)
	case EndMove:
		if c.Failure != "" {
			s.log.Warn("move called off: the vgroup stays where it is", "group", c.Group, "reason", c.Failure)
		}
	case DropDnode:
		s.log.Error("dnode removed: it was away for longer than offlineThreshold; its replicas are made again elsewhere", "host", c.Dnode)
	}
}

// finish notes the end of an action; a lasting failure is logged once.
func (s *Master) finish(o outcome) {
	defer s.forgetOld()
	delete(s.running, o.key)
	if o.err == nil {
		s.retry[o.key] = time.Now().Add(repeatAfter)
		if s.failed[o.key].logged {
			s.log.Info("cluster change goes on", "what", o.key)
		}
		delete(s.failed, o.key)
		if o.after != nil {
			o.after()
		}
		return
	}
	s.retry[o.key] = time.Now().Add(retryAfter)
	if errors.Is(o.err, context.Canceled) || o.quiet {
		return
	}
	was, now := s.failed[o.key], failure{err: o.err.Error(), logged: true}
	switch {
	case was.err != now.err:
		now.logged = false
	case !was.logged:
		s.log.Warn("cluster change waits", "what", o.key, "err", o.err)
	}
	s.failed[o.key] = now
}

// forgetOld keeps the pacing of past actions from growing for ever.
func (s *Master) forgetOld() {
	if len(s.retry) < 4*maxActions {
		return
	}
	now := time.Now()
	maps.DeleteFunc(s.retry, func(_ string, at time.Time) bool { return now.After(at) })
	maps.DeleteFunc(s.failed, func(key string, _ failure) bool { _, recent := s.retry[key]; return !recent })
}
