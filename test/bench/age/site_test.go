package age

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file generates a site. Its rows take the path of a collector's, so any build can be measured.

const (
	day             = 24 * time.Hour
	collectors      = 4 // each sends the rows of its own sensors, in order
	requestBytes    = 1 << 20
	maxJitterMillis = 20
	maxFields       = 1000 // well below the limit on the columns of a table

	// daysPerFlush gives each time window its own file, as on a site that has aged in real time. A flush
	// writes at most eight files, and a window has ten days.
	daysPerFlush = 70
	// confirmTime lets a pipe confirm its position with every vgroup of the sink. The restarts prevent
	// that, and a resync compares the days that have changed since then.
	confirmTime = 12 * time.Second

	// patience limits one operation. Some take hours on a large site.
	patience = 24 * time.Hour
	// pollPause keeps the cost of polling small beside that of the measured work.
	pollPause = 80 * time.Millisecond
)

// A site is a pair with the database d, and a pipe p to a single host.
type site struct {
	*programs.Cluster
	sink    *programs.Cluster
	backups string // a directory
	results *report

	end  time.Time // the midnight at which the history ends
	rows int64     // before end
}

// newSite returns a site whose history ends before yesterday. The sink has all rows, and the pipe is stopped.
func newSite(t *testing.T, days int, results *report) *site {
	s := &site{
		Cluster: programs.NewCluster(t, 2).Start(),
		sink:    programs.NewCluster(t, 1).Start(),
		backups: t.TempDir(),
		results: results,
		end:     time.Now().Truncate(day).Add(-time.Duration(days+1) * day),
	}
	config := client.DefaultConfig()
	config.Timeout = patience
	config.TryTimeout = patience // a second attempt at a slow query would count twice
	s.Client = programs.DialWith(t, config, s.Hosts...)
	s.query("CREATE DATABASE d REPLICA 2 KEEP 36500d")
	s.AwaitHealthy()
	s.query("CREATE PIPE p WITH SINK ('sink.node-urls'='" + s.sink.Hosts[0].HTTP + "')")
	s.awaitPipe()

	for left := days; left > 0; left -= daysPerFlush {
		s.writeDays(min(left, daysPerFlush))
		s.flush()
	}
	s.AwaitHealthy()
	s.awaitPipe()
	confirmed := time.Now().Add(confirmTime)
	s.awaitQuiet()
	time.Sleep(time.Until(confirmed))
	s.query("STOP PIPE p")
	s.sink.RestartHosts()
	s.record("million rows", "%.2f", float64(s.rows)/1e6)
	s.record("database on one host, MB", "%.1f", s.sizeOf(s.vnodeDir())/1e6)
	return s
}

func rowsPerDay() int64 { return int64(*sensors) * int64(day / *period) }

func seriesKey(sensor int) string { return fmt.Sprintf("plant,sensor=s%05d", sensor) }

// writeDays extends the history.
func (s *site) writeDays(days int) {
	from := s.end
	s.end = from.Add(time.Duration(days) * day)
	s.rows += int64(days) * rowsPerDay()
	var all errgroup.Group
	for collector := range min(collectors, *sensors) {
		all.Go(func() error { return s.collect(collector, from, s.end) })
	}
	s.must(all.Wait())
}

// collect sends the rows of one collector in [from, to). The values drift slowly, and have two decimals.
func (s *site) collect(collector int, from, to time.Time) error {
	var keys []string
	for sensor := collector; sensor < *sensors; sensor += collectors {
		keys = append(keys, seriesKey(sensor))
	}
	random := rand.New(rand.NewPCG(uint64(collector), uint64(from.Unix())))
	drift := make([]float64, len(keys))
	var lines []byte
	for at := from; at.Before(to); at = at.Add(*period) {
		if len(lines) >= requestBytes {
			if err := s.send(lines); err != nil {
				return err
			}
			lines = nil
		}
		for i, key := range keys {
			drift[i] += 0.03 * random.NormFloat64()
			lines = append(lines, key...)
			lines = strconv.AppendFloat(append(lines, " value="...), 50+drift[i], 'f', 2, 64)
			lines = strconv.AppendInt(append(lines, ' '), at.UnixMilli()+random.Int64N(maxJitterMillis), 10)
			lines = append(lines, '\n')
		}
	}
	return s.send(lines)
}

func (s *site) send(lines []byte) error {
	rejected, err := s.Client.WriteLines(s.T.Context(), "d", "ms", lines)
	if err != nil {
		return fmt.Errorf("write lines: %w", err)
	}
	if rejected != (client.Rejection{}) {
		return fmt.Errorf("lines were rejected: %v", rejected)
	}
	return nil
}

// flush restarts the hosts, because a clean stop flushes all rows. It restarts them in turn, because
// a host alone takes seconds to stop.
func (s *site) flush() {
	for _, h := range s.Hosts {
		h.Stop()
		h.Start()
	}
}

// checkRows fails the test unless a cluster has as many rows as the history.
func (s *site) checkRows(c *programs.Cluster) {
	s.T.Helper()
	if got, _ := programs.Query(s.T, c.Client, "SELECT COUNT(*) FROM d.plant").Int(0, 0); got != s.rows {
		s.T.Fatalf("got %d rows, want %d", got, s.rows)
	}
}

// awaitPipe waits until the sink has all rows.
func (s *site) awaitPipe() {
	s.await("the pipe has caught up", func() bool {
		streams := s.query("SHOW REPLICATION STREAMS")
		only := func(column, value string) bool {
			return slices.Equal(slices.Compact(programs.Column(s.T, streams, column)), []string{value})
		}
		return only("status", client.PipeRunning) && only("diff", "0")
	})
}

// vnodeDir returns the directory with the database's files on the first host, without the WAL.
func (s *site) vnodeDir() string { return filepath.Join(s.Hosts[0].Dir, "data", "vnode") }

// sizeOf returns the bytes in the files below dir.
func (s *site) sizeOf(dir string) (total float64) {
	s.must(filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			total += float64(info.Size())
		}
		return err
	}))
	return total
}

func (s *site) query(statement string) *client.Rows {
	s.T.Helper()
	return programs.Query(s.T, s.Client, statement)
}

func (s *site) tnode(args ...string) {
	s.T.Helper()
	if code, out := programs.Run(s.T, "", "tnode", args...); code != 0 {
		s.T.Fatalf("tnode %s: exit code %d: %s", args[0], code, out)
	}
}

func (s *site) await(what string, cond func() bool) {
	s.T.Helper()
	programs.AwaitAfter(s.T, patience, what, func() (bool, string) {
		time.Sleep(pollPause)
		return cond(), ""
	})
}

func (s *site) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}
