package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A request is sent to a host that may have no master. The password of root is the default one.
type request struct{ user, prefer, path, body string }

func staleSQL(statement string) request { return request{"root", "stale", "/rest/sql", statement} }

// send returns the body of the response, and the time in its header Complete-Until. It may run in any goroutine.
func (r request) send(t *testing.T, h *process) (body string, until time.Time) {
	password := map[bool]string{true: "taosdata", false: "a long password"}[r.user == "root"]
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.HTTP+r.path, strings.NewReader(r.body))
	if err != nil {
		return err.Error(), until
	}
	req.SetBasicAuth(r.user, password)
	req.Header.Set("Prefer", r.prefer)
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error(), until
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error(), until
	}
	until, _ = time.Parse(time.RFC3339, response.Header.Get("Complete-Until"))
	return string(text), until
}

// await repeats r until its response contains want.
func (r request) await(t *testing.T, h *process, want string) (body string, until time.Time) {
	t.Helper()
	programs.AwaitSeen(t, r.path+" "+r.body+" returns "+want, func() (bool, string) {
		body, until = r.send(t, h)
		return strings.Contains(body, want), body
	})
	return body, until
}

// awaitWatermarks waits until h has stored watermarks that are newer than the call. The first round may be under way.
func awaitWatermarks(t *testing.T, h *process) {
	t.Helper()
	for range 3 {
		since := time.Now()
		await(t, "new watermarks", func() bool {
			info, err := os.Stat(filepath.Join(h.Dir, "data", "watermarks"))
			return err == nil && info.ModTime().After(since)
		})
	}
}

func killAll(processes ...*process) {
	for _, p := range processes {
		p.StopWith(syscall.SIGKILL)
	}
}

func TestLastHostAnswersMarkedReads(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2, "maxRetryWaitTime 10s").Start()
	last := c.Hosts[1]
	for _, statement := range []string{
		"CREATE DATABASE d REPLICA 2 VGROUPS 2 PRECISION 'ns'",
		"CREATE USER viewer PASS 'a long password'",
		"CREATE USER stranger PASS 'a long password'",
		"GRANT READ ON d.* TO viewer",
		"CREATE TABLE d.t (ts TIMESTAMP, v BIGINT)",
		"INSERT INTO d.t VALUES (NOW, 1)",
	} {
		query(t, c.Client, statement)
	}

	// The rows fill several pages in each vgroup.
	const rows = 200_000
	newest := time.Now().Add(-time.Minute).UnixMilli()
	var lines strings.Builder
	for i := range rows {
		fmt.Fprintf(&lines, "pump,n=%d value=%d %d\n", i%8, i, newest-int64(i))
	}
	if body, _ := (request{"root", "", "/write?db=d&precision=ms", lines.String()}).send(t, last); body != "" {
		t.Fatal(body)
	}
	reads := map[string]request{
		"[[200000]]": {"viewer", "wait=3, Stale", "/rest/sql", "SELECT COUNT(*) FROM d.pump"},
		",200000]]":  {"viewer", "stale", "/query?db=d&q=" + url.QueryEscape("SELECT count(value) FROM pump"), ""},
		`"200000"`:   {"viewer", "stale", "/prometheus/d/api/v1/query?query=" + url.QueryEscape("sum(count_over_time(pump_value[1h]))"), ""},
	}
	for want, r := range reads {
		if body, until := r.await(t, last, want); !until.IsZero() || strings.Contains(body, "Not live") {
			t.Errorf("a healthy pair answers with %s, complete until %v", body, until)
		}
	}

	// The vgroups are idle from here on.
	awaitWatermarks(t, last)
	idle := time.Now()
	awaitWatermarks(t, last)
	killAll(c.Arbitrator, c.Hosts[0])
	died := time.Now()

	check := func() {
		t.Helper()
		for want, r := range reads {
			body, until := r.await(t, last, want)
			if until.Before(idle) || until.After(died) {
				t.Errorf("%s is complete until %v, want %v to %v", r.path, until, idle, died)
			}
			if r.path != "/rest/sql" && !strings.Contains(body, "Not live: complete until") {
				t.Errorf("%s has no warning: %s", r.path, body)
			}
		}
		if body, until := staleSQL("SHOW DATABASES").send(t, last); until.IsZero() || until.After(died) {
			t.Errorf("SHOW DATABASES gets %s, complete until %v", body, until)
		}
		checkRefusals(t, last, reads)
	}
	check()
	killAll(last)
	last.Start()
	check()

	file := filepath.Join(t.TempDir(), "pump.csv")
	for _, command := range [][]string{
		{"sql", "--stale", "-c", last.Conf, "-s", "SELECT COUNT(*) FROM d.pump"},
		{"export", "--stale", "-c", last.Conf, "-d", "d", "--table", "pump", file},
	} {
		if out := mustRunTnode(t, command...); !strings.Contains(out, "200000") || strings.Count(out, "Not live: complete until") != 1 {
			t.Errorf("%v printed %s", command, out)
		}
	}
	c.Hosts[0].Start()
	await(t, "a master answers again", func() bool {
		body, until := staleSQL("SELECT COUNT(*) FROM d.pump").send(t, last)
		return until.IsZero() && strings.Contains(body, "[[200000]]")
	})
}

// checkRefusals checks the requests that a host without a master must not answer.
func checkRefusals(t *testing.T, h *process, reads map[string]request) {
	refusals := map[request]string{
		{"stranger", "stale", "/rest/sql", "SELECT COUNT(*) FROM d.t"}: "denied",
		{"root", "stale", "/write?db=d", "pump,n=1 value=1"}:           "master",
		{"root", "stale", "/query?q=CREATE+DATABASE+other", ""}:        "master",

		staleSQL("INSERT INTO d.t VALUES (NOW, 1)"):                         "no master",
		staleSQL("INSERT INTO d.t SELECT ts, v FROM d.t WHERE v < 0"):       "no master",
		staleSQL("DELETE FROM d.t WHERE ts < 0"):                            "no master",
		staleSQL("CREATE TABLE IF NOT EXISTS d.t (ts TIMESTAMP, v BIGINT)"): "no master",
		staleSQL("SELECT * FROM newer.t"):                                   "no master",
		staleSQL("SELECT * FROM d.pumpe"):                                   "? Not live",
		staleSQL("SELECT * FROM d.newer"):                                   "Not live",
	}
	for _, r := range reads {
		r.prefer = ""
		refusals[r] = "--stale"
	}

	var all sync.WaitGroup // most of them wait for maxRetryWaitTime
	for r, want := range refusals {
		all.Go(func() {
			body, _ := r.send(t, h)
			if !strings.Contains(body, want) || strings.Contains(body, "?.") {
				t.Errorf("%v: got %s, want an error with %q", r, body, want)
			}
			if want != "--stale" && strings.Contains(body, "--stale") {
				t.Errorf("%v: got %s, but --stale would not help", r, body)
			}
		})
	}
	all.Wait()
}

// The stated time must not follow a clock that is ahead, nor advance while a host is behind.
func TestCompleteUntilIsNeverLate(t *testing.T) {
	t.Parallel()
	for ahead := range 2 {
		t.Run(fmt.Sprintf("the clock of host %d is ahead", ahead), func(t *testing.T) {
			t.Parallel()
			c := programs.NewCluster(t, 2)
			c.Hosts[ahead].SetClock(10 * time.Minute)
			c.Start()
			other, last := c.Hosts[0], c.Hosts[1]
			query(t, c.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
			query(t, c.Client, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
			awaitInSync(t, c.Client)
			began := time.Now()
			insertRows(t, c.Client, 0, 10)
			awaitWatermarks(t, last)

			killAll(last)
			insertRows(t, dial(t, other), 10, 11)
			missed := time.Now()
			killAll(other, c.Arbitrator)
			_, until := staleSQL("SELECT COUNT(*) FROM d.t").await(t, last.Start(), "[[10]]")
			if until.Before(began) || until.After(missed) {
				t.Errorf("complete until %v, want %v to %v", until, began, missed)
			}
		})
	}
}

// The host is removed while it is off, so it still has its replicas when it learns that.
func TestRemovedHostRefusesMarkedReads(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arbitrator, a, b, c := testhost.PairWithTable(t, "maxRetryWaitTime 10s")
		insertRows(t, c, 0, 10)
		awaitWatermarks(t, b)
		b.Stop()
		c = dial(t, a)
		third := testhost.NewHost(t, a.Peer, arbitrator.Peer, "maxRetryWaitTime 10s").Start()
		programs.Admit(t, a, third)
		await(t, "the third host joins", func() bool { return isDnodeReady(t, c, "3") })
		query(t, c, "DROP DNODE 2")
		await(t, "the host is removed", func() bool { status, _ := dnodeStatus(t, c, "2"); return status == "" })

		read := staleSQL("SELECT COUNT(*) FROM d.t")
		read.await(t, b.Start(), fmt.Sprintf(`"code":%d`, errcode.NoDnode))
		for _, h := range []*process{b, a, third, arbitrator} {
			h.Stop()
		}
		read.await(t, b.Start(), "was removed")
	})
}

// The last host states one time in its answers, in its alarm and in tnode recover, although one vgroup has long been idle.
func TestLastHostStatesOneTime(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	query(t, c, "CREATE DATABASE idle REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE idle.t (ts TIMESTAMP, n BIGINT)")
	query(t, c, "INSERT INTO idle.t VALUES (NOW, 1)")
	awaitInSync(t, c)
	idleSince := time.Now()
	await(t, "the vgroup has been idle for a while", func() bool { return time.Since(idleSince) > 3*time.Second })
	insertRows(t, c, 0, 10)
	awaitWatermarks(t, b)
	arb.StopWith(syscall.SIGKILL)
	a.StopWith(syscall.SIGKILL)

	_, until := staleSQL("SELECT COUNT(*) FROM idle.t").await(t, b, `"rows":1`)
	want := "is complete until " + until.UTC().Format(time.DateTime+" MST") + "."
	statesTime := func(out string) bool { return strings.Contains(strings.Join(strings.Fields(out), " "), want) }
	programs.AwaitSeen(t, "the alarm says that the copy "+want, func() (bool, string) {
		_, out := statusOf(t, b)
		return statesTime(out), out
	})

	b.StopWith(syscall.SIGTERM)
	if _, out := runTnode(t, "recover", "-c", b.Conf, "--arbitrator-is-lost"); !statesTime(out) {
		t.Errorf("tnode recover does not say that the copy %s\n%s", want, out)
	}
}
