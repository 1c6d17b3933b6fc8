package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// This file tests that a host that replaces its replica keeps the old files for as long as they are needed.

// slowCopy makes the copy of the rows of writeHistory take several seconds.
const slowCopy = "snapshotRate 256KiB"

// writeHistory writes 2 MB to the row files of both hosts, and further rows only to their logs. It leaves a the master.
func writeHistory(t *testing.T, a, b *process, c *client.Client) *randomWriter {
	load := newRandomWriter(t, c)
	for range 60 {
		load.write(t)
	}
	for _, p := range []*process{a, b} {
		awaitInSync(t, c)
		p.Stop()
		awaitServing(t, p.Start())
	}
	awaitInSync(t, c)

	load.write(t)
	awaitIdle(t, c)
	return load
}

// writeUncounted writes a row with markedText that load does not count, and waits until standby has acknowledged it.
func writeUncounted(t *testing.T, master, standby *process, load *randomWriter) {
	query(t, load.client, fmt.Sprintf("INSERT INTO d.t VALUES (1600000000000, 0, '%s')", markedText))
	checkSameDigests(t, load.client, master, standby, uint64(load.written)+1)
	awaitInSync(t, load.client)
}

// loseLastEntry cuts the power of standby, whose disk forgets the last row.
func loseLastEntry(t *testing.T, master, standby *process, load *randomWriter) {
	writeUncounted(t, master, standby, load)
	standby.StopWith(syscall.SIGKILL)

	// Cut the log with a new record. Zeros would also lower the number of the last batch, and the
	// other machines would refuse the directory as stale if they had already learned that number.
	dataDir := filepath.Join(standby.Dir, "data")
	log, err := consensus.OpenLog(dataDir, wal.OptionsFor(dataDir))
	if err != nil {
		t.Fatal(err)
	}
	g := log.Groups()[1]
	entries, err := log.Entries(g.Group, g.Start.Index+1, g.Last.Index+1, math.MaxUint64)
	marked := slices.IndexFunc(entries, func(e wal.Entry) bool { return bytes.Contains(e.Data, []byte(markedText)) })
	if marked < 0 {
		t.Fatal("the log lacks the marked row: ", err)
	}
	cut := wal.Op{Group: g.Group, Start: &g.Start}
	if marked > 0 {
		cut = wal.Op{Group: g.Group, Entries: entries[marked-1 : marked]}
	}
	if err := errors.Join(log.Append([]wal.Op{cut}), log.Close()); err != nil {
		t.Fatal(err)
	}
}

// loseWAL is like loseLastEntry, but the damage makes the standby replace all its replicas.
func loseWAL(t *testing.T, master, standby *process, load *randomWriter) {
	writeUncounted(t, master, standby, load)
	query(t, load.client, "INSERT INTO d.t VALUES (1600000000001, 0, '')") // proves that the marked row was durable
	checkSameDigests(t, load.client, master, standby, uint64(load.written)+2)
	standby.StopWith(syscall.SIGKILL)
	flipBit(t, standby, "wal/*.wal")
}

// awaitRowsUpTo waits until c returns all rows that load has counted. It ignores other rows.
func awaitRowsUpTo(t *testing.T, c *client.Client, load *randomWriter) {
	t.Helper()
	programs.AwaitSeen(t, fmt.Sprint(load.written, " rows are readable"), func() (bool, string) {
		rows, err := c.Query(t.Context(), fmt.Sprintf("SELECT * FROM d.t WHERE n BETWEEN 1 AND %d", load.written))
		if err != nil {
			return false, err.Error()
		}
		return len(rows.Data) == load.written, fmt.Sprint(len(rows.Data))
	})
}

func oldFilesOf(p *process) []string {
	dirs, _ := filepath.Glob(filepath.Join(p.Dir, "data", "replaced", "*-vnode2"))
	return dirs
}

// The master's disk dies at each stage of the standby's self-repair. The operator follows the manual, and gets back
// every row that the standby had.
func TestMasterDiesDuringRepair(t *testing.T) {
	t.Parallel()
	for name, stage := range map[string]struct {
		damage func(t *testing.T, master, standby *process, load *randomWriter)
		log    string // the standby's record that begins the stage
	}{
		"stopped":             {loseLastEntry, "group stopped after a fault"},
		"abandoned":           {loseLastEntry, "replacing stopped replica"},
		"log dropped":         {loseLastEntry, "removing replica failed"},
		"set aside":           {loseLastEntry, `"replica removed" group=2`},
		"copying":             {loseLastEntry, "snapshot download started"},
		"copied":              {loseLastEntry, "snapshot download complete"},
		"wal lost, stopped":   {loseWAL, "its log is lost"},
		"wal lost, set aside": {loseWAL, `"replica removed" group=1`},
		"wal lost, copying":   {loseWAL, `"replica created" group=2`},
	} {
		t.Run(name, func(t *testing.T) {
			sample.Skip(t, 3)
			t.Parallel()
			_, a, b, c := startPair(t, slowCopy, "dropGrace 0")
			load := writeHistory(t, a, b, c)
			stage.damage(t, a, b, load)

			// A dangling link lets the host list its old files, but not move any there.
			obstacle := filepath.Join(b.Dir, "data", "replaced")
			if name == "log dropped" {
				if err := os.Symlink("missing", obstacle); err != nil {
					t.Fatal(err)
				}
			}
			before := b.CountLog(stage.log)
			b.Start()
			await(t, "the stage begins", func() bool { return b.CountLog(stage.log) > before })
			a.StopWith(syscall.SIGKILL)
			b.StopWith(syscall.SIGKILL)
			if name == "log dropped" {
				if err := os.Remove(obstacle); err != nil {
					t.Fatal(err)
				}
			}

			recoverWithOldFiles(t, b, load)
		})
	}
}

// recoverWithOldFiles follows "Rows in old files" of docs/reference/rare-failures.md on a stopped host.
func recoverWithOldFiles(t *testing.T, h *process, load *randomWriter) {
	before, after := filepath.Join(t.TempDir(), "before"), filepath.Join(t.TempDir(), "after")
	salvageCode, salvageOut := runTnode(t, "salvage", "-c", h.Conf, before)
	code, out := runRecover(t, h)
	t.Logf("tnode salvage: %s\ntnode recover: %s", salvageOut, out)

	// The rows that were saved before the recovery are enough for a new cluster.
	if salvageCode == 0 {
		fresh, onFresh := startSingle(t)
		mustRunTnode(t, "restore", "-h", fresh.HTTP, "--merge", "--replica", "1", before)
		awaitRowsUpTo(t, onFresh, load)
	}
	if code != 0 {
		lacksMetadata := h.CountLog("WAL is damaged") > 0
		if !lacksMetadata || salvageCode != 0 || !strings.Contains(out, "has old files") {
			t.Fatal("tnode recover failed")
		}
		return
	}

	awaitServing(t, h.Start())
	c := dial(t, h)
	if !strings.Contains(out, "This host also has old files") {
		awaitRowsUpTo(t, c, load)
		return
	}

	// The grace period is over. The files stay, and can be saved again.
	hasReplica := !strings.Contains(out, "they are on other hosts only")
	if hasReplica {
		awaitAlarmText(t, h, "OLD_FILES_KEPT", oldFilesOf(h)[0])
	}
	h.Stop()
	mustRunTnode(t, "salvage", "-c", h.Conf, after)
	awaitServing(t, h.Start())
	restore := []string{"restore", "-h", h.HTTP, "--merge"}
	if !hasReplica {
		if _, err := c.Exec(t.Context(), "DROP DATABASE d"); err != nil && !strings.Contains(err.Error(), "is not in force") {
			t.Fatal(err)
		}
		restore = append(restore, "--replica", "1")
	}
	mustRunTnode(t, append(restore, after)...)
	awaitRowsUpTo(t, c, load)

	for _, dir := range oldFilesOf(h) {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
	await(t, "the alarm ends", func() bool { return !strings.Contains(activeAlarms(t, c), "OLD_FILES_KEPT") })
}

// After the recovery, the operator drops the empty database and creates it again, and only then saves the old files.
func TestSalvageDroppedDatabase(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t, slowCopy)
	load := writeHistory(t, a, b, c)
	loseLastEntry(t, a, b, load)
	b.Start()
	await(t, "the files are set aside", func() bool { return len(oldFilesOf(b)) > 0 })
	await(t, "the new replica exists", func() bool { return b.CountLog(`"replica created" group=2`) > 1 })
	a.StopWith(syscall.SIGKILL)
	b.StopWith(syscall.SIGKILL)
	if code, out := runRecover(t, b); code != 0 {
		t.Fatal(out)
	}
	awaitServing(t, b.Start())
	c = dial(t, b)

	// A directory without a definition fails the command, and does not keep it from saving the others.
	unknown := filepath.Join(b.Dir, "data", "replaced", "20270101T000000.000Z-0-vnode99")
	if err := os.Mkdir(unknown, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, statements := range [][]string{
		{"DROP DATABASE d", "CREATE DATABASE d REPLICA 1 VGROUPS 1"},
		{"PURGE DATABASE d", "DROP DATABASE d", "PURGE DATABASE d"},
	} {
		for _, statement := range statements {
			query(t, c, statement)
		}
		b.Stop()
		file := filepath.Join(t.TempDir(), "rows.backup")
		code, out := runTnode(t, "salvage", "-c", b.Conf, file)
		if code != 1 || !strings.Contains(out, unknown) || !strings.Contains(out, "d, vgroup 2: saved the writes") {
			t.Fatalf("after %q: exit code %d: %s", statements, code, out)
		}

		awaitServing(t, b.Start())
		mustRunTnode(t, "restore", "-h", b.HTTP, "--merge", "--replica", "1", file)
		awaitRowsUpTo(t, c, load)
	}
}

// The standby has no space for a second copy, and the master has a bad block that it has not read yet.
func TestRepairOnHalfFullDisk(t *testing.T) {
	t.Parallel()
	cluster := programs.NewCluster(t, 2, slowCopy)
	a, b := cluster.Hosts[0], cluster.Hosts[1]
	disk := t.TempDir()
	if err := syscall.Mount("disk", disk, "tmpfs", 0, "size=512m,mode=700"); err != nil {
		prereq.Missing(t, "cannot mount a small disk: ", err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	if err := os.Symlink(disk, filepath.Join(b.Dir, "data")); err != nil {
		t.Fatal(err)
	}
	c := cluster.Start().Client
	load := writeHistory(t, a, b, c)

	_, metrics, _ := httpRequest(b, http.MethodGet, "/metrics", "", "", "")
	loseLastEntry(t, a, b, load)

	// Leave less than the 48 MiB above the reserve at which the host begins to free space.
	reserve, err := strconv.ParseFloat(regexp.MustCompile(`(?m)^tnode_disk_needed_bytes\S* (\S+)`).FindStringSubmatch(metrics)[1], 64)
	var fs syscall.Statfs_t
	if err != nil || syscall.Statfs(disk, &fs) != nil {
		t.Fatal("cannot measure the disk: ", err)
	}
	filler, err := os.Create(filepath.Join(disk, "other-files"))
	if err != nil {
		t.Fatal(err)
	}
	defer filler.Close()
	if err := syscall.Fallocate(int(filler.Fd()), 0, 0, int64(fs.Bavail)*fs.Bsize-int64(reserve)-40<<20); err != nil {
		t.Fatal(err)
	}

	flipBit(t, a, "vnode/vnode2/*/*.rows")
	b.Start()
	b.AwaitLog("files of a replaced replica removed")
	awaitRowsUpTo(t, dial(t, a), load)
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(load.written)+1)
}
