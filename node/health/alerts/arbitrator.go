package alerts

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/notify"
)

// This file covers the alerts of the active arbitrator, which is the only machine that can report the
// loss of all hosts. It keeps no state.

// Net is a Sender's interface to the transport. *peer.Net implements it.
type Net interface {
	Links() []peer.Link
	CallArbitrator(ctx context.Context, to id.UUID, method string, body []byte) ([]byte, error)
}

// ArbitratorState returns what the arbitrator has last reported about its alerts.
func (s *Sender) ArbitratorState() peer.Alerting {
	arbitrator := s.config.Host.View().Arbitrator.UUID
	for _, l := range s.config.Net.Links() {
		if l.Remote.UUID == arbitrator {
			return l.Alerting
		}
	}
	return peer.AlertingUnknown
}

// ArbitratorFindings returns an AlertFails finding if a target of the arbitrator fails.
func (s *Sender) ArbitratorFindings() []alarm.Finding {
	if s.ArbitratorState() != peer.AlertingFails {
		return nil
	}
	return []alarm.Finding{{
		Code: alarm.AlertFails, Object: notify.Arbitrator, Description: "it cannot send alerts: the loss of all data hosts may not be reported",
		Action: "run tnode alerts test for the cause; to change a password, add the target again with tarbitrator alerts add on the arbitrator's machine",
	}}
}

// testArbitrator makes the arbitrator test its own targets. It returns at least one result.
func (s *Sender) testArbitrator(ctx context.Context, arbitrator id.UUID) (results []notify.Result) {
	response, err := s.config.Net.CallArbitrator(ctx, arbitrator, peer.CallAlertTest, nil)
	if err == nil {
		err = json.Unmarshal(response, &results)
	}
	switch {
	case errors.Is(err, peer.ErrNoMethod):
		err = errors.New("it runs an older release: upgrade it, or run tarbitrator alerts test there")
	case err == nil && len(results) == 0:
		err = errors.New("it has no target: run tarbitrator alerts add URL there")
	}
	if err != nil {
		return notTested(notify.Arbitrator, err)
	}
	for i := range results {
		results[i].From = notify.Arbitrator
	}
	return results
}
