package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

const markedText = "a-marked-row"

// flipBit flips a bit in the files of a host that match pattern. In the WAL it flips markedText, and
// otherwise the middle of the file.
func flipBit(t *testing.T, p *process, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(p.Dir, "data", pattern))
	flipped := false
	for _, path := range paths {
		content, err := os.ReadFile(path)
		at := len(content) / 2
		if strings.HasSuffix(path, ".wal") {
			at = bytes.Index(content, []byte(markedText))
		}
		if err != nil || at < 0 || len(content) == 0 {
			continue
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.WriteAt([]byte{content[at] ^ 1}, int64(at))
		flipped = f.Close() == nil && err == nil
	}
	if !flipped {
		t.Fatalf("nothing to flip in %s", pattern)
	}
}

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

// TestBitFlipInEachFile damages one kind of file on a stopped host. If the other host has the rows, all stay
// readable. If it has missed them, they stay readable too, or the damage is reported by name.
func TestBitFlipInEachFile(t *testing.T) {
	t.Parallel()
	const refusesToStart = "refuses to start"
	for name, kind := range map[string]struct {
		patterns   string
		code, text string // the report if the host has the only copy
		losesRows  bool
	}{
		"caches":   {"view clock sightings senders history/*", "", "", false},
		"wal":      {"wal/*.wal", "DISK_DAMAGED", ".wal", false},
		"rows":     {"vnode/*/*/*.rows", "DISK_DAMAGED", "rows of table t from", true},
		"records":  {"vnode/*/*/*.records", "FAULTY", ".records", true},
		"manifest": {"vnode/*/*/store.manifest", "FAULTY", "store.manifest", true},
		"metadata": {"mnode/state", "FAULTY", "mnode", true},
		"record":   {"host", refusesToStart, "data/host", true},
	} {
		for _, peer := range []string{"present", "absent"} {
			t.Run(name+"/"+peer, func(t *testing.T) {
				t.Parallel()
				_, a, b, c := startPair(t, "scrubInterval 200ms")
				load := newRandomWriter(t, c)
				awaitInSync(t, c)
				if peer == "absent" {
					b.Stop()
				}
				load.writeMarked(t)
				for pattern := range strings.FieldsSeq(kind.patterns) {
					if writtenAtStop := strings.HasPrefix(pattern, "vnode/"); !writtenAtStop {
						awaitFile(t, a, pattern)
					}
				}
				if peer == "present" {
					checkSameDigests(t, c, a, b, uint64(load.written))
				}
				awaitWALSpares(t, a)
				a.Stop()
				for pattern := range strings.FieldsSeq(kind.patterns) {
					flipBit(t, a, pattern)
				}
				if kind.code == refusesToStart {
					a.ExpectStartFailure("a damaged file", kind.text)
				} else if a.Start(); peer == "absent" && kind.code != "" {
					awaitAlarmText(t, a, kind.code, kind.text)
				}
				if peer == "absent" {
					if kind.losesRows {
						return
					}
					b.Start()
				}
				load.awaitAllRows(t, dial(t, b))
				if kind.code == "" || kind.code == "DISK_DAMAGED" {
					checkSameDigests(t, c, a, b, uint64(load.written))
				}
			})
		}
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
