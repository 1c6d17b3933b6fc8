package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/influxdb"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// This file moves a database from a real InfluxDB to a pair.

var migratePoints = flag.Int("migrate-points", 40_000, "generated points of TestMigrateFromInfluxDB; half of them lie in one day")

const (
	influxUser, influxPassword = "admin", "old-secret-7"

	migrateDays     = 20
	migrateSeries   = 100
	valuesPerPoint  = 4
	firstSerial     = 1<<53 + 1
	maxMigrateBytes = 200e6
)

// oddLines lack their timestamps.
var oddLines = []string{
	`a.b,k.1=v,tbname=t,x=tag a.b=1,a_b=2i,x=3,_ts=4,tbname="five"`,
	`a_b a.b="other measurement"`,
	`Mixed\ Case\,,t\ \=\,=v\ \=\,é"',p=c:\dir\\\,x f\ \=\,"'=-0,` + "back`quote=true",
	"texts,tab=a\tb empty=\"\",lines=\"a\nb\\\\\\\"\",binary=\"a\xff\x00b\",long=\"" + strings.Repeat("é", 30_000) + `"`,
	`limits low=-9223372036854775808i,high=9223372036854775807i,tiny=5e-324,huge=1.7976931348623157e308,third=0.3333333333333333`,
	`metrics v=1`,
	`ns\=2;s\=Temp\"7,k\"=v\" f\"=1`,
	`backslash g\\"=1`,
	strings.Repeat("m", 300) + "," + strings.Repeat("t", 100) + "=1 " + strings.Repeat("f.", 96) + "=1",
}

// migration is the fixture. The tool reaches InfluxDB through a proxy, which can pause it.
type migration struct {
	*programs.Cluster
	influx *influxdb.Server
	proxy  *httptest.Server
	dir    string // the tool's working directory
	secret string // the file with the password
	start  time.Time

	mu      sync.Mutex
	queries []*http.Request // of the current run
	reads   int             // the number of those that ask for points
	pauseAt int             // the read that waits until resume is closed, from 1
	paused  chan struct{}
	resume  chan struct{}
}

func newMigration(t *testing.T, influxConfig ...string) *migration {
	m := &migration{influx: influxdb.Start(t, influxUser, influxPassword, influxConfig...), dir: t.TempDir(), secret: filepath.Join(t.TempDir(), "password")}
	m.Cluster = programs.NewCluster(t, 2).Start()
	m.start = time.Now().Truncate(24 * time.Hour).Add(-2 * migrateDays * 24 * time.Hour)
	if err := os.WriteFile(m.secret, []byte(influxPassword+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: m.influx.HTTP})
	m.proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.observe(r)
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(m.proxy.Close)
	return m
}

var readOnlyInfluxQL = regexp.MustCompile(`^(SHOW|SELECT) `)

func (m *migration) observe(r *http.Request) {
	statement := r.URL.Query().Get("q")
	if r.Method != http.MethodGet || !readOnlyInfluxQL.MatchString(statement) || strings.Contains(r.RequestURI, influxPassword) {
		m.T.Errorf("the tool sent %s %s", r.Method, r.RequestURI)
	}
	m.mu.Lock()
	m.queries = append(m.queries, r.Clone(m.T.Context()))
	pause := false
	if strings.HasSuffix(statement, "GROUP BY *") {
		m.reads++
		pause = m.reads == m.pauseAt
	}
	paused, resume := m.paused, m.resume
	m.mu.Unlock()
	if pause {
		close(paused)
		select {
		case <-resume:
		case <-r.Context().Done():
		}
	}
}

func (m *migration) day(n int) int64 {
	return m.start.Add(time.Duration(n) * 24 * time.Hour).UnixNano()
}

// fill writes the source. The generated measurement is first in the alphabet, so it is copied first.
func (m *migration) fill() {
	m.influx.Exec(`CREATE DATABASE plant; CREATE RETENTION POLICY "one year" ON plant DURATION 52w REPLICATION 1 SHARD DURATION 1d`)
	var lines strings.Builder
	for i := range *migratePoints {
		day := i / migrateSeries % (2 * migrateDays)
		if day >= migrateDays {
			day = 5
		}
		fmt.Fprintf(&lines, "Boiler,line=%d,id=b%d bar=%v,serial=%di,on=%t,state=\"s%d\" %d\n",
			i%4, i%migrateSeries, float64(i)/7, firstSerial+i, i%2 == 0, i%10, m.day(day)+int64(i)*1001)
		if lines.Len() > 1<<20 {
			m.influx.Write("plant", "", lines.String())
			lines.Reset()
		}
	}
	for _, line := range oddLines {
		fmt.Fprintf(&lines, "%s %d\n", line, m.day(0))
	}
	lines.WriteString("old v=1 -2000000000000000001\nold v=2 0\n") // in 1906 and 1970
	for i, v := range []string{`"text"`, "true", "7i", "9007199254740993i", "2.5"} {
		fmt.Fprintf(&lines, "drift v=%s,v_string=%di %d\n", v, i, m.day(7*i)) // a shard group has seven days
	}
	m.influx.Write("plant", "", lines.String())

	// The other policy has a point with the same series and time. Its shard groups overlap.
	m.influx.Write("plant", "one year", fmt.Sprintf("metrics v=2 %d", m.day(0)))
	monday := time.Unix(0, m.day(14)).Truncate(7 * 24 * time.Hour)
	m.influx.Write("plant", "one year", fmt.Sprintf(`drift n=9007199254740993i,s="text" %d`, monday.UnixNano()))
	m.influx.Exec(`ALTER RETENTION POLICY "one year" ON plant SHARD DURATION 7d`)
	m.influx.Write("plant", "one year", fmt.Sprintf("drift n=0.5,s=1.5 %d", monday.Add(48*time.Hour).UnixNano()))
}

// A migrateRun is one run of the tool.
type migrateRun struct {
	*exec.Cmd
	output bytes.Buffer
	exited chan struct{}
}

// begin starts the tool. If pauseAt is positive, it returns when the proxy holds back that read.
func (m *migration) begin(pauseAt int, flags ...string) *migrateRun {
	m.T.Helper()
	m.mu.Lock()
	m.queries, m.reads = nil, 0
	m.pauseAt, m.paused, m.resume = pauseAt, make(chan struct{}), make(chan struct{})
	m.mu.Unlock()
	args := []string{"migrate", "-h", m.Hosts[0].HTTP + "," + m.Hosts[1].HTTP, "--from-password-file", m.secret, "--from", sourceURL(m.proxy.Listener.Addr().String())}
	r := &migrateRun{Cmd: exec.CommandContext(m.T.Context(), programs.Path("tnode"), append(args, flags...)...), exited: make(chan struct{})}
	r.Dir, r.Stdout, r.Stderr = m.dir, &r.output, &r.output
	if err := r.Start(); err != nil {
		m.T.Fatal(err)
	}
	go func() {
		defer close(r.exited)
		_ = r.Wait() // expect checks the exit code
	}()
	if pauseAt > 0 {
		select {
		case <-m.paused:
		case <-r.exited:
			m.T.Fatalf("the tool ended before read %d:\n%s", pauseAt, &r.output)
		}
	}
	return r
}

func sourceURL(address string) string { return "influxdb://" + influxUser + "@" + address + "/plant" }

// expect waits for the end of a run, and checks its exit code, its memory, and that its output matches all patterns.
func (m *migration) expect(r *migrateRun, code int, patterns ...string) {
	m.T.Helper()
	<-r.exited
	output := r.output.String()
	m.T.Logf("%s\n%s", r.Args[8:], output)
	if got := r.ProcessState.ExitCode(); got != code {
		m.T.Fatalf("exit code %d, want %d", got, code)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(output) {
			m.T.Errorf("the output does not match %q", pattern)
		}
	}
	if strings.Contains(output, influxPassword) {
		m.T.Error("the output has the password")
	}
}

func (m *migration) expectRows(statement string, want ...string) {
	m.T.Helper()
	if got := m.rows(statement); !slices.Equal(got, want) {
		m.T.Errorf("%s:\n got %q\nwant %q", statement, got, want)
	}
}

func (m *migration) rows(statement string) (rows []string) {
	m.T.Helper()
	for _, row := range programs.Query(m.T, m.Client, statement).Data {
		var cells []string
		for _, cell := range row {
			cells = append(cells, client.Text(cell))
		}
		rows = append(rows, strings.Join(cells, "|"))
	}
	return rows
}

func (m *migration) writeTarget(lines string) {
	m.T.Helper()
	if rejection, err := m.Client.WriteLines(m.T.Context(), "plant", "ns", []byte(lines)); err != nil || rejection.Count > 0 {
		m.T.Fatal(rejection, err)
	}
}

// peakBytes returns the peak resident memory of a run. The process's rusage would include the test's.
func (r *migrateRun) peakBytes() (peak float64) {
	for {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.Process.Pid)) // fails after the exit
		var kiB float64
		if _, rest, ok := strings.Cut(string(status), "VmHWM:"); ok {
			_, _ = fmt.Sscan(rest, &kiB) // the caller checks the result
		}
		peak = max(peak, 1024*kiB)
		select {
		case <-r.exited:
			return peak
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// cpuTime returns the total CPU time of processes.
func (m *migration) cpuTime(processes ...*programs.Process) (total time.Duration) {
	for _, p := range processes {
		used, err := rig.ProcessCPUTime(p.Cmd.Process.Pid)
		if err != nil {
			m.T.Fatal(err)
		}
		total += used
	}
	return total
}

// measure runs the tool without the proxy, logs its rate, and checks its memory. It also logs CPU times,
// because the programs slow each other down if they share too few processors.
func (m *migration) measure(what string, flags ...string) {
	m.T.Helper()
	source, hosts := m.cpuTime(m.influx.Process), m.cpuTime(m.Hosts...)
	began := time.Now()
	r := m.begin(0, append(flags, "--from", sourceURL(m.influx.HTTP), "--database", "timed")...)
	peak := r.peakBytes()
	m.T.Logf("%s: %.0f points a second, including the plan; peak RSS %.0f MB", what, float64(*migratePoints)/time.Since(began).Seconds(), peak/1e6)
	m.T.Logf("%s: CPU time of InfluxDB %.2f s, of the tool %.2f s, of both hosts %.2f s", what, (m.cpuTime(m.influx.Process) - source).Seconds(),
		(r.ProcessState.UserTime() + r.ProcessState.SystemTime()).Seconds(), (m.cpuTime(m.Hosts...) - hosts).Seconds())
	m.expect(r, 0)
	if peak == 0 || peak > maxMigrateBytes {
		m.T.Errorf("%s: peak RSS %.0f bytes, want at most %.0f", what, peak, maxMigrateBytes)
	}
}

// measureSource repeats the queries of the last run, including those of its plan, and discards their results.
func (m *migration) measureSource() {
	m.mu.Lock()
	queries := m.queries
	m.mu.Unlock()
	source := m.cpuTime(m.influx.Process)
	began := time.Now()
	for _, r := range queries {
		r.RequestURI, r.URL.Scheme, r.URL.Host = "", "http", m.influx.HTTP
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			m.T.Fatal(err)
		}
		_, err = io.Copy(io.Discard, response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK {
			m.T.Fatal(response.Status, err)
		}
	}
	m.T.Logf("InfluxDB alone: %.0f points a second, in %d queries; CPU time %.2f s",
		float64(*migratePoints)/time.Since(began).Seconds(), len(queries), (m.cpuTime(m.influx.Process) - source).Seconds())
}

// checkValues does not rely on the tool's own comparison.
func (m *migration) checkValues() {
	n := *migratePoints
	m.expectRows("SELECT COUNT(bar), COUNT(state), COUNT(`on`), MIN(serial), MAX(serial), MAX(bar) = "+fmt.Sprint(float64(n-1)/7)+" FROM plant.`Boiler`",
		fmt.Sprintf("%d|%d|%d|%d|%d|true", n, n, n, firstSerial, firstSerial+n-1))
	m.expectRows("SELECT CAST(_ts AS BIGINT), v FROM plant.old ORDER BY _ts", "-2000000000000000001|1", "0|2")
	m.expectRows("SELECT v, v_integer, v_boolean, v_string_, v_string FROM plant.drift ORDER BY _ts",
		"|||text|0", "||true||1", "7||||2", "|9007199254740993|||3", "2.5||||4")
	m.expectRows("SELECT n, n_integer, s, s_string FROM plant_one_year.drift ORDER BY _ts", "|9007199254740993||text", "0.5||1.5|")
	m.expectRows("SELECT v FROM plant.metrics", "1")
	m.expectRows("SELECT v FROM plant_one_year.metrics", "2")
	m.expectRows("SELECT name, `replica`, `precision` FROM information_schema.ins_databases WHERE name LIKE 'plant%' ORDER BY name", "plant|2|ns", "plant_one_year|2|ns")

	// If a collector sends the original lines, they must find the same tables, columns and values.
	contents := func() (rows []string) {
		for _, name := range m.rows("SHOW plant.STABLES") {
			if name != "Boiler" {
				rows = append(rows, m.rows("SELECT tbname, * FROM plant.`"+name+"`")...)
			}
		}
		slices.Sort(rows)
		return rows
	}
	before := contents()
	for _, line := range oddLines {
		m.writeTarget(fmt.Sprintf("%s %d", line, m.day(0)))
	}
	if after := contents(); !slices.Equal(before, after) {
		m.T.Errorf("the original lines changed the copy from\n%.300q\nto\n%.300q", before, after)
	}
}

func TestMigrateRefillsDroppedTagAndTable(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant")
	m.influx.Write("plant", "", "pump,id=p1,hall.name=a,v=x v=1 5")
	m.expect(m.begin(0), 0, "Copied 1 value")
	m.expect(m.begin(0), 0, "Copied 0 values")

	programs.Query(t, m.Client, "ALTER STABLE plant.pump DROP TAG id")
	m.expect(m.begin(0, "--verify"), 1)
	m.expect(m.begin(0), 0, "Copied 1 value")
	m.expect(m.begin(0, "--verify"), 0, "All are equal")

	programs.Query(t, m.Client, "DROP STABLE plant.pump")
	if _, err := m.Client.WriteLines(t.Context(), "plant", "ns", []byte("pump,id=p1 v=2")); err != nil {
		t.Fatal(err)
	}
	m.expect(m.begin(0), 0, "Copied 1 value")
	m.expect(m.begin(0, "--verify"), 0, "All are equal")
}

// The number of queries follows neither the days nor the shard groups, and later runs repeat few values.
func TestMigrateSparseHistory(t *testing.T) {
	t.Parallel()
	const items, days = 3, 250
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant")
	var lines strings.Builder
	for i := range items * days {
		fmt.Fprintf(&lines, "item%d value=%d %d\n", i/days, i, m.day(-i%days))
	}
	m.influx.Write("plant", "", lines.String())
	m.expect(m.begin(0), 0, "Copied 750 values")
	m.mu.Lock()
	const fixed, perItem = 3, 5 // its fields, its series, two counts and one read
	if len(m.queries) > fixed+perItem*items {
		t.Errorf("the copy took %d queries", len(m.queries))
	}
	m.mu.Unlock()
	m.influx.Write("plant", "", fmt.Sprintf("item0 value=1 %d\nitem1 value=1 %d", m.day(1), m.day(-days)))
	m.expect(m.begin(0), 0, "Copied 2 values")
	m.influx.Write("plant", "", fmt.Sprintf("item0 value=1 %d", m.day(-100)+1)) // 249 days now have the recorded count
	m.expect(m.begin(0), 0, "Copied 251 values")
	m.expect(m.begin(0), 0, "Copied 0 values")
	m.expect(m.begin(0, "--verify"), 0, "Compared 753 values")
}

// InfluxDB answers a query for a field such as _name with metadata.
func TestMigrateReportsUnreadableFields(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant")
	m.influx.Write("plant", "", fmt.Sprintf("only _name=1 %[1]d\nboth,k=a _tagKey=1,_fieldKey=2,v=3,n=4i %[1]d\ntagged,_name=a v=5 %[1]d", m.day(0)))
	const note = `InfluxQL cannot read field "_name" of measurement "only"`
	m.expect(m.begin(0, "--dry-run"), 0, note, "3 of 3 values")
	m.expect(m.begin(0), 4, note, "Copied 3 values", "rejected 3 fields")
	m.expect(m.begin(0, "--verify"), 4, "compared 3 values without a difference, but rejected 3 fields")
	m.expectRows("SELECT * FROM plant.`both` WHERE _ts < 1")
	m.expectRows("SELECT k, v, n FROM plant.`both`", "a|3|4")
}

// Neither the gap after a point of 1970 nor a long shard group may exceed the source's limit on the days of a query.
func TestMigrateWithinMaxSelectBuckets(t *testing.T) {
	t.Parallel()
	m := newMigration(t, "[coordinator]", "max-select-buckets = 20")
	m.influx.Exec("CREATE DATABASE plant WITH SHARD DURATION 52w")
	lines := "pump v=1 0\n"
	for i := range 60 {
		lines += fmt.Sprintf("pump v=1 %d\npump v=1 %d\n", m.day(-i), m.day(-i)-1)
	}
	m.influx.Write("plant", "", lines)
	m.expect(m.begin(0), 0, "Copied 121 values")
	m.expect(m.begin(0), 0, "Copied 0 values")
	m.expect(m.begin(0, "--verify"), 0, "Compared 121 values .* All are equal")
}

func TestMigrateMixedNumbersAndContinuousQueries(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	for _, db := range []string{"other", "plant"} {
		m.influx.Exec("CREATE DATABASE " + db)
		m.influx.Exec(fmt.Sprintf("CREATE CONTINUOUS QUERY means ON %s BEGIN SELECT mean(a) INTO hourly FROM pump GROUP BY time(1h) END", db))
	}
	m.influx.Write("plant", "", fmt.Sprintf("pump a=0.5,b=1e30,c=0.5,d=1i %d\npump a=2i,b=2i,c=-9007199254740993i,d=0.5 %d", m.day(0), m.day(7)))
	m.expect(m.begin(0, "--dry-run"), 0, "a DOUBLE, b DOUBLE, c BIGINT, d DOUBLE", `needs a stream:\n  CREATE CONTINUOUS QUERY means ON plant .* END\nFor example`)
	m.expect(m.begin(0), 0, "Copied 8 values")
	m.expectRows("SELECT a, c, c_float, d FROM plant.pump ORDER BY _ts", "0.5||0.5|1", "2|-9007199254740993||0.5")
	m.writeTarget(fmt.Sprintf("pump a=3i %[1]d\ntank v=3i %[1]d", m.day(8)))

	// A collector has created the column, so the plan leaves its conversion to the user.
	const convert = "ALTER STABLE plant.tank MODIFY COLUMN `v` DOUBLE"
	m.influx.Write("plant", "", fmt.Sprintf("tank v=0.5 %d", m.day(0)))
	m.expect(m.begin(0), 0, convert)
	programs.Query(t, m.Client, convert)
	m.expect(m.begin(0, "--verify"), 1, "lacks 1")
	m.expect(m.begin(0), 0, "Copied 1 value")
	m.expectRows("SELECT v FROM plant.tank ORDER BY _ts", "0.5", "3")
}

func TestMigrateFromInfluxDB(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.fill()
	m.expect(m.begin(0, "--dry-run"), 0, fmt.Sprintf("Boiler.: %d values", valuesPerPoint**migratePoints), `Its boolean values go to "v_boolean"`)
	m.expectRows("SELECT name FROM information_schema.ins_databases WHERE name LIKE 'plant%'")
	wrongPassword := filepath.Join(t.TempDir(), "password")
	vtest.Must(t, os.WriteFile(wrongPassword, []byte("wrong\n"), 0o600))
	m.expect(m.begin(0, "--from-password-file", wrongPassword), 1, "401 Unauthorized")
	m.expect(m.begin(0, "--from", "influxdb://admin:"+influxPassword+"@old/plant"), 2, "--from-password")
	programs.Query(t, m.Client, "CREATE DATABASE coarse REPLICA 2 PRECISION 'ms' KEEP 30")
	m.expect(m.begin(0, "--database", "coarse"), 1, "PRECISION 'ms'", "points of 1906-08-16: run ALTER DATABASE coarse KEEP 365000d")

	// Kill the tool, and then the master while the next run writes to it.
	r := m.begin(8)
	if err := r.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	m.expect(r, -1)
	m.expect(m.begin(0, "--verify"), 1, "the target lacks [1-9]")
	m.AwaitHealthy()
	master := m.Hosts[m.Master("plant")]
	r = m.begin(8, "-h", master.HTTP+","+m.Hosts[0].HTTP+","+m.Hosts[1].HTTP)
	master.Freeze() // so that it dies with writes in flight
	close(m.resume)
	programs.Await(t, "the tool reads on", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.reads > 8
	})
	master.StopWith(syscall.SIGKILL)
	m.expect(r, 0, `\. [1-9]\d* were copied earlier`)
	master.Start()
	m.expect(m.begin(0, "--verify"), 0, `^(Counting.*\n)+(Compared .* left\n)*Compared \d+ values in .*\. All are equal\.\n$`)
	m.AwaitHealthy()
	m.checkValues()

	m.influx.Write("plant", "", "old,late=yes v=3 5")
	m.expect(m.begin(0), 0, "Copied 3 values") // that unit only
	m.expectRows("SELECT v FROM plant.old WHERE late = 'yes'", "3")

	// Changes that leave the counts as they are. A float cannot tell the two serials apart.
	m.influx.Write("plant", "", fmt.Sprintf("Boiler,line=0,id=b0 serial=%di %d", firstSerial-1, m.day(0)))
	m.writeTarget(fmt.Sprintf("texts,tab=a\tb binary=\"a\xfe\x00b\" %d\nold v=4 6", m.day(0)))
	m.expect(m.begin(0), 0, "Copied 0 values")
	m.expect(m.begin(0, "--verify"), 1, "lacks 0 and has changed 2", `"serial" of "Boiler,id=b0,line=0"`, `"binary" of`)
	m.expect(m.begin(0), 0)
	m.expect(m.begin(0, "--verify"), 0, "All are equal", "plant.old has 1 value more than the source")
	m.expectRows("SELECT MIN(serial) FROM plant.`Boiler`", fmt.Sprint(firstSerial-1))

	m.measureSource() // the last run has verified, so it has read every point
	m.measure("copy")
	m.measure("verify", "--verify")

	m.expect(m.begin(0, "--since", "1970-01-01", "--database", "recent", "--dry-run"), 0, "recent.old: 2 values from 1970-01-01")

	// A dropped super table is copied again. Points that cannot be stored are listed by every run.
	programs.Query(t, m.Client, "DROP STABLE plant.old")
	bad := []string{"old,late=\xff v=5 7\n", `old s="` + strings.Repeat("s", 70_000) + "\" 8\n"}
	m.influx.Write("plant", "", bad[0]+bad[1])
	for range 2 {
		m.expect(m.begin(0), 4, "rejected 2 points")
	}
	m.expectRows("SELECT v FROM plant.old ORDER BY _ts", "1", "2", "3")
	m.checkFiles(bad)
}

func (m *migration) checkFiles(rejected []string) {
	for _, name := range []string{"plant.migration", "plant.migration.rejected"} {
		content, err := os.ReadFile(filepath.Join(m.dir, name))
		if err != nil || bytes.Contains(content, []byte(influxPassword)) {
			m.T.Fatalf("%s is missing or has the password: %v", name, err)
		}
		if !strings.HasSuffix(name, ".rejected") {
			continue
		}
		lines := slices.DeleteFunc(slices.Sorted(strings.Lines(string(content))), func(line string) bool { return line[0] == '#' })
		if !slices.Equal(lines, slices.Sorted(slices.Values(rejected))) {
			m.T.Errorf("%s has %.100q, want %.100q", name, lines, rejected)
		}
	}
}

// The stream that the plan suggests writes where the dashboards of a continuous query read.
func TestMigrateSuggestsStreamForDashboards(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant; CREATE RETENTION POLICY forever ON plant DURATION INF REPLICATION 1")
	m.influx.Exec("CREATE CONTINUOUS QUERY cq ON plant BEGIN SELECT mean(*) INTO plant.forever.:MEASUREMENT FROM /.*/ GROUP BY time(1h), * END")
	m.influx.Write("plant", "forever", fmt.Sprintf("pumps,id=a mean_flow=1 %d\npumps,id=a mean_flow=2 %d", m.day(0), m.day(1)))
	m.influx.Write("plant", "", fmt.Sprintf("pumps,id=a flow=2 %d\npumps,id=a flow=4 %d\ntanks,id=a level=8 %[1]d", m.day(1), m.day(2)))
	plan := m.begin(0, "--dry-run")
	m.expect(plan, 0)
	m.expect(m.begin(0), 0)
	programs.Query(t, m.Client, regexp.MustCompile("CREATE STREAM .*").FindString(plan.output.String()))
	programs.Await(t, "the dashboard has old and new results", func() bool {
		_, got := post(t, m.Hosts[0], "/query?db=plant&epoch=s", influxdb.Form("SELECT sum(mean_flow) FROM forever.pumps"))
		return strings.Contains(got, "[[0,7]]")
	})
}

func TestMigrateCreatesEmptyDefaultPolicy(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant")
	m.influx.Write("plant", "", "pump v=1 5")
	m.influx.Exec("CREATE RETENTION POLICY raw ON plant DURATION 7d REPLICATION 1 DEFAULT")
	m.expect(m.begin(0, "--dry-run"), 0, `database plant \(new, KEEP 10d`)
	m.expect(m.begin(0), 0, "CREATE DATABASE plant PRECISION 'ns' KEEP 10d")
	m.expect(m.begin(0, "--verify"), 0, "All are equal")
	awaitCell(t, m.Client, "SHOW CREATE DATABASE plant", "Create Database", "DEFAULT_POLICY 'raw'")
}

func TestMigrateKeepsNamesOfPolicies(t *testing.T) {
	t.Parallel()
	m := newMigration(t)
	m.influx.Exec("CREATE DATABASE plant")
	m.influx.Write("plant", "", "pump v=1 5")
	m.influx.Exec("CREATE RETENTION POLICY forever ON plant DURATION INF REPLICATION 1 DEFAULT")
	m.influx.Write("plant", "", "pump v=2 5")
	m.expect(m.begin(0), 0, "Copied 2 values")
	h := m.Hosts[0]
	awaitCell(t, dial(t, h), "SHOW CREATE DATABASE plant", "Create Database", "DEFAULT_POLICY 'forever'")
	checkPost(t, h, "/write?db=plant&rp=forever", "pump v=4 6", http.StatusNoContent, "")
	checkPost(t, h, "/write?db=plant&rp=autogen", "pump v=8 6", http.StatusBadRequest, "database plant_autogen")
	for text, want := range map[string]string{
		"SELECT sum(v) FROM forever.pump": "[[0,6]]", "SELECT sum(v) FROM autogen.pump": "[[0,1]]", "SHOW RETENTION POLICIES": `[["forever",`,
	} {
		checkPost(t, h, "/query?db=plant&epoch=s", influxdb.Form(text), http.StatusOK, want)
	}
}
