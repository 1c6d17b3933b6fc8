package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file covers the alerts of the arbitrator, which is the only machine that can report the loss of all
// hosts, and of its spare, which may take over at any time. It keeps no state.

// Net is a Sender's interface to the transport. *peer.Net implements it.
type Net interface {
	Links() []peer.Link
	CallArbitrator(ctx context.Context, to id.UUID, method string, body []byte) ([]byte, error)
}

// ArbitratorState returns the worst that the arbitrator or its spare has last reported about its alerts.
func (s *Sender) ArbitratorState() peer.Alerting {
	v := s.config.Host.View()
	var states []peer.Alerting
	for _, l := range s.config.Net.Links() {
		if l.Remote.UUID == v.Arbitrator.UUID || l.Remote.UUID == v.Spare.UUID {
			states = append(states, l.Alerting)
		}
	}
	for _, state := range []peer.Alerting{peer.AlertingFails, peer.AlertingNoTarget, peer.AlertingWorks} {
		if slices.Contains(states, state) {
			return state
		}
	}
	return peer.AlertingUnknown
}

// ArbitratorFindings returns an AlertFails finding if a target of the arbitrator or its spare fails.
func (s *Sender) ArbitratorFindings() []alarm.Finding {
	if s.ArbitratorState() != peer.AlertingFails {
		return nil
	}
	return []alarm.Finding{{
		Code:        alarm.AlertFails,
		Object:      notify.Arbitrator,
		Description: "it, or its spare, cannot send alerts: the loss of all data hosts may not be reported",
		Action: "run tnode alerts test for the cause; " +
			"to change a password, add the target again with tarbitrator alerts add on the machine that it names",
	}}
}

// testArbitrator makes an arbitrator test its own targets. It returns at least one result.
func (s *Sender) testArbitrator(ctx context.Context, arbitrator id.UUID, name string) (results []notify.Result) {
	response, err := s.config.Net.CallArbitrator(ctx, arbitrator, peer.CallAlertTest, nil)
	if err == nil {
		err = json.Unmarshal(response, &results)
	}
	if err == nil && len(results) == 0 {
		err = errors.New("it has no target: run tarbitrator alerts add URL there")
	}
	if err != nil {
		return notTested(name, err)
	}

	// The operator's terminal shows these texts, and the arbitrator is not trusted.
	const maxTextBytes = 1 << 10
	for i, r := range results {
		results[i] = notify.Result{From: name, Target: printable.Line(r.Target, maxTextBytes), Error: printable.Line(r.Error, maxTextBytes)}
	}
	return results
}
