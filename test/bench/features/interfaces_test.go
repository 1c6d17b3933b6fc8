package features

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// This file has the clients of the interfaces, and the constructors of jobs that use them.
// Each fails the test on an error, and a query also fails it if its answer is empty.

// A job is one row of the result. It does not depend on other jobs.
type job struct {
	via, name string
	prepare   func(*site) // optional, and not measured
	run       func(*site)
	changes   bool // it changes the site, so it runs only once
}

// after returns the job with a preparation.
func (j job) after(prepare func(*site)) job {
	j.prepare = prepare
	return j
}

// once returns the job, marked as one that changes the site.
func (j job) once() job {
	j.changes = true
	return j
}

// change returns a job that runs once.
func change(via, name string, run func(*site)) job {
	return job{via: via, name: name, run: run}.once()
}

// request sends a request as root, and returns the body of the response, which must have the given status.
func (s *site) request(method, path, body string, status int) string {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.address+path, strings.NewReader(body))
	s.must(err)
	request.SetBasicAuth("root", "taosdata")
	response, err := http.DefaultClient.Do(request)
	s.must(err)
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	s.must(err)
	s.expect(response.StatusCode == status, path, string(answer))
	return string(answer)
}

// get is like request, for a query that is appended to path.
func (s *site) get(path, query string) string {
	s.t.Helper()
	return s.request(http.MethodGet, s.names.Replace(path)+url.QueryEscape(s.names.Replace(query)), "", http.StatusOK)
}

func (s *site) expect(ok bool, request, answer string) {
	s.t.Helper()
	if !ok {
		s.t.Fatalf("%.300s: unexpected answer: %.300s ... %s", request, answer, answer[max(0, len(answer)-300):])
	}
}

// sql runs a statement through REST, and returns the response.
func (s *site) sql(statement string) string {
	s.t.Helper()
	answer := s.request(http.MethodPost, "/rest/sql/d", s.names.Replace(statement), http.StatusOK)
	s.expect(strings.HasPrefix(answer, `{"code":0,`), statement, answer)
	return answer
}

// query is like sql, for a statement that must return a row.
func (s *site) query(statement string) {
	s.t.Helper()
	answer := s.sql(statement)
	tail := answer[strings.LastIndexByte(answer, ']')+1:]
	s.expect(strings.HasPrefix(tail, `,"rows":`) && !strings.HasPrefix(tail, `,"rows":0`), statement, answer)
}

// statements returns a function that runs each of list.
func statements(list ...string) func(*site) {
	return func(s *site) {
		for _, statement := range list {
			s.sql(statement)
		}
	}
}

// summarize returns a job that creates a stream, and waits until it has written the given number of rows for the history.
func summarize(query string, rows func(*site) int) job {
	return change("REST", "a stream's history", func(s *site) {
		s.sql("CREATE STREAM summary FILL_HISTORY 1 INTO summaries AS " + query)
		done := fmt.Sprint("SELECT status FROM information_schema.ins_streams WHERE status = 'ready' AND rows_written >= ", rows(s))
		programs.AwaitAfter(s.t, 5*time.Minute, done, func() (bool, string) {
			time.Sleep(quietPeriod) // so that the polls cost little
			return len(programs.Query(s.t, s.cluster.Client, done).Data) > 0, ""
		})
		s.sql("DROP STREAM summary")
	})
}

func rest(name, query string) job {
	return job{via: "REST", name: name, run: func(s *site) { s.query(query) }}
}

func restCSV(name, query string) job {
	return job{via: "REST", name: name, run: func(s *site) {
		answer := s.get("/rest/csv/d?conn_tz=Europe/Berlin&decimal_comma=true&delimiter=tab&q=", query)
		s.expect(strings.Count(answer, "\n") > 1, query, answer)
	}}
}

// console returns a job for the requests of a page: statements, and paths that start with a slash. Lists may be empty.
func console(name string, requests ...string) job {
	return job{via: "console", name: name, run: func(s *site) {
		for _, r := range requests {
			if strings.HasPrefix(r, "/") {
				s.request(http.MethodGet, r, "", http.StatusOK)
			} else {
				s.sql(r)
			}
		}
	}}
}

// trends returns a job for a query of the console's charts and pickers.
func trends(name, query string) job {
	return job{via: "console", name: name, run: func(s *site) { s.query(query) }}
}

func influxQL(name, query string) job {
	return job{via: "InfluxQL", name: name, run: func(s *site) {
		answer := s.get("/query?db=d&epoch=ms&q=", query)
		s.expect(strings.Contains(answer, `"values":[[`), query, answer)
	}}
}

// promQL returns a job for an endpoint of Prometheus's API, such as "query_range?step=60". It covers all times of the shape.
func promQL(name, endpoint, query string) job {
	path, step, _ := strings.Cut(endpoint, "?")
	target := "/prometheus/d/api/v1/" + path + "?start={from}e-3&end={to}e-3&time={to}e-3&" + step + "&" // in seconds
	switch {
	case strings.HasPrefix(path, "query"):
		target += "query="
	case query != "":
		target += "match[]="
	}
	return job{via: "PromQL", name: name, run: func(s *site) {
		answer := s.get(target, query)
		s.expect(!strings.Contains(answer, `"result":[]`) && !strings.Contains(answer, `"data":[]`), query, answer)
	}}
}

// batches joins items with a separator, 5,000 at a time, as Telegraf and Prometheus do.
func batches(items iter.Seq[string], separator string) iter.Seq[string] {
	const batchItems = 5000
	return func(yield func(string) bool) {
		var batch []string
		for item := range items {
			if batch = append(batch, item); len(batch) < batchItems {
				continue
			}
			if !yield(strings.Join(batch, separator)) {
				return
			}
			batch = batch[:0]
		}
		if len(batch) > 0 {
			yield(strings.Join(batch, separator))
		}
	}
}

// write sends line protocol with times in milliseconds.
func (s *site) write(lines iter.Seq[string]) {
	s.t.Helper()
	for batch := range batches(lines, "\n") {
		s.request(http.MethodPost, "/write?db=d&precision=ms", batch, http.StatusNoContent)
	}
}

// connect opens a WebSocket connection to the database d.
func (s *site) connect() wstest.Conn {
	c := wstest.Login(s.t, s.address, "root", "taosdata")
	wstest.Expect(s.t, c.Query(1, "USE d"), "")
	return c
}

func webSocket(name, query string) job {
	return job{via: "WebSocket", name: name, run: func(s *site) {
		c := s.connect()
		result := wstest.Expect(s.t, c.Query(1, s.names.Replace(query)), "").ID
		blocks := 0
		for wstest.Expect(s.t, c.Fetch(result), "").Block != nil {
			blocks++
		}
		s.expect(blocks > 0, query, "no rows")
	}}
}

// tnode runs a command, which must exit with the given code, and adds its cost to the current run.
// Its arguments are the words of line, and then more.
func (s *site) tnode(code int, line string, more ...string) {
	s.t.Helper()
	args := slices.Concat(strings.Fields(line), more)
	for i := range args {
		args[i] = s.names.Replace(args[i])
	}
	if !strings.HasPrefix(line, "backup verify") { // it needs no host
		args = slices.Insert(args, 1, "-h", s.address)
	}

	var messages bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), programs.Path("tnode"), args...)
	cmd.Dir, cmd.Stderr = s.dir, &messages
	s.must(cmd.Start())

	// The peak that wait(2) reports includes the memory of this process, which the child had until its exec.
	stop := loop.Go(s.t.Context(), func(ctx context.Context) {
		for ctx.Err() == nil {
			peak, _ := rig.PeakMemory(cmd.Process.Pid) // zero once the process has ended
			s.current.commandBytes = max(s.current.commandBytes, peak)
			time.Sleep(5 * time.Millisecond)
		}
	})
	_ = cmd.Wait() // the exit code reports any failure
	stop()

	s.current.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	s.expect(cmd.ProcessState.ExitCode() == code, line, messages.String())
}

// running returns a function that runs a command, which must succeed.
func running(line string, more ...string) func(*site) {
	return func(s *site) { s.tnode(0, line, more...) }
}

func command(name, line string, more ...string) job {
	return job{via: "command", name: name, run: running(line, more...)}
}
