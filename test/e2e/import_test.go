package e2e

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// importFile writes content to a file, and returns its path.
func importFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "in")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func gzipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

func expectImported(t *testing.T, c *client.Client, statement, want string) {
	t.Helper()
	if got := fmt.Sprint(query(t, c, statement).Data); got != want {
		t.Errorf("%s:\n got %s\nwant %s", statement, got, want)
	}
}

// killStalledImport starts an import, and kills it after it has sent 1.5 MiB.
func killStalledImport(t *testing.T, h *process, stdin string, args func(host string) []string) {
	proxy, stalled := stallingProxy(t, h.HTTP, 3<<19)
	tool := exec.CommandContext(t.Context(), programs.Path("tnode"), args(proxy.Listener.Addr().String())...)
	tool.Stdin = strings.NewReader(stdin)
	if err := tool.Start(); err != nil {
		t.Fatal(err)
	}
	await(t, "the import stalls", stalled.Load)
	tool.Process.Kill()
	tool.Wait()
}

// A resumed import counts the rows of both runs. The input is compressed, and comes from a pipe.
func TestImportResumesStandardInput(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	query(t, c, "CREATE TABLE d.taken (ts TIMESTAMP, v INT)")
	text := "tbname,ts,note,n\ntaken,1796112000,x,1\ntaken,1796112000,x,1\n" // only the host rejects these lines
	for i := range 2000 {
		text += fmt.Sprintf("t,%d,n%0999d,1\n", 1796112000+i%1999, i)
	}
	input := gzipped(text)
	rejects := filepath.Join(t.TempDir(), "in")
	args := func(host string) []string {
		return csvArgs("import", host, "d.s", "--create", "--tags", "n", "--time-format", "s", "--keep-last", "--rejects", rejects+".rejected", "-")
	}
	killStalledImport(t, h, input, args)

	if code, out := programs.Run(t, gzipped(text+"\n"), "tnode", args(h.HTTP)...); code != 1 || !strings.Contains(out, "has changed") {
		t.Errorf("other input: exit code %d and %q", code, out)
	}
	code, out := programs.Run(t, input, "tnode", args(h.HTTP)...)
	for _, want := range []string{"Resuming", "Imported 1999 rows", "from 2026-12-01T08:00:00Z", "1 line with a duplicate timestamp, such as lines 4 and 2003"} {
		if code != 4 || !strings.Contains(out, want) {
			t.Errorf("exit code %d and %q, want 4 and %q", code, out, want)
		}
	}
	checkRejectedLines(t, rejects, "2", "3")
	expectImported(t, c, "SELECT COUNT(*) FROM d.s", "[[1999]]")
	if files, _ := os.ReadDir(filepath.Dir(rejects)); len(files) != 1 {
		t.Errorf("the import has left %v", files)
	}
}

// Line protocol resumes only in the database that has its first lines, also for an account without SYSINFO.
func TestImportResumesLineProtocol(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE USER writer PASS 'taosdata1' SYSINFO 0")
	var text strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&text, "m s=\"%01000d\" %d\n", i, time.Date(2026, 12, 1, 0, 0, i, 0, time.UTC).UnixNano())
	}
	file, password := importFile(t, text.String()), importFile(t, "taosdata1")
	args := func(host string) []string {
		return []string{"import", "-h", host, "-u", "writer", "--password-file", password, "-d", "d", "--format", "lp", file}
	}
	createDatabase := func() {
		query(t, c, "DROP DATABASE IF EXISTS d")
		query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
		query(t, c, "GRANT INSERT ON d.* TO writer")
	}
	createDatabase()
	killStalledImport(t, h, "", args)
	expectExit(t, 0, "Resuming", args(h.HTTP))
	expectImported(t, c, "SELECT COUNT(*) FROM d.m", "[[2000]]")
	createDatabase()
	killStalledImport(t, h, "", args)
	createDatabase()
	expectExit(t, 1, "created again", args(h.HTTP))
}

// A resumed import reads the rest of a file as the first run would have. The last line decides the reading,
// and a header before the checkpoint the order of the columns.
func TestImportResumesWithItsReading(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	var text strings.Builder
	text.WriteString("Hall 2\rTime;Pump;In;Out;Note\r03/03/2026;p1;0;0;x\rTime;Pump;Out;In;Note\r")
	for i := range 2000 {
		fmt.Fprintf(&text, "03/04/2026 08:%02d:%02d; p1;1;1,500;n%0999d\r", i/60, i%60, i)
	}
	file := importFile(t, text.String()+"03/13/2026;p1;0;0,5;x\r")
	args := func(host string) []string { return csvArgs("import", host, "d.s", "--create", "--tags", "Pump", file) }
	killStalledImport(t, h, "", args)
	expectExit(t, 0, "Resuming", args(h.HTTP))
	expectImported(t, c, "SELECT pump, COUNT(*), SUM(`in`), SUM(`out`) FROM d.s WHERE ts < '2026-03-14' GROUP BY pump", "[[p1 2002 3000.5 2000]]")
}
