package arbitrator

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// workingAlerts implements Alerts with one target.
type workingAlerts struct{}

func (workingAlerts) Findings() []alarm.Finding { return nil }
func (workingAlerts) State() peer.Alerting      { return peer.AlertingWorks }

func (workingAlerts) Test(context.Context) ([]notify.Result, error) {
	return []notify.Result{{Target: "mail-1"}}, nil
}

func TestOnlyEnrolledClustersTestAlerts(t *testing.T) {
	s := serve(t, waltest.NewDisk(2))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	if _, err := a.CallArbitrator(t.Context(), a.witness, peer.CallAlertTest, nil); err == nil {
		t.Error("a cluster has started a test before its enrolment")
	}
	a.enroll(t, 7, 3)
	if _, err := a.CallAddr(t.Context(), s.addr, peer.Secret{}, peer.CallAlertTest, nil); err == nil {
		t.Error("an unauthenticated peer has started a test")
	}
	for i := range alertTestBurst + 1 {
		response, err := a.CallArbitrator(t.Context(), a.witness, peer.CallAlertTest, nil)
		if sent := strings.Contains(string(response), "mail-1"); sent != (i < alertTestBurst) {
			t.Errorf("test %d: %s, %v", i+1, response, err)
		}
	}
	a.enroll(t, 8, 3) // the calls have not disturbed the link
	if got := a.Links()[0].Alerting; got != peer.AlertingWorks {
		t.Errorf("the host has the state %d", got)
	}
	if later := time.Now().Add(alertTestInterval); !s.alertTests.allow(later) || s.alertTests.allow(later) {
		t.Error("want one more test after a minute")
	}
}
