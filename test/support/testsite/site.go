// Package testsite drives clusters that pipes connect: it fills them with rows, and waits until they agree.
package testsite

import (
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A Site is a cluster, represented by the host on which commands are run.
type Site struct {
	*programs.Process
	Client *client.Client
}

// Of represents a cluster by its host p.
func Of(t *testing.T, p *programs.Process) *Site { return &Site{p, programs.Dial(t, p)} }

// Start starts a cluster of one host in this process. config holds additional configuration lines.
func Start(t *testing.T, config ...string) *Site {
	t.Helper()
	return Of(t, testhost.NewHost(t, "", "", config...).Start()).Ready(t)
}

// StartTwo starts two clusters like Start.
func StartTwo(t *testing.T) (a, b *Site) {
	t.Helper()
	return Start(t), Start(t)
}

// Ready waits until the metadata has a master. It returns s.
func (s *Site) Ready(t *testing.T) *Site {
	t.Helper()
	s.AwaitRows(t, "SHOW MNODES", "role=master")
	return s
}

// Boot starts a stopped host, and waits until it is ready.
func (s *Site) Boot(t *testing.T) {
	t.Helper()
	s.Client.Close() // its connections were to the previous process
	s.Start()
	s.Ready(t)
}

// Run runs statements that must succeed.
func (s *Site) Run(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		programs.Query(t, s.Client, statement)
	}
}

// Create creates a database with the super table meters.
func (s *Site) Create(t *testing.T, db, options string) {
	t.Helper()
	s.Run(t, "CREATE DATABASE "+db+" "+options, "CREATE STABLE "+db+".meters (ts TIMESTAMP, v BIGINT) TAGS (k INT)")
}

// Yesterday is the timestamp of row 0, in milliseconds.
var Yesterday = time.Now().Add(-24 * time.Hour).UnixMilli()

// Write inserts the rows from..to-1, spread over eight tables. Their values do not compress.
func (s *Site) Write(t *testing.T, db string, from, to int) {
	t.Helper()
	const maxRows = 20_000 // rows that fit in one statement
	for ; to-from > maxRows; from += maxRows {
		s.Write(t, db, from, from+maxRows)
	}
	insert := []byte("INSERT INTO")
	for first := from; first < min(from+8, to); first++ {
		insert = fmt.Appendf(insert, " %s.m%d USING %[1]s.meters (k) TAGS (%[2]d) (ts, v) VALUES", db, first%8)
		for n := first; n < to; n += 8 {
			insert = fmt.Appendf(insert, "(%d,%d)", Yesterday+int64(n), int64(n*n*n)*0x1e3779b97f4a7c15)
		}
	}
	s.Run(t, string(insert))
}

// WriteLines sends line protocol to the database d. It does not report a rejection.
func (s *Site) WriteLines(t *testing.T, lines string) {
	programs.Await(t, "the lines are accepted or rejected", func() bool {
		resp, err := http.Post("http://"+s.HTTP+"/write?db=d&precision=ms&u=root&p=taosdata", "", strings.NewReader(lines))
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode != http.StatusServiceUnavailable
	})
}

// StopPipe returns when the streams of the pipe p have stopped.
func (s *Site) StopPipe(t *testing.T) {
	t.Helper()
	s.Run(t, "STOP PIPE p")
	s.Stop() // a running host takes a moment to stop its streams
	s.Boot(t)
}

// CheckRejected runs a statement that must fail with an error that contains all of words.
func (s *Site) CheckRejected(t *testing.T, statement string, words ...string) {
	t.Helper()
	err := programs.Rejection(t, s.Client, statement)
	for _, w := range words {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Fatalf("%s: got %v, want an error with %q", statement, err, w)
		}
	}
}

// Show runs a query that must succeed.
func (s *Site) Show(t *testing.T, statement string) Listing {
	t.Helper()
	return ListingOf(programs.Query(t, s.Client, statement))
}

// Await repeats a query until its result meets cond, and returns that result.
func (s *Site) Await(t *testing.T, statement, what string, cond func(Listing) bool) (l Listing) {
	t.Helper()
	programs.AwaitSeen(t, statement+" has "+what, func() (bool, string) {
		rows, err := s.Client.Query(t.Context(), statement)
		if err == nil {
			if l = ListingOf(rows); cond(l) {
				return true, ""
			}
		}
		time.Sleep(50 * time.Millisecond) // polling dominates the cost of these tests
		return false, fmt.Sprint(l, err)
	})
	return l
}

// AwaitRows waits for rows that meet conditions.
func (s *Site) AwaitRows(t *testing.T, statement string, conditions ...string) Listing {
	t.Helper()
	return s.Await(t, statement, fmt.Sprint(conditions), func(l Listing) bool { return len(l.Where(conditions...)) > 0 }).Where(conditions...)
}

// AwaitCount waits until the super table meters has this many rows.
func (s *Site) AwaitCount(t *testing.T, db string, rows int) {
	t.Helper()
	s.AwaitRows(t, "SELECT COUNT(*) AS n FROM "+db+".meters", fmt.Sprint("n=", rows))
}

// ShowStreams lists the streams of all pipes from a cluster.
const ShowStreams = "SHOW REPLICATION STREAMS"

// Settle waits until the streams of the given sites are in sync. It makes two passes, because a
// schema change is echoed back once.
func Settle(t *testing.T, sites ...*Site) {
	t.Helper()
	for _, s := range slices.Concat(sites, sites) {
		s.Await(t, ShowStreams, "all in sync", func(l Listing) bool { return len(l.Where("status=RUNNING", "diff=0")) == len(l) })
	}
}

// Converge waits until both sites have the given number of rows and equal checksums.
func Converge(t *testing.T, a, b *Site, db string, rows int) {
	t.Helper()
	a.AwaitCount(t, db, rows)
	b.AwaitCount(t, db, rows)
	programs.AwaitSeen(t, "equal checksums of "+db, func() (bool, string) {
		x, failed := a.Client.Checksum(t.Context(), db, math.MinInt64)
		y, err := b.Client.Checksum(t.Context(), db, math.MinInt64)
		return failed == nil && err == nil && x == y && x.Rows == uint64(rows), fmt.Sprint(x, failed, y, err)
	})
}

// JoinTriangle connects a and b by the pipes twin, and each of them to c by a pipe office. There must be
// one database, with one vgroup. JoinTriangle returns when the resyncs that new pipes cause have ended, and the
// last handshake of b has seen that state of c.
func JoinTriangle(t *testing.T, a, b, c *Site) {
	t.Helper()
	create := func(source *Site, name string, sink *Site) {
		source.Run(t, "CREATE PIPE "+name+" WITH SINK ('sink.node-urls'='"+sink.HTTP+"')")
		source.AwaitRows(t, ShowStreams, "pipe="+name, "status=RUNNING", "current="+Positive)
	}
	create(a, "twin", b)
	create(a, "office", c)
	create(b, "twin", a)
	create(b, "office", c)

	// A sink requests a resync by clearing its position, which the stream sees only at its next handshake.
	for sink, streams := range map[*Site]int{a: 1, b: 1, c: 2} {
		sink.Await(t, "SHOW REPLICATION SOURCES", "a position for each stream", func(l Listing) bool {
			return len(l.Where("current="+Positive)) == streams
		})
	}
	b.Run(t, "STOP PIPE office", "START PIPE office")
	Settle(t, a, b)
}
