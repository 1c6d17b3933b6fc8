package main

import (
	"cmp"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

// This file measures the failover of the README's site, with many gateways, a stream and alarms on values.
// It is a test because package readme needs one.
//
// The gateways normally take turns over a period, and a figure is the time from a gateway's turn to its
// acknowledgement. After a fault they either keep their turns, or all send at once, which is the hardest case.

var (
	gatewayCount = flag.Int("gateways", 0, "measure a site with this many gateways; 0 skips that benchmark")
	accountCount = flag.Int("accounts", 0, "the accounts that the gateways share; 0 gives each its own")
)

// period is the interval between the batches of a gateway.
const period = 10 * time.Second

func TestMain(m *testing.M) {
	flag.Parse()
	if *gatewayCount > 0 {
		os.Exit(readme.Main(m, "../../.."))
	}
}

type site struct {
	*readme.Site
	t        *testing.T
	gateways []*gateway
	stopping sync.WaitGroup // a host that shuts down
}

func TestSite(t *testing.T) {
	s := installSite(t)
	fmt.Printf("%-28s %10s %10s %10s %9s %11s %12s\n", "event", "shortest", "median", "longest", "refusals", "hosts' CPU", "next period")
	s.measure("no fault, at once", 0, func(*readme.Machine) time.Time { return time.Now() })
	for range *rounds {
		s.measure("master killed, in turn", period, s.kill)
		s.measure("master killed, at once", 0, s.kill)
		s.measure("master shut down, at once", 0, s.shutDown)
	}
	s.measure("site restarted, at once", 0, s.restart)
}

func installSite(t *testing.T) *site {
	s := &site{Site: readme.NewNetwork(t).Install(readme.Command(t, "tnode init ")), t: t}

	// These are the statements of tnode collector add. The installation has run that command, which created the database.
	accounts := cmp.Or(*accountCount, *gatewayCount)
	passwords := map[string]string{}
	for i := range *gatewayCount {
		account := fmt.Sprint("gateway", i%accounts)
		if i < accounts {
			passwords[account] = meta.GeneratePassword()
			s.Run(t, "CREATE USER "+account+" PASS '"+passwords[account]+"' SYSINFO 0", "GRANT INSERT ON plant.* TO "+account)
		}
		s.gateways = append(s.gateways, newGateway(t, s.Site, i, account, passwords[account]))
	}

	s.runPeriod()
	s.Run(t,
		"CREATE STREAM hourly INTO history.* AS SELECT _wstart, HELD_AVG(*, 1h), MIN(*), MAX(*), LAST(*) "+
			"FROM plant.* PARTITION BY tbname INTERVAL(1h)",
		"CREATE ALARM tank_full ON plant.tanks WHEN level > 90 FOR 5m UNTIL level < 85",
		"CREATE ALARM runs_dry ON plant.tanks WHEN running AND level < 1 FOR 30s",
		"CREATE ALARM dead_probe ON plant.tanks WHEN SILENT FOR 15m")
	return s
}

// measure prints the outage after one event. inject returns the time from which the outage counts.
// The next batches are due within spread of that time.
func (s *site) measure(event string, spread time.Duration, inject func(master *readme.Machine) time.Time) {
	master := s.settle()
	for _, g := range s.gateways {
		g.host = master
	}
	s.runPeriod()

	s.sample()
	before := s.cpuTimes()
	outages, refusals := s.deliver(inject(s.Hosts[master]), spread)
	s.stopping.Wait()
	var cpu time.Duration
	for pid, used := range s.cpuTimes() {
		cpu += used - before[pid]
	}

	// Work that a new master begins later, such as the stream's, would delay these batches.
	later, laterRefusals := s.runPeriod()
	fmt.Printf("%-28s %10s %10s %10s %9d %11s %12s\n",
		event, ms(outages[0]), ms(outages[len(outages)/2]), ms(slices.Max(outages)), refusals+laterRefusals, ms(cpu), ms(slices.Max(later)))
}

// cpuTimes returns the CPU time of each running host, by process ID.
func (s *site) cpuTimes() map[int]time.Duration {
	times := map[int]time.Duration{}
	for _, host := range s.Hosts {
		if host.Service.Cmd == nil {
			continue
		}
		pid := host.Service.Cmd.Process.Pid
		used, err := rig.ProcessCPUTime(pid)
		if err != nil {
			s.t.Fatal(err)
		}
		times[pid] = used
	}
	return times
}

// settle starts the hosts that are down, and waits until the pair is in sync. It returns the index of the master.
func (s *site) settle() int {
	var hosts []settled.Host
	for _, host := range s.Hosts {
		if host.Service.Cmd == nil {
			host.Service.Start()
		}
		hosts = append(hosts, settled.Host{HTTP: host.Name + ":6041"})
	}
	programs.AwaitAfter(s.t, time.Minute, "the pair is healthy", func() (bool, string) {
		err := settled.CheckHealthy(s.t.Context(), s.Client, hosts...)
		return err == nil, fmt.Sprint(err)
	})

	master := s.AwaitRows(s.t, "SHOW MNODES", "role=master").Cell("end_point")
	return slices.IndexFunc(s.Hosts, func(host *readme.Machine) bool { return master == host.Name+":6030" })
}

func (s *site) kill(master *readme.Machine) time.Time {
	killed := time.Now()
	master.Service.StopWith(syscall.SIGKILL)
	return killed
}

// shutDown returns when the master has closed its port. Until then, it serves the gateways itself.
func (s *site) shutDown(master *readme.Machine) time.Time {
	s.stopping.Go(master.Service.Stop)
	for ; ; time.Sleep(time.Millisecond) {
		c, err := net.Dial("tcp", master.Address+":6041")
		if err != nil {
			return time.Now()
		}
		c.Close()
	}
}

// restart kills all three programs, and starts them again.
func (s *site) restart(*readme.Machine) time.Time {
	machines := append([]*readme.Machine{s.Arbitrator}, s.Hosts...)
	for _, m := range machines {
		m.Service.StopWith(syscall.SIGKILL)
	}

	started := time.Now()
	for _, m := range machines {
		m.Service.Start()
	}
	return started
}

// sample gives each gateway a new batch.
func (s *site) sample() {
	for _, g := range s.gateways {
		g.sample()
	}
}

// runPeriod lets the gateways take turns to send a batch. Its results are those of deliver.
func (s *site) runPeriod() (waits []time.Duration, refusals int) {
	s.sample()
	return s.deliver(time.Now(), period)
}

// deliver makes the batches due one after another, from start to start+spread. It returns how long after that time
// each was acknowledged, in ascending order.
func (s *site) deliver(start time.Time, spread time.Duration) (waits []time.Duration, refusals int) {
	var mu sync.Mutex
	var all errgroup.Group
	for i, g := range s.gateways {
		all.Go(func() error {
			due := start.Add(spread * time.Duration(i) / time.Duration(len(s.gateways)))
			time.Sleep(time.Until(due))
			refused, err := g.deliver(s.t.Context())

			mu.Lock()
			defer mu.Unlock()
			waits, refusals = append(waits, time.Since(due)), refusals+refused
			return err
		})
	}
	if err := all.Wait(); err != nil {
		s.t.Fatal(err)
	}
	slices.Sort(waits)
	return waits, refusals
}
