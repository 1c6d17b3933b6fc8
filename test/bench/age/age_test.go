package age

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var (
	ages    = flag.String("days", "", "days of history of each site, such as 30,365,3650; empty skips the benchmark")
	sensors = flag.Int("sensors", 40, "number of sensors")
	period  = flag.Duration("period", 10*time.Minute, "time between two rows of a sensor; it must divide a day")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *ages == "" {
		os.Exit(m.Run())
	}
	os.Exit(programs.Main(m, "../../.."))
}

func TestAge(t *testing.T) {
	if *ages == "" {
		t.Skip("make bench runs it")
	}
	if *sensors < 1 || *period < time.Second || day%*period != 0 {
		t.Fatal("expected at least one sensor, and a period of a second or more that divides a day")
	}
	var results report
	for age := range strings.SplitSeq(*ages, ",") {
		days, err := strconv.Atoi(age)
		if err != nil || days < 1 {
			t.Fatalf("-days: %q is not a positive number", age)
		}
		t.Run(age, func(t *testing.T) {
			results.addColumn(age + " days")
			s := newSite(t, days, &results)
			s.measureStart()
			s.measureFirstBackup()
			s.measureFullComparison()

			s.writeDays(1)
			s.measure("nightly backup", s.Hosts, s.backUp)
			s.measureResync()
			s.measureCurrentValues()
			s.measureDelete()
			s.measureScheduledComparison()
			s.measureReplacement()
		})
	}
	fmt.Printf("\n%d sensors, each every %v. Costs are seconds / CPU seconds / MB read.\n\n", *sensors, *period)
	results.print()
}

// measureStart also counts files, because the bytes of the WAL hide those of the indexes.
func (s *site) measureStart() {
	for _, h := range s.Hosts {
		h.Stop()
	}
	s.measureRowFiles("row files read after the start", func() {
		s.measureWithBackground("start", func() {
			for _, h := range s.Hosts {
				h.Start()
			}
			s.query(fmt.Sprint("SELECT COUNT(*) FROM d.plant WHERE _ts >= ", s.end.Add(-day).UnixMilli()))
		})
	})
	s.AwaitHealthy()
	var largest uint64
	for _, h := range s.Hosts {
		resident, _, err := rig.Memory(h.Cmd.Process.Pid)
		s.must(err)
		largest = max(largest, resident)
	}
	s.record("resident memory of a host after the start, MB", "%.0f", float64(largest)/1e6)
	s.measureWithBackground("nothing, for comparison", func() {})
}

// backUp takes a backup as the schedule does: it builds on the newest one in the directory.
func (s *site) backUp() { s.tnode("backup", "-h", s.Hosts[0].HTTP, "--keep", "14", s.backups) }

// measureFirstBackup also restores that backup into a new pair.
func (s *site) measureFirstBackup() {
	millions := float64(s.rows) / 1e6
	took := s.measure("first backup", s.Hosts, s.backUp)
	s.record("first backup, million rows/s", "%.1f", millions/took.Seconds())
	s.record("first backup, size relative to the database", "%.2f", s.sizeOf(s.backups)/s.sizeOf(s.vnodeDir()))

	target := programs.NewCluster(s.T, 2).Start()
	target.AwaitHealthy()
	took = s.measure("restore", target.Hosts, func() { s.tnode("restore", "-h", target.Hosts[0].HTTP, s.backups) })
	s.record("restore, million rows/s", "%.1f", millions/took.Seconds())
	s.checkRows(target)
	for _, p := range target.Processes() {
		p.Stop()
	}
}

func (s *site) measureFullComparison() {
	s.query("ALTER CLUSTER COMPARE REPLICAS")
	s.measureComparison("comparison of all rows, one host")
}

// measureScheduledComparison shortens scrubInterval on the first host, and drains the second, so
// that the first leads the mnode and begins a pass.
func (s *site) measureScheduledComparison() {
	restartWith := func(setting string) {
		s.Hosts[0].Stop()
		s.Hosts[0].Configure(setting)
		s.Hosts[0].Start()
	}
	s.query("ALTER DNODE 2 DRAIN")
	restartWith("scrubInterval 3s")
	s.measureComparison("daily comparison, one host")
	restartWith("scrubInterval 1d")
	s.query("ALTER DNODE 2 UNDRAIN")
	s.AwaitHealthy()
}

// measureComparison waits for a pass to begin, and measures it. Both hosts hash the same rows. Only
// the second one is measured, because a short scrubInterval also starts the scrub on the first.
func (s *site) measureComparison(name string) {
	status := func() *client.Status {
		status, err := s.Client.Status(s.T.Context(), s.Hosts[1].HTTP)
		s.must(err)
		return status
	}
	previous := status().ComparisonPassed
	s.await("the comparison begins", func() bool { return status().Comparing })
	s.measure(name, s.Hosts[1:], func() {
		s.await("the comparison ends", func() bool { return !status().Comparing })
	})
	if !status().ComparisonPassed.After(previous) {
		s.T.Fatal("the comparison has not passed")
	}
}

// measureResync starts the stopped pipe, after the WAL has lost the new day. It then removes the pipe.
func (s *site) measureResync() {
	s.query("ALTER DATABASE d WAL_RETENTION_SIZE 1")
	s.flush() // the WAL keeps unflushed rows
	s.awaitQuiet()
	s.measure("resync, with the sink", slices.Concat(s.Hosts, s.sink.Hosts), func() {
		s.query("START PIPE p")
		s.awaitPipe()
	})
	s.checkRows(s.sink)
	resynced := programs.Column(s.T, s.query("SHOW REPLICATION METRICS"), "resynced_rows")
	if want := fmt.Sprint(rowsPerDay()); !slices.Equal(resynced, []string{want}) {
		s.T.Fatalf("the resync copied %v rows, want the %s of the new day", resynced, want)
	}
	s.query("DROP PIPE p")
	s.sink.Hosts[0].Stop()
}

func (s *site) measureCurrentValues() {
	ask := func() {
		if rows := s.query("SELECT LAST(*) FROM d.plant PARTITION BY tbname"); len(rows.Data) != *sensors {
			s.T.Fatalf("got the current values of %d sensors, want %d", len(rows.Data), *sensors)
		}
	}
	addFields := func(count int) {
		var lines []byte
		for sensor := range count {
			lines = fmt.Appendf(lines, "%s value=1,field%d=1 %d\n", seriesKey(sensor), sensor, s.end.UnixMilli())
		}
		s.must(s.send(lines))
	}
	s.measure("`LAST(*)` of each sensor", s.Hosts, ask)
	addFields(1)
	s.measure("the same after one sensor sent a new field", s.Hosts, ask)
	addFields(min(*sensors, maxFields))
	s.measure("the same with a field for each sensor", s.Hosts, ask)
}

func (s *site) measureDelete() {
	s.measureRowFiles("row files read after the `DELETE`", func() {
		s.measureWithBackground("`DELETE` of the newest rows", func() {
			s.query(fmt.Sprint("DELETE FROM d.plant WHERE _ts = ", s.end.UnixMilli()))
		})
	})
}

// measureReplacement gives the second host an empty disk. No client writes meanwhile.
func (s *site) measureReplacement() {
	lost := s.Hosts[1]
	lost.Stop()
	s.must(os.RemoveAll(filepath.Join(lost.Dir, "data")))
	lost.Start().AwaitLog("tnode join --replace")
	local := programs.DialSocket(s.T, s.Hosts[0])
	s.measure("replacing a host", s.Hosts, func() {
		s.await("the new host is admitted", func() bool {
			_, err := local.Query(s.T.Context(), "RESTORE DNODE 2")
			return err == nil
		})
		s.await("the copy ends", func() bool { return len(s.query("SHOW TRANSACTIONS").Data) == 0 })
		s.AwaitHealthy()
	})
	s.Hosts[0].Stop()
	s.checkRows(s.Cluster)
}
