package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// errNoSpread ends the demo with exit code 1.
var errNoSpread = errors.New("the data did not spread")

// shares is what each host has of the database, in the order of their dnodes.
type shares [grownHosts]struct {
	replicas, leaders int
	rows              uint64 // only a census knows them
}

// sharesOf reads SHOW VGROUPS. A replica that is on its way does not count yet.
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
	for i, h := range s {
		replicas += fmt.Sprintf("  %c %d", 'A'+i, h.replicas)
		leaders += fmt.Sprintf("  %c %d", 'A'+i, h.leaders)
	}
	return "replicas" + replicas + "     leaders" + leaders
}

// spread wants every host to have at least half of an equal share of replicas and leaders.
// Vgroups differ in size, so equal numbers are not the aim.
func (s shares) spread() error {
	const equal = growVgroups / grownHosts // of leaders; of replicas, twice that
	for _, h := range s {
		if h.replicas < equal || h.leaders < equal/2 {
			return fmt.Errorf("%w: %s", errNoSpread, s)
		}
	}
	return nil
}

// census is what each host says of its own replicas.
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

// settled wants two replicas of each vgroup that can be compared, one of them the master.
func (c census) settled() error {
	for g, r := range c.byGroup() {
		if len(r) != 2 || r[0].Applied != r[1].Applied || (r[0].Role == "master") == (r[1].Role == "master") {
			return fmt.Errorf("the replicas of vgroup %d are %+v", g, r)
		}
	}
	return nil
}

// judge is the verdict on a settled census, when so many rows were acknowledged and so
// many of them could not be read back.
func (c census) judge(acked, lost int64) error {
	var rows uint64
	for g, r := range c.byGroup() {
		if r[0].Digest != r[1].Digest {
			return fmt.Errorf("%w: the replicas of vgroup %d differ", errLost, g)
		}
		rows += r[0].Rows
	}
	if lost > 0 || rows != uint64(acked) {
		return fmt.Errorf("%w: of %d rows %d are stored, %d can't be read", errLost, acked, rows, lost)
	}
	return c.shares().spread()
}

// censusWithin is generous: the hosts read all their rows for it, which is why none is
// taken while writes are measured.
const censusWithin = 2 * time.Minute

// census asks hosts for their replicas until the answers are settled.
func (s *story) census(ctx context.Context, hosts []*process, within time.Duration) (census, error) {
	c, began := make(census, len(hosts)), time.Now()
	err := await(ctx, "every vgroup has two replicas in sync", within, func(ctx context.Context) (ok bool, err error) {
		for i, h := range hosts {
			if c[i], err = s.client.Vnodes(ctx, h.http); err != nil {
				return false, err
			}
		}
		err = c.settled()
		// On a busy machine an election may just have undone what the balancer will do again.
		early := len(hosts) == grownHosts && c.shares().spread() != nil && time.Since(began) < within/4
		return err == nil && !early, err
	})
	return c, err
}

// showCensus takes a census and prints the share of each host.
func (s *story) showCensus(ctx context.Context, hosts []*process) (census, error) {
	c, err := s.census(ctx, hosts, censusWithin)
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
		s.say("%s  replicas %d  leaders %d  rows %6d  %s", p.name, h.replicas, h.leaders, h.rows, strings.Repeat("#", int(bar*h.rows/max(rows, 1))))
	}
	return c, nil
}

// grownVerdict reads every row back, and looks into each host's own replicas.
func (s *story) grownVerdict(ctx context.Context, l *steady) error {
	c, err := s.showCensus(ctx, s.rig.hosts)
	if err != nil {
		return err
	}
	var acked int64
	var perTable []int64
	for _, table := range l.tables {
		acked += table.acked
		perTable = append(perTable, table.acked)
	}
	lost, err := s.missing(ctx, l.base, perTable)
	if err != nil {
		return err
	}
	s.say("rows acknowledged %d, lost %d", acked, lost)
	if err := c.judge(acked, lost); err != nil {
		s.say("VERDICT  FAILED")
		return err
	}
	s.say("VERDICT  nothing lost: every row is on two hosts that agree, and all four hosts hold and lead")
	return nil
}
