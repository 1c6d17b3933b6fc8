package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A siteAndHub is a site whose pipe "hub" has sent plant.t to a hub, with an account that the hub's operator
// has created.
type siteAndHub struct {
	site, hub     *process
	atSite, atHub *client.Client
	passwordFile  string
}

func startSiteAndHub(t *testing.T) *siteAndHub {
	hub, _ := testhost.Single(t)
	return startSiteFor(t, hub)
}

func startSiteFor(t *testing.T, hub *process) *siteAndHub {
	s := &siteAndHub{hub: hub, atHub: dial(t, hub), passwordFile: filepath.Join(t.TempDir(), "password")}
	s.site, s.atSite = testhost.Single(t)
	if err := os.WriteFile(s.passwordFile, []byte(shipPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	query(t, s.atSite, "CREATE DATABASE plant VGROUPS 1")
	query(t, s.atSite, "CREATE TABLE plant.t (ts TIMESTAMP, v INT)")
	query(t, s.atSite, "INSERT INTO plant.t VALUES (NOW - 9h, 1) (NOW - 8h, 2)")
	query(t, s.atHub, "CREATE DATABASE plant_ship7 VGROUPS 1")
	query(t, s.atHub, "CREATE USER ship7 PASS '"+shipPassword+"' SYSINFO 0")
	query(t, s.atHub, "GRANT UPLOAD ON plant_ship7.* TO ship7")
	mustRunTnode(t, s.pipe("start", s.hub.HTTP, "-i", "hub", "--as-site", "ship7", "--interval", "0", "plant")...)
	return s
}

// pipe returns the arguments of a tnode pipe command at the site.
func (s *siteAndHub) pipe(verb, hubAddress string, more ...string) []string {
	args := []string{"pipe", verb, "-f", "http://" + s.site.HTTP, "-t", "http://" + hubAddress, "--sink-user", "ship7", "--sink-password-file", s.passwordFile}
	return append(args, more...)
}

func TestSiteWithoutIntervalGoesSilent(t *testing.T) {
	t.Parallel()
	hub, _ := startSingle(t) // a process, for a clock of its own
	s := startSiteFor(t, hub)
	s.site.Stop()
	s.hub.Stop()
	s.hub.SetClock(2 * time.Hour)
	s.hub.Start()
	await(t, "the hub raises NO_DATA", func() bool {
		alarms, err := s.atHub.Query(t.Context(), "SHOW ALARMS")
		return err == nil && strings.Contains(fmt.Sprint(alarms), "NO_DATA")
	})
}

// One host of the site keeps making contact, while the rows of the other do not arrive.
func TestPartlySilentSiteIsLate(t *testing.T) {
	t.Parallel()
	hub, atHub := testhost.Single(t)
	_, a, b, atSite := testhost.Pair(t)
	query(t, atSite, "CREATE DATABASE plant REPLICA 1 VGROUPS 2")
	mustRunTnode(t, "pipe", "start", "-f", a.HTTP, "-t", hub.HTTP, "--as-site", "ship7", "--interval", "0", "plant")
	awaitCell(t, atHub, "SHOW REPLICATION SITES", "state", "connected")
	b.Stop()
	programs.AwaitSeen(t, "the site is late", func() (bool, string) {
		rows := query(t, atHub, "SHOW REPLICATION SITES")
		return column(t, rows, "state")[0] == "late", fmt.Sprint(rows.Data)
	})
}

// The account of a site cannot read the hub's cluster ID, so the tool cannot recognize another address of it.
func TestSiteStartsAgainWithAnotherAddress(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	other := strings.Replace(s.hub.HTTP, "127.0.0.1", "localhost", 1)
	checkTnodeFails(t, "add -i hub", s.pipe("start", other, "--as-site", "ship7", "plant")...)
	move := s.pipe("start", other, "-i", "hub", "--as-site", "ship7", "plant")
	checkTnodeFails(t, "tnode pipe stop hub", move...)
	query(t, s.atSite, "STOP PIPE hub")
	mustRunTnode(t, move...)
	if pipes := query(t, s.atSite, "SHOW PIPES").Data; len(pipes) != 1 || !strings.Contains(fmt.Sprint(pipes), other) {
		t.Errorf("got %v, want one pipe to %s", pipes, other)
	}
}

func TestCheckOfAHubWithAShorterKeep(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	query(t, s.atHub, "GRANT READ ON plant_ship7.* TO ship7")
	query(t, s.atHub, "ALTER DATABASE plant_ship7 KEEP 30d")
	if _, out := runTnode(t, s.pipe("check", s.hub.HTTP)...); !strings.Contains(out, "KEEP 30d at the hub") {
		t.Errorf("the check does not report the shorter KEEP: %s", out)
	}
}

// A restored hub keeps the rows that only its backup has, and gets everything that the site has changed since.
func TestRestoredHub(t *testing.T) {
	t.Parallel()
	for _, loss := range []string{"database", "machine"} {
		t.Run(loss, func(t *testing.T) {
			t.Parallel()
			s := startSiteAndHub(t)
			query(t, s.atHub, "ALTER DATABASE plant_ship7 READONLY 1")
			query(t, s.atSite, "CREATE STABLE plant.pumps (ts TIMESTAMP, a INT, b INT) TAGS (deck INT)")
			for i := range 100 { // enough for a block in the backup
				query(t, s.atSite, fmt.Sprintf("INSERT INTO plant.p1 USING plant.pumps TAGS (1) (ts, a) VALUES (NOW - %ds, 1)", 1000-i))
			}
			const pumps = "SELECT SUM(a) * MAX(deck) AS total FROM plant_ship7.pumps"
			awaitCell(t, s.atHub, pumps, "total", "100")

			// The corrections are older than the backup, which lacks them.
			query(t, s.atSite, "STOP PIPE hub")
			query(t, s.atSite, "DELETE FROM plant.t WHERE ts < NOW - 510m")
			query(t, s.atSite, "INSERT INTO plant.t SELECT ts, 20 FROM plant.t")
			query(t, s.atSite, "ALTER TABLE plant.p1 SET TAG deck = 7")
			saved := filepath.Join(t.TempDir(), "backup")
			mustRunTnode(t, "backup", "-h", s.hub.HTTP, saved)
			query(t, s.atSite, "START PIPE hub")
			query(t, s.atSite, "INSERT INTO plant.t VALUES (NOW, 300)")
			const total = "SELECT SUM(v) AS total FROM plant_ship7.t"
			awaitCell(t, s.atHub, total, "total", "321")

			if loss == "database" {
				query(t, s.atHub, "DROP DATABASE plant_ship7")
				awaitCell(t, s.atHub, "SHOW REPLICATION SOURCES", "db_name", "plant_ship7")
				mustRunTnode(t, "restore", "-h", s.hub.HTTP, "--database", "plant_ship7", saved)
			} else {
				s.hub.Stop()
				runCommand(t, "rm", "-r", filepath.Join(s.hub.Dir, "data"))
				awaitServing(t, s.hub.Start())
				s.atHub = dial(t, s.hub)
				mustRunTnode(t, "restore", "-h", s.hub.HTTP, saved)
				awaitCell(t, s.atHub, "SHOW ALARMS", "description", "refuses requests of its site", "ship7")
				mustRunTnode(t, "restore", "-h", s.hub.HTTP, "--users", saved)
				query(t, s.atSite, "START PIPE hub") // it may be in a backoff of a minute
			}
			awaitCell(t, s.atHub, total, "total", "321")
			awaitCell(t, s.atHub, pumps, "total", "700")
			awaitCell(t, s.atHub, "SHOW REPLICATION SITES", "state", "connected")
			await(t, "the alarm clears", func() bool { return !strings.Contains(activeAlarms(t, s.atHub), "SITE_") })
			awaitCell(t, s.atSite, "SHOW PIPES", "status", "RUNNING")
			// Only two rows of the initial sync and the two changed ones were ever missing.
			if got := column(t, query(t, s.atSite, "SHOW REPLICATION METRICS"), "resynced_rows")[0]; got != "4" {
				t.Errorf("resyncs have copied %s rows, want 4", got)
			}

			// A merge brings back deleted rows, but no revoked grant.
			checkTnodeFails(t, "READONLY", "restore", "-h", s.hub.HTTP, "--merge", saved)
			query(t, s.atHub, "ALTER DATABASE plant_ship7 READONLY 0")
			query(t, s.atHub, "REVOKE ALL ON plant_ship7.* FROM ship7")
			query(t, s.atHub, "DELETE FROM plant_ship7.t WHERE ts < NOW - 510m")
			mustRunTnode(t, "restore", "-h", s.hub.HTTP, "--merge", saved)
			checkCells(t, s.atHub, total, "321")
			query(t, s.atSite, "START PIPE hub")
			awaitCell(t, s.atHub, "SHOW REPLICATION SITES", "state", "refused")
		})
	}
}

func TestHubSeesTheHealthOfASite(t *testing.T) {
	t.Parallel()
	hub, atHub := testhost.Single(t)
	_, a, b, atSite := testhost.Pair(t)
	query(t, atSite, "CREATE DATABASE plant REPLICA 2 VGROUPS 1")
	query(t, atSite, "CREATE DATABASE history REPLICA 2 VGROUPS 1")
	mustRunTnode(t, "pipe", "start", "-f", a.HTTP, "-t", hub.HTTP, "--as-site", "ship7", "--interval", "0", "plant", "history")
	awaitBoth := func(column, want string) {
		t.Helper()
		await(t, "both databases show "+want, func() bool {
			return slices.Equal(programs.Column(t, query(t, atHub, "SHOW REPLICATION SITES"), column), []string{want, want})
		})
	}
	awaitBoth("health", "ok")
	b.Stop()
	awaitBoth("alarms", "HOST_OFFLINE")
	await(t, "the hub raises one alarm for both databases", func() bool {
		raised := activeAlarms(t, atHub)
		return strings.Contains(raised, "SITE_WARNING database ") && strings.Count(raised, "_ship7 (HOST_OFFLINE)") == 1
	})
	if out := statusAndMetrics(t, hub); !strings.Contains(out, `health="warning"`) {
		t.Errorf("the metrics lack the site's health: %s", out)
	}
	b.Start()
	await(t, "the alarm clears", func() bool { return !strings.Contains(activeAlarms(t, atHub), "SITE_") })
}

// The handshakes of a site whose clock is ahead succeed, but none of its rows are stored.
func TestRefusedSiteIsNotConnected(t *testing.T) {
	t.Parallel()
	hub, atHub := startSingle(t)
	site := newHost(t, "", "")
	site.SetClock(72 * time.Hour)
	site.Start()
	atSite := dial(t, site)
	awaitServing(t, site)
	query(t, atSite, "CREATE DATABASE plant VGROUPS 1")
	query(t, atSite, "CREATE TABLE plant.t (ts TIMESTAMP, v INT)")
	mustRunTnode(t, "pipe", "start", "-f", site.HTTP, "-t", hub.HTTP, "--as-site", "ship7", "--no-wait", "plant")
	awaitCell(t, atHub, "SELECT state FROM information_schema.ins_replication_sites WHERE last_contact IS NOT NULL", "state", "refused")
}
