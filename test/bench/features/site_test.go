package features

import (
	"bufio"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	// A job that only reads is repeated until it has run maxRuns times or used enoughCPU.
	maxRuns   = 5
	enoughCPU = 300 * time.Millisecond

	// The hosts are quiet if they use less than quietCPU in quietPeriod. Many databases keep them above that.
	quietPeriod   = 100 * time.Millisecond
	quietCPU      = 10 * time.Millisecond
	maxQuietTries = 30
)

// A site is a pair whose database d holds one shape at one scale.
type site struct {
	t       *testing.T // of the current job
	cluster *programs.Cluster
	address string // of the host that gets all requests
	dir     string
	scale   int
	names   *strings.Replacer // of the placeholders in a job's texts
	current cost              // of the current run
}

// A cost is the result of one run of a job.
type cost struct {
	cpu          time.Duration // of the command and both hosts
	hostBytes    uint64        // the higher of the hosts' peaks of resident memory
	commandBytes uint64
}

func newSite(t *testing.T, shape shape, scale int) *site {
	cluster := programs.NewCluster(t, 2, "electionTimeout 10s").Start() // a busy machine must not cause failovers
	s := &site{t: t, cluster: cluster, address: cluster.Hosts[0].HTTP, dir: t.TempDir(), scale: scale}
	s.names = strings.NewReplacer(

		"{from}", strconv.FormatInt(end.Add(-shape.span(scale)).UnixMilli(), 10),
		"{yesterday}", strconv.FormatInt(end.Add(-day).UnixMilli(), 10),
		"{to}", strconv.FormatInt(end.UnixMilli(), 10),
	)

	s.sql("CREATE DATABASE d REPLICA 2")
	cluster.AwaitHealthy()
	s.address = cluster.Hosts[cluster.Master("d")].HTTP
	shape.load(s)
	s.awaitQuiet()
	return s
}

// measure returns the cost of a job's cheapest run.
func (s *site) measure(j job) cost {
	if j.prepare != nil {
		j.prepare(s)
		s.awaitQuiet()
	}

	cheapest := s.runOnce(j)
	if j.changes {
		s.awaitQuiet()
		return cheapest
	}
	for runs, total := 1, cheapest.cpu; runs < maxRuns && total < enoughCPU; runs++ {
		next := s.runOnce(j)
		total += next.cpu
		if next.cpu < cheapest.cpu {
			cheapest = next
		}
	}
	return cheapest
}

func (s *site) runOnce(j job) cost {
	const resetPeakMemory = "5" // see proc_pid_clear_refs(5)
	for _, h := range s.cluster.Hosts {
		s.must(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", h.Cmd.Process.Pid), []byte(resetPeakMemory), 0o600))
	}

	s.current = cost{}
	before := s.hostCPU()
	j.run(s)
	s.current.cpu += s.hostCPU() - before

	for _, h := range s.cluster.Hosts {
		peak, err := rig.PeakMemory(h.Cmd.Process.Pid)
		s.must(err)
		s.current.hostBytes = max(s.current.hostBytes, peak)
	}
	return s.current
}

func (s *site) hostCPU() (total time.Duration) {
	for _, h := range s.cluster.Hosts {
		used, err := rig.ProcessCPUTime(h.Cmd.Process.Pid)
		s.must(err)
		total += used
	}
	return total
}

// awaitQuiet waits for the background work of earlier changes, so that it is not charged to the next job.
func (s *site) awaitQuiet() {
	for range maxQuietTries {
		before := s.hostCPU()
		time.Sleep(quietPeriod)
		if s.hostCPU()-before < quietCPU {
			return
		}
	}
}

// save writes lines to a file in the site's directory.
func (s *site) save(name, header string, lines iter.Seq[string]) {
	file, err := os.Create(filepath.Join(s.dir, name))
	s.must(err)
	out := bufio.NewWriter(file)
	_, _ = out.WriteString(header) // Flush reports the error
	for line := range lines {
		_, _ = out.WriteString(line + "\n")
	}
	s.must(out.Flush())
	s.must(file.Close())
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
