// Package apitest sends HTTP requests and lines to a host, whether it is a process or a testhost.
package apitest

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// Request sends a request with basic authentication and returns the raw response.
func Request(h *programs.Process, method, path, user, password, body string) (status int, answer string, err error) {
	req, err := http.NewRequest(method, "http://"+h.HTTP+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.SetBasicAuth(user, password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// Post sends a POST request as root.
func Post(t testing.TB, h *programs.Process, path, statement string) (status int, body string) {
	t.Helper()
	status, body, err := Request(h, http.MethodPost, path, "root", "taosdata", statement)
	if err != nil {
		t.Fatal(err)
	}
	return status, body
}

// CheckPost sends a request as root, and expects a status and some words in the response.
func CheckPost(t testing.TB, h *programs.Process, path, body string, want int, words string) {
	t.Helper()
	if status, answer := Post(t, h, path, body); status != want || !strings.Contains(answer, words) {
		t.Fatalf("%s %.200q: got %d %s, want %d with %q", path, body, status, answer, want, words)
	}
}

// LinesTime replaces "@" in the lines of SendLines.
var LinesTime = time.Now().Add(-time.Hour).Truncate(time.Second)

// SendLines writes to database d, and resends after 503 as a collector does.
func SendLines(h *programs.Process, lines string) (status int, answer string, err error) {
	lines = strings.ReplaceAll(lines, "@", fmt.Sprint(LinesTime.UnixNano()))
	for end := time.Now().Add(wait.Limit); ; time.Sleep(300 * time.Millisecond) {
		status, answer, err = Request(h, http.MethodPost, "/write?db=d", "root", "taosdata", lines)
		if status != http.StatusServiceUnavailable || time.Now().After(end) {
			return status, answer, err
		}
	}
}

// StoreLines is like SendLines, but returns an error unless all lines are stored.
func StoreLines(h *programs.Process, lines string) error {
	status, answer, err := SendLines(h, lines)
	if err == nil && status != http.StatusNoContent {
		err = fmt.Errorf("%.200q: got %d %s", lines, status, answer)
	}
	return err
}

// CheckLines expects that the given number of lines is rejected.
func CheckLines(t testing.TB, h *programs.Process, lines string, rejected int) {
	t.Helper()
	want, words := http.StatusNoContent, ""
	if rejected > 0 {
		want, words = http.StatusBadRequest, fmt.Sprintf(`dropped=%d"`, rejected)
	}
	if status, answer, err := SendLines(h, lines); status != want || !strings.Contains(answer, words) {
		t.Fatalf("%.200q: got %d %s, %v; want %d rejected lines", lines, status, answer, err, rejected)
	}
}

// CheckCells checks all values of a result, which want separates by spaces.
func CheckCells(t testing.TB, c *client.Client, statement, want string) {
	t.Helper()
	var cells []string
	for _, row := range programs.Query(t, c, statement).Data {
		for _, cell := range row {
			cells = append(cells, cmp.Or(client.Text(cell), "NULL"))
		}
	}
	if got := strings.Join(cells, " "); got != want {
		t.Errorf("%s: got %q, want %q", statement, got, want)
	}
}

// FormatLines returns count lines of format. In each, "#" stands for its number, which starts at 0.
func FormatLines(count int, format string) string { return repeat(count, format, "\n") + "\n" }

// FormatList is like FormatLines, but separates the items by commas.
func FormatList(count int, format string) string { return repeat(count, format, ",") }

func repeat(count int, format, separator string) string {
	items := make([]string, count)
	for i := range items {
		items[i] = strings.ReplaceAll(format, "#", fmt.Sprint(i))
	}
	return strings.Join(items, separator)
}
