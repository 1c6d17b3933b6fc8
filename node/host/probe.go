package host

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file finds out why a data host is offline. Such a host sends no reports, so each host calls
// the endpoints of the dnodes that it is not connected to. The call can reveal a name that does not
// resolve, another cluster or an emptied data directory. The results affect only messages. Only the
// probeDisconnected worker writes them, as an immutable map.

// probeInterval is below the time after which HOST_OFFLINE is raised, so that the first alert
// usually has the cause.
const probeInterval = 2 * time.Second

// probeTarget is the state of a dnode that the result of a probe depends on. The result
// no longer applies once that state changes.
type probeTarget struct {
	endPoint  string
	directory id.UUID
	restoring bool
}

func targetOf(d meta.Dnode) probeTarget { return probeTarget{d.EndPoint, d.UUID, d.Restoring} }

// probeDisconnected periodically probes the disconnected dnodes and stores the results in h.probed.
func (h *Host) probeDisconnected(ctx context.Context) error {
	for loop.Tick(ctx, probeInterval) == nil {
		dnodes, links := h.View().CurrentDnodes(), h.linkStates()
		causes := make([]plan.Unready, len(dnodes))
		var probes sync.WaitGroup
		for i, d := range dnodes {
			if d.UUID != h.Self() && !links.Connected(d.UUID) {
				probes.Go(func() { causes[i] = h.probe(ctx, d) })
			}
		}
		probes.Wait()
		found := map[probeTarget]plan.Unready{}
		for i, d := range dnodes {
			found[targetOf(d)] = causes[i]
		}
		h.probed.Store(&found)
	}
	return nil
}

// probe calls d's endpoint, and returns why d is offline, or zero if it finds no cause. The request
// names no cluster, so that a mistyped CREATE DNODE does not raise an alarm in another cluster.
//
// The advice for an absent dnode depends only on this answer. A request to join that names
// the same end point is no evidence, because any machine can send one.
func (h *Host) probe(ctx context.Context, d meta.Dnode) plan.Unready {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	a, err := h.callLookup(ctx, d.EndPoint, peer.Secret{}, lookupRequest{EndPoint: h.cfg.EndPoint})
	switch {
	case err != nil || a.Witness != "": // no data host answered
		return status.DNSFailure(err)
	case a.Cluster != 0 && a.Cluster != h.record.Identity().Cluster:
		return otherClusterReason(a.Cluster, a.First == d.EndPoint)
	case a.Cluster == 0 && !d.UUID.IsZero() && !d.Restoring && a.Host != d.UUID.String():
		return plan.FoundNewDirectory() // the dnode now runs on a new data directory
	}
	return plan.Unready{}
}

func otherClusterReason(c id.Cluster, founder bool) plan.Unready {
	reason := "it is in another cluster"
	if founder {
		reason = "it has bootstrapped its own cluster"
	}
	return plan.Unready{Cause: plan.OtherCluster, Reason: fmt.Sprintf("%s (%d)", reason, c)}
}

// probeResult returns the result of the last probe of d. It is zero if the probe found no cause.
func (h *Host) probeResult(d meta.Dnode) plan.Unready {
	if found := h.probed.Load(); found != nil {
		return (*found)[targetOf(d)]
	}
	return plan.Unready{}
}
