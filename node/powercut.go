package node

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/limits/attempt"
)

// This file carries the wait after a power cut (R58 in docs/internals/quorum.md) from one process to the next.
// Package consensus/core does the waiting, and package attempt stores the evidence of the power cut.
//
//	this process                                  the next one waits
//	has finished the wait                         only after another power cut
//	is stopped while the status shows the wait    only after a reboot
//	ends in any other way, or earlier             always

const (
	// powerCutWait is how long a host that reaches the arbitrator waits for the other one. It allows for
	// servers whose self-tests differ by that much, and is the longest outage if only one returns.
	powerCutWait = 2 * time.Minute
	// peerWaitPollInterval is the period of watchPeerWait.
	peerWaitPollInterval = 100 * time.Millisecond
)

// watchPeerWait records the end of the wait, so that it cannot delay the restart after a later crash.
func (n *Node) watchPeerWait(ctx context.Context) error {
	for !n.pastPowerCut.Load() && loop.Tick(ctx, peerWaitPollInterval) == nil {
		if !n.groups.AwaitsPeers() {
			n.forgetPowerCut()
			n.pastPowerCut.Store(true)
		}
	}

	<-ctx.Done()
	return nil
}

func (n *Node) forgetPowerCut() {
	if err := attempt.ForgetPowerCut(n.config.DataDir); err != nil {
		n.log.Warn("recording the end of the wait after a power cut failed; the next start may wait again", "err", err)
	}
}
