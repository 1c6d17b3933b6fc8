package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// These tests let one disk forget the last acknowledged write, and let its host serve alone (R61 in docs/internals/quorum.md).

// lastWrite is the text by which the tests find that write in the WAL.
const lastWrite = "the-last-write"

// cutAfter runs insert, which must contain lastWrite, and cuts the power. The disk of forgetful loses the write. The other host
// has it, but has not stored its commit yet. forgetful then boots, and serves alone.
func cutAfter(t *testing.T, insert string, arb, forgetful, other *process) {
	t.Helper()
	c := dial(t, forgetful)
	awaitInSync(t, c)
	cutPower(t, arb) // it must not learn the position of the write, or it would refuse its vote
	query(t, c, insert)
	cutPower(t, forgetful, other)
	rewindLog(t, forgetful, true)
	rewindLog(t, other, false)

	arb.Start()
	skipPeerWait(t, forgetful)
	programs.AwaitServing(t, forgetful.Start())
}

// rewindLog moves the commit index of a dead host before lastWrite. If erase is set, its log ends there too.
func rewindLog(t *testing.T, p *process, erase bool) {
	t.Helper()
	editLog(t, p, func(g wal.GroupState, before, write wal.Entry) wal.Op {
		g.Hard.Commit = min(g.Hard.Commit, write.Index-1)
		op := wal.Op{Group: g.Group, Hard: &g.Hard}
		if erase {
			op.Entries = []wal.Entry{before} // it replaces all later entries
		}
		return op
	})
}

// editLog finds the entry with lastWrite on a dead host, and appends what edit returns to the WAL.
// That entry need not be the last of its group: the master also proposes entries of its own.
func editLog(t *testing.T, p *process, edit func(g wal.GroupState, before, write wal.Entry) wal.Op) {
	t.Helper()
	dir := filepath.Join(p.Dir, "data")
	log, err := consensus.OpenLog(dir, wal.OptionsFor(dir))
	vtest.Must(t, err)
	read := func(g id.Group, i id.Index) wal.Entry {
		entries, err := log.Entries(g, i, i+1, 1)
		vtest.Must(t, err)
		return entries[0]
	}

	for _, g := range log.Groups() {
		for i := g.Last.Index; i > g.Start.Index+1; i-- {
			if write := read(g.Group, i); bytes.Contains(write.Data, []byte(lastWrite)) {
				op := edit(g, read(g.Group, i-1), write)
				vtest.Must(t, errors.Join(log.Append([]wal.Op{op}), log.Flush(), log.Sync(), log.Close()))
				return
			}
		}
	}
	t.Fatal("no log has the last write")
}

// skipPeerWait records on a stopped host that its wait after the boot is over.
func skipPeerWait(t *testing.T, p *process) {
	t.Helper()
	vtest.Must(t, record.SettleBoot(filepath.Join(p.Dir, "data")))
}

// awaitValues waits until p answers a query with the values in want, which are separated by spaces.
func awaitValues(t *testing.T, p *process, statement, want string) {
	t.Helper()
	c := dial(t, p)
	programs.AwaitSeen(t, statement+" returns "+want, func() (bool, string) {
		rows, err := c.Query(t.Context(), statement)
		if err != nil {
			return false, err.Error()
		}
		var values []string
		for i := range rows.Data {
			for j := range rows.Data[i] {
				values = append(values, rows.Text(i, j))
			}
		}
		got := strings.Join(values, " ")
		return got == want, got
	})
}

// awaitHandedBack waits until p keeps no write from before its boot.
func awaitHandedBack(t *testing.T, p *process) {
	t.Helper()
	await(t, "the host removes its file", func() bool {
		_, err := os.Stat(filepath.Join(p.Dir, "data", "handback"))
		return errors.Is(err, os.ErrNotExist)
	})
}

func TestLastWriteIsHandedBack(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"first host forgets", "second host forgets"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			arb, a, b, c := startPair(t)
			if name == "second host forgets" {
				a, b = b, a
			}
			query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
			query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT, s VARCHAR(20))")
			cutAfter(t, "INSERT INTO d.t VALUES (1700000000001, 1, '"+lastWrite+"') (1700000000002, 2, '') (1700000000003, 3, '')", arb, a, b)

			onA := dial(t, a)
			awaitValues(t, a, "SELECT n FROM d.t", "")
			query(t, onA, "ALTER TABLE d.t ADD COLUMN added INT")
			query(t, onA, "INSERT INTO d.t (ts, n) VALUES (1700000000002, 20)")
			query(t, onA, "DELETE FROM d.t WHERE ts = 1700000000003")

			b.Start()
			awaitValues(t, a, "SELECT n FROM d.t", "1 20")
			awaitHandedBack(t, b)
			awaitValues(t, a, "SELECT DISTINCT account, old_value, new_value FROM change_log.d", "(host) 2 20")
			awaitInSync(t, c)
			checkSameDigests(t, c, a, b, 2)
		})
	}
}

// The host with the write ends its wait, as the heartbeat of a leader would make it, and crashes before its log is overwritten.
// It crashes again while the hand-back waits for a database in the trash.
func TestHandBackSurvivesCrashes(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, s VARCHAR(20))")
	cutAfter(t, "INSERT INTO d.t VALUES (1700000000001, '"+lastWrite+"')", arb, a, b)
	query(t, dial(t, a), "INSERT INTO d.t VALUES (1700000000002, 'later')")
	query(t, dial(t, a), "DROP DATABASE d")

	a.StopWith(syscall.SIGKILL)
	starts := b.CountLog("msg=serving")
	b.Start()
	await(t, "the host has started", func() bool { return b.CountLog("msg=serving") > starts })
	b.StopWith(syscall.SIGKILL)
	skipPeerWait(t, b)

	a.Start()
	b.Start().AwaitLog("is in the trash")
	b.StopWith(syscall.SIGKILL)
	query(t, dial(t, a), "UNDROP DATABASE d")

	b.Start()
	awaitValues(t, a, "SELECT s FROM d.t", lastWrite+" later")
	awaitHandedBack(t, b)
}

// compactLogs discards the checkpointed entries of a stopped host's vgroups. A new master would retain them for a minute.
func compactLogs(t *testing.T, p *process) {
	t.Helper()
	dir := filepath.Join(p.Dir, "data")
	log, err := consensus.OpenLog(dir, wal.OptionsFor(dir))
	vtest.Must(t, err)

	var ops []wal.Op
	for _, g := range log.Groups() {
		if g.Group != id.Mnode {
			ops = append(ops, wal.Op{Group: g.Group, Compact: g.Checkpoint})
		}
	}
	vtest.Must(t, errors.Join(log.Append(ops), log.Flush(), log.Sync(), log.Close()))
}

func TestHandBackAfterSnapshot(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	load := newRandomWriter(t, c)
	cutAfter(t, "INSERT INTO d.t VALUES (1700000000000, 0, '"+lastWrite+"')", arb, a, b)
	load.client = dial(t, a)
	for range 3 {
		load.write(t)
	}
	a.Stop()
	compactLogs(t, a)
	programs.AwaitServing(t, a.Start())

	b.Start().AwaitLog("snapshot installed")
	awaitValues(t, a, "SELECT s FROM d.t WHERE n = 0", lastWrite)
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(load.written+1))
}

// The lost write would also have created its table.
func TestRollupsAndAlarmsSeeHandedBackRows(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE DATABASE history REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE STABLE d.tanks (ts TIMESTAMP, v DOUBLE, s VARCHAR(20)) TAGS (k INT)")
	query(t, c, "CREATE STREAM hourly INTO history.tanks AS SELECT _wstart, SUM(v) total FROM d.tanks PARTITION BY tbname INTERVAL(1h)")
	query(t, c, "CREATE ALARM full ON d.tanks WHEN v > 90")
	programs.AwaitCell(t, c, "SHOW ALARM RULES", "status", "ready")
	hour := time.Now().Add(-2 * time.Hour).Truncate(time.Hour).UnixMilli()
	cutAfter(t, fmt.Sprintf("INSERT INTO d.x USING d.tanks TAGS (1) VALUES (%d, 100, '%s')", hour+1, lastWrite), arb, a, b)

	query(t, dial(t, a), fmt.Sprintf("INSERT INTO d.y USING d.tanks TAGS (2) VALUES (%d, 1, '')", hour))
	awaitValues(t, a, "SELECT SUM(total) FROM history.tanks", "1")

	b.Start()
	awaitValues(t, a, "SELECT SUM(total) FROM history.tanks", "101")
	awaitValues(t, a, "SELECT LAST(reading) FROM alarm_log.history", "v=100")
}

// unpromisedWrite cuts the power of the master, and leaves a write of text in its log that has reached no other voter.
// The other host keeps running, and is the master when this returns.
func unpromisedWrite(t *testing.T, pair *programs.Cluster, text string) (old, other *process) {
	t.Helper()
	pair.AwaitHealthy()
	master := pair.Master("d")
	old, other = pair.Hosts[master], pair.Hosts[1-master]
	cutPower(t, old)
	query(t, dial(t, other), "INSERT INTO d.t VALUES (1600000000000, 'takeover')")

	// The entry is a copy of the last write with another text, so that no message about it was ever sent.
	editLog(t, old, func(g wal.GroupState, _, e wal.Entry) wal.Op {
		e.Index, e.Term = g.Last.Index+1, g.Last.Term
		e.Data = bytes.ReplaceAll(e.Data, []byte(lastWrite), []byte(text))
		return wal.Op{Group: g.Group, Entries: []wal.Entry{e}}
	})
	return old, other
}

// A client that has found its write missing on the new master must not get it later.
func TestUnpromisedWriteIsNotHandedBack(t *testing.T) {
	t.Parallel()
	pair := programs.NewCluster(t, 2).Start()
	query(t, pair.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, pair.Client, "CREATE TABLE d.t (ts TIMESTAMP, s VARCHAR(20))")
	query(t, pair.Client, "INSERT INTO d.t VALUES (1700000000001, '"+lastWrite+"')")
	old, other := unpromisedWrite(t, pair, strings.ToUpper(lastWrite))

	old.Start().AwaitLog("it was never acknowledged")
	awaitHandedBack(t, old)
	awaitValues(t, other, "SELECT s FROM d.t", "takeover "+lastWrite)
}

// A second power cut makes the host with the write stale, before it could hand that back.
func TestSuccessorHandsBack(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "ALTER CLUSTER SET replaceStaleAfter '1s'")
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, s VARCHAR(20))")
	cutAfter(t, "INSERT INTO d.t VALUES (1700000000001, '"+lastWrite+"')", arb, a, b)
	query(t, dial(t, a), "INSERT INTO d.t VALUES (1700000000002, 'later')")
	a.StopWith(syscall.SIGKILL)

	revert, starts, links := saveDataDir(t, b), b.CountLog("msg=serving"), b.CountLog("link up")
	b.Start()
	await(t, "the arbitrator has learnt of that start", func() bool {
		return b.CountLog("msg=serving") > starts && b.CountLog("link up") > links
	})
	b.StopWith(syscall.SIGKILL)
	revert()

	programs.AwaitServing(t, a.Start())
	b.Start().AwaitLog("nothing is left to do")
	awaitValues(t, a, "SELECT s FROM d.t", lastWrite+" later")
	awaitHandedBack(t, b)
}
