package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// A LostCluster is a cluster that is about to be rebuilt from its backup.
type LostCluster struct {
	ID          id.Cluster
	Hosts       []string // endpoints
	Arbitrators []string
	EnrolKey    peer.Secret
}

// Check returns an error if a host of the cluster responds, or if an arbitrator would still vote for one.
// config is that of the new first host. A machine that does not respond counts as lost.
func (l LostCluster) Check(ctx context.Context, config conf.Config) error {
	for _, host := range l.Hosts {
		var a probe.Answer
		if call(ctx, host, peer.Secret{}, probe.Method, probe.NewRequest(config), &a) != nil {
			continue
		}
		if a.Cluster == l.ID {
			return fmt.Errorf("%s still runs in the cluster of this backup, and has newer rows: see tnode help repair/replace-hardware",
				host)
		}
		if a.Cluster != 0 && host == config.SecondEp {
			return fmt.Errorf("%s is already in cluster %d: "+
				"if that is the rebuilt one, run tnode invite there, and the command that it prints here", host, uint64(a.Cluster))
		}
	}
	var remedies []error
	for _, at := range l.Arbitrators {
		if l.isEnrolledAt(ctx, at) {
			remedies = append(remedies, fmt.Errorf("the arbitrator at %s still votes for the old hosts. "+
				"Only if all of them are permanently lost, run this there, and repeat this command:\n"+
				"  tarbitrator forget --force %d", at, uint64(l.ID)))
		}
	}
	return errors.Join(append(remedies, ctx.Err())...)
}

func (l LostCluster) isEnrolledAt(ctx context.Context, arbitrator string) bool {
	for _, host := range l.Hosts {
		var answer struct {
			Cluster id.Cluster `json:"cluster,string"`
		}
		request := map[string]string{"end_point": host, "cluster": fmt.Sprint(uint64(l.ID))}
		if call(ctx, arbitrator, l.EnrolKey, peer.CallLookup, request, &answer) != nil {
			return false
		}
		if answer.Cluster == l.ID {
			return true
		}
	}
	return false
}
