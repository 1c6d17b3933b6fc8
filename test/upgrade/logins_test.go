package upgrade

import (
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

var collectorCount = flag.Int("collectors", 20, "the collectors that log in through the upgrade")

// A collector has the credentials from the file of tnode collector add.
type collector struct{ account, password string }

// addCollector runs tnode collector add of the given version against h.
func (c *cluster) addCollector(version string, h *programs.Process, account string) collector {
	c.T.Helper()
	add := exec.Command(filepath.Join(version, "tnode"), "collector", "add", "-h", h.HTTP, "--database", "plant", "--for", "telegraf", account)
	out, err := add.CombinedOutput()
	token := regexp.MustCompile(`token = "` + account + `:(\w+)"`).FindSubmatch(out)
	if err != nil || token == nil {
		c.T.Fatalf("%v: %v\n%s", add, err, out)
	}
	return collector{account, string(token[1])}
}

// checkWrites lets each collector write to h, and checks that no login is refused or costs a slow hash.
func (c *cluster) checkWrites(when string, h *programs.Process, collectors []collector) {
	c.T.Helper()
	before := c.metric(h, "tnode_password_hashes_total")
	for _, k := range collectors {
		programs.AwaitSeen(c.T, k.account+" writes "+when, func() (bool, string) {
			status, answer, err := apitest.Request(h, http.MethodPost, "/write?db=plant", k.account, k.password, "tanks,line="+k.account+" level=1")
			if strings.Contains(answer, "Authentication failure") {
				c.T.Fatalf("%s is refused %s: %d %s", k.account, when, status, answer)
			}
			return status == http.StatusNoContent, fmt.Sprint(status, answer, err)
		})
	}
	if got := c.metric(h, "tnode_password_hashes_total") - before; got != 0 {
		c.T.Errorf("%s: %d slow hashes, want none", when, got)
	}
}

// metric returns the value of a metric without labels.
func (c *cluster) metric(h *programs.Process, name string) (value int) {
	c.T.Helper()
	_, rest, _ := strings.Cut(testhost.Metrics(c.T, h), "\n"+name+" ")
	if _, err := fmt.Sscan(rest, &value); err != nil {
		c.T.Fatalf("metric %s: %v", name, err)
	}
	return value
}

// awaitFastHashes waits until this many accounts have a fast hash. It reads the list of accounts for a backup.
func (c *cluster) awaitFastHashes(want int) {
	c.T.Helper()
	programs.AwaitSeen(c.T, fmt.Sprint(want, " accounts have a fast hash"), func() (bool, string) {
		_, plan, err := apitest.Request(c.Hosts[0], http.MethodGet, "/api/v1/backup", meta.Root, meta.DefaultPassword, "")
		got := strings.Count(plan, `"fast_hash"`)
		return got == want, fmt.Sprint(got, err)
	})
}

// upgradeCollectorLogins checks that the collectors of the previous release need no change, and that no password needs
// a slow hash: through the upgrade, a downgrade, and a restart of the whole site.
func upgradeCollectorLogins(t *testing.T, before, now string) {
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	var collectors []collector
	for n := range *collectorCount {
		collectors = append(collectors, c.addCollector(before, a, fmt.Sprint("line", n)))
	}
	c.checkWrites("at first", a, collectors)
	_, login, err := apitest.Request(a, http.MethodPost, "/api/v1/login", collectors[0].account, collectors[0].password, "")
	token := regexp.MustCompile(`"token":"(.*?)"`).FindStringSubmatch(login)
	if token == nil {
		t.Fatalf("log in: %s, %v", login, err)
	}

	restart := func(when string, h *programs.Process, version string) {
		t.Helper()
		c.upgrade(h, version)
		programs.Await(t, "root's login is shared "+when, func() bool { return c.metric(h, "tnode_verified_accounts") > 0 })
		c.checkWrites(when, h, collectors)
	}
	withToken := func(h *programs.Process, path, body string) (status int, answer string) {
		r, _ := http.NewRequest(http.MethodPost, "http://"+h.HTTP+path, strings.NewReader(body))
		r.Header.Set("Authorization", "Taosd "+token[1])
		return testhost.Do(t, r)
	}
	restart("with one host upgraded", b, now)
	collectors = append(collectors, c.addCollector(now, b, "newer"))
	c.checkWrites("with a new password at the old host", a, collectors)
	restart("after the old host has restarted", a, before)
	restart("after a downgrade", b, before)
	restart("with one host upgraded again", b, now)
	restart("with both hosts upgraded", a, now)

	c.awaitLevel(level.Newest)
	c.awaitHealthy()
	c.checkWrites("at the new level", a, collectors)
	c.awaitFastHashes(len(collectors))
	if _, answer := withToken(a, "/rest/sql", "SHOW DATABASES"); !strings.Contains(answer, "plant") {
		t.Errorf("a token of the previous release: %s", answer)
	}
	withToken(a, "/api/v1/logout", "")
	if _, answer := withToken(b, "/rest/sql", "SHOW DATABASES"); !strings.Contains(answer, "Authentication failure") {
		t.Errorf("that token after its logout: %s", answer)
	}

	for _, p := range c.Processes() {
		p.Stop()
	}
	for _, p := range c.Processes() {
		p.Start()
	}
	c.awaitHealthy()
	for _, h := range c.Hosts {
		c.checkWrites("after a restart of the site", h, collectors)
	}
}
