package doctor

import (
	"context"
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// Round trips to the arbitrator.
const (
	slowArbitrator = 250 * time.Millisecond // a change of master takes a second longer
	farArbitrator  = time.Second            // elections wait no longer for its vote
)

// arbitrator looks whether there is one that can help.
func (h Host) arbitrator(ctx context.Context, enrolKey peer.Secret) []Finding {
	c := h.Config
	if c.Arbitrator == "" {
		if h.PID == 0 && len(others(c)) == 1 { // one that runs counts its replicas: NO_ARBITRATOR
			return []Finding{critical("arbitrator", "install tarbitrator on a third machine: tnode init --arbitrator HOST ... on both hosts",
				"none is configured: when one of two hosts dies the other stops serving")}
		}
		return nil
	}
	at := lookupFirst(ctx, hostOf(c.Arbitrator))
	if OnThisMachine(ctx, c.Arbitrator) || loopback(at) && OnThisMachine(ctx, c.EndPoint()) {
		return []Finding{SharedMachine(c.EndPoint())}
	}
	for _, endPoint := range others(c) {
		if at != nil && !loopback(at) && at.Equal(lookupFirst(ctx, hostOf(endPoint))) {
			return []Finding{SharedMachine(endPoint)}
		}
	}
	took, err := roundTrip(ctx, c.Arbitrator)
	if err != nil {
		return []Finding{unreachable("arbitrator", c.Arbitrator, "tarbitrator", err)}
	}
	if took > farArbitrator {
		return []Finding{critical("arbitrator", "move it nearer: docs/operate/arbitrator.md",
			"a round trip to %s takes %v, and elections wait %v for it", c.Arbitrator, took.Round(time.Millisecond), farArbitrator)}
	}
	return []Finding{h.askArbitrator(ctx, enrolKey, took)}
}

// askArbitrator asks what a host asks before it bootstraps a cluster, which enrols nothing.
func (h Host) askArbitrator(ctx context.Context, enrolKey peer.Secret, took time.Duration) Finding {
	at := h.Config.Arbitrator
	var answer struct{ Witness string }
	switch err := call(ctx, at, enrolKey, "cluster.lookup", map[string]string{"end_point": h.Config.EndPoint()}, &answer); {
	case errors.Is(err, peer.ErrNeedsKey), errors.Is(err, peer.ErrOtherKey):
		return Finding{"keys", h.keyLevel(), "this host and the arbitrator at " + at + " do not have the same enrolment key", "give enrolKey here and --enrol-key there the same file"}
	case err != nil:
		return critical("arbitrator", "correct arbitrator in the configuration, or type tarbitrator doctor there", "%s does not answer as an arbitrator: %v", at, err)
	case answer.Witness == "":
		return critical("arbitrator", "correct arbitrator in the configuration", "%s is a data host, not an arbitrator", at)
	case took > slowArbitrator:
		return warning("arbitrator", "put it nearer, if there is a choice",
			"a round trip to %s takes %v: a change of master takes four times that on top of the usual", at, took.Round(time.Millisecond))
	}
	return fine("arbitrator", "%s answers, %v away", at, took.Round(10*time.Microsecond))
}

// OnThisMachine reports whether an end point leads to any address of this machine. Loopback
// addresses don't count: a cluster on them is meant to be on one machine.
func OnThisMachine(ctx context.Context, endPoint string) bool {
	at := lookupFirst(ctx, hostOf(endPoint))
	return at != nil && !loopback(at) && isOwn(at)
}

// SharedMachine is the finding that the arbitrator fails together with a data host.
func SharedMachine(dataHost string) Finding {
	return critical("arbitrator", "move it to a third machine: docs/operate/replace-the-arbitrator.md",
		"it runs on the machine of data host %s: when that one dies two of three are gone, and nothing serves", hostOf(dataHost))
}
