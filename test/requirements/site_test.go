package requirements

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

// step runs a subtest that later subtests depend on, and stops the test if it fails. Starting new
// clusters for each step would be too slow.
func step(t *testing.T, name string, run func(*testing.T)) {
	t.Helper()
	if !t.Run(name, run) {
		t.FailNow()
	}
}

// site is a cluster, represented by the host on which commands are run.
type site struct {
	*programs.Process
	client *client.Client
}

func siteOf(t *testing.T, p *programs.Process) *site { return &site{p, programs.Dial(t, p)} }

// twoSites starts two clusters of one host each.
func twoSites(t *testing.T) (a, b *site) {
	a, b = siteOf(t, programs.NewHost(t, "", "").Start()), siteOf(t, programs.NewHost(t, "", "").Start())
	return a.ready(t), b.ready(t)
}

func (s *site) ready(t *testing.T) *site {
	t.Helper()
	s.awaitRows(t, "SHOW MNODES", "role=master")
	return s
}

func (s *site) kill() { s.StopWith(syscall.SIGKILL) }

func (s *site) boot(t *testing.T) {
	t.Helper()
	s.client.Close() // its connections were to the previous process
	s.Start()
	s.ready(t)
}

func (s *site) run(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		programs.Query(t, s.client, statement)
	}
}

// create creates a database with the super table meters.
func (s *site) create(t *testing.T, db, options string) {
	t.Helper()
	s.run(t, "CREATE DATABASE "+db+" "+options, "CREATE STABLE "+db+".meters (ts TIMESTAMP, v BIGINT) TAGS (k INT)")
}

var yesterday = time.Now().Add(-24 * time.Hour).UnixMilli()

// write inserts the rows from..to-1, spread over eight tables. Their values do not compress.
func (s *site) write(t *testing.T, db string, from, to int) {
	t.Helper()
	const maxRows = 20_000 // rows that fit in one statement
	for ; to-from > maxRows; from += maxRows {
		s.write(t, db, from, from+maxRows)
	}
	insert := []byte("INSERT INTO")
	for first := from; first < min(from+8, to); first++ {
		insert = fmt.Appendf(insert, " %s.m%d USING %[1]s.meters (k) TAGS (%[2]d) (ts, v) VALUES", db, first%8)
		for n := first; n < to; n += 8 {
			insert = fmt.Appendf(insert, "(%d,%d)", yesterday+int64(n), int64(n*n*n)*0x1e3779b97f4a7c15)
		}
	}
	s.run(t, string(insert))
}

// listing is a query result, or the --json output of tnode pipe.
type listing []map[string]any

// where returns the rows that meet all conditions. Each condition has the form column=pattern.
func (l listing) where(conditions ...string) listing {
	l = slices.Clone(l)
	for _, c := range conditions {
		column, pattern, _ := strings.Cut(c, "=")
		matches := regexp.MustCompile("^(?s:" + pattern + ")$").MatchString
		l = slices.DeleteFunc(l, func(row map[string]any) bool {
			cell, has := row[column]
			return !has || !matches(client.Text(cell))
		})
	}
	return l
}

// want is like where, but fails the test unless exactly the given number of rows match.
func (l listing) want(t *testing.T, rows int, conditions ...string) listing {
	t.Helper()
	found := l.where(conditions...)
	if len(found) != rows {
		t.Fatalf("got %d rows with %q, want %d, in %v", len(found), conditions, rows, l)
	}
	return found
}

func (l listing) cell(column string) string { return client.Text(l[0][column]) }

const positive = "[1-9][0-9]*"

func listingOf(rows *client.Rows) (l listing) {
	for _, cells := range rows.Data {
		row := map[string]any{}
		for i, c := range rows.Columns {
			row[c.Name] = cells[i]
		}
		l = append(l, row)
	}
	return l
}

func (s *site) show(t *testing.T, statement string) listing {
	t.Helper()
	return listingOf(programs.Query(t, s.client, statement))
}

func (s *site) await(t *testing.T, statement, what string, cond func(listing) bool) (l listing) {
	t.Helper()
	programs.AwaitSeen(t, statement+" has "+what, func() (bool, string) {
		rows, err := s.client.Query(t.Context(), statement)
		if err == nil {
			if l = listingOf(rows); cond(l) {
				return true, ""
			}
		}
		time.Sleep(50 * time.Millisecond) // polling dominates the cost of these tests
		return false, fmt.Sprint(l, err)
	})
	return l
}

// awaitRows waits for rows that meet conditions.
func (s *site) awaitRows(t *testing.T, statement string, conditions ...string) listing {
	t.Helper()
	return s.await(t, statement, fmt.Sprint(conditions), func(l listing) bool { return len(l.where(conditions...)) > 0 }).where(conditions...)
}

func (s *site) awaitCount(t *testing.T, db string, rows int) {
	t.Helper()
	s.awaitRows(t, "SELECT COUNT(*) AS n FROM "+db+".meters", fmt.Sprint("n=", rows))
}

const showStreams = "SHOW REPLICATION STREAMS"

// settle waits until the streams of the given sites are in sync. It makes two passes, because a
// schema change is echoed back once.
func settle(t *testing.T, sites ...*site) {
	t.Helper()
	for _, s := range slices.Concat(sites, sites) {
		s.await(t, showStreams, "all in sync", func(l listing) bool { return len(l.where("status=RUNNING", "diff=0")) == len(l) })
	}
}

// converge waits until both sites have the given number of rows and equal checksums.
func converge(t *testing.T, a, b *site, db string, rows int) {
	t.Helper()
	a.awaitCount(t, db, rows)
	b.awaitCount(t, db, rows)
	programs.AwaitSeen(t, "equal checksums of "+db, func() (bool, string) {
		x, failed := a.client.Checksum(t.Context(), db, math.MinInt64)
		y, err := b.client.Checksum(t.Context(), db, math.MinInt64)
		return failed == nil && err == nil && x == y && x.Rows == uint64(rows), fmt.Sprint(x, failed, y, err)
	})
}

// checkCommand runs cmd and expects the given exit code and all of words in its output. It returns
// the standard output.
func checkCommand(t *testing.T, cmd *exec.Cmd, code int, words ...string) string {
	t.Helper()
	var out, log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &log
	err := cmd.Run()
	all := out.String() + log.String()
	if t.Logf("%s\n%s", strings.Join(cmd.Args[1:], " "), all); cmd.ProcessState.ExitCode() != code {
		t.Fatalf("got %v, want exit code %d", err, code)
	}
	for _, w := range words {
		if !strings.Contains(all, w) {
			t.Fatalf("the output lacks %q", w)
		}
	}
	return out.String()
}

// commandTimeout stops a hung command before the test binary times out and loses the test's logs.
const commandTimeout = 2 * time.Minute

func command(t *testing.T, program string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "PATH="+programs.Path("")+":"+os.Getenv("PATH")), time.Second
	return cmd
}

func tnode(t *testing.T, code int, args string, words ...string) string {
	t.Helper()
	return checkCommand(t, command(t, programs.Path("tnode"), strings.Fields(args)...), code, words...)
}

// pipe runs tnode pipe with this site as the source.
func (s *site) pipe(t *testing.T, code int, args string, words ...string) (l listing) {
	t.Helper()
	out := tnode(t, code, "pipe "+args+" --json -f "+s.Peer, words...)
	d := json.NewDecoder(strings.NewReader(out))
	d.UseNumber()
	if err := d.Decode(&l); err != nil && (code == 0 || out != "") {
		t.Fatal(err)
	}
	return l
}

func writeFile(t *testing.T, dir, name, line string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(line+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
