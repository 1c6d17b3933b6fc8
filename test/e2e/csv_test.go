package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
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
