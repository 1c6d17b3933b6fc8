package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A recording is an archive of the state that one version left after all its processes were
// killed: their data directories, a backup, and the rows as that version returned them.

var recording = flag.String("record", "", "record the directories of a cluster of this version, in testdata/NAME.tar.gz")

func runCommand(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
}

// TestRecordedClusters checks that this version starts on the data directories of every recording
// and can restore its backup.
func TestRecordedClusters(t *testing.T) {
	t.Parallel()
	archives, _ := filepath.Glob("testdata/*.tar.gz") // the pattern is valid
	if len(archives) == 0 {
		t.Fatal("no recordings in testdata")
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) { readRecording(t, archive) })
	}
}

// The data directory and the backup of a release that is no longer supported are refused, and left as they are.
func TestOlderReleaseIsRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	runCommand(t, "tar", "--no-same-owner", "-xzf", "testdata/unsupported/0.2.0.tar.gz", "-C", dir)
	old := newHost(t, "", "")
	data := filepath.Join(old.Dir, "data")
	runCommand(t, "cp", "-a", filepath.Join(dir, "a"), data)
	old.ExpectStartFailure("a directory of release 0.2.0", "back up with 0.3.0 and restore")
	runCommand(t, "diff", "-r", filepath.Join(dir, "a"), data)

	h, c := startSingle(t)
	expectExit(t, 1, "restore it into a new cluster of release 0.3.0", []string{"restore", "-h", h.HTTP, "--replica", "1", filepath.Join(dir, "backup")})
	if names := column(t, query(t, c, "SHOW DATABASES"), "name"); slices.Contains(names, "d") {
		t.Errorf("the restore has created a database: %v", names)
	}
}

func readRecording(t *testing.T, archive string) {
	dir := t.TempDir()
	runCommand(t, "tar", "--no-same-owner", "-xzf", archive, "-C", dir)
	checkRecordedPorts(t, dir)
	want, err := os.ReadFile(filepath.Join(dir, "rows"))
	if err != nil {
		t.Fatal(err)
	}
	arb := newArbitrator(t)
	a := newHost(t, "", arb.Peer)
	b := newHost(t, a.Peer, arb.Peer)
	for name, p := range map[string]*process{"arbitrator": arb, "a": a, "b": b} {
		runCommand(t, "mv", filepath.Join(dir, name), filepath.Join(p.Dir, "data"))
		p.Start()
	}
	await(t, "the arbitrator remembers the cluster", func() bool {
		status, err := arb.ArbitratorStatus()
		return err == nil && len(status.Clusters) == 1
	})
	awaitServing(t, a)
	awaitServing(t, b)
	c := dial(t, a, b)
	awaitCell(t, c, "SHOW CLUSTER", "level", fmt.Sprint(level.Newest))
	mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", "--replica", "1", "--overwrite", filepath.Join(dir, "backup"))
	reader := client.DefaultConfig()
	reader.User, reader.Password = "reader", recordedPassword
	for database, c := range map[string]*client.Client{"d": programs.DialWith(t, reader, a, b), "e": c} {
		if got := fmt.Sprint(dumpRows(t, c, database)); got != string(want) {
			t.Errorf("database %s has %.500s, want %.500s", database, got, want)
		}
	}
	query(t, c, "INSERT INTO d.p0 VALUES (NOW, 1, 'today')")
	checkLevel2State(t, a, filepath.Join(dir, level2Backup))
	ship := checkHubState(t, a, dir)
	checkLevel3State(t, a, filepath.Join(dir, level3Backup))

	release := strings.TrimSuffix(filepath.Base(archive), ".tar.gz")
	if release == "0.3.0" {
		return
	}
	checkLevel4State(t, ship, dir)
	if release == "0.4.0" {
		return
	}
	checkLevel5State(t, dir)
	if release == "0.5.0" {
		return
	}
	checkLevel6State(t, dir)
	if release == "0.6.0" || release == "0.7.0" {
		return
	}
	checkLevel7State(t, dir)
	if release == "0.8.0" {
		return
	}
	checkLevel8State(t, dir)
}

var loopbackEndPoint = regexp.MustCompile(`127(?:\.\d+){3}:(\d{5})`)

// checkRecordedPorts checks that no other test can get a port that the recording in dir names.
func checkRecordedPorts(t *testing.T, dir string) {
	t.Helper()
	const maxMetadataBytes = 256 << 10 // the WAL files are far larger
	var ports []int
	vtest.Must(t, filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() || info.Size() > maxMetadataBytes {
			return err
		}
		content, err := os.ReadFile(path)
		for _, match := range loopbackEndPoint.FindAllSubmatch(content, -1) {
			port, _ := strconv.Atoi(string(match[1])) // it has five digits
			ports = append(ports, port)
		}
		return err
	}))

	if len(ports) == 0 {
		t.Fatal("found no endpoint in the recording")
	}
	ports = slices.DeleteFunc(ports, programs.IsRecordedPort)
	if len(ports) > 0 {
		t.Fatalf("another test may use a port of this recording: add %d to recordedPorts in test/support/programs", slices.Min(ports))
	}
}

// startIsolatedPair starts a pair on an address that no other test uses, because hosts that are
// started from a recording dial the recorded peer addresses.
func startIsolatedPair(t *testing.T) (arb, a, b *process, c *client.Client) {
	const address = "127.16.6.1"
	move := strings.NewReplacer("127.0.0.1", address).Replace
	arb = newArbitrator(t)
	arb.SetFlag("--bind", address)
	arb.Start()
	a, b = newHost(t, "", move(arb.Peer)), newHost(t, "", move(arb.Peer))
	for _, p := range []*process{a, b} {
		p.Peer, p.HTTP = move(p.Peer), move(p.HTTP)
		p.Configure("fqdn "+address, "bind "+address, "firstEp "+a.Peer)
		p.Start()
	}
	return arb, a, b, joinHosts(t, a, b)
}

// alterAndDelete adds a new column, a changed tag, a deleted range and an UNDROP to a recording.
// child is a child table of d.pumps.
func alterAndDelete(t *testing.T, c *client.Client, child string) {
	t.Helper()
	query(t, c, "ALTER TABLE d.plain ADD COLUMN "+child+" INT")
	query(t, c, "INSERT INTO d.plain (ts, "+child+") VALUES (1700000000002, 7)")
	query(t, c, "ALTER TABLE d."+child+" SET TAG site = 'moved'")
	query(t, c, "DELETE FROM d."+child+" WHERE ts >= 1700010000000 AND ts < 1700030000000")
	query(t, c, "DROP TABLE d."+child)
	query(t, c, "UNDROP TABLE d."+child)
}

// TestRecordCluster creates a recording. It never overwrites an existing one.
func TestRecordCluster(t *testing.T) {
	archive := filepath.Join("testdata", *recording+".tar.gz")
	if *recording == "" {
		t.Skip("-record NAME makes a recording")
	}
	if _, err := os.Stat(archive); err == nil {
		t.Fatalf("%s exists; recordings guarantee compatibility and must not change", archive)
	}
	arb, a, b, c := startIsolatedPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2 KEEP 36500")
	query(t, c, "CREATE USER reader PASS '"+recordedPassword+"'")
	query(t, c, "GRANT READ ON d.* TO reader")
	query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, v DOUBLE, s NCHAR(20)) TAGS (site VARCHAR(20), n INT)")
	query(t, c, "CREATE TABLE d.plain (ts TIMESTAMP, b BOOL, i BIGINT UNSIGNED, f FLOAT, s VARCHAR(6000))")
	query(t, c, "INSERT INTO d.plain VALUES (1700000000000, TRUE, 18446744073709551615, 0.25, '"+strings.Repeat("long ", 1000)+"') (1700000000001, NULL, NULL, NULL, NULL)")
	insert := func(first int) {
		for table := range 4 {
			s := fmt.Appendf(nil, "INSERT INTO d.p%d USING d.pumps TAGS ('K', %[1]d) VALUES", table)
			for hour := first; hour < first+40; hour++ {
				s = fmt.Appendf(s, "(%d, %d.5, 'Köln %d')", 1_700_000_000_000+int64(hour)*3_600_000, hour, first)
			}
			query(t, c, string(s))
		}
	}
	insert(0)
	alterAndDelete(t, c, "p0")
	createLevel2State(t, c)
	writeLevel2Rows(t, c, a, 0)
	ship := startShip(t, a)
	writeShipRows(t, ship, a, 0)
	createLevel3State(t, c)
	writeLevel3Rows(t, c, a, 0)
	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "mill", "-d", "history", filepath.Join(dir, level3Base))
	for _, p := range []*process{b, a, ship} { // The restarts flush the rows so far to the store's files. Later rows stay in the WAL.
		awaitInSync(t, c)
		p.Stop()
		awaitServing(t, p.Start())
	}
	awaitInSync(t, c)
	insert(30)
	alterAndDelete(t, c, "p1")
	query(t, c, "DROP TABLE d.p3")
	writeLevel2Rows(t, c, a, 1)
	writeShipRows(t, ship, a, 1)
	writeLevel3Rows(t, c, a, 1)
	backUpLevel3(t, a, filepath.Join(dir, level3Base), filepath.Join(dir, level3Backup))
	recordLevel4State(t, ship, dir)
	depot := recordLevel5State(t, dir)
	cellar := recordLevel6State(t, dir)
	dairy := recordLevel7State(t, dir)
	brewery := recordLevel8State(t, dir)
	mustRunTnode(t, "backup", "-h", ship.HTTP, "-d", "engine", filepath.Join(dir, shipBackup))
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "engine_ship8", filepath.Join(dir, hubBackup))
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "d", filepath.Join(dir, "backup"))
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "site", filepath.Join(dir, level2Backup))
	if err := os.WriteFile(filepath.Join(dir, "rows"), fmt.Append(nil, dumpRows(t, c, "d")), 0o600); err != nil {
		t.Fatal(err)
	}
	machines := map[string]*process{
		"arbitrator": arb, "a": a, "b": b, "ship": ship, level5Data: depot, level6Data: cellar, level7Data: dairy, level8Data: brewery,
	}
	for _, p := range machines {
		p.StopWith(syscall.SIGKILL)
	}
	for name, p := range machines { // WAL files are mostly zeros
		runCommand(t, "cp", "-a", "--sparse=always", filepath.Join(p.Dir, "data"), filepath.Join(dir, name))
	}
	runCommand(t, "tar", "--sparse", "--numeric-owner", "-czf", archive, "-C", dir, ".")
}
