package peer

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lets a cluster know whether its arbitrator could report the loss of all hosts. No vote
// depends on it.

// Alerting is an arbitrator's ability to send alerts. The values are part of the wire format.
type Alerting uint8

// The values of Alerting.
const (
	AlertingUnknown  Alerting = iota // not reported yet
	AlertingNoTarget                 // no target receives alerts
	AlertingFails                    // a target fails
	AlertingWorks
)

// CallAlertTest is the method with which an enrolled cluster makes its arbitrator send a test message.
const CallAlertTest = "arbitrator.alerts.test"

// SetAlerting makes an arbitrator send a to each host, now and when a host connects. A host whose send
// queue is full gets it after the next call. SetAlerting does not block.
func (n *Net) SetAlerting(a Alerting) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.alerting = a
	for _, l := range n.mu.links {
		l.sendAlertingLocked()
	}
}

func (l *link) sendAlertingLocked() {
	c, a := l.conns[Beats], l.net.mu.alerting
	if c == nil || c.sentAlerting == a {
		return
	}
	if c.push([]Message{{Kind: KindAlerting, Alerting: a}}) {
		c.sentAlerting = a
	}
}

// CallArbitrator is like Call for a connected arbitrator. The link to an arbitrator carries no calls, so
// each call opens a connection of its own.
func (n *Net) CallArbitrator(ctx context.Context, to id.UUID, name string, req []byte) ([]byte, error) {
	n.mu.Lock()
	self := n.mu.self
	c := n.connLocked(linkKey{self.Cluster, to}, Beats)
	n.mu.Unlock()
	if c == nil {
		return nil, fmt.Errorf("call %s: %w", name, ErrUnreachable)
	}
	body, _, err := n.callOnce(ctx, c.addr, self, Peer{UUID: to, Arbitrator: true}, name, req)
	return body, err
}
