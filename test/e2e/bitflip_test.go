package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

const markedText = "a-marked-row"

// damageFiles calls damage for the files of a host that match pattern, with an offset. That is the one of
// markedText in the WAL, and otherwise the middle of the file.
func damageFiles(t *testing.T, p *process, pattern string, damage func(path string, at int64) error) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(p.Dir, "data", pattern))
	damaged := false
	for _, path := range paths {
		content, err := os.ReadFile(path)
		at := len(content) / 2
		if strings.HasSuffix(path, ".wal") {
			at = bytes.Index(content, []byte(markedText))
		}
		if err != nil || at < 0 || len(content) == 0 {
			continue
		}
		if err := damage(path, int64(at)); err != nil {
			t.Fatal(err)
		}
		damaged = true
	}
	if !damaged {
		t.Fatalf("nothing to damage in %s", pattern)
	}
}

func flipBit(t *testing.T, p *process, pattern string) {
	t.Helper()
	damageFiles(t, p, pattern, flipBitAt)
}

func flipBitAt(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [1]byte
	if _, err = f.ReadAt(b[:], at); err == nil {
		_, err = f.WriteAt([]byte{b[0] ^ 1}, at)
	}
	return errors.Join(err, f.Close())
}

func removeAt(path string, _ int64) error { return os.Remove(path) }

// writeMarked writes a row with markedText, and then others.
func (l *randomWriter) writeMarked(t *testing.T) {
	l.written++
	query(t, l.client, fmt.Sprintf("INSERT INTO d.t VALUES (%d, 0, '%s')", 1_700_000_000_000+int64(l.written), markedText))
	l.write(t)
}

// awaitAllRows waits until c returns all rows that l has written.
func (l *randomWriter) awaitAllRows(t *testing.T, c *client.Client) {
	t.Helper()
	await(t, "all rows are readable", func() bool {
		rows, err := c.Query(t.Context(), "SELECT * FROM d.t")
		return err == nil && len(rows.Data) == l.written
	})
}

// awaitAlarmText waits until a row of SHOW ALARMS has both texts.
func awaitAlarmText(t *testing.T, p *process, code, text string) {
	t.Helper()
	c := dial(t, p)
	await(t, code+" names "+text, func() bool {
		rows, err := c.Query(t.Context(), "SHOW ALARMS")
		for i := 0; err == nil && i < len(rows.Data); i++ {
			if row := fmt.Sprint(rows.Data[i]); strings.Contains(row, code) && strings.Contains(row, text) {
				return true
			}
		}
		return false
	})
}

// A fileKind is a case of TestDamageInEachFile.
type fileKind struct {
	patterns   string
	crashes    bool   // the host is killed, so that the marked row is only in its newest WAL file
	code, text string // the report if the host has the only copy
	losesRows  bool
}

// TestDamageInEachFile flips a bit in, truncates or removes one kind of file on a stopped host. If the other host has
// the rows, there are two copies again without an operator. If it has missed them, they stay readable, or the
// damage is reported by name.
func TestDamageInEachFile(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]fileKind{
		"caches":              {patterns: "view clock sightings* senders history/*"},
		"wal":                 {patterns: "wal/*.wal", code: "DISK_DAMAGED", text: ".wal"},
		"newest wal":          {patterns: "wal/*.wal", crashes: true, code: "FAULTY", text: "its log is lost", losesRows: true},
		"rows":                {patterns: "vnode/*/*/*.rows", code: "DISK_DAMAGED", text: "rows of", losesRows: true},
		"records":             {patterns: "vnode/*/*/*.records"},
		"manifest":            {patterns: "vnode/*/*/store.manifest"},
		"metadata":            {patterns: "mnode/state"},
		"record":              {patterns: "host"},
		"records and mirrors": {patterns: "vnode/*/*/*.records*", code: "FAULTY", text: ".records", losesRows: true},
		"manifest and mirror": {patterns: "vnode/*/*/store.manifest*", code: "FAULTY", text: "it is not replaced", losesRows: true},
		"metadata and mirror": {patterns: "mnode/state mnode/state.mirror", code: "FAULTY", text: "it is not replaced", losesRows: true},
	} {
		for how, damage := range map[string]func(string, int64) error{"flip": flipBitAt, "truncate": os.Truncate, "remove": removeAt} {
			for _, peer := range []string{"present", "absent"} {
				t.Run(name+"/"+how+"/"+peer, func(t *testing.T) {
					sample.Skip(t, 4)
					t.Parallel()
					kind.run(t, damage, peer == "present")
				})
			}
		}
	}
}

func (kind fileKind) run(t *testing.T, damage func(string, int64) error, peerIsPresent bool) {
	_, a, b, c := startPair(t, "scrubInterval 200ms")
	load := newRandomWriter(t, c)
	awaitInSync(t, c)
	if !peerIsPresent {
		b.Stop()
	}
	load.writeMarked(t)
	for pattern := range strings.FieldsSeq(kind.patterns) {
		if writtenAtStop := strings.HasPrefix(pattern, "vnode/"); !writtenAtStop {
			awaitFile(t, a, pattern)
		}
	}
	if peerIsPresent {
		checkSameDigests(t, c, a, b, uint64(load.written))
	}
	awaitWALSpares(t, a)
	if kind.crashes {
		a.StopWith(syscall.SIGKILL)
	} else {
		a.Stop()
	}
	for pattern := range strings.FieldsSeq(kind.patterns) {
		damageFiles(t, a, pattern, damage)
	}
	a.Start()
	if !peerIsPresent {
		if kind.code != "" {
			awaitAlarmText(t, a, kind.code, kind.text)
		}
		if kind.crashes {
			a.Stop()
			mustRunTnode(t, "salvage", "-c", a.Conf, filepath.Join(t.TempDir(), "rows.backup"))
		}
		if kind.losesRows {
			return
		}
		b.Start()
	}
	onB := dial(t, b)
	load.awaitAllRows(t, onB)
	awaitInSync(t, onB)
	checkSameDigests(t, onB, a, b, uint64(load.written))
	awaitIdle(t, onB)
	awaitInSync(t, onB)
	b.StopWith(syscall.SIGKILL)
	load.awaitAllRows(t, dial(t, a))
}

// The directory of a vgroup, or the whole WAL, disappears from a host while it is off.
func TestLostDirectoryIsReplaced(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"vnode/vnode2", "wal"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, a, b, c := startPair(t, "dropGrace 0")
			load := newRandomWriter(t, c)
			load.write(t)
			checkSameDigests(t, c, a, b, uint64(load.written))
			b.Stop()
			if err := os.RemoveAll(filepath.Join(b.Dir, "data", name)); err != nil {
				t.Fatal(err)
			}
			b.Start()
			awaitAlarmText(t, a, "DISK_DAMAGED", "is being copied from the master again")
			awaitInSync(t, c)
			checkSameDigests(t, c, a, b, uint64(load.written))
			b.AwaitLog("files of a replaced replica removed")
		})
	}
}

// A replica that is damaged twice in a day is not copied again within that day. The test does not wait, and uses a new disk.
func TestSecondDamageAdvisesNewDisk(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	load := newRandomWriter(t, c)
	load.write(t)
	damage := func() {
		awaitInSync(t, c)
		checkSameDigests(t, c, a, b, uint64(load.written))
		b.Stop()
		if err := os.RemoveAll(filepath.Join(b.Dir, "data", "vnode", "vnode2")); err != nil {
			t.Fatal(err)
		}
		b.Start()
	}
	damage()
	awaitAlarmText(t, a, "DISK_DAMAGED", "is being copied from the master again")
	if a.CountLog("failing disk") > 0 {
		t.Error("the first damage already advises a new disk")
	}

	damage()
	awaitAlarmText(t, a, "FAULTY", "A second damage suggests a failing disk")
	b.Stop()
	programs.Wipe(t, b)
	host, token := invitation(t, a)
	mustRun(t, "", "join", "-c", b.Conf, host, token, "--replace")
	b.Start()
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(load.written))
}

// One host loses its WAL while the other has a bad block that it has not read yet. Only the files of the
// replica that is being replaced have those rows.
func TestMasterIsRepairedFromReplacedReplica(t *testing.T) {
	t.Parallel()
	for _, isFoundEarly := range []bool{false, true} { // before the replacement, which then waits for the repair
		t.Run(fmt.Sprint("early=", isFoundEarly), func(t *testing.T) {
			t.Parallel()
			_, a, b, c := startPair(t)
			vgroup := writeCubes(t, c, "d", 2)

			// The repair needs files that are at least as new as the damaged one, so a writes its file first.
			a.Stop()
			a.Start()
			checkSameDigests(t, c, a, b, cubeRows)
			awaitInSync(t, c)
			b.Stop()
			a.Stop()

			flipByte(t, a, vgroup, "*.rows")
			removeWAL(t, b)
			if isFoundEarly {
				a.Configure("scrubInterval 200ms")
			}
			a.Start()
			b.Start()

			a.AwaitLog("damaged rows repaired from another host")
			awaitInSync(t, c)
			checkSameDigests(t, c, a, b, cubeRows)
			wantCubes(t, c, "d")
		})
	}
}

// The same, but the damaged file is newer than the files of the stopped replica. Those may lack a correction,
// so a person must accept them. The stopped replica never catches up, because its replacement waits for the repair.
func TestAcceptLossBesideStoppedReplica(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	vgroup := writeCubes(t, c, "d", 2)
	checkSameDigests(t, c, a, b, cubeRows)
	awaitInSync(t, c)
	b.Stop()
	query(t, c, "CREATE TABLE d.later (ts TIMESTAMP, n BIGINT)")
	a.Stop()

	flipByte(t, a, vgroup, "*.rows")
	removeWAL(t, b)
	a.Configure("scrubInterval 200ms")
	a.Start()
	b.Start()

	const accept = "ALTER DATABASE d ACCEPT LOSS"
	awaitAlarmText(t, a, "ROWS_UNREADABLE", accept)
	await(t, "the loss is accepted", func() bool {
		_, err := c.Query(t.Context(), accept)
		return err == nil
	})
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, cubeRows)
	wantCubes(t, c, "d")
}

func removeWAL(t *testing.T, p *process) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(p.Dir, "data", "wal")); err != nil {
		t.Fatal(err)
	}
}

// awaitFile waits until a file that matches pattern has content.
func awaitFile(t *testing.T, p *process, pattern string) {
	t.Helper()
	await(t, pattern+" exists", func() bool {
		paths, _ := filepath.Glob(filepath.Join(p.Dir, "data", pattern))
		return slices.ContainsFunc(paths, func(path string) bool {
			info, err := os.Stat(path)
			return err == nil && info.Size() > 0
		})
	})
}

// A bit flips in the WAL that the serving host retains for the other one, which then returns.
func TestRetainedLogDamaged(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	load := newRandomWriter(t, c)
	awaitInSync(t, c)
	b.Stop()
	load.writeMarked(t)
	awaitWALSpares(t, a)
	a.Stop() // flushes, and empties the cache of the WAL
	a.Start()
	load.awaitAllRows(t, c)
	flipBit(t, a, "wal/*.wal")
	b.Start()
	checkSameDigests(t, c, a, b, uint64(load.written))
	awaitAlarmText(t, a, "DISK_DAMAGED", ".wal")
	a.StopWith(syscall.SIGKILL)
	a.Start()
	awaitServing(t, a)
}

// awaitWALSpares waits until a new host has created its WAL files.
func awaitWALSpares(t *testing.T, p *process) {
	t.Helper()
	awaitFile(t, p, "wal/*4.wal")
}

// After a crash, damage in the newest WAL file stops the host. tnode salvage saves the rows in its files and
// those that follow in the WAL, and names a bad block and a lost entry.
func TestSalvageWithDamagedWAL(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT, s VARCHAR(1000))")
	vgroup := writeCubes(t, c, "e", 1)
	h.Stop()
	flipByte(t, h, vgroup, "*.rows")
	awaitServing(t, h.Start())
	manifest := func() []byte {
		paths, _ := filepath.Glob(filepath.Join(h.Dir, "data/vnode/vnode2/*/store.manifest"))
		content, _ := os.ReadFile(paths[0])
		return content
	}
	before := manifest()
	load := &randomWriter{client: c}
	load.writeMarked(t)
	query(t, c, "DELETE FROM d.t WHERE ts < 1700000000000") // makes a flush due
	await(t, "the flush has replaced the manifest", func() bool { return !bytes.Equal(manifest(), before) })
	load.writeMarked(t)
	h.StopWith(syscall.SIGKILL)
	flipBit(t, h, "wal/*.wal")
	flipBit(t, h, "wal/*.wal") // the second marked row, which no file has
	load.written--
	h.ExpectStartFailure("a damaged WAL", "the-wal-is-damaged")

	file := filepath.Join(t.TempDir(), "rows.backup")
	if code, out := runTnode(t, "salvage", "-c", h.Conf, file); code != 0 || !strings.Contains(out, "rows of table t from") || !strings.Contains(out, "vgroup 2: 1 of the") {
		t.Fatalf("tnode salvage does not name the damaged rows: code %d, %s", code, out)
	}
	fresh, onFresh := startSingle(t)
	mustRunTnode(t, "restore", "-h", fresh.HTTP, "--merge", file)
	load.awaitAllRows(t, onFresh)
	wantCount(t, onFresh, "e.t", cubeRows*3/4)
}

// Files are removed under the running standby. It writes them again, or stops if its WAL is gone too.
func TestFilesRemovedUnderStandby(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	load := newRandomWriter(t, c)
	load.write(t)
	checkSameDigests(t, c, a, b, uint64(load.written))
	b.Stop()
	b.Start()
	awaitInSync(t, c)
	awaitFile(t, b, "mnode/state")
	for _, name := range []string{"host", "mnode", "vnode"} {
		if err := os.Rename(filepath.Join(b.Dir, "data", name), filepath.Join(b.Dir, "removed-"+name)); err != nil {
			t.Fatal(err)
		}
	}
	awaitAlarmText(t, a, "DISK_DAMAGED", "dnode 2")
	b.AwaitLog("damaged file replaced")
	b.StopWith(syscall.SIGKILL)
	b.Start()
	checkSameDigests(t, c, a, b, uint64(load.written))

	if err := os.Rename(filepath.Join(b.Dir, "data"), filepath.Join(b.Dir, "removed")); err != nil {
		t.Fatal(err)
	}
	b.AwaitLog("its directory was removed")
	awaitAlarmText(t, a, "HOST_OFFLINE", "dnode 2")
}

// A bit flips in the WAL that is retained for a pipe whose sink is offline.
func TestLogOfPipeDamaged(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	sink, onSink := startSingle(t)
	load := newRandomWriter(t, c)
	query(t, c, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.HTTP+"')")
	load.write(t)
	load.awaitAllRows(t, onSink)
	sink.Stop()
	load.writeMarked(t)
	awaitWALSpares(t, a)
	b.Stop()
	a.Stop()
	a.Start()
	load.awaitAllRows(t, c)
	flipBit(t, a, "wal/*.wal")
	sink.Start()
	awaitAlarmText(t, a, "DISK_DAMAGED", ".wal")
	load.awaitAllRows(t, onSink)
}
