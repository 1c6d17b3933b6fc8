package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A mockTelegraf sends the requests of the generated file. make clients runs the real program.
type mockTelegraf struct {
	t                *testing.T
	password, prefer string
}

func (m mockTelegraf) post(h *programs.Process, path, lines string) (status int, answer string) {
	m.t.Helper()
	request, err := http.NewRequest(http.MethodPost, "http://"+h.HTTP+path, strings.NewReader(lines))
	if err != nil {
		m.t.Fatal(err)
	}
	request.SetBasicAuth("line2", m.password)
	request.Header.Set("User-Agent", "Telegraf/1.37.2")
	request.Header.Set("Prefer", m.prefer)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		m.t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		m.t.Fatal(err)
	}
	return response.StatusCode, string(body)
}

func (m mockTelegraf) await(h *programs.Process, path, lines string, want int, text string) {
	m.t.Helper()
	programs.AwaitSeen(m.t, fmt.Sprint(path, " answers ", want, " ", text), func() (bool, string) {
		status, answer := m.post(h, path, lines)
		return status == want && strings.Contains(answer, text), fmt.Sprint(status, answer)
	})
}

func TestCollectorRate(t *testing.T) {
	t.Parallel()
	_, a, b, _ := testhost.Pair(t)
	c := dial(t, a)
	added := mustRunTnode(t, "collector", "add", "-c", a.Conf, "line2", "-d", "plant")
	agent := mockTelegraf{t, regexp.MustCompile(`line2:(\w+)`).FindStringSubmatch(added)[1], "handling=lenient"}

	// One host hears of a full buffer, and both raise the alarm. A report is no row.
	agent.await(b, "/buffer/write?db=plant", "pumps flow=1", http.StatusBadRequest, "send rows to /write")
	agent.await(b, "/buffer/write?db=plant", "r metrics_dropped=70i\nr metrics_dropped=0i", http.StatusNoContent, "")
	awaitCell(t, c, "SHOW ALARMS", "description", "dropped at least 70 metrics")
	if tables, senders := query(t, c, "SHOW plant.STABLES"), query(t, c, "SHOW SENDERS"); len(tables.Data)+len(senders.Data) > 0 {
		t.Errorf("the report counts as a write: %v, %v", tables.Data, senders.Data)
	}

	// A new sender's rate is spread over 10 to 60 seconds, so these rows exceed 300 a second.
	var lines strings.Builder
	for n := range 30_000 {
		fmt.Fprintf(&lines, "pumps flow=1 %d\n", time.Now().Truncate(time.Hour).UnixNano()+int64(n))
	}
	agent.await(b, "/api/v2/write?bucket=plant", lines.String(), http.StatusNoContent, "")
	_, findings := runTnode(t, "doctor", "--json", "-c", a.Conf)
	checkContains(t, findings, "collector line2 at 127.0.0.1 would lose values", "reference/collectors#renew-a-file")

	released, err := os.ReadFile("../../cli/collector/testdata/0.7.0-telegraf.conf")
	file := filepath.Join(t.TempDir(), "tnode.conf")
	if err != nil || os.WriteFile(file, released, 0o640) != nil {
		t.Fatal("the file was not copied", err)
	}
	renew := func(flags ...string) string {
		return mustRunTnode(t, append([]string{"collector", "renew", "-c", a.Conf, file}, flags...)...)
	}
	checkContains(t, renew("--rate", "20000"), "has new outputs", "20000 metrics a second")
	checkContains(t, renew(), "is up to date", "20000 metrics a second")
	if old, _ := os.ReadFile(file + ".old"); string(old) != string(released) {
		t.Errorf("the earlier text is lost: %s", old)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("the file has become %v, %v", info, err)
	}

	// After 401 or 403, the output for InfluxDB 1 would drop its batch.
	mockTelegraf{t, "wrong", ""}.await(a, "/write?db=plant", "pumps flow=1", http.StatusServiceUnavailable, "Unauthorized")
	query(t, c, "REVOKE INSERT ON plant.* FROM line2")
	agent.await(a, "/write?db=plant", "pumps flow=1", http.StatusServiceUnavailable, "Forbidden")
	agent.await(a, "/api/v2/write?bucket=plant", "pumps flow=1", http.StatusForbidden, "")

	// The rates of a dead host are missing. The doctor reports the others, and a renewal does not guess.
	b.Stop()
	awaitCell(t, c, "SHOW DNODES", "status", "offline")
	query(t, c, "GRANT INSERT ON plant.* TO line2")
	agent.await(a, "/api/v2/write?bucket=plant", lines.String(), http.StatusNoContent, "")
	_, findings = runTnode(t, "doctor", "--json", "-c", a.Conf)
	checkContains(t, findings, "collector line2 at 127.0.0.1 would lose values")
	if code, out := runTnode(t, "collector", "renew", "-c", a.Conf, file); code == 0 || !strings.Contains(out, "dnode 2 is offline") {
		t.Errorf("a renewal without a rate: got exit code %d: %s", code, out)
	}
	checkContains(t, renew("--rate", "100"), "has new outputs", "ceiling is too low")

	query(t, c, "DROP USER line2")
	if code, out := runTnode(t, "collector", "renew", "-c", a.Conf, file); code == 0 || !strings.Contains(out, "no account line2") {
		t.Errorf("the file of another cluster: got exit code %d: %s", code, out)
	}
}

// Telegraf keeps its batch while it lacks the grant, so no sample is discarded.
func TestRevokedTelegrafDiscardsNothing(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	added := mustRunTnode(t, "collector", "add", "-c", h.Conf, "line2", "-d", "plant")
	agent := mockTelegraf{t, regexp.MustCompile(`line2:(\w+)`).FindStringSubmatch(added)[1], "handling=lenient"}
	agent.await(h, "/write?db=plant", "m v=1", http.StatusNoContent, "")
	query(t, c, "REVOKE INSERT ON plant.* FROM line2")
	agent.await(h, "/write?db=plant", "m v=2", http.StatusServiceUnavailable, "Forbidden")
	agent.await(h, "/api/v2/write?bucket=plant", "m v=2", http.StatusForbidden, "")
	programs.AwaitCell(t, c, "SHOW SENDERS", "state", "failing")
	programs.AwaitCell(t, c, "SHOW SENDERS", "rejected", "0")
}

func TestInfluxDB3GetsRejectedLines(t *testing.T) {
	t.Parallel()
	h, _ := testhost.Single(t)
	added := mustRunTnode(t, "collector", "add", "-c", h.Conf, "line2", "-d", "plant")
	sender := mockTelegraf{t, regexp.MustCompile(`line2:(\w+)`).FindStringSubmatch(added)[1], ""}
	_, answer := sender.post(h, "/api/v3/write_lp?db=plant", "m v=1\nm v=true\nm v=3\nm v=\n")
	if !regexp.MustCompile(`"data":\[\{"line_number":2,.*\{"line_number":4,.*partial write of line protocol occurred`).MatchString(answer) {
		t.Errorf("got %s", answer)
	}
}
