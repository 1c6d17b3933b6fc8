package console

import (
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// The overview must not be more optimistic than the cluster, whatever is drained or hidden.
func TestAnswersAreNotOptimistic(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2).Start()
	for _, statement := range []string{
		"CREATE DATABASE plant REPLICA 2", "CREATE DATABASE secret REPLICA 1 VGROUPS 4", "DROP DATABASE secret",
		"CREATE USER watcher PASS 'a long password' SYSINFO 1", "GRANT READ ON plant.* TO watcher",
	} {
		programs.Query(t, c.Client, statement)
	}
	programs.Await(t, "dnode 2 is drained", func() bool {
		_, err := c.Client.Exec(t.Context(), "ALTER DNODE 2 DRAIN")
		return err == nil
	})
	p := open(t, c.Hosts[0].HTTP).logIn("watcher", "a long password")
	p.expect(".answer", "Maintenance in progress")
	p.expectFocus("nav [aria-current=page]")
	programs.Query(t, c.Client, "UNDROP DATABASE secret")
	p.expect(".answer", "One copy only", "Nothing", "dnode 2 ("+c.Hosts[1].Peer+") is drained, but needed now")

	p.press("Operations")
	p.expect("main button:disabled", "Drain…", "Undrain…")
	p.captureSizes("operations-without-right")
	p.press("Can I reboot? arbitrator")
	p.expect("dialog .notice", "arbitrator")
	c.Hosts[0].Freeze()
	p.expect("dialog", "Waiting for a current answer")
	c.Hosts[0].Thaw()
	p.press("Close")

	c.Hosts[1].StopWith(syscall.SIGKILL)
	p.press("Overview")
	p.expect("main", "offline, drained")
	p.expect(".answer.bad", "serving")
	if text := p.text("body"); strings.Contains(text, "secret") {
		t.Errorf("the page names a hidden database:\n%s", text)
	}
}

func TestSpareAndReadOnlyAreShown(t *testing.T) {
	t.Parallel()
	c, spare := programs.NewCluster(t, 2), programs.NewArbitrator(t).Start()
	for _, h := range c.Hosts {
		h.Configure("arbitrator " + c.Arbitrator.Peer + "," + spare.Peer)
	}
	c.Start()
	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 2")
	programs.Query(t, c.Client, "ALTER DATABASE plant READONLY 1")
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "All machines are online", "Spare arbitrator at "+spare.Peer, "plant (read-only)")
	spare.StopWith(syscall.SIGKILL)
	p.expect(".answer", "Spare arbitrator is offline", "Any one machine")
	p.expect("main", "SPARE_UNAVAILABLE")
	p.capture("spare-down")
	checkSenders(t, c, p)
}

// checkSenders checks that the collectors that need attention come first, even while the host that they used is down.
func checkSenders(t *testing.T, c *programs.Cluster, p tab) {
	programs.Query(t, c.Client, "CREATE DATABASE hall REPLICA 2 MAX_SILENCE 1s")
	programs.Query(t, c.Client, "CREATE DATABASE yard REPLICA 2")
	write := func(host int, user, password, database string, want int) {
		programs.Await(t, user+" is answered", func() bool {
			url := "http://" + user + ":" + password + "@" + c.Hosts[host].HTTP + "/write?db=" + database
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("m v=1"))
			must(t, err)
			response, err := http.DefaultClient.Do(request)
			must(t, err)
			must(t, response.Body.Close())
			return response.StatusCode == want
		})
	}
	for user, database := range map[string]string{"stopped": "hall", "unused": "hall", "mistyped": "yard", "busy": "yard"} {
		programs.Query(t, c.Client, "CREATE USER "+user+" PASS 'password-1'")
		programs.Query(t, c.Client, "GRANT INSERT ON "+database+".* TO "+user)
	}
	write(1, "stopped", "password-1", "hall", http.StatusNoContent)
	write(0, "mistyped", "pasword-1", "yard", http.StatusUnauthorized)
	write(0, "busy", "pasword-1", "yard", http.StatusUnauthorized)
	write(0, "busy", "password-1", "yard", http.StatusNoContent)
	p.expect(".alarm h3", "(user stopped)", "(user unused)")

	c.Hosts[1].StopWith(syscall.SIGKILL)
	p.reload()
	p.expect(".senders td:first-child", "stopped\nunused\nmistyped\nbusy")
	p.expect(".senders .badge", "silent", "failing", "active")
	p.expect(".senders tbody tr:first-child", "127.0.0.")
	p.expect(".senders", "Authentication failure")
	p.captureSizes("senders")

	merged := p.MustEval(`async () => (await import('./assets/widgets.js')).alarmCard([['a', 1], ['b', 2], ['c', 1]]
		.map(([object, day]) => ({ code: 'NO_DATA', object, since: '2026-03-0' + day + 'T00:00:00Z' }))).textContent`).Str()
	if want := "a, c, since 2026-03-01 00:00:00; b, since 2026-03-02 00:00:00"; !strings.Contains(merged, want) {
		t.Errorf("merged alarms are shown as %q, want %q", merged, want)
	}
}

// The demo keeps writing after it has returned, even if root's password changes.
func TestDemoKeepsWriting(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	code, out := programs.Run(t, "", "tnode", "demo", "--keep")
	printed := regexp.MustCompile(`(?s)  http://(\S+)/ .*  kill ([\d ]+);`).FindStringSubmatch(out)
	if code != 0 || printed == nil {
		t.Fatalf("the demo ended with code %d:\n%s", code, out)
	}
	for field := range strings.FieldsSeq(printed[2]) {
		pid, err := strconv.Atoi(field)
		must(t, err)
		defer func() { must(t, syscall.Kill(pid, syscall.SIGKILL)) }()
	}
	host, config := &programs.Process{HTTP: printed[1]}, client.DefaultConfig()
	config.Password = "another password"
	programs.Query(t, programs.Dial(t, host), "ALTER USER root PASS '"+config.Password+"'")
	c := programs.DialWith(t, config, host)
	count := func() int64 {
		n, _ := programs.Query(t, c, "SELECT COUNT(*) FROM demo.machine").Int(0, 0)
		return n
	}
	before := count()
	programs.Await(t, "new rows arrive", func() bool { return count() > before+30 })
	open(t, host.HTTP).logIn("root", config.Password).expectHealthy()
}
