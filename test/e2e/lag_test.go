package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestSnapshotAfterLongAbsence keeps a host offline for longer than the WAL is retained, and kills
// it again during the snapshot transfer. It must catch up and then serve without the other host.
func TestSnapshotAfterLongAbsence(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithShortWAL(t)
	load := newRandomWriter(t, c)
	awaitInSync(t, c)
	b.StopWith(syscall.SIGKILL)
	load.writeUntilCompacted(t)
	b.Start()
	await(t, "the snapshot download starts", func() bool { return b.CountLog("snapshot download started") > 0 })
	b.StopWith(syscall.SIGKILL)
	load.write(t)
	b.Start()
	await(t, "the snapshot is installed", func() bool { return b.CountLog("snapshot installed") > 0 })
	load.write(t)
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(load.written))

	a.StopWith(syscall.SIGKILL)
	load.write(t)
	rows := query(t, c, "SELECT COUNT(*), SUM(n) FROM d.t")
	if n, _ := rows.Int(0, 0); n != int64(load.written) {
		t.Errorf("%d rows, %d were acknowledged", n, load.written)
	}
}

// TestReturningHostReceivesWhatItMissed keeps a host offline for longer than the WAL is retained. Its
// snapshot must not contain the history, even though the other host has restarted.
func TestReturningHostReceivesWhatItMissed(t *testing.T) {
	t.Parallel()
	const history, missed, bytesPerWrite = 150, 10, 200 * 220
	_, a, b, c := startPairWithShortWAL(t)
	load := newRandomWriter(t, c)
	for range history {
		load.write(t)
	}
	awaitInSync(t, c)
	b.StopWith(syscall.SIGTERM)
	for range missed {
		load.write(t)
	}
	query(t, c, "INSERT INTO d.t VALUES (1700000000001, -1, 'late')")
	query(t, c, "DELETE FROM d.t WHERE ts > 1700000000001 AND ts <= 1700000000101")
	// If a has just become the master, it retains its WAL for a minute.
	programs.AwaitAfter(t, time.Minute, "the WAL is truncated", func() (bool, string) { return a.CountLog(programs.SnapshotNeeded) > 0, "" })
	a.StopWith(syscall.SIGTERM)
	a.Start()
	b.Start()
	finished := regexp.MustCompile(`snapshot upload finished.* group=2 .*sent_bytes=(\d+)`)
	var match []string
	await(t, "the snapshot is sent", func() bool {
		match = finished.FindStringSubmatch(a.Output())
		return match != nil
	})
	if sent, _ := strconv.Atoi(match[1]); sent > 2*missed*bytesPerWrite {
		t.Errorf("%d bytes were sent for %d missed bytes", sent, missed*bytesPerWrite)
	}
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(load.written-100))
}

// TestBothReturnAfterALongAbsence restarts a host that needs a snapshot, and a host that died right
// after it committed a write with the arbitrator's acknowledgement. The arbitrator stays down, so
// nothing can be committed until the snapshot is installed.
func TestBothReturnAfterALongAbsence(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithShortWAL(t)
	load := newRandomWriter(t, c)
	awaitInSync(t, c)
	b.StopWith(syscall.SIGKILL)
	load.writeUntilCompacted(t)
	for _, p := range []*process{a, arb} {
		p.StopWith(syscall.SIGKILL)
	}
	a.Start()
	b.Start()
	await(t, "the cluster serves again", func() bool {
		rows, err := c.Query(context.Background(), "SELECT COUNT(*) FROM d.t")
		if err != nil {
			return false
		}
		n, _ := rows.Int(0, 0)
		return n == int64(load.written)
	})
	load.write(t)
	checkSameDigests(t, c, a, b, uint64(load.written))
}

// TestAbsenceBeforeFirstCheckpoint stops a host cleanly before its WAL has recorded a checkpoint.
// The host needs a snapshot when it returns. Once the cluster reports that it is in sync, it must
// be able to serve without the other host.
func TestAbsenceBeforeFirstCheckpoint(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithShortWAL(t)
	load := newRandomWriter(t, c)
	b.StopWith(syscall.SIGTERM)
	load.writeUntilCompacted(t)
	a.StopWith(syscall.SIGTERM) // the restart discards its record of the other host's progress
	a.Start()
	b.Start()
	awaitInSync(t, c)
	a.StopWith(syscall.SIGKILL)
	load.write(t)
	rows := query(t, c, "SELECT COUNT(*) FROM d.t")
	if n, _ := rows.Int(0, 0); n != int64(load.written) {
		t.Errorf("%d rows, %d were acknowledged", n, load.written)
	}
}

// startPairWithShortWAL starts a pair that retains very little WAL for an offline host.
func startPairWithShortWAL(t *testing.T) (arb, a, b *process, c *client.Client) {
	t.Helper()
	return startPair(t, "walKeepForReplica 64KiB")
}

// randomWriter writes rows that take up WAL space to d.t, and counts them.
type randomWriter struct {
	client  *client.Client
	written int
}

// newRandomWriter creates the table d.t and returns a writer for it.
func newRandomWriter(t *testing.T, c *client.Client) *randomWriter {
	t.Helper()
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT, s VARCHAR(1000))")
	return &randomWriter{client: c}
}

func (l *randomWriter) write(t *testing.T) {
	t.Helper()
	var rows strings.Builder
	for range 200 {
		l.written++
		fmt.Fprintf(&rows, " (%d, %d, '%s')", 1_700_000_000_000+int64(l.written), l.written, randomText(200))
	}
	query(t, l.client, "INSERT INTO d.t VALUES"+rows.String())
}

// writeUntilCompacted writes until the WAL entries that an offline host needs are gone. Entries
// beyond walKeepForReplica are removed within two checkpoints.
func (l *randomWriter) writeUntilCompacted(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); {
		l.write(t)
	}
}

// randomText returns n random letters, which compress poorly.
func randomText(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte('a' + rand.IntN(26))
	}
	return string(b)
}
