package mnode

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// warnEven says once what an even number of replicas is worth without an
// arbitrator (A31, A34).
func (s *Master) warnEven(v *View) {
	even := slices.ContainsFunc(v.Groups, func(g Group) bool { return len(g.Data())%2 == 0 })
	if even && v.Arbitrator.EndPoint == "" && !s.warned {
		s.warned = true
		s.log.Warn("groups with an even number of replicas have no arbitrator: half of the hosts down stops them; set arbitrator in every host's configuration")
	}
}

// findArbitrator keeps Facts.Arbitrator: from this host's own connection while
// there is one, by asking the end point otherwise. While no group is even and
// no second host is there, nobody is asked (A39), but by a survivor.
func (s *Master) findArbitrator(ctx context.Context, now time.Time, v *View) {
	arb := v.Arbitrator
	if arb.EndPoint == "" {
		return
	}
	if !arb.UUID.IsZero() && s.executor.Linked(arb.UUID) {
		s.noteArbitrator(arb.EndPoint, arb.UUID, now)
		return
	}
	unknown := arb.UUID.IsZero() && len(v.Live()) > 1
	if !v.NeedsArbitrator() && !unknown && !s.cfg.Survivor {
		return
	}
	const key = "ask the arbitrator"
	s.start(ctx, now, key, func(ctx context.Context) (func(), error) {
		u, err := s.executor.AskArbitrator(ctx, arb.EndPoint)
		return func() {
			s.noteArbitrator(arb.EndPoint, u, time.Now())
			s.retry[key] = time.Now().Add(s.cfg.Interval)
		}, err
	})
}

func (s *Master) noteArbitrator(from string, u id.UUID, at time.Time) {
	s.updateFacts(func(f *Facts) { f.Arbitrator = Answered{EndPoint: from, UUID: u, At: at} })
}

// setArbitrator puts another arbitrator into force once it has answered; an
// empty end point: none.
func (s *Master) setArbitrator(ctx context.Context, request Request, endPoint string) (Result, error) {
	set := SetArbitrator{EndPoint: endPoint, Configured: s.mnode.View().Arbitrator.Configured}
	if endPoint != "" {
		if err := checkEndPoint(endPoint); err != nil {
			return refuseWith(err), nil
		}
		ctx, cancel := context.WithTimeout(ctx, actionTimeout)
		defer cancel()
		u, err := s.executor.AskArbitrator(ctx, endPoint)
		if err != nil {
			return refuse(CodeConflict, "no arbitrator answers at %s, the old one stays: is tarbitrator running there? (%v)", endPoint, err), nil
		}
		set.UUID = u
	}
	result, err := s.propose(ctx, request, set)
	if err == nil && result.Err == nil {
		s.logDecided(set)
	}
	return result, err
}

// asked records the directory that answered at the end point of a future arbitrator. Only
// one end point is asked at a time, so the answer replaces all earlier ones.
func (s *Master) asked(endPoint string, u id.UUID) {
	answer := Answered{EndPoint: endPoint, UUID: u, At: time.Now()}
	s.updateFacts(func(f *Facts) { f.Asked = map[string]Answered{endPoint: answer} })
}

// enrolled records that the arbitrator has confirmed an Enroll.
func (s *Master) enrolled(a Enroll) {
	s.updateFacts(func(f *Facts) {
		if a.Retire {
			f.Retired[a.Enrolment] = true
		} else {
			f.Enrolled[a.Enrolment] = true
		}
	})
}
