package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// printedRevert runs an import that must print summary, and returns its REVERT.
func printedRevert(t *testing.T, wantCode int, summary string, args []string) string {
	t.Helper()
	code, out := runTnode(t, args...)
	statement := regexp.MustCompile(`REVERT .*;`).FindString(out)
	if code != wantCode || !strings.Contains(out, summary) || statement == "" {
		t.Fatalf("got exit code %d and %q, want %d, %q and a REVERT", code, out, wantCode, summary)
	}
	return statement
}

// A dry run and the import count the same values, and the printed statement puts them back.
func TestImportReportsChanges(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	for _, statement := range []string{
		"CREATE DATABASE d VGROUPS 2 KEEP 36500d",
		"CREATE TABLE d.`All types` (ts TIMESTAMP, o BOOL, u BIGINT UNSIGNED, f FLOAT, x DOUBLE, t TIMESTAMP, n NCHAR(9), " +
			"b VARBINARY(9), g GEOMETRY(50))",
		"INSERT INTO d.`All types` VALUES ('2026-12-01T08:00:00Z', true, 18446744073709551615, 71.4, 1e20, 1796112000123, '東京', " +
			`'\x01ff', 'POINT(1 2)') ('2026-12-01T09:00:00Z', true, 1, 1, 1, 1, 'a', 'a', 'POINT(1 2)')`,
		"CREATE STABLE d.pumps (ts TIMESTAMP, flow DOUBLE, rpm INT) TAGS (n INT)",
		"INSERT INTO d.p1 USING d.pumps TAGS (1) VALUES (1796112000000, 1, NULL) d.p2 USING d.pumps TAGS (2) VALUES (1796112000000, 2, 5)",
		"CREATE USER feeder PASS 'a long password'", "GRANT INSERT ON d.* TO feeder",
	} {
		programs.Query(t, c, statement)
	}
	lines := []string{"import", "-h", h.HTTP, "-d", "d", "--format", "lp", "--time-format", "s"}
	mustRunTnode(t, append(lines, importFile(t, `m,k=a\ b f=1.5,i=2i,o=true,s\ t="a\"b",x=1 1796112000`+"\n"))...)

	for _, test := range []struct {
		table, content string
		args           []string
		changed        int
	}{
		{"`All types`", "ts,o,u,f,x,t,n,b,g\n" +
			`2026-12-01T08:00:00Z,1,18446744073709551615,71.400001,1e20,2026-12-01T08:00:00.123Z,東京,\x01FF,POINT(1 2)` + "\n" +
			"2026-12-01T09:00:00Z,0,2,2,,2026-12-01T08:00:00Z,b,b,POINT(1 3)\n", csvArgs("import", h.HTTP, "d.All types"), 8},
		{"pumps", "tbname,ts,flow,new\np1,1796112000000,7,1\np2,1796112000000,8,1\np2,1796112000000,8,1\n",
			csvArgs("import", h.HTTP, "d.pumps", "--create"), 2},
		{"m", `m,k=a\ b f=2.5,i=2i,o=true,s\ t="a\"c" 1796112000` + "\nm,k=new f=1 1796112000\n", lines, 2},
	} {
		stored := "SELECT * FROM d." + test.table
		switch test.table {
		case "pumps":
			stored = "SELECT flow, rpm FROM d.pumps ORDER BY flow"
		case "m":
			stored += " WHERE k <> 'new'"
		}
		before, file := fmt.Sprint(programs.Query(t, c, stored).Data), importFile(t, test.content)
		count := fmt.Sprintf("\n%d stored values ", test.changed)

		expectExit(t, 0, count+"would be changed.", append(test.args, "--dry-run", file))
		checkData(t, c, stored, before)
		revert := printedRevert(t, 0, count+"were changed.", append(test.args, file))
		expectExit(t, 0, "\n0 stored values would be changed.", append(test.args, "--dry-run", file))
		checkData(t, c, revert, fmt.Sprintf("[[%d]]", test.changed))
		checkData(t, c, stored, before)
	}

	file := importFile(t, "tbname,ts,rpm\np1,1796112000000,9\np3,1796112000000,9\n") // it fills a NULL, and adds a table
	expectExit(t, 0, "\n0 stored values would", csvArgs("import", h.HTTP, "d.pumps", "--dry-run", file))
	expectExit(t, 0, "Without READ on d.pumps", csvArgs("import", h.HTTP, "d.pumps", "--dry-run",
		"-u", "feeder", "--password-file", importFile(t, "a long password"), file))
	if out := mustRunTnode(t, csvArgs("import", h.HTTP, "d.pumps", file)...); strings.Contains(out, "stored value") {
		t.Errorf("an import without changes has printed %q", out)
	}

	out := mustRunTnode(t, "sql", "-h", h.HTTP, "-s", "INSERT INTO d.p1 (ts, rpm) VALUES (1796112000000, 10)")
	if !regexp.MustCompile(`Query OK, 1 row affected .*\n1 stored value changed\n`).MatchString(out) {
		t.Errorf("the shell has printed %q", out)
	}
}

// The host stores a batch, but the import gets another response.
func TestImportReportsChangesOfFailedRequest(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	programs.Query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	programs.Query(t, c, "INSERT INTO d.t VALUES (1796112000000, 1)")

	var losesResponse atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: h.HTTP})
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Header.Get("Changed-Values") == "" {
			return nil
		}
		return changedError(r.Header.Get("Changed-Values"))
	}
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, header error) {
		if losesResponse.Load() {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Changed-Values", header.Error())
		fmt.Fprint(w, `{"code":9796,"desc":"Permission denied"}`)
	}
	server := httptest.NewServer(proxy)
	defer server.Close()
	args := csvArgs("import", server.Listener.Addr().String(), "d.t", importFile(t, "ts,v\n1796112000000,2\n"))

	checkData(t, c, printedRevert(t, 1, "1 stored value was changed.", args), "[[1]]")
	losesResponse.Store(true)
	checkData(t, c, printedRevert(t, 0, "may have changed stored values", args), "[[1]]")
	checkData(t, c, "SELECT v FROM d.t", "[[1]]")
}

// changedError carries the header Changed-Values from a proxy's ModifyResponse to its ErrorHandler.
type changedError string

func (e changedError) Error() string { return string(e) }
