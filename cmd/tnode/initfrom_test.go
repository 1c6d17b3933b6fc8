package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/setup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/probe"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

var displayPassword = meta.GeneratePassword()

// newRecoveryKey returns a file with a new key. Unless h is nil, its cluster uses the key.
func newRecoveryKey(t *testing.T, h *programs.Process) string {
	private, public, err := rebuild.NewKey()
	vtest.Must(t, err)
	if h != nil {
		vtest.Must(t, testhost.DialSocket(t, h).SetSetting(t.Context(), conf.RecoveryKey, public))
	}
	path := filepath.Join(t.TempDir(), "key")
	vtest.Must(t, os.WriteFile(path, []byte(private+"\n"), 0o600))
	return path
}

// burn destroys a host. Its new configuration has only the lines that distinguish the hosts of one machine.
func burn(t *testing.T, h *programs.Process) {
	h.Stop()
	programs.Wipe(t, h)
	own := regexp.MustCompile(`(?m)^(fqdn|bind|serverPort|httpPort|gossipPort|dataDir|logDir) .*\n`)
	vtest.Must(t, os.WriteFile(h.Conf, bytes.Join(own.FindAll(contentOf(t, h.Conf), -1), nil), 0o600))
	vtest.Must(t, os.RemoveAll(filepath.Join(h.Dir, setup.CAKeyName)))
}

func contentOf(t *testing.T, path string) []byte {
	b, err := os.ReadFile(path)
	vtest.Must(t, err)
	return b
}

// startHost starts h, and returns a client on its socket.
func startHost(t *testing.T, h *programs.Process) *client.Client {
	h.Start()
	programs.Await(t, "the host serves", func() bool {
		code, _ := runTnode(t, "sql", "-c", h.Conf, "-s", "SHOW DATABASES")
		return code == 0
	})
	return testhost.DialSocket(t, h)
}

func mqttClientID(t *testing.T, h *programs.Process, account string) string {
	out := mustRunTnode(t, "collector", "add", account, "-c", h.Conf, "--database", "plant", "--for", "mqtt", "--topic", "plant/#")
	return regexp.MustCompile(`client_id = ".+"`).FindString(out)
}

func editManifest(t *testing.T, dir string, edit func(*backup.Manifest)) {
	path := filepath.Join(dir, "whole")
	m, err := backup.DecodeManifest(contentOf(t, path))
	vtest.Must(t, err)
	edit(&m)
	b, err := m.Append(nil)
	vtest.Must(t, err)
	vtest.Must(t, os.WriteFile(path, b, 0o600))
}

// savedState takes a backup, and opens it with the key in a file.
func savedState(t *testing.T, h *programs.Process, key string) *rebuild.State {
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-c", h.Conf, dir)
	m, err := backup.DecodeManifest(contentOf(t, filepath.Join(dir, "whole")))
	vtest.Must(t, err)
	state, err := rebuild.Open(m.Rebuild.Sealed, string(contentOf(t, key)))
	vtest.Must(t, err)
	return state
}

func TestRebuildPair(t *testing.T) {
	t.Parallel()
	arbitrator, a, b, c := testhost.Pair(t, "httpCodeServerError 1")
	for _, statement := range []string{
		"CREATE DATABASE plant REPLICA 2 VGROUPS 2", "CREATE DATABASE archive REPLICA 2",
		"CREATE STABLE plant.pumps (ts TIMESTAMP, v DOUBLE) TAGS (n INT)", "INSERT INTO plant.p USING plant.pumps TAGS (1) VALUES (NOW, 2.5)",
		"CREATE STREAM hourly INTO history.pumps AS SELECT _wstart, AVG(v) AS v FROM plant.pumps PARTITION BY tbname INTERVAL(1h)",
		"CREATE ALARM fast ON plant.pumps WHEN v > 2 SINCE '2026-01-02T03:04:05Z'",
		"CREATE TABLE plant.old (ts TIMESTAMP, v INT)", "CREATE ALARM no_table ON plant.old WHEN v > 1", "DROP TABLE plant.old",
		"CREATE TABLE plant.oven (ts TIMESTAMP, v INT, w INT)", "CREATE ALARM no_column ON plant.oven WHEN w > 1",
		"ALTER TABLE plant.oven RENAME COLUMN w x",
		"CREATE USER chief PASS 'first-Secret-1'", "ALTER USER chief SUPER 1",
		"CREATE USER display PASS '" + displayPassword + "' SYSINFO 0", "GRANT READ ON plant.pumps TO display",
		"CREATE PIPE office WITH SINK ('sink.node-urls'='127.0.0.1:1', 'sink.password'='sink-Secret-1')",
		"ALTER DATABASE archive READONLY 1", "ALTER CLUSTER NAME 'North'", "ALTER CLUSTER SET maxFutureTime '2h'", "ALTER CLUSTER SET keep '40'",
		"ALTER DNODE 1 LABELS 'dc=east'", "ALTER DNODE 2 LABELS 'dc=west,rack=7'",
		"ALTER USER root PASS 'root-Secret-1'",
	} {
		programs.Query(t, c, statement)
	}
	local := testhost.DialSocket(t, a)
	session, key, dir := mqttClientID(t, a, "pumps"), newRecoveryKey(t, a), filepath.Join(t.TempDir(), "b")
	const targets = `[{"url":"http://127.0.0.1:1/hook-Secret","rule":{"alarms":"f*","after":900000000000}}]`
	vtest.Must(t, local.SetSetting(t.Context(), conf.AlertTargets, targets))
	programs.AwaitCell(t, local, "SHOW VALUE ALARMS", "reading", "v=2.5")
	programs.Query(t, local, "ACK ALARM fast COMMENT 'seen'")
	programs.Query(t, local, "GRANT ACK ON plant.pumps TO display")
	grants := fmt.Sprint(programs.Query(t, local, "SHOW GRANTS").Data)
	programs.Query(t, local, "ALTER CLUSTER PRIMARY SITE 'west'") // last, because it moves the masters
	mustRunTnode(t, "backup", "-c", a.Conf, dir)

	// The former second host becomes the first one.
	command := []string{"init", "-c", b.Conf, "--from", dir, "--recovery-key", key, "--set", "keep=50", "--set", "fqdn=127.0.0.1"}
	checkTnodeFails(t, "this host is already in cluster", command...)
	burn(t, b)
	blank := contentOf(t, b.Conf)
	checkTnodeFails(t, a.Peer+" still runs in the cluster of this backup", command...)
	burn(t, a)
	checkTnodeFails(t, "add --recovery-key", command[:5]...)
	checkTnodeFails(t, "can be restored: alarm_log, archive, history, plant.", "init", "-c", b.Conf, "--from", dir, "--recovery-key", newRecoveryKey(t, nil))
	checkTnodeFails(t, "tarbitrator forget --force ", command...)
	if !bytes.Equal(contentOf(t, b.Conf), blank) {
		t.Fatal("a refused command has changed the configuration")
	}
	checkTnodeFails(t, "tarbitrator forget --force ", append(command, "--arbitrator", "127.0.0.1:1")...) // the old one could still elect an old host
	arbitrator.Stop()
	programs.Wipe(t, arbitrator)
	checkTnodeFails(t, "does not respond as an arbitrator", command...)
	arbitrator.Start()
	programs.Await(t, "the arbitrator listens", func() bool {
		_, err := probe.Reach(t.Context(), arbitrator.Peer)
		return err == nil
	})
	mustRunTnode(t, command...)
	local = startHost(t, b)
	checkWriteIsPostponed := func() {
		t.Helper()
		write, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+b.HTTP+"/api/v2/write?bucket=plant", strings.NewReader("m v=1"))
		vtest.Must(t, err)
		if status, text := testhost.Do(t, write); status != http.StatusServiceUnavailable {
			t.Errorf("a write during the rebuild: %d %s", status, text)
		}
		if out := mustRunTnode(t, "status", "-c", b.Conf); !strings.Contains(out, "not available: the cluster is being rebuilt") {
			t.Errorf("the status during the rebuild:\n%s", out)
		}
	}
	checkWriteIsPostponed()

	// An attempt that fails halfway keeps the clients out.
	programs.Query(t, local, "CREATE DATABASE plant REPLICA 1 READONLY 1")
	checkTnodeFails(t, "To resume the rebuild", command...)
	checkWriteIsPostponed()
	programs.Query(t, local, "DROP DATABASE plant")
	out := mustRunTnode(t, command...)
	for _, words := range []string{"w is no field", "run CREATE ALARM no_column", "run CREATE ALARM no_table"} {
		if !strings.Contains(out, words) {
			t.Errorf("the output lacks %q:\n%s", words, out)
		}
	}
	checkTnodeFails(t, "this host is already in cluster", command...)
	if _, err := local.PostOnce(t.Context(), "/api/v1/rebuild", []byte("{}")); err == nil {
		t.Error("accounts can be restored after the rebuild")
	}

	join := regexp.MustCompile(`(?m)^tnode (join .*)`).FindStringSubmatch(out)
	if join == nil || !strings.Contains(out, "Pipe office is stopped") || strings.Contains(out, "--replace") || !strings.Contains(out, "no schedule") {
		t.Fatalf("the output has the wrong next steps:\n%s", out)
	}
	mustRunTnode(t, append(strings.Fields(join[1]), "-c", a.Conf)...)
	startHost(t, a)
	programs.AwaitInSync(t, local)
	programs.AwaitCell(t, local, "SHOW CREATE DATABASE plant", "Create Database", "REPLICA 2")
	programs.AwaitCell(t, local, "SHOW CREATE DATABASE archive", "Create Database", "READONLY 1")
	programs.AwaitCell(t, local, "SHOW STREAMS", "stream_name", "hourly")
	programs.AwaitCell(t, local, "SHOW ALARM RULES", "create_time", "2026-01-0")
	programs.AwaitCell(t, local, "SHOW VALUE ALARMS", "reading", "v=2.5")
	programs.AwaitCell(t, local, "SHOW VALUE ALARMS", "ack", "by root: seen")
	checkData(t, local, "SHOW GRANTS", grants)
	for user, password := range map[string]string{"root": "root-Secret-1", "chief": "first-Secret-1", "display": displayPassword} {
		config := client.DefaultConfig()
		config.User, config.Password = user, password
		remote := programs.DialWith(t, config, a)
		checkData(t, remote, "SELECT v FROM plant.pumps", "[[2.5]]")
		if _, err := remote.PostOnce(t.Context(), "/api/v1/rebuild", []byte("{}")); err == nil || !strings.Contains(err.Error(), "Permission denied") {
			t.Errorf("%s restores accounts over the network: %v", user, err)
		}
		if _, err := remote.Exec(t.Context(), "ALTER USER display SYSINFO 0"); (err != nil) != (user == "display") {
			t.Errorf("%s manages accounts: %v", user, err)
		}
	}
	for name, want := range map[string]string{conf.AlertTargets: targets, "maxFutureTime": "2h", "keep": "50"} {
		if got, err := local.Setting(t.Context(), name); got != want {
			t.Errorf("%s is %q, %v, want %q", name, got, err, want)
		}
	}
	state := savedState(t, b, key)
	pipe := state.Records.Pipes[0]
	if state.Name != "North" || len(state.Records.Users) != 4 || !pipe.Stopped || pipe.Sink.Password != "sink-Secret-1" {
		t.Errorf("the next backup has %+v", state)
	}
	if display := state.Records.Users[1]; !display.MatchesFastHash(displayPassword) || a.CountLog("converted")+b.CountLog("converted") > 0 {
		t.Errorf("the rebuild has lost a fast hash: %+v", display)
	}
	if hosts := state.Host.Hosts; state.Records.PrimarySite != "west" || hosts[a.Peer] != "dc=east" || !strings.Contains(hosts[b.Peer], "rack=7") {
		t.Errorf("the primary site is %q, and the labels are %v", state.Records.PrimarySite, hosts)
	}
	if config, _, err := readConfig(a.Conf); err != nil || !config.HTTPCodeServerError {
		t.Errorf("the configuration was not restored: %v", err)
	}
	if got := mqttClientID(t, a, "second"); got != session {
		t.Errorf("got %s, want %s", got, session)
	}
}

// A writer of the share, who has no key, alters the newest backup.
func TestRebuildRefusesAnAlteredBackup(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant")
	programs.Query(t, c, "CREATE USER anna PASS 'first-Secret-1'")
	key, share := newRecoveryKey(t, h), t.TempDir()
	mustRunTnode(t, "backup", "-c", h.Conf, "--keep", "9", share)
	programs.Query(t, c, "DROP USER anna")
	mustRunTnode(t, "backup", "-c", h.Conf, "--keep", "9", share)
	all, _ := filepath.Glob(filepath.Join(share, "0*"))
	older, err := backup.DecodeManifest(contentOf(t, filepath.Join(all[0], "whole")))
	vtest.Must(t, err)
	newest := filepath.Join(all[1], "whole")
	intact := contentOf(t, newest)

	// An older seal was made when its backup began, without the hash.
	resp, err := c.Get(t.Context(), "/api/v1/backup")
	vtest.Must(t, err)
	var plan backup.Plan
	vtest.Must(t, errors.Join(json.NewDecoder(resp).Decode(&plan), resp.Close()))

	restoreUsers := []string{"restore", "-c", h.Conf, "--users", "--recovery-key", key, share}
	for name, alter := range map[string]func(*backup.Manifest){
		"an older seal": func(m *backup.Manifest) { m.Rebuild = older.Rebuild },
		"no seal":       func(m *backup.Manifest) { m.Rebuild = nil },
		"options":       func(m *backup.Manifest) { m.Parts[0].Shard.Options += " KEEP 1" },
		"definitions":   func(m *backup.Manifest) { m.Parts[0].Sum[0]++ },
		"vgroups":       func(m *backup.Manifest) { m.Parts = append(m.Parts, m.Parts[0]) },
		"series":        func(m *backup.Manifest) { m.Rebuild.Series++ },
		"seed":          func(m *backup.Manifest) { m.Rebuild.SessionSeed++ },
		"date":          func(m *backup.Manifest) { m.Taken = m.Taken.AddDate(1, 0, 0) },
	} {
		editManifest(t, all[1], alter)
		for _, from := range []string{share, all[1]} {
			code, out := runTnode(t, "init", "-c", h.Conf, "--from", from, "--recovery-key", key)
			if code == 0 || !strings.Contains(out, "altered") || !strings.Contains(out, "accounts, is "+all[0]) {
				t.Errorf("%s: exit code %d: %s", name, code, out)
			}
		}
		vtest.Must(t, os.WriteFile(newest, intact, 0o600))
	}
	editManifest(t, all[1], func(m *backup.Manifest) { m.Rebuild, m.Users = older.Rebuild, older.Users })
	checkTnodeFails(t, "the backup was altered", restoreUsers...)

	editManifest(t, all[1], func(m *backup.Manifest) { m.Rebuild, m.Taken = plan.Rebuild, m.Taken.AddDate(1, 0, 0) })
	state, err := rebuild.Open(plan.Rebuild.Sealed, string(contentOf(t, key)))
	vtest.Must(t, err)
	expectExit(t, 0, "not bound to this backup. Its accounts and settings are those of "+state.Taken.Local().Format(time.DateTime), restoreUsers)

	// The advice works.
	burn(t, h)
	command := []string{"init", "-c", h.Conf, "--from", all[0], "--recovery-key", key}
	mustRunTnode(t, command...)
	local := startHost(t, h)
	if out := mustRunTnode(t, command...); strings.Contains(out, "not bound") {
		t.Errorf("an intact backup has a note: %s", out)
	}
	programs.Query(t, local, "DROP USER anna")
}

// A writer of the share copies an older manifest, whose seal matches it, over that of the newest backup.
func TestRebuildWithAnOlderManifest(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant VGROUPS 1")
	programs.Query(t, c, "CREATE TABLE plant.t (ts TIMESTAMP, n INT)")
	programs.Query(t, c, "CREATE USER anna PASS 'first-Secret-1'")
	key, share := newRecoveryKey(t, h), t.TempDir()
	mustRunTnode(t, "backup", "-c", h.Conf, "--keep", "9", share)
	programs.Query(t, c, "DROP USER anna")
	programs.Query(t, c, "INSERT INTO plant.t VALUES (NOW, 1)")
	mustRunTnode(t, "backup", "-c", h.Conf, "--keep", "9", share)
	all, _ := filepath.Glob(filepath.Join(share, "0*"))
	older := contentOf(t, filepath.Join(all[0], "whole"))
	vtest.Must(t, os.WriteFile(filepath.Join(all[1], "whole"), older, 0o600))

	checkTnodeFails(t, "the backup was altered", "restore", "-c", h.Conf, "--users", "--recovery-key", key, share)
	burn(t, h)
	command := []string{"init", "-c", h.Conf, "--from", share, "--recovery-key", key}
	checkTnodeFails(t, "accounts, is "+all[0], command...)

	// Without the vgroup's file, the alteration looks like rot. The rebuild succeeds, and names the date of the accounts.
	vtest.Must(t, os.WriteFile(filepath.Join(all[1], "vgroup-2"), []byte("rot"), 0o600))
	m, err := backup.DecodeManifest(older)
	vtest.Must(t, err)
	state, err := rebuild.Open(m.Rebuild.Sealed, string(contentOf(t, key)))
	vtest.Must(t, err)
	warning := "accounts, passwords and settings are those of " + state.Taken.Local().Format(time.DateTime)
	expectExit(t, 0, warning, command)
	local := startHost(t, h)
	code, out := runTnode(t, command...)
	if _, outcome, _ := strings.Cut(out, "Restored: "); code != 1 || !strings.Contains(outcome, warning) {
		t.Errorf("exit code %d: %s", code, out)
	}
	checkData(t, local, "SHOW plant.TABLES", "[]") // that seal does not cover the later row
}

// The command stores a schedule only after its first backup, which must have that schedule anyway.
func TestFirstBackupHasItsSchedule(t *testing.T) {
	t.Setenv("RUN_AS_TNODE", "1") // each job starts this executable
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant")
	key := newRecoveryKey(t, h)
	for _, share := range []string{t.TempDir(), t.TempDir()} {
		mustRunTnode(t, "backup", "schedule", "-c", h.Conf, "--local-disk", share)
		first, _ := filepath.Glob(filepath.Join(share, "*", "000001-*", "whole"))
		m, err := backup.DecodeManifest(contentOf(t, first[0]))
		vtest.Must(t, err)
		state, err := rebuild.Open(m.Rebuild.Sealed, string(contentOf(t, key)))
		vtest.Must(t, err)
		if s := state.Settings; !strings.Contains(s[conf.BackupSchedule], share) || s["backupMaxAge"] == "" {
			t.Errorf("the first backup in %s has the settings %v", share, s)
		}
	}
	if _, err := c.Get(t.Context(), "/api/v1/backup?schedule=x"); err == nil || !strings.Contains(err.Error(), "Permission denied") {
		t.Errorf("a remote account seals a schedule: %v", err)
	}
}

func TestRebuildRestoresTheCA(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant")
	mustRunTnode(t, "init", "-c", h.Conf, "--tls", "--tls-names", "db.example.com")
	h.Stop()
	vtest.Must(t, startHost(t, h).SetSetting(t.Context(), conf.SessionSeed, "77"))
	session := mqttClientID(t, h, "pumps")
	ca, key := contentOf(t, filepath.Join(h.Dir, setup.CAKeyName)), newRecoveryKey(t, h)
	code, stream, log := runPiped(t, "", "backup", "-c", h.Conf, "-")
	if code != 0 || strings.Contains(stream, "PRIVATE KEY") {
		t.Fatalf("exit code %d, or the CA is not encrypted: %s", code, log)
	}
	file := filepath.Join(t.TempDir(), "backup")
	vtest.Must(t, os.WriteFile(file, []byte(stream), 0o600))
	burn(t, h)

	command := []string{"init", "-c", h.Conf, "--from", file, "--recovery-key", key, "--tls"}
	expectExit(t, 0, "Then repeat this command", command)
	startHost(t, h)
	mustRunTnode(t, command...)
	config, _, err := readConfig(h.Conf)
	if err != nil || config.TLSNames != "db.example.com" || config.DefaultPassword || !bytes.Equal(contentOf(t, config.TLSCAKey), ca) {
		t.Errorf("the CA or its names have changed: %v\n%s", err, contentOf(t, h.Conf))
	}
	if got := mqttClientID(t, h, "second"); got != session {
		t.Errorf("got %s, want %s", got, session)
	}
}

func TestRebuildWithoutKey(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	session := mqttClientID(t, h, "pumps")
	programs.Query(t, c, "CREATE TABLE plant.t (ts TIMESTAMP, n INT)")
	programs.Query(t, c, "INSERT INTO plant.t VALUES (NOW, 1)")
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-c", h.Conf, dir)
	editManifest(t, dir, func(m *backup.Manifest) { m.Missing = []backup.MissingVgroup{{Database: "lost"}} })
	burn(t, h)

	checkTnodeFails(t, "taken without a recovery key", "init", "-c", h.Conf, "--from", dir)
	command := []string{"init", "-c", h.Conf, "--from", dir, "--without-key", h.Peer}
	mustRunTnode(t, command...)
	local := startHost(t, h)
	checkTnodeFails(t, "lost, vgroup 0: not backed up", command...)
	checkData(t, local, "SELECT n FROM plant.t", "[[1]]")
	if users := programs.Query(t, local, "SHOW USERS").Data; len(users) != 1 {
		t.Errorf("accounts were restored without the key: %v", users)
	}
	for _, name := range []string{conf.Rebuilding, conf.BackupSeries} { // the backup has gaps
		if value, err := local.Setting(t.Context(), name); value != "" || err != nil {
			t.Errorf("%s is %q, %v", name, value, err)
		}
	}
	if got := mqttClientID(t, h, "pumps"); got != session {
		t.Errorf("got %s, want %s", got, session)
	}
}

func TestMQTTClientIDDiffersInAnotherCluster(t *testing.T) {
	t.Parallel()
	a, _ := testhost.Single(t)
	b, _ := testhost.Single(t)
	if first, second := mqttClientID(t, a, "pumps"), mqttClientID(t, b, "pumps"); first == second {
		t.Errorf("got %s and %s", first, second)
	}
}

func TestFailedScheduleKeepsTheRecoveryKey(t *testing.T) {
	t.Setenv("RUN_AS_TNODE", "1") // each job starts this executable
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant")
	share, unmounted := t.TempDir(), filepath.Join(t.TempDir(), "no", "share")
	schedule := func(flags ...string) string {
		return mustRunTnode(t, append([]string{"backup", "schedule", "-c", h.Conf, "--local-disk", share}, flags...)...)
	}
	checkOpensNewest := func(key string) {
		t.Helper()
		all, _ := filepath.Glob(filepath.Join(share, "*", "0*", "whole"))
		m, err := backup.DecodeManifest(contentOf(t, all[len(all)-1]))
		vtest.Must(t, err)
		state, err := rebuild.Open(m.Rebuild.Sealed, key)
		vtest.Must(t, err)
		stored, err := testhost.DialSocket(t, h).Setting(t.Context(), conf.RecoveryKey)
		vtest.Must(t, err)
		if state.Settings[conf.RecoveryKey] != stored {
			t.Error("a rebuilt cluster would have another recovery key than this one")
		}
	}

	checkTnodeFails(t, "is not in use", "backup", "schedule", "-c", h.Conf, unmounted)
	first := schedule() // it prints a key, because the failed command has stored none
	checkOpensNewest(first)

	checkTnodeFails(t, "is not in use", "backup", "schedule", "-c", h.Conf, "--new-key", unmounted)
	schedule()
	checkOpensNewest(first)

	second := schedule("--new-key")
	checkOpensNewest(second)
	schedule()
	checkOpensNewest(second)

	if _, err := c.Get(t.Context(), "/api/v1/backup?key=age1"); err == nil || !strings.Contains(err.Error(), "Permission denied") {
		t.Errorf("a key from the network: got %v, want a refusal", err)
	}
}

// The lost host's port may be taken on the new machine.
func TestRebuildKeepsConfiguredPort(t *testing.T) {
	t.Parallel()
	lost, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE plant VGROUPS 1")
	key, dir := newRecoveryKey(t, lost), filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-c", lost.Conf, dir)
	lost.Stop()

	other := programs.FreePort(t)
	for name, c := range map[string]struct{ line, set, want string }{
		"no port":             {want: lost.Peer},
		"a port in the file":  {line: fmt.Sprint("serverPort ", other), want: programs.LocalAddr(other)},
		"a port in the flags": {set: fmt.Sprint("serverPort=", other), want: programs.LocalAddr(other)},
	} {
		path := filepath.Join(t.TempDir(), conf.FileName)
		vtest.Must(t, os.WriteFile(path, fmt.Appendf(nil, "dataDir %s\n%s\n", t.TempDir(), c.line), 0o600))
		command := []string{"init", "-c", path, "--from", dir, "--recovery-key", key, "--set", "fqdn=127.0.0.1"}
		if c.set != "" {
			command = append(command, "--set", c.set)
		}
		mustRunTnode(t, command...)

		config, _, err := readConfig(path)
		vtest.Must(t, err)
		if config.EndPoint() != c.want || config.FirstEp != c.want || config.SecondEp != "" {
			t.Errorf("%s: the host is %s, with firstEp %q and secondEp %q; want %s alone",
				name, config.EndPoint(), config.FirstEp, config.SecondEp, c.want)
		}
	}
}
