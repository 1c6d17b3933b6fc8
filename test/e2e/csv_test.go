package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// csvArgs returns the arguments of an import or export of table, which is written as db.name.
func csvArgs(command, hosts, table string, rest ...string) []string {
	database, name, _ := strings.Cut(table, ".")
	return append([]string{command, "-h", hosts, "-d", database, "--table", name}, rest...)
}

func expectExit(t *testing.T, want int, text string, args []string) {
	t.Helper()
	if code, out := runTnode(t, args...); code != want || !strings.Contains(out, text) {
		t.Fatalf("tnode %v: exit code %d and %q, want %d and %q", args, code, out, want, text)
	}
}

func TestCSVRoundTrip(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	const columns = "(ts TIMESTAMP, `a,\"B` BOOL, i BIGINT, u BIGINT UNSIGNED, f FLOAT, `all` DOUBLE, t TIMESTAMP, v VARCHAR(20), n NCHAR(9), b VARBINARY(9), g GEOMETRY(50))"
	rows := []string{
		`true, -9223372036854775808, 18446744073709551615, 3.4028234e38, 1.7976931348623157e308, 9223372036854775807, 'a\r\n"b",;\r', '東京\n', '\x5c7800ff', 'POINT(1 2)'`,
		`false, 9223372036854775807, 0, 1e-45, 5e-324, -9223372036854775808, '', '', '', NULL`,
		`NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL`,
		`true, 0, 1, -0.0, -0.0, -1, 'NULL', 'null', 'NULL', NULL`,
		"true, 0, 1, 7.038530691851209e-26, 1e20, 253402300799999, '\\\\x41\xff\x00\\'\\\\%', ' now ', NULL, NULL",
	}
	tags := []string{`' {"b": 1.0, "a": "<"}'`, `'null'`, `NULL`, `'{"a":["x"]}'`, `'{"a":1.50}'`}
	for _, precision := range []string{"ms", "us", "ns"} {
		from, to := "from_"+precision, "to_"+precision
		for _, db := range []string{from, to} {
			query(t, c, fmt.Sprintf("CREATE DATABASE %s KEEP 36500d PRECISION '%s'", db, precision))
			query(t, c, "CREATE TABLE "+db+".plain "+columns)
			query(t, c, "CREATE STABLE "+db+".s "+columns+" TAGS (j JSON)")
		}
		for i, row := range rows {
			query(t, c, fmt.Sprintf("INSERT INTO %[1]s.plain VALUES (%[2]d, %[3]s) %[1]s.`T'%[2]d` USING %[1]s.s TAGS (%[4]s) VALUES (NOW, %[3]s)", from, i-1, row, tags[i]))
		}
		for table, extra := range map[string]string{".plain": "1", ".s": "CAST(j AS VARCHAR(99))"} {
			args := []string{fmt.Sprint("--decimal-comma=", precision == "us"), filepath.Join(t.TempDir(), "f.csv")}
			expectExit(t, 0, "Exported 5 rows", csvArgs("export", h.HTTP, from+table, args...))
			expectExit(t, 1, "--overwrite", csvArgs("export", h.HTTP, from+table, args...))
			expectExit(t, 0, "Imported 5 rows", csvArgs("import", h.HTTP, to+table, args...))
			dump := func(db string) [][]any {
				return query(t, c, "SELECT tbname, *, TO_BASE64(v), "+extra+" FROM "+db+table+" ORDER BY tbname, ts").Data
			}
			if got, want := dump(to), dump(from); !reflect.DeepEqual(got, want) {
				t.Errorf("%s:\n got %q\nwant %q", to+table, got, want)
			}
		}
	}
}

func TestCSVRejectsAndLimits(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t, "restfulRowLimit 4")
	for _, s := range []string{
		"CREATE DATABASE d KEEP 36500d", "CREATE STABLE d.s (ts TIMESTAMP, v DOUBLE) TAGS (site NCHAR(4))", "CREATE TABLE d.plain (ts TIMESTAMP, v INT)",
		"CREATE USER reader PASS 'taosdata1' SYSINFO 0", "GRANT READ ON d.s TO reader", "CREATE USER writer PASS 'taosdata1' SYSINFO 0", "GRANT WRITE ON d.* TO writer",
	} {
		query(t, c, s)
	}
	dir := t.TempDir()
	in, out, password := dir+"/in", dir+"/out", dir+"/password"
	os.WriteFile(password, []byte("taosdata1"), 0o600)
	os.WriteFile(in, []byte("\ufeff"+strings.Join([]string{
		"TS;tbname;v;site", "2026-07-01 08:00;p;9;Köln",
		"1900-01-01;p;1;x", "2026-07-01;plain;1;x", "2026-07-01;s;1;x", "2026-07-01;a`b;1;x", "2026-07-01;q;1;too long", ";p;1;x", `2026-07-01;p;1;"x`, "2026-07-01;p",
		";;;", "2026-07-01 08:00;p;1,5;Köln", "2026-07-02;p;;Köln", "2026-07-02;Z;;", "2026-07-02;ä;;", "2026-07-03;ä;;",
	}, "\r\n")), 0o600)
	importAs := func(user string) []string {
		return csvArgs("import", h.HTTP, "d.s", "-u", user, "--password-file", password, "--delimiter", ";", "--decimal-comma", "--timezone", "Europe/Berlin", in)
	}
	expectExit(t, 1, "Permission denied", importAs("reader"))
	query(t, c, "ALTER DATABASE d READONLY 1")
	expectExit(t, 1, "incomplete", importAs("writer"))
	query(t, c, "ALTER DATABASE d READONLY 0")
	expectExit(t, 4, "rejected 8 lines", importAs("writer"))
	checkRejectedLines(t, in, "3", "4", "5", "6", "7", "8", "9", "10")
	expectExit(t, 1, "--overwrite", importAs("writer"))

	expectExit(t, 1, "Permission denied", csvArgs("export", h.HTTP, "d.s", "-u", "writer", "--password-file", password, out))
	expectExit(t, 0, "Exported 5 rows", csvArgs("export", h.HTTP, "d.s", "-u", "reader", "--password-file", password, out))
	expectExit(t, 0, "", csvArgs("export", h.HTTP, "d.p", "--overwrite", "--from", "2026-07-01T06:00:00Z", "--to", "2026-07-01T22:00:00Z", out))
	if got, _ := os.ReadFile(out); string(got) != "ts,v\n2026-07-01T06:00:00.000Z,1.5\n" {
		t.Errorf("exported %q", got)
	}
	os.WriteFile(in, []byte("USE d; SELECT * FROM s;"), 0o600)
	expectExit(t, 1, "restfulRowLimit", []string{"sql", "-h", h.HTTP, "--format", "csv", "-f", in})
}

// checkRejectedLines compares the numbers of the rejected lines of a file.
func checkRejectedLines(t *testing.T, path string, want ...string) {
	t.Helper()
	text, _ := os.ReadFile(path + ".rejected")
	var got []string
	for line := range strings.Lines(string(text)) {
		got = append(got, line[:strings.IndexAny(line, ",;")])
	}
	if !slices.Equal(got, append([]string{"line"}, want...)) {
		t.Errorf("rejected:\n%swant lines %v", text, want)
	}
}

// stallingProxy forwards statements to a host until the requests and responses exceed budget bytes.
// It then withholds the rest of a response, sets stalled, and waits for its connections to be closed.
func stallingProxy(t *testing.T, host string, budget int64) (_ *httptest.Server, stalled *atomic.Bool) {
	var used atomic.Int64
	stalled = new(atomic.Bool)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		request, _ := http.NewRequest(r.Method, "http://"+host+r.URL.RequestURI(), bytes.NewReader(body))
		request.Header = r.Header
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		defer response.Body.Close()
		w.WriteHeader(response.StatusCode)
		if n, _ := io.CopyN(w, response.Body, budget-used.Add(int64(len(body)))); used.Add(n) >= budget {
			stalled.Store(true)
			<-r.Context().Done()
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy, stalled
}

// TestCSVInterrupted kills each command halfway, and then the master while the command resumes.
func TestCSVInterrupted(t *testing.T) {
	t.Parallel()
	cluster := programs.NewCluster(t, 2).Start()
	c := dial(t, cluster.Hosts...)
	query(t, c, "CREATE DATABASE d REPLICA 2 KEEP 36500d")
	query(t, c, "CREATE STABLE d.s (ts TIMESTAMP, note NCHAR(1000)) TAGS (n INT)")
	lines := []string{"tbname,ts,note,n\n"}
	for i := range 7000 { // the word "now" keeps the client from retrying
		lines = append(lines, fmt.Sprintf("t%d,2026-01-01T00:00:00.%03dZ,now %0990d,%[1]d\n", i/1000, i%1000, i))
	}
	input := []byte(lines[0] + "bad\n" + strings.Join(lines[1:], "") + "bad\n")
	in, out := t.TempDir()+"/in", t.TempDir()+"/out"
	os.WriteFile(in, input, 0o600)

	start := func(args []string) (*exec.Cmd, *bytes.Buffer) {
		tool, output := exec.CommandContext(t.Context(), programs.Path("tnode"), args...), new(bytes.Buffer)
		tool.Stderr = output
		if err := tool.Start(); err != nil {
			t.Fatal(err)
		}
		return tool, output
	}
	killHalfway := func(command, file, output string) {
		cluster.AwaitHealthy()
		proxy, stalled := stallingProxy(t, cluster.Hosts[0].HTTP, 5<<20)
		tool, _ := start(csvArgs(command, proxy.Listener.Addr().String(), "d.s", file))
		await(t, "the command stalls after a checkpoint", func() bool {
			checkpoint, _ := os.ReadFile(output + ".checkpoint")
			return stalled.Load() && len(checkpoint) > 0 && !bytes.Contains(checkpoint, []byte(`"Rows":0`))
		})
		tool.Process.Kill()
		tool.Wait()
		if _, err := os.Stat(output); err == nil {
			t.Errorf("%s exists before it is complete", output)
		}
		expectExit(t, 1, "other arguments", csvArgs(command, cluster.Hosts[1].HTTP, "d.s", "--decimal-comma", file))
	}
	resumeWithFailover := func(command, file string, code int) {
		at := cluster.Master("d")
		master, other := cluster.Hosts[at], cluster.Hosts[1-at]
		proxy, stalled := stallingProxy(t, master.HTTP, 1<<20)
		tool, output := start(csvArgs(command, proxy.Listener.Addr().String()+","+other.HTTP, "d.s", file))
		var exited atomic.Bool // on a slow machine, the client may leave the proxy early
		go func() { tool.Wait(); exited.Store(true) }()
		await(t, "the command stalls", func() bool { return stalled.Load() || exited.Load() })
		master.StopWith(syscall.SIGKILL)
		proxy.Listener.Close()
		proxy.CloseClientConnections()
		await(t, "the command exits", exited.Load)
		if s := output.String(); tool.ProcessState.ExitCode() != code || !strings.Contains(s, "Resuming") || !strings.Contains(s, "ported 7000 rows") {
			t.Fatalf("%s: %v: %s", command, tool.ProcessState, s)
		}
		master.Start()
	}

	killHalfway("import", in, in+".rejected")
	os.WriteFile(in, bytes.Replace(input, []byte("bad"), []byte("BAD"), 1), 0o600)
	expectExit(t, 1, "the file has changed", csvArgs("import", cluster.Hosts[1].HTTP, "d.s", in))
	os.WriteFile(in, input, 0o600)
	resumeWithFailover("import", in, 4)
	checkRejectedLines(t, in, "2", "7003")
	killHalfway("export", out, out)
	expectExit(t, 1, "incomplete export", csvArgs("import", cluster.Hosts[1].HTTP, "d.s", out+".partial"))
	resumeWithFailover("export", out, 0)
	if got, _ := os.ReadFile(out); string(got) != strings.Join(lines, "") {
		t.Errorf("the export differs from the input: %d lines, want %d", bytes.Count(got, []byte("\n")), len(lines))
	}
}
