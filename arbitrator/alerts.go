package arbitrator

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file shares the state of the arbitrator's alerts with its clusters. The clusters send no target
// and no text, and receive no secret. Nothing here runs on the server's loop.

const (
	alertingInterval = time.Second
	// All clusters together may request alertTestBurst tests, and then one per alertTestInterval.
	// A mail server may block an account that sends more.
	alertTestBurst    = 10
	alertTestInterval = time.Minute
)

// Alerts sends the alerts of an arbitrator. Its methods must be safe for concurrent use.
type Alerts interface {
	// Findings returns the failures to send alerts. It must not block.
	Findings() []alarm.Finding
	State() peer.Alerting
	// Test sends a test message to each configured target.
	Test(ctx context.Context) ([]notify.Result, error)
}

// announceAlerting keeps the hosts informed of Alerts.State until ctx ends.
func (s *Server) announceAlerting(ctx context.Context) {
	for range loop.NowAndEvery(ctx, alertingInterval) {
		s.net.SetAlerting(s.Alerts.State())
	}
}

// testAlerts serves peer.CallAlertTest.
func (s *Server) testAlerts(ctx context.Context, from peer.Remote, _ []byte) ([]byte, error) {
	if err := s.checkEnrolled(from); err != nil {
		return nil, err
	}
	if !s.alertTests.allow(time.Now()) {
		return nil, errors.New("it has sent too many test messages: try again in a minute")
	}

	results, err := s.Alerts.Test(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(results)
}

// checkEnrolled returns an error unless the caller has proved a key of an enrolled cluster.
func (s *Server) checkEnrolled(from peer.Remote) error {
	if keys, enrolled := s.store.VotesKeys(from.Cluster); !enrolled || !keys.Has(from.Proved) {
		return errors.New("this cluster is not enrolled: run tnode status")
	}
	return nil
}

// A testLimit is the rate limit of testAlerts. It is safe for concurrent use.
type testLimit struct {
	mu     sync.Mutex
	bucket rate.Bucket
}

func (l *testLimit) allow(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bucket.Debt(now) > (alertTestBurst-1)*alertTestInterval {
		return false
	}
	l.bucket.Take(now, alertTestInterval)
	return true
}
