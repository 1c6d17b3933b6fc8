package age

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	// The hosts are quiet if they read less than quietBytes in quietTime. That time covers the delay
	// of the flush after a DELETE, and the interval at which a host measures its disk usage.
	quietTime  = 6 * time.Second
	quietBytes = 1_000_000
)

// usage is what processes have used since they started.
type usage struct {
	cpu       time.Duration
	readBytes uint64 // from files, whether cached or not, and from sockets
}

// usageOf returns the sum for those of the hosts that are running.
func (s *site) usageOf(hosts []*programs.Process) (sum usage) {
	for _, h := range hosts {
		if h.Cmd == nil {
			continue
		}
		cpu, err := rig.ProcessCPUTime(h.Cmd.Process.Pid)
		s.must(err)
		read, err := rig.InputBytes(h.Cmd.Process.Pid)
		s.must(err)
		sum.cpu += cpu
		sum.readBytes += read
	}
	return sum
}

// measure records and returns the duration of work, and records what the hosts use meanwhile.
func (s *site) measure(name string, hosts []*programs.Process, work func()) time.Duration {
	before, began := s.usageOf(hosts), time.Now()
	work()
	took := time.Since(began)
	s.recordCost(name, took, before, s.usageOf(hosts))
	return took
}

// measureWithBackground is like measure, but the usage includes the background work that follows.
func (s *site) measureWithBackground(name string, work func()) {
	before, began := s.usageOf(s.Hosts), time.Now()
	work()
	took := time.Since(began)
	s.awaitQuiet()
	s.recordCost(name+" †", took, before, s.usageOf(s.Hosts))
}

// awaitQuiet waits until the hosts have finished their background work, such as compaction.
func (s *site) awaitQuiet() {
	s.await("the hosts are quiet", func() bool {
		before := s.usageOf(s.Hosts)
		time.Sleep(quietTime)
		return s.usageOf(s.Hosts).readBytes-before.readBytes < quietBytes
	})
}

// measureRowFiles records how many row files of the first host are read during work, according to
// their access times.
func (s *site) measureRowFiles(name string, work func()) {
	var volume unix.Statfs_t
	s.must(unix.Statfs(s.vnodeDir(), &volume))
	if volume.Flags&unix.ST_NOATIME != 0 {
		s.T.Fatal("access times are not recorded: set TMPDIR to a file system that is mounted without noatime")
	}
	files, err := filepath.Glob(filepath.Join(s.vnodeDir(), "*", "state-*", "*.rows"))
	s.must(err)
	for _, file := range files {
		s.must(os.Chtimes(file, time.Unix(0, 0), time.Time{}))
	}
	work()
	read := 0
	for _, file := range files {
		var stat unix.Stat_t
		err := unix.Stat(file, &stat)
		merged := errors.Is(err, fs.ErrNotExist)
		if !merged {
			s.must(err)
		}
		if merged || stat.Atim.Sec != 0 {
			read++
		}
	}
	s.record(name, "%d of %d", read, len(files))
}

func (s *site) recordCost(name string, took time.Duration, before, after usage) {
	cpu, readBytes := after.cpu-before.cpu, after.readBytes-before.readBytes
	s.record(name, "%.2f / %.2f / %.2f", took.Seconds(), cpu.Seconds(), float64(readBytes)/1e6)
}

// record adds a cell to the site's column. It also logs the cell, to show the progress.
func (s *site) record(name, format string, values ...any) {
	cell := fmt.Sprintf(format, values...)
	s.T.Logf("%s: %s", name, cell)
	s.results.set(name, cell)
}

// A report is a table with a row for each measurement and a column for each site.
type report struct {
	names   []string
	titles  []string
	columns []map[string]string // the cells by name
}

func (r *report) addColumn(title string) {
	r.titles = append(r.titles, title)
	r.columns = append(r.columns, map[string]string{})
}

// set sets a cell of the last column.
func (r *report) set(name, cell string) {
	if !slices.Contains(r.names, name) {
		r.names = append(r.names, name)
	}
	r.columns[len(r.columns)-1][name] = cell
}

// print prints the report as Markdown.
func (r *report) print() {
	fmt.Printf("| measurement | %s |\n| --- |%s\n", strings.Join(r.titles, " | "), strings.Repeat(" --- |", len(r.titles)))
	for _, name := range r.names {
		fmt.Printf("| %s |", name)
		for _, column := range r.columns {
			fmt.Printf(" %s |", column[name])
		}
		fmt.Println()
	}
}
