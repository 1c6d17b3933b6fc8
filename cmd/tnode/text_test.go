package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestText follows the files that people save into a host, and reports out of it. Its parts share that host.
func TestText(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t, "timezone Europe/Berlin")
	programs.Query(t, c, "CREATE DATABASE w VGROUPS 1 KEEP 36500d")
	t.Run("report", func(t *testing.T) { testReport(t, h.HTTP, c) })
	t.Run("failed report", func(t *testing.T) { testFailedReport(t, h.HTTP, c) })
	t.Run("saved files", func(t *testing.T) { testSavedFiles(t, h.HTTP, c) })
	t.Run("history then MQTT", func(t *testing.T) { testHistoryThenMQTT(t, h.HTTP, c) })
}

// requestAsRoot returns the status and the body of a response, and the error that ended the body.
func requestAsRoot(t *testing.T, method, address, body string) (int, string, error) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+address, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth("root", "taosdata")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

func testReport(t *testing.T, host string, c *client.Client) {
	programs.Query(t, c, "CREATE TABLE w.daily (ts TIMESTAMP, m3 DOUBLE, note NCHAR(9), open BOOL, raw VARBINARY(4), n INT)")
	programs.Query(t, c, `INSERT INTO w.daily VALUES ('2026-07-15 12:00:00', -3545.5, '=Öl;1', true, '\x01', NULL)`)
	const query = "SELECT _wstart AS `+month`, SUM(m3) m3, LAST(note) t, LAST(open) o, LAST(raw) r, MAX(n) n FROM daily INTERVAL(1n)"

	for _, f := range []struct{ flags, params, want, note string }{
		{
			"--timezone Europe/Berlin --delimiter ; --decimal-comma", "&delimiter=;&decimal_comma=true",
			"'+month;m3;t;o;r;n\n2026-07-01 00:00:00;-3545,5;\"'=Öl;1\";true;\\x01;\n", "to 2 cells",
		},
		{
			"--timezone America/Chicago --raw-text", "&conn_tz=America/Chicago&raw_text=true",
			"+month,m3,t,o,r,n\n2026-07-01 00:00:00,-3545.5,\"=Öl;1\",true,\\x01,\n", "",
		},
	} {
		args := append([]string{"sql", "-h", host, "-d", "w", "--format", "csv", "-s", query}, strings.Fields(f.flags)...)
		code, out, log := runPiped(t, "", args...)
		if code != 0 || out != "\ufeff"+f.want || !strings.Contains(log, f.note) || (log == "") != (f.note == "") {
			t.Errorf("%s: got %d, %q and %q", f.flags, code, out, log)
		}
		status, body, err := requestAsRoot(t, "GET", host+"/rest/csv/w?q="+url.QueryEscape(query)+f.params, "")
		if status != 200 || body != "\ufeff"+f.want || err != nil {
			t.Errorf("%s: got %d, %q and %v", f.params, status, body, err)
		}
	}

	expectExit(t, 0, "2026-06-30T22:00:00.000Z,-3545.5", []string{"sql", "-h", host, "-d", "w", "--format", "csv", "-s", query})
	expectExit(t, 2, "needs --format csv", []string{"sql", "-h", host, "--decimal-comma", "-s", query})
	expectExit(t, 2, "Europe/Berlin", []string{"sql", "-h", host, "--timezone", "+01:00", "-s", query})
	expectExit(t, 0, "to 1 cell", csvArgs("export", host, "w.daily", filepath.Join(t.TempDir(), "daily.csv")))
}

func testFailedReport(t *testing.T, host string, c *client.Client) {
	programs.Query(t, c, "CREATE TABLE w.long (ts TIMESTAMP, n INT)")
	programs.Query(t, c, "INSERT INTO w.long VALUES ('2026-07-01 00:00:00', 1)")
	query := "SELECT _wstart, MAX(n), REPEAT('x', 1000) FROM w.long WHERE ts >= '2026-07-01' AND ts < '2026-07-02' INTERVAL(1s) FILL(NULL)"
	path := "/rest/csv?q=" + url.QueryEscape(query)

	// The response is larger than the buffers of the connection, so the query runs until it is killed.
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://root:taosdata@"+host+path, nil)
	response, err := http.DefaultClient.Do(r)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("got %+v and %v", response, err)
	}
	defer response.Body.Close()
	running := programs.Query(t, c, "SHOW QUERIES")
	for i := range running.Data {
		if strings.Contains(running.Text(i, running.Index("sql")), "REPEAT") {
			programs.Query(t, c, "KILL QUERY '"+running.Text(i, running.Index("kill_id"))+"'")
		}
	}
	if n, err := io.Copy(io.Discard, response.Body); err == nil {
		t.Errorf("the response to a killed query ended regularly after %d bytes", n)
	}

	conn, err := net.Dial("tcp", host)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\nHost: %s\r\nAuthorization: Basic cm9vdDp0YW9zZGF0YQ==\r\n\r\n", path, host)
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, " 505 ") {
		t.Errorf("HTTP/1.0 cannot mark the end of a response, but got %q and %v", line, err)
	}
}

func testSavedFiles(t *testing.T, host string, c *client.Client) {
	utf16 := func(text string) string {
		saved, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
		return saved
	}
	marked := func(text string) string { return "\ufeff" + text }
	withCR := func(text string) string { return strings.ReplaceAll(text, "\n", "\r") }

	rows := 0
	for _, save := range []func(string) string{utf16, marked, withCR} {
		file := func(text string) string {
			path := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(path, []byte(save(text)), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		for _, path := range []string{"/write?db=w", "/api/v2/write?bucket=w", "/api/v3/write_lp?db=w"} {
			lines := fmt.Sprintf("öfen,no=1 v=1 %d\n# joined\n\ufefföfen,no=1 v=2 %d\n", 1772352000+rows, 1772352001+rows)
			if status, body, _ := requestAsRoot(t, "POST", host+path+"&precision=s", save(lines)); status != 204 {
				t.Errorf("%s: got %d %s", path, status, body)
			}
			rows += 2
		}
		if _, body, _ := requestAsRoot(t, "POST", host+"/rest/sql", save("SELECT 'ö'\n")); !strings.Contains(body, `[["ö"]]`) {
			t.Errorf("got %s", body)
		}

		script := file("-- steps\nSELECT 1;\n\n\nSELECT 3;\nSELEC 4;\n")
		expectExit(t, 1, "(line 6, column 1)", []string{"sql", "-h", host, "--password-file", file("taosdata\n\n"), "-f", script})
		expectExit(t, 1, "white space", []string{"sql", "-h", host, "-u", "nobody", "--password-file", file("secret \n"), "-s", "SELECT 1"})
		expectExit(t, 0, "", []string{"placement", "apply", "-h", host, file("{\n}\n")})
		expectExit(t, 0, "dropGrace 7 has no unit", []string{"start", "-C", "-c", file("# undo\ndropGrace 7\nlogDir /tmp\ndataDir " + t.TempDir())})
	}
	if got := programs.Query(t, c, "SELECT COUNT(*) FROM w.`öfen`").Text(0, 0); got != fmt.Sprint(rows) {
		t.Errorf("got %s rows, want %d", got, rows)
	}
	expectExit(t, 1, "such as 7h", []string{"sql", "-h", host, "-s", "ALTER CLUSTER SET backupMaxAge 7"})
}

func testHistoryThenMQTT(t *testing.T, host string, c *client.Client) {
	programs.Query(t, c, "CREATE STABLE w.signals (ts TIMESTAMP, v DOUBLE) TAGS (name VARCHAR(9))")
	add := func(args string) []string {
		return strings.Fields("collector add -h " + host + " -d w --for mqtt --measurement signals " + args)
	}
	expectExit(t, 0, "tag_keys", add("--tags name before"))

	programs.Query(t, c, "INSERT INTO w.p1 USING w.signals TAGS ('p1') VALUES (NOW, 1)")
	expectExit(t, 1, "add --no-topic-tag", add("--tags name scada"))
	expectExit(t, 2, "needs --tags", add("--no-topic-tag scada"))
	expectExit(t, 0, `topic_tag = ""`, add("--tags name --no-topic-tag scada"))

	programs.Query(t, c, "ALTER STABLE w.signals ADD TAG topic VARCHAR(9)")
	expectExit(t, 0, "tag_keys", add("--tags name --new-password before"))
	expectExit(t, 0, "will not continue", add("--tags name --no-topic-tag --new-password before"))
}
