package alarms

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	window = flag.Duration("window", 0, "measure for this long without alarms, and again with them; 0 skips the benchmark")
	tables = flag.Int("tables", 1, "the super tables among which the series and the alarms are divided")
	every  = flag.Duration("every", 10*time.Second, "the interval between the rows of a series")
	past   = flag.Duration("past-every", 10*time.Minute, "the same for the day of rows that is stored first")
)

const (
	seriesCount = 10_000
	alarmCount  = 100
	probeDelay  = 5 * time.Second // the FOR of the alarm whose alerts are timed
)

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../../..")) }

type site struct {
	*programs.Cluster

	mu     sync.Mutex
	delays []time.Duration
	lateAt time.Time // of the alert about the backlog
}

func TestMeasure(t *testing.T) {
	if *window == 0 {
		t.Skip("a benchmark; needs -window")
	}
	s := &site{Cluster: programs.NewCluster(t, 2).Start()}
	hook := httptest.NewServer(http.HandlerFunc(s.receive))
	defer hook.Close()
	if code, out := programs.Run(t, "", "tnode", "alerts", "add", "-c", s.Hosts[0].Conf, "--only", "values", hook.URL); code != 0 {
		t.Fatal(out)
	}
	programs.Query(t, s.Client, "CREATE DATABASE plant REPLICA 2 PRECISION 'ns'")
	for i := range *tables {
		s.write(fmt.Sprintf("tanks%d,area=north,tank=%[1]d level=1,running=t", i))
	}
	began := time.Now()
	for age := 24 * time.Hour; age > 0; age -= *past {
		s.writeAll(began.Add(-age))
	}
	programs.Query(t, s.Client, "FLUSH DATABASE plant")
	without := s.measure(func(int) {})

	// Like restored alarms, these count late rows of the whole day, and do not replay the stored ones.
	since := began.Add(-24 * time.Hour).Format(time.RFC3339)
	for i := range alarmCount {
		const create = "CREATE ALARM IF NOT EXISTS a%d ON plant.tanks%d WHEN %s SINCE '%s'"
		programs.Query(t, s.Client, fmt.Sprintf(create, i, i%*tables, clauses(i), since))
	}
	programs.AwaitAfter(t, time.Minute, "the alarms are evaluated", func() (bool, string) {
		return !slices.Contains(programs.Column(t, programs.Query(t, s.Client, "SHOW ALARM RULES"), "status"), "waiting"), ""
	})

	probes := 0
	with := s.measure(func(round int) {
		probes++
		s.write(fmt.Sprintf("tanks0,area=north,tank=probe%d level=-5", round))
	})
	programs.AwaitAfter(t, time.Minute, "each probe has an alert", func() (bool, string) {
		rows := programs.Query(t, s.Client, "SELECT ts FROM alarm_log.history WHERE alarm = 'a0' AND state = 'raised'")
		return len(rows.Data) == probes, fmt.Sprint(len(rows.Data), " of ", probes)
	})

	backlog := "this version ignores backlogs"
	if programs.Query(t, s.Client, "SHOW ALARM RULES").Index("partial_series") >= 0 {
		backlog = fmt.Sprintf("%.1f s", s.timeBacklog().Seconds())
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.delays)
	fmt.Printf("CPU seconds of both hosts in %s: %.2f without alarms, %.2f with them; that is %.1f%% of a core\n",
		*window, without.cpuSeconds, with.cpuSeconds, 100*(with.cpuSeconds-without.cpuSeconds)/window.Seconds())
	fmt.Printf("disk writes of both hosts: %.0f kB without alarms, %.0f kB with them\n", without.diskBytes/1000, with.diskBytes/1000)
	fmt.Println("delay of a trip in a backlog of all series that meets a failover:", backlog)
	fmt.Printf("delay of %d alerts: median %.1f s, longest %.1f s\n",
		len(s.delays), s.delays[len(s.delays)/2].Seconds(), s.delays[len(s.delays)-1].Seconds())
}

// clauses returns the rest of alarm i. Only the first is ever raised.
func clauses(i int) string {
	switch {
	case i == 0:
		return fmt.Sprint("level < 0 FOR ", probeDelay)
	case i == 1:
		return "SILENT FOR 15m"
	case i%4 == 0:
		return fmt.Sprintf("running AND level > %d AND area = 'north' FOR 30s", 100+i)
	}
	return fmt.Sprintf("level > %d FOR 5m UNTIL level < 85", 100+i)
}

// timeBacklog sends five minutes of all series, an hour late, and kills the master. It returns the time from then to
// the alert about a trip in the last of those rows.
func (s *site) timeBacklog() time.Duration {
	s.AwaitHealthy()
	master := s.Hosts[slices.Index(programs.Column(s.T, programs.Query(s.T, s.Client, "SHOW MNODES"), "role"), "master")]
	at := time.Now().Add(-time.Hour)
	for age := 5 * time.Minute; age > 0; age -= *every {
		s.writeAll(at.Add(-age))
	}
	const tank = "tanks0,area=north,tank=0"
	s.write(fmt.Sprintf("%s level=-5 %d\n%[1]s level=5 %[3]d", tank, at.UnixNano(), at.Add(2*probeDelay).UnixNano()))
	master.StopWith(syscall.SIGKILL)

	killedAt := time.Now()
	var delay time.Duration
	programs.AwaitAfter(s.T, 5*time.Minute, "the alert about the backlog", func() (bool, string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		delay = s.lateAt.Sub(killedAt)
		return !s.lateAt.IsZero(), ""
	})
	return delay
}

// A cost is what both hosts have used.
type cost struct{ cpuSeconds, diskBytes float64 }

// measure writes for one window, and returns its cost. It calls probe about every ten seconds.
func (s *site) measure(probe func(round int)) cost {
	before, began := s.used(), time.Now()
	for round := range int(*window / *every) {
		s.writeAll(time.Now())
		if round%max(1, int(10*time.Second / *every)) == 0 {
			probe(round)
		}
		time.Sleep(time.Until(began.Add(time.Duration(round+1) * *every)))
	}
	after := s.used()
	return cost{after.cpuSeconds - before.cpuSeconds, after.diskBytes - before.diskBytes}
}

func (s *site) used() (sum cost) {
	for _, h := range s.Hosts {
		used, err := rig.ProcessCPUTime(h.Cmd.Process.Pid)
		if err != nil {
			s.T.Fatal(err)
		}
		sum.cpuSeconds += used.Seconds()

		written, err := rig.StorageBytes(h.Cmd.Process.Pid)
		if err != nil {
			s.T.Fatal(err)
		}
		sum.diskBytes += float64(written)
	}
	return sum
}

func (s *site) writeAll(at time.Time) {
	var lines strings.Builder
	for i := range seriesCount {
		fmt.Fprintf(&lines, "tanks%d,area=north,tank=%d level=%.1f,running=t %d\n", i%*tables, i, 100*rand.Float64(), at.UnixNano())
	}
	s.write(lines.String())
}

func (s *site) write(lines string) {
	url := "http://root:taosdata@" + s.Hosts[0].HTTP + "/write?db=plant"
	request, err := http.NewRequestWithContext(s.T.Context(), http.MethodPost, url, strings.NewReader(lines))
	if err != nil {
		s.T.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		s.T.Fatal(response.Status)
	}
}

// receive notes the delay of an alert. Its time is rounded down to a second, so the delay is up to a second too long.
func (s *site) receive(_ http.ResponseWriter, r *http.Request) {
	var alert struct {
		State, Object string
		Since         time.Time
	}
	if json.NewDecoder(r.Body).Decode(&alert) != nil || alert.State != "raised" {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.Contains(alert.Object, "past trip") {
		s.lateAt = time.Now()
	} else if strings.Contains(alert.Object, "probe") {
		s.delays = append(s.delays, time.Since(alert.Since))
	}
}
