package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// This file adapts a Node to the interfaces of the HTTP server (node/api): account lookup for
// authentication, the list of local replicas, and the status. The adapters have no state and run in
// the goroutines of HTTP requests. They read this host's copy of the metadata, which may lag slightly.
// Node.url gives the server's address.

// users looks up accounts in this host's View.
type users struct {
	host *host.Host
	*passwordConverter
}

// User implements api.Users.
func (u users) User(name string) meta.User {
	user, _ := u.host.View().User(name)
	return user
}

// VerifyPassword implements api.Users.
func (users) VerifyPassword(account meta.User, password string) bool {
	return account.VerifyPassword(password)
}

// vnodes lists this host's own replicas.
type vnodes struct{ *Node }

// Vnodes implements api.Vnodes. Counts and digests describe all tables of a database, so
// they need READ on all of it.
func (n vnodes) Vnodes(ctx context.Context, user string, digest bool) ([]api.Vnode, error) {
	view := n.host.View()
	account, _ := view.User(user)
	list := []api.Vnode{} // not null in JSON
	for _, s := range n.groups.Statuses() {
		v, ok := vnodeHost{n.host}.Vnode(s.Group)
		g, _ := view.Group(s.Group)
		hiddenInTrash := view.InTrash(s.Group) && !account.Super
		if !ok || !account.MaySee(g.Database, "", "") || hiddenInTrash {
			continue
		}

		row := api.Vnode{
			Group: uint32(s.Group), Role: s.Role.String(), Arbitrator: s.Arbitrator.String(),
			Term: uint64(s.Term), Commit: uint64(s.Commit),
			Applied: uint64(v.Applied()), Database: g.Database,
		}
		readable := account.MayRead(g.Database, "", "")
		if readable {
			row.Tables, _ = v.Counts()
		}
		if s.Mode != consensus.ModeUnknown {
			row.Mode = status.GroupRow{Mode: s.Mode, Uneven: view.UnevenAcrossSites(g)}.EffectiveMode().String()
		}
		if s.Faulty != nil {
			row.Fault = s.Faulty.Error()
		}

		if digest && readable {
			d, err := v.Digest(ctx)
			if err != nil {
				return nil, err
			}
			row.Applied, row.Rows, row.Digest = uint64(d.Applied), uint64(d.Rows), hex.EncodeToString(d.Sum[:])
		}
		list = append(list, row)
	}
	return list, nil
}

// url returns the HTTP address at which the pipes of other clusters reach this host.
func (n *Node) url() string {
	at := net.JoinHostPort(n.config.FQDN, fmt.Sprint(n.config.HTTPPort))
	if n.certificates != nil {
		return "https://" + at
	}
	return "http://" + at
}

// maxFailoversShown is the number of recent leader changes that the status shows.
const maxFailoversShown = 5

// statusSource supplies the cluster summary for api.RegisterStatus and api.RegisterSafetyCheck.
type statusSource struct{ *Node }

// Cluster implements api.StatusSource.
func (src statusSource) Cluster(user string) client.Status {
	s := src.overview().Summary(src.alarms.State(), client.Status{
		EndPoint: src.config.EndPoint(), Version: version.Build(), At: time.Now(), Started: src.startTime,
		Replication: src.streams.CachedStatus().Replication,
	})
	failovers := src.host.Failovers()
	s.Failovers = status.FailoverRows(failovers[:min(len(failovers), maxFailoversShown)])
	targets, _ := src.alerts.Targets() // ALERT_FAILS reports the error
	s.Checklist = status.Setup{
		View: src.host.View(), Config: src.settings(), Targets: targets,
		Arbitrator: src.alerts.ArbitratorState(), Alarms: src.alarms.Alarms(),
	}.Checklist()
	return status.Restrict(s, src.host.View(), user)
}

// ReplicationMode implements api.StatusSource.
func (src statusSource) ReplicationMode(user string) client.ReplicationMode {
	return src.host.Overview().ReplicationMode(user)
}

// Safe implements api.SafetyChecker.
func (src statusSource) Safe(ctx context.Context, user, machine, site string) (status.Verdict, error) {
	v, err := src.host.Safe(ctx, machine, site)
	view := src.host.View()
	return v.WithAlarms(view, src.alarms.Alarms()).MaskedFor(view, user), err
}

// CheckSwitchover implements api.SafetyChecker.
func (src statusSource) CheckSwitchover(ctx context.Context, user, to string) ([]client.Check, error) {
	primary := src.host.View().Placement.Primary
	if primary == "" {
		return nil, errors.New("the cluster has no primary site: set one with ALTER CLUSTER PRIMARY SITE")
	}
	if to == "" {
		return nil, errors.New("no site was given to switch over to")
	}
	verdict, err := src.Safe(ctx, user, "", primary)
	if err != nil {
		return nil, err
	}
	return src.host.Overview().SwitchoverChecks(to, verdict), nil
}
