package sites

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// pairHandover moves the masters of a pair by draining the other host until it leads nothing. Its
// sides are the names of the hosts.
//
// Invariant: it undrains only a host that it has drained.
type pairHandover struct {
	*Tool
	hosts   []client.Machine // two
	drained uint32           // the dnode that it may have drained, or zero
}

// planPairDrill is planDrill for a cluster without sites.
func (t *Tool) planPairDrill(ctx context.Context) (h handover, home, other string, _ error) {
	s, err := queryAnyHost(ctx, t, t.Client.Status)
	if err != nil {
		return nil, "", "", err
	}
	hosts := slices.DeleteFunc(s.Machines, func(m client.Machine) bool { return m.Dnode == 0 || m.Learner })
	if len(hosts) != 2 {
		return nil, "", "", fmt.Errorf("a drill needs two sites of which one is primary, or two data hosts, "+
			"and the cluster has %d: see SHOW PLACEMENT", len(hosts))
	}
	if leadsEverything(s, hosts[1].Name) {
		slices.Reverse(hosts)
	}
	return &pairHandover{Tool: t, hosts: hosts}, hosts[0].Name, hosts[1].Name, nil
}

func leadsEverything(s *client.Status, host string) bool {
	return !slices.ContainsFunc(s.Databases, func(d client.Database) bool {
		return d.Led < d.Vgroups || !slices.Equal(d.Masters, []string{host})
	})
}

func (p *pairHandover) name(host string) string { return host }

// checks runs tnode safe for both hosts. That includes a synced round trip from each to the arbitrator,
// and fails if any machine is drained. DEGRADE is no obstacle, because both hosts stay online.
func (p *pairHandover) checks(ctx context.Context, _ string) (list []client.Check, _ error) {
	for _, m := range p.hosts {
		verdict, err := queryAnyHost(ctx, p.Tool, func(ctx context.Context, host string) (*client.Verdict, error) {
			return p.Client.Safe(ctx, host, fmt.Sprint(m.Dnode))
		})
		if err != nil {
			return nil, err
		}
		list = append(list, client.Check{Name: "every group can commit without " + m.Name, Problems: verdict.Reasons})
	}
	return list, nil
}

func (p *pairHandover) move(ctx context.Context, to string) (time.Duration, error) {
	from := p.hosts[0]
	if from.Name == to {
		from = p.hosts[1]
	}
	began := time.Now()
	detached := context.WithoutCancel(ctx) // a cancelled statement might take effect after the undrain
	p.drained = from.Dnode
	if err := p.exec(detached, (&sql.Drain{Dnode: from.Dnode}).String()); err != nil {
		return 0, fmt.Errorf("drain %s: %w", from.Name, err)
	}
	p.print("started", fmt.Sprintf("%s is drained until %s leads all groups", from.Name, to))
	if err := p.awaitLeader(ctx, to); err != nil {
		return 0, err
	}
	took := time.Since(began)
	return took, p.undrain(detached)
}

func (p *pairHandover) awaitLeader(ctx context.Context, host string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for range polls(ctx) {
		var s *client.Status
		if s, err = queryAnyHost(ctx, p.Tool, p.Client.Status); err == nil && leadsEverything(s, host) {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("%s did not become master of all groups: see tnode status", host), err)
}

// restore leaves the masters where they are, because either host of a pair may lead.
func (p *pairHandover) restore(ctx context.Context, _ string) error { return p.undrain(ctx) }

func (p *pairHandover) undrain(ctx context.Context) error {
	if p.drained == 0 {
		return nil
	}
	if err := p.exec(ctx, (&sql.Drain{Dnode: p.drained, Undo: true}).String()); err != nil {
		return fmt.Errorf("end the drain: %w; run tnode undrain %d", err, p.drained)
	}
	p.drained = 0
	return nil
}
