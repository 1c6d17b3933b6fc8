package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// This file takes a census: it asks each host for its replicas, with their row counts and digests.
// The scenarios use it to check that the replicas of a vgroup are identical, and that the data is
// spread over the hosts. Every vgroup should have two replicas. The balance is checked only after the
// cluster has grown to grownHosts hosts (grow.go).

// errNotBalanced ends the demo with exit code 1.
var errNotBalanced = errors.New("the data was not rebalanced")

// shares holds each host's share of the database, in dnode order.
type shares [grownHosts]struct {
	replicas, leaders int
	rows              uint64 // set only by census.shares
}

// sharesOf parses the result of SHOW VGROUPS. A replica still being moved to a host is not counted.
func sharesOf(groups *client.Rows) (s shares) {
	for row := range groups.Data {
		for v := 1; v <= 2; v++ {
			dnode, _ := groups.Int(row, groups.Index(fmt.Sprintf("v%d_dnode", v)))
			if dnode < 1 || dnode > grownHosts {
				continue
			}
			s[dnode-1].replicas++
			if groups.Text(row, groups.Index(fmt.Sprintf("v%d_status", v))) == "master" {
				s[dnode-1].leaders++
			}
		}
	}
	return s
}

func (s shares) String() string {
	var replicas, leaders string
	for _, h := range s {
		replicas += fmt.Sprintf(" %2d", h.replicas)
		leaders += fmt.Sprintf(" %2d", h.leaders)
	}
	return fmt.Sprintf("dnodes 1 to %d:  replicas%s     leaders%s", len(s), replicas, leaders)
}

// checkBalanced returns errNotBalanced unless every host has at least half of an equal share of replicas
// and leaders. Vgroups differ in size, so the balancer does not aim for equal counts.
func (s shares) checkBalanced() error {
	const equal = growVgroups / grownHosts // equal share of leaders; that of replicas is twice as large
	for _, h := range s {
		if h.replicas < equal || h.leaders < equal/2 {
			return fmt.Errorf("%w: %s", errNotBalanced, s)
		}
	}
	return nil
}

// census holds the replicas that each host reports, in dnode order.
type census [][]client.Vnode

func (c census) shares() (s shares) {
	for i, own := range c {
		for _, v := range own {
			s[i].replicas++
			s[i].rows += v.Rows
			if v.Role == "master" {
				s[i].leaders++
			}
		}
	}
	return s
}

func (c census) byGroup() map[uint32][]client.Vnode {
	groups := map[uint32][]client.Vnode{}
	for _, own := range c {
		for _, v := range own {
			groups[v.Group] = append(groups[v.Group], v)
		}
	}
	return groups
}

// checkSettled returns an error unless each vgroup has two replicas at the same applied index, exactly
// one of which is the master.
func (c census) checkSettled() error {
	for g, r := range c.byGroup() {
		if len(r) != 2 || r[0].Applied != r[1].Applied || (r[0].Role == "master") == (r[1].Role == "master") {
			return fmt.Errorf("the replicas of vgroup %d are %+v", g, r)
		}
	}
	return nil
}

// verify checks a settled census for data loss and imbalance. acked is the number of acknowledged
// rows, and lost is the number of those that could not be read back.
func (c census) verify(acked, lost int64) error {
	var rows uint64
	for g, r := range c.byGroup() {
		if r[0].Digest != r[1].Digest {
			return fmt.Errorf("%w: the replicas of vgroup %d differ", errLost, g)
		}
		rows += r[0].Rows
	}
	if lost > 0 || rows != uint64(acked) {
		return fmt.Errorf("%w: %d rows acknowledged, %d stored, %d unreadable", errLost, acked, rows, lost)
	}
	return c.shares().checkBalanced()
}

// censusTimeout is the timeout of a census. It is long because the hosts read all their rows. For
// the same reason, no census is taken while latency is measured.
const censusTimeout = 2 * time.Minute

// takeCensus polls hosts for their replicas until the result is settled.
func (s *scenario) takeCensus(ctx context.Context, hosts []*process, timeout time.Duration) (census, error) {
	c, began := make(census, len(hosts)), time.Now()
	err := await(ctx, "every vgroup has two replicas in sync", timeout, func(ctx context.Context) (ok bool, err error) {
		for i, h := range hosts {
			if c[i], err = s.client.Vnodes(ctx, h.http); err != nil {
				return false, err
			}
		}
		err = c.checkSettled()
		// On a busy machine, an election may have just moved a leader. Give the balancer time to react.
		early := len(hosts) == grownHosts && c.shares().checkBalanced() != nil && time.Since(began) < timeout/4
		return err == nil && !early, err
	})
	return c, err
}

// showCensus takes a census and prints the share of each host.
func (s *scenario) showCensus(ctx context.Context, hosts []*process) (census, error) {
	c, err := s.takeCensus(ctx, hosts, censusTimeout)
	if err != nil {
		return nil, err
	}
	shares, rows := c.shares(), uint64(0)
	for _, h := range shares {
		rows += h.rows
	}
	const bar = 60 // characters for all rows
	for i, p := range hosts {
		h := shares[i]
		s.logf("%s  replicas %d  leaders %d  rows %6d  %s",
			p.name, h.replicas, h.leaders, h.rows, strings.Repeat("#", int(bar*h.rows/max(rows, 1))))
	}
	return c, nil
}
