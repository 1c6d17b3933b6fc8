package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// cubeRows fills four blocks.
const cubeRows = 4 * 4096

// writeCubes creates a database with one vgroup, inserts cubeRows rows and returns the vgroup's ID.
func writeCubes(t *testing.T, c *client.Client, database string, replicas int) string {
	query(t, c, fmt.Sprintf("CREATE DATABASE %s REPLICA %d VGROUPS 1", database, replicas))
	query(t, c, "CREATE TABLE "+database+".t (ts TIMESTAMP, n BIGINT)")
	var rows []string
	for i := range cubeRows {
		if rows = append(rows, fmt.Sprintf("(%d, %d)", 1_700_000_000_000+i*i, i*i*i)); len(rows) == cubeRows/4 {
			query(t, c, "INSERT INTO "+database+".t VALUES "+strings.Join(rows, " "))
			rows = nil
		}
	}
	return column(t, query(t, c, "SHOW "+database+".VGROUPS"), "vgId")[0]
}

func wantCubes(t *testing.T, c *client.Client, database string) {
	t.Helper()
	got := column(t, query(t, c, "SELECT n FROM "+database+".t"), "n")
	for i := range cubeRows {
		if len(got) != cubeRows || got[i] != fmt.Sprint(i*i*i) {
			t.Fatalf("got %d rows, want %d; or row %d is wrong", len(got), cubeRows, i)
		}
	}
}

// flipByte corrupts the newest file that matches the pattern kind in a host's replica of a vgroup.
func flipByte(t *testing.T, p *process, vgroup, kind string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(p.Dir, "data", "vnode", "vnode"+vgroup, "*", kind))
	if err != nil || len(files) == 0 {
		t.Fatalf("no file %s: %v", kind, err)
	}
	f, err := os.OpenFile(files[len(files)-1], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var b [1]byte
	if _, err = f.ReadAt(b[:], 20); err == nil {
		_, err = f.WriteAt([]byte{^b[0]}, 20)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func awaitRepaired(t *testing.T, p *process, c *client.Client, files int) {
	t.Helper()
	await(t, fmt.Sprint(files, " files are repaired and the alarm is cleared"), func() bool {
		_, metrics, _ := httpRequest(p, http.MethodGet, "/metrics", "", "", "")
		return strings.Contains(metrics, fmt.Sprintf("tnode_repaired_files_total %d\n", files)) && !strings.Contains(activeAlarms(t, c), "DISK_DAMAGED")
	})
}

// TestDiskCorruption corrupts files on the master, where a query and a backup find the damage, and
// on the other host, where the scrub finds it. Clients see no error and the repair is automatic.
// Only a replica that cannot read its records at startup is stopped; the test then replaces it with
// a new replica on the same host.
func TestDiskCorruption(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	vgroup := writeCubes(t, c, "d", 2)
	b.Configure("scrubInterval 200ms")
	for _, p := range []*process{a, b} { // stopping flushes, and this order leaves host a the master
		awaitInSync(t, c)
		p.StopWith(syscall.SIGTERM)
		p.Start()
		awaitServing(t, p)
	}
	awaitInSync(t, c)
	onA := dial(t, a)
	flipByte(t, a, vgroup, "*.rows")
	wantCubes(t, onA, "d")
	awaitRepaired(t, a, onA, 1)
	flipByte(t, a, vgroup, "*.rows")
	mustRunTnode(t, "backup", "-h", a.HTTP, filepath.Join(t.TempDir(), "backup"))
	awaitRepaired(t, a, onA, 2)

	flipByte(t, b, vgroup, "*.rows")
	await(t, "the status shows the scrub and the repair", func() bool {
		_, out := runTnode(t, "status", "-h", a.HTTP)
		return strings.Contains(out, " ago, damaged files repaired: 1")
	})
	checkSameDigests(t, c, a, b, cubeRows)

	await(t, "the alarms are cleared", func() bool { return activeAlarms(t, onA) == "DEFAULT_PASSWORD user root" })
}

// TestCorruptionWithoutRedundancy corrupts the only replica. The error must name the table and the
// time range, other rows must stay readable, and the alarm's advice must work.
func TestCorruptionWithoutRedundancy(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	vgroup, backup := writeCubes(t, c, "d", 1), filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", h.HTTP, backup)
	h.StopWith(syscall.SIGTERM)
	flipByte(t, h, vgroup, "*.rows")
	h.Start()
	awaitServing(t, h)
	const lost = "cannot read rows of table t from 2023-11-14T22:13:20Z to 2023-11-15T02:52:49.025Z"
	if _, err := c.Query(t.Context(), "SELECT * FROM d.t"); err == nil || !strings.Contains(err.Error(), lost) {
		t.Fatalf("got %v, want %q", err, lost)
	}
	if rows := query(t, c, "SELECT * FROM d.t WHERE ts > '2023-11-15T02:52:49.025Z'"); len(rows.Data) != cubeRows*3/4 {
		t.Errorf("got %d other rows, want %d", len(rows.Data), cubeRows*3/4)
	}
	awaitAlarmText(t, h, "ROWS_UNREADABLE", "critical")
	var advice string
	await(t, "the alarm suggests a statement", func() bool {
		advice = regexp.MustCompile(`ALTER DATABASE .* ACCEPT LOSS`).FindString(strings.Join(column(t, query(t, c, "SHOW ALARMS"), "action"), "\n"))
		return advice != ""
	})
	query(t, c, advice)
	awaitRepaired(t, h, c, 1)
	mustRunTnode(t, "restore", "-h", h.HTTP, "--database", "d", "--table", "t", "--merge", backup)
	wantCubes(t, c, "d")
}

// One host is lost, and the other has a bad block, which blocks the snapshot for the replacement.
func TestAcceptLossAfterReplacingHost(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	vgroup := writeCubes(t, c, "d", 2)
	checkSameDigests(t, c, a, b, cubeRows)
	a.Stop()
	flipByte(t, a, vgroup, "*.rows")
	a.Start()
	awaitInSync(t, c)
	time.Sleep(2 * time.Second) // the master allows the compaction of the WAL once a second
	b.Stop()
	wipe(t, b)
	onA := dial(t, a)
	if _, err := onA.Query(t.Context(), "SELECT * FROM d.t"); err == nil {
		t.Fatal("the damaged rows are readable")
	}
	const accept = "ALTER DATABASE d ACCEPT LOSS"
	checkRejected(t, onA, accept, errcode.Invalid, "may still have the rows")
	b.Start()
	local := programs.DialSocket(t, a)
	await(t, "the host is restored", func() bool {
		_, err := local.Query(t.Context(), "RESTORE DNODE 2")
		return err == nil
	})
	await(t, "the loss is accepted", func() bool {
		_, err := onA.Query(t.Context(), accept)
		return err == nil
	})
	checkSameDigests(t, c, a, b, cubeRows*3/4)
}
