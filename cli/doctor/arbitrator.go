package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// This file has the checks that a data host makes of its arbitrator: placement on a third machine,
// round-trip time, and the key with which a cluster enrols (registers) there.

// Thresholds for the round-trip time to the arbitrator.
const (
	slowArbitrator = 250 * time.Millisecond // adds one second to a failover
	farArbitrator  = time.Second            // elections stop waiting for the vote
)

// withActive returns the setting arbitrator with the active one in first place. The spare may have taken
// over, or ALTER CLUSTER may have overridden the configuration file.
func withActive(setting, active string) string {
	first, spare, _ := strings.Cut(setting, ",")
	switch spare {
	case "":
		return active
	case active:
		return active + "," + first
	}
	return active + "," + spare
}

// checkArbitrators checks the arbitrator and its spare. A problem of the spare is at most a warning.
func (h Host) checkArbitrators(ctx context.Context, arbitrators string, enrolKey peer.Secret) []Finding {
	active, spare, _ := strings.Cut(arbitrators, ",")
	h.Config.Arbitrator = active
	list := h.checkArbitrator(ctx, enrolKey)
	if spare == "" {
		return list
	}
	h.Config.Arbitrator = spare
	for _, f := range h.checkArbitrator(ctx, enrolKey) {
		f.Check, f.Level = "spare", min(f.Level, Warning)
		list = append(list, f)
	}
	return list
}

// checkArbitrator checks that an arbitrator is configured, runs on its own machine, and is reachable.
func (h Host) checkArbitrator(ctx context.Context, enrolKey peer.Secret) []Finding {
	c := h.Config
	if c.Arbitrator == "" {
		if h.PID == 0 && len(otherHosts(c)) == 1 { // a running host raises NO_FAILOVER itself
			return []Finding{critical("arbitrator",
				"install tarbitrator on a third machine: tnode init --arbitrator HOST ... on both hosts",
				"none is configured: if one of the two hosts fails, the other stops serving")}
		}
		return nil
	}

	// An arbitrator on the machine of a data host fails together with that host, and the other host is then no
	// majority.
	at := lookupFirst(ctx, hostOf(c.Arbitrator))
	if OnThisMachine(ctx, c.Arbitrator) || at.IsLoopback() && OnThisMachine(ctx, c.EndPoint()) {
		return []Finding{SharedMachine(c.EndPoint())}
	}
	for _, endPoint := range otherHosts(c) {
		if at != nil && !at.IsLoopback() && at.Equal(lookupFirst(ctx, hostOf(endPoint))) {
			return []Finding{SharedMachine(endPoint)}
		}
	}

	took, err := roundTrip(ctx, c.Arbitrator)
	if err != nil {
		return []Finding{unreachable("arbitrator", c.Arbitrator, "tarbitrator", err)}
	}
	if took > farArbitrator {
		return []Finding{critical("arbitrator", "move the arbitrator closer: tnode help operate/arbitrator",
			"a round trip to %s takes %v, but elections wait only %v for its vote",
			c.Arbitrator, took.Round(time.Millisecond), farArbitrator)}
	}
	return []Finding{h.probeArbitrator(ctx, enrolKey, took)}
}

// probeArbitrator sends the lookup that a host sends before it bootstraps a cluster. The lookup
// enrols nothing.
func (h Host) probeArbitrator(ctx context.Context, enrolKey peer.Secret, took time.Duration) Finding {
	at := h.Config.Arbitrator
	var answer struct {
		Witness     string
		ServesOther bool `json:"serves_other"`
	}
	request := map[string]string{"end_point": h.Config.EndPoint(), "cluster": fmt.Sprint(uint64(h.Cluster))}
	err := call(ctx, at, enrolKey, peer.CallLookup, request, &answer)

	bootstraps := h.Config.FirstEp == h.Config.EndPoint()
	if answer.ServesOther && (h.Cluster != 0 || bootstraps) { // a host that has yet to join does not know its cluster
		err = peer.ErrOtherCluster
	}

	switch description, action, rejected := peer.ExplainRejection(err); {
	case rejected:
		return Finding{"keys", h.keyLevel(), "the arbitrator at " + at + " " + description, action}
	case errors.Is(err, errLargePackets):
		return wrongMTU("arbitrator", at)
	case err != nil:
		const remedy = "check the arbitrator's address; on that machine, install tarbitrator if it is missing, and run tarbitrator doctor"
		return critical("arbitrator", remedy, "%s does not respond as an arbitrator: %v", at, err)
	case answer.Witness == "":
		return critical("arbitrator", "correct arbitrator in the configuration", "%s is a data host, not an arbitrator", at)
	case took > slowArbitrator:
		return warning("arbitrator", "move the arbitrator closer if possible",
			"a round trip to %s takes %v: this adds four round trips to each failover", at, took.Round(time.Millisecond))
	}
	return okFinding("arbitrator", "%s is reachable, round trip %v", at, took.Round(10*time.Microsecond))
}

// ProbeArbitrators returns an error if an arbitrator of config would not enrol a new cluster.
func ProbeArbitrators(ctx context.Context, config conf.Config, enrolKey peer.Secret) error {
	h := Host{Config: config}
	for _, at := range conf.Arbitrators(config.Arbitrator) {
		h.Config.Arbitrator = at
		if f := h.probeArbitrator(ctx, enrolKey, 0); f.Level == Critical {
			return errors.New(f.Description + ": " + f.Action)
		}
	}
	return nil
}

// OnThisMachine reports whether endPoint resolves to an address of this machine. That includes a name
// for a loopback address, as in Debian's hosts file. localhost and literal loopback addresses do not
// count, because a cluster that uses them runs on one machine by design.
func OnThisMachine(ctx context.Context, endPoint string) bool {
	return isThisMachine(endPoint, lookupFirst(ctx, hostOf(endPoint)))
}

func isThisMachine(endPoint string, resolved net.IP) bool {
	return resolved != nil && !spellsLoopback(endPoint) && isLocal(resolved)
}

// SharedMachine returns the finding that the arbitrator shares a machine with dataHost.
func SharedMachine(dataHost string) Finding {
	return critical("arbitrator", "move it to a third machine: tnode help repair/replace-hardware#replace-the-arbitrator",
		"it runs on the machine of data host %s: if that machine fails, two of three votes are lost and service stops", hostOf(dataHost))
}
