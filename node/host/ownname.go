package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// A configuration copied from another machine may still contain that machine's name. The new
// host would then ask to replace the other, and an operator who complied would evict a healthy
// host. A host that is not in a cluster yet therefore first calls its own endpoint.

// awaitOwnName blocks while this host's endpoint leads to another process. An unreachable
// endpoint is accepted, because not every network routes a machine's address back to itself.
func (h *Host) awaitOwnName(ctx context.Context) error {
	log := loglimit.New(h.log)
	for logged := ""; ; {
		a, err := h.lookup(ctx, h.cfg.EndPoint)
		switch {
		case errors.Is(err, peer.ErrSelf), err != nil && logged == "": // no other machine has ever answered
			return nil
		case err == nil:
			text := fmt.Sprintf("this host's endpoint %s (fqdn and serverPort) leads to another machine, which runs %s: "+
				"set fqdn here to this machine's own name, and restart tnode",
				h.cfg.EndPoint, a.describe())
			if text != logged {
				logged = text
				h.setWaiting(Unadmitted, text)
				log.Error("not joining a cluster: this host is configured with another machine's name", "text", text)
			}
		} // else the other machine is down, but still owns the name
		if err := loop.Pause(ctx, bootstrapRetryInterval); err != nil {
			return err
		}
	}
}

// describe describes the process that sent a.
func (a lookupResponse) describe() string {
	switch {
	case a.Witness != "":
		return "a tarbitrator"
	case a.Cluster == 0:
		return "a tnode that is not in a cluster yet"
	case a.Dnode != 0:
		return fmt.Sprintf("dnode %d of cluster %d", a.Dnode, a.Cluster)
	}
	return fmt.Sprintf("a tnode of cluster %d", a.Cluster)
}
