package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A siteAndHub is a site whose pipe "hub" has sent plant.t to a hub, with an account that the hub's operator
// has created.
type siteAndHub struct {
	site, hub     *process
	atSite, atHub *client.Client
	passwordFile  string
}

func startSiteAndHub(t *testing.T) *siteAndHub {
	s := &siteAndHub{passwordFile: filepath.Join(t.TempDir(), "password")}
	s.hub, s.atHub = startSingle(t)
	s.site, s.atSite = startSingle(t)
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
	s := startSiteAndHub(t)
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
	hub, atHub := startSingle(t)
	_, a, b, atSite := startPair(t)
	query(t, atSite, "CREATE DATABASE plant REPLICA 1 VGROUPS 2")
	mustRunTnode(t, "pipe", "start", "-f", a.HTTP, "-t", hub.HTTP, "--as-site", "ship7", "--interval", "0", "plant")
	awaitCell(t, atHub, "SHOW REPLICATION SITES", "state", "connected")
	b.Stop()
	programs.AwaitSeen(t, "the site is late", func() (bool, string) {
		rows := query(t, atHub, "SHOW REPLICATION SITES")
		return column(t, rows, "state")[0] == "late", fmt.Sprint(rows.Data)
	})
}

// GRANT REPLICATE would let the site delete at the hub, so the error must not recommend it.
func TestSiteForgetsAsSite(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	query(t, s.atSite, "DROP PIPE hub")
	checkTnodeFails(t, "tnode pipe start --as-site", s.pipe("start", s.hub.HTTP, "plant")...)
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

// Rows that the site has deleted stay at the hub, and must not make up for rows that the hub lacks.
func TestCheckOfASiteThatHasDeletedRows(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	query(t, s.atHub, "GRANT READ ON plant_ship7.* TO ship7")
	checkUndecided := func(when string) {
		t.Helper()
		if code, out := runTnode(t, s.pipe("check", s.hub.HTTP)...); code != 4 || strings.Contains(out, "equal") {
			t.Errorf("%s: exit code %d, want 4 and no equal rows: %s", when, code, out)
		}
	}
	mustRunTnode(t, s.pipe("check", s.hub.HTTP, "--fix")...)
	query(t, s.atSite, "STOP PIPE hub")
	query(t, s.atSite, "DELETE FROM plant.t")
	query(t, s.atSite, "INSERT INTO plant.t VALUES (NOW - 7h, 3) (NOW - 6h, 4)")
	checkUndecided("two rows are deleted, and two are unsent")

	mustRunTnode(t, s.pipe("start", s.hub.HTTP, "plant")...)
	query(t, s.atHub, "DELETE FROM plant_ship7.t WHERE ts > NOW - 390m")
	checkUndecided("the hub has deleted a row")
	query(t, s.atHub, "DELETE FROM plant_ship7.t WHERE ts > NOW - 450m")
	checkUndecided("each side has two rows that the other lacks")
	mustRunTnode(t, s.pipe("check", s.hub.HTTP, "--fix")...)
	awaitCell(t, s.atHub, "SELECT COUNT(*) AS n FROM plant_ship7.t", "n", "4")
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

// A restored database is no copy of whatever database has the site's name at the hub.
func TestRestoredSiteTakesTheNameOfAnother(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	other, atOther := startSingle(t)
	query(t, atOther, "CREATE DATABASE template VGROUPS 1")
	query(t, atOther, "CREATE TABLE template.t (ts TIMESTAMP, v INT)")
	saved := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", other.HTTP, "--database", "template", saved)
	mustRunTnode(t, "restore", "-h", other.HTTP, "--database", "template", "--as", "plant", saved)
	query(t, atOther, "ALTER DATABASE plant REPLICATE 1")
	checkTnodeFails(t, "already has another source", "pipe", "start", "-f", other.HTTP, "-t", s.hub.HTTP, "--as-site", "ship7", "plant")
}

// The site cannot refill what only the hub has kept, so the advice of tnode restore must lead back to the backup.
func TestRestoreOfADroppedDatabaseAtTheHub(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	saved := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", s.hub.HTTP, "--database", "plant_ship7", saved)
	query(t, s.atSite, "DELETE FROM plant.t WHERE ts < NOW - 510m")
	query(t, s.atHub, "DROP DATABASE plant_ship7")
	query(t, s.atSite, "INSERT INTO plant.t SELECT ts, 20 FROM plant.t")
	awaitCell(t, s.atHub, "SHOW REPLICATION SOURCES", "db_name", "plant_ship7")
	restore := []string{"restore", "-h", s.hub.HTTP, "--database", "plant_ship7"}
	checkTnodeFails(t, "repeat this restore with --merge", append(restore, saved)...)

	query(t, s.atHub, "CREATE DATABASE plant_ship7 VGROUPS 1")
	query(t, s.atHub, "GRANT UPLOAD ON plant_ship7.* TO ship7")
	mustRunTnode(t, s.pipe("start", s.hub.HTTP, "plant")...)
	mustRunTnode(t, append(restore, "--merge", saved)...)
	awaitCell(t, s.atHub, "SELECT SUM(v) AS total FROM plant_ship7.t", "total", "21")
}

func TestSiteGetsBothReplicasOfAPair(t *testing.T) {
	t.Parallel()
	_, hub, _, atHub := startPair(t)
	site, atSite := startSingle(t)
	query(t, atSite, "CREATE DATABASE plant VGROUPS 1")
	mustRunTnode(t, "pipe", "start", "-f", site.HTTP, "-t", hub.HTTP, "--as-site", "ship7", "plant")
	if created := fmt.Sprint(query(t, atHub, "SHOW CREATE DATABASE plant_ship7").Data); !strings.Contains(created, "REPLICA 2") {
		t.Errorf("got %s, want REPLICA 2", created)
	}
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
	awaitCell(t, atHub, "SELECT state FROM information_schema.ins_replication_sites WHERE last_contact IS NOT NULL", "state", "late")
}

// The site's own backup would replace newer values at the hub, so the advice leads to the hub's copy.
func TestRestoreOfADroppedDatabaseAtTheSite(t *testing.T) {
	t.Parallel()
	s := startSiteAndHub(t)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", s.site.HTTP, dir)
	query(t, s.atSite, "DROP DATABASE plant")
	checkTnodeFails(t, "tnode restore --database plant_ship7 --as plant DIR", "restore", "-h", s.site.HTTP, dir)
}
