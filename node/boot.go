package node

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file carries the wait after a boot (R58 in docs/internals/quorum.md) from one process to the next.
// Package consensus/core does the waiting, and package attempt recognizes the boot.
//
//	this process                                  the next one waits
//	has finished the wait                         only after a boot
//	is stopped while the status shows the wait    only after a boot
//	ends in any other way, or earlier             always

const (
	// bootWait is how long a host that reaches the arbitrator waits for the other one. It allows for
	// servers whose self-tests differ by that much, and is the longest outage if only one returns.
	bootWait = 2 * time.Minute
	// peerWaitPollInterval is the period of watchPeerWait.
	peerWaitPollInterval = 100 * time.Millisecond
)

// watchPeerWait records the end of the wait, so that it cannot delay a later restart.
func (n *Node) watchPeerWait(ctx context.Context) error {
	for n.newBoot && loop.Tick(ctx, peerWaitPollInterval) == nil {
		if !n.groups.AwaitsPeers() {
			n.settleBoot()
			break
		}
	}

	<-ctx.Done()
	return nil
}

func (n *Node) settleBoot() {
	if err := record.SettleBoot(n.config.DataDir); err != nil {
		n.log.Warn("recording the end of the wait after a boot failed; the next start may wait again", "err", err)
	}
}
