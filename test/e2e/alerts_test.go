package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestMailAlerts adds a target on one host. The other host uses it after a restart without a master.
func TestMailAlerts(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	mail := mailserver.Start(t, "starttls")
	var beats atomic.Int32
	heartbeat := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			beats.Add(1)
		}
	}))
	defer heartbeat.Close()
	ca := filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(ca, []byte(mail.CA), 0o600); err != nil {
		t.Fatal(err)
	}
	alerts := func(password string, wantCode int, want string, args ...string) {
		t.Helper()
		code, out := programs.Run(t, password, "tnode", append(append([]string{"alerts"}, args...), "-c", a.Conf)...)
		if code != wantCode || !strings.Contains(out, want) || strings.Contains(out, "s3cret") {
			t.Fatalf("%v: exit code %d: %s", args, code, out)
		}
	}
	add := []string{"add", "smtp://me@" + mail.Addr + "?to=ops@example.com", "--server-ca", ca, "--mail-password-file", "/dev/stdin"}
	checklist := func(want string) {
		t.Helper()
		programs.AwaitSeen(t, "doctor prints "+want, func() (bool, string) {
			_, out := runTnode(t, "doctor", "-c", b.Conf)
			return strings.Contains(strings.Join(strings.Fields(out), " "), want), out
		})
	}
	checklist("alerts todo no alerts are sent; last test: never action: tnode alerts add")
	alerts("s3cret2", 1, "wrong password", add...)
	alerts("", 0, "no targets", "list")
	alerts(mailserver.Password, 0, "dnode 2: test sent", add...)
	alerts("", 0, "Added heartbeat", "add", "--heartbeat", heartbeat.URL+"/s3cret")
	alerts("", 0, "ops@example.com", "list")
	checklist("alerts todo the arbitrator cannot report the loss of all hosts")
	if code, out := arbitratorAlerts(t, arb, "add", heartbeat.URL); code != 0 {
		t.Fatal(out)
	}
	checklist("alerts ok alerts and a heartbeat are sent; last test: 2")
	if _, err := c.PostOnce(t.Context(), "/api/v1/alerts/test", []byte("[]")); err == nil {
		t.Error("a client on the network has started a test")
	}
	if n := mail.Count("Subject: test: alerts from dnode"); n != 2 {
		t.Errorf("%d test messages, want 2", n)
	}
	await(t, "both hosts call the heartbeat URL after its test", func() bool { return beats.Load() >= 4 })

	await(t, "the arbitrator knows both hosts", func() bool {
		status, err := arb.ArbitratorStatus()
		return err == nil && len(status.Clusters) == 1 && len(status.Clusters[0].Hosts) == 2
	})
	b.StopWith(syscall.SIGKILL)
	await(t, "a test fails without the second host", func() bool {
		code, out := runTnode(t, "alerts", "test", "-c", a.Conf)
		return code == 1 && strings.Contains(out, "dnode 2: not tested: it is offline")
	})
	a.StopWith(syscall.SIGKILL)
	arb.Stop() // it saves the hosts at a stop, and otherwise only every few seconds
	arb.Start()
	programs.AwaitSeen(t, "the restarted arbitrator's check fails", func() (bool, string) {
		code, out := programs.Run(t, "", "tarbitrator", "status", "--check", "--http", arb.HTTP)
		return code == 2 && strings.Contains(out, "CLUSTER_SILENT"), out
	})
	arb.StopWith(syscall.SIGKILL)
	before := beats.Load()
	b.Start()
	programs.AwaitAfter(t, 20*time.Second, "the lone host sends an alert", func() (bool, string) {
		return mail.Count("raised: CUT_OFF")+mail.Count("raised: NO_MASTER") > 0, ""
	})
	_, port, _ := strings.Cut(b.HTTP, ":")
	link := ":" + port + "/help?page=reference/alarms#"
	if mail.Count(link+"cut_off")+mail.Count(link+"no_master") == 0 {
		t.Error("the alert does not link to the manual of its sender")
	}
	if beats.Load() != before {
		t.Error("a host without a master has called the heartbeat URL")
	}
	if strings.Contains(a.Output()+b.Output(), "s3cret") {
		t.Error("a log contains a secret")
	}
}

func arbitratorAlerts(t *testing.T, arb *process, args ...string) (code int, out string) {
	t.Helper()
	return programs.Run(t, "", "tarbitrator", slices.Concat([]string{"alerts"}, args, []string{"--http", arb.HTTP, "--data-dir", filepath.Join(arb.Dir, "data")})...)
}

// Only the arbitrator can report that both hosts have lost power.
func TestArbitratorCannotAlert(t *testing.T) {
	t.Parallel()
	arb, a, _, c := startPairWithTable(t)
	var revoked atomic.Bool
	var raised atomic.Int32
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a partial body fails the test below
		if r.URL.Path == "/witness" && revoked.Load() {
			w.WriteHeader(http.StatusForbidden)
		} else if strings.Contains(string(body), "raised: ALERT_FAILS arbitrator") {
			raised.Add(1)
		}
	}))
	defer hook.Close()
	test := func(wantCode int, want string) {
		t.Helper()
		if code, out := runTnode(t, "alerts", "test", "-c", a.Conf); code != wantCode || !strings.Contains(out, want) {
			t.Fatalf("exit code %d, want %d and %q: %s", code, wantCode, want, out)
		}
	}
	mustRun(t, "", "alerts", "add", hook.URL+"/hosts", "-c", a.Conf)
	test(1, "arbitrator: not tested: it has no target")
	if code, out := arbitratorAlerts(t, arb, "add", hook.URL+"/witness"); code != 0 {
		t.Fatal(out)
	}
	test(0, "arbitrator: test sent")

	revoked.Store(true)
	if code, out := arbitratorAlerts(t, arb, "test"); code != 1 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	await(t, "the cluster sends the arbitrator's failure", func() bool { return raised.Load() > 0 })
	test(1, "403 Forbidden")
	revoked.Store(false)
	test(0, "arbitrator: test sent")
	await(t, "the alarm clears", func() bool { return !strings.Contains(programs.ActiveAlarms(t, c), "ALERT_FAILS") })
	if n := raised.Load(); n != 1 {
		t.Errorf("the alarm was sent %d times", n)
	}
}
