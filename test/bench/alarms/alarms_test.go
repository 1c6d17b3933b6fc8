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
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	window = flag.Duration("window", 0, "measure for this long with alarms, and again without them; 0 skips the benchmark")
	tables = flag.Int("tables", 1, "the super tables among which the series and the alarms are divided")
	every  = flag.Duration("every", 10*time.Second, "the interval between the rows of a series")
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
	for i := range alarmCount {
		programs.Query(t, s.Client, fmt.Sprintf("CREATE ALARM a%d ON plant.tanks%d WHEN %s", i, i%*tables, clauses(i)))
	}
	for age := 80 * time.Second; age > 0; age -= *every {
		s.writeAll(time.Now().Add(-age))
	}

	probes := 0
	with := s.measure(func(round int) {
		probes++
		s.write(fmt.Sprintf("tanks0,area=north,tank=probe%d level=-5", round))
	})
	programs.AwaitAfter(t, time.Minute, "each probe has an alert", func() (bool, string) {
		rows := programs.Query(t, s.Client, "SELECT ts FROM alarm_log.history WHERE alarm = 'a0' AND state = 'raised'")
		return len(rows.Data) == probes, fmt.Sprint(len(rows.Data), " of ", probes)
	})

	for i := range alarmCount {
		programs.Query(t, s.Client, fmt.Sprint("DROP ALARM a", i))
	}
	without := s.measure(func(int) {})

	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.delays)
	fmt.Printf("CPU seconds of both hosts in %s: %.2f without alarms, %.2f with them; that is %.1f%% of a core\n",
		*window, without, with, 100*(with-without)/window.Seconds())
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

// measure writes for one window, and returns the CPU seconds of the hosts. It calls probe about every ten seconds.
func (s *site) measure(probe func(round int)) float64 {
	before, began := s.cpuSeconds(), time.Now()
	for round := range int(*window / *every) {
		s.writeAll(time.Now())
		if round%max(1, int(10*time.Second / *every)) == 0 {
			probe(round)
		}
		time.Sleep(time.Until(began.Add(time.Duration(round+1) * *every)))
	}
	return s.cpuSeconds() - before
}

func (s *site) cpuSeconds() (sum float64) {
	for _, h := range s.Hosts {
		used, err := rig.ProcessCPUTime(h.Cmd.Process.Pid)
		if err != nil {
			s.T.Fatal(err)
		}
		sum += used.Seconds()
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
		State string
		Since time.Time
	}
	if json.NewDecoder(r.Body).Decode(&alert) == nil && alert.State == "raised" {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.delays = append(s.delays, time.Since(alert.Since))
	}
}
