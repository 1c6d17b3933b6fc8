package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// TestCopyAfterALongAbsence: a host that was away for longer than the log is
// kept gets a copy of the data, is killed in the middle of it, and is as good as
// the other afterwards: the other may go.
func TestCopyAfterALongAbsence(t *testing.T) {
	takesLong(t)
	_, a, b, c := forgetful(t)
	load := newNoisy(t, c)
	whole(t, c)
	b.End(syscall.SIGKILL)
	load.outrun(t)
	b.Start()
	await(t, "the copy begins", func() bool { return b.Says("snapshot download started") > 0 })
	b.End(syscall.SIGKILL)
	load.write(t)
	b.Start()
	await(t, "the copy is installed", func() bool { return b.Says("snapshot installed") > 0 })
	load.write(t)
	whole(t, c)
	sameDigests(t, c, a, b, uint64(load.written))

	a.End(syscall.SIGKILL)
	load.write(t)
	rows := query(t, c, "SELECT COUNT(*), SUM(n) FROM d.t")
	if n, _ := rows.Int(0, 0); n != int64(load.written) {
		t.Errorf("%d rows, %d were acknowledged", n, load.written)
	}
}

// TestBothReturnAfterALongAbsence: a host needs a copy of the data, and the other one
// has died right after a write that it acknowledged with the arbitrator's word. The
// arbitrator is gone, so nothing is committed before the copy is there.
func TestBothReturnAfterALongAbsence(t *testing.T) {
	takesLong(t)
	arb, a, b, c := forgetful(t)
	load := newNoisy(t, c)
	whole(t, c)
	b.End(syscall.SIGKILL)
	load.outrun(t)
	for _, p := range []*process{a, arb} {
		p.End(syscall.SIGKILL)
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
	sameDigests(t, c, a, b, uint64(load.written))
}

// TestAbsenceSinceTheFirstMoments: a host is stopped in order before its log has
// noted what its data holds, and needs a copy when it returns. It is as good as the
// other afterwards, as the cluster says.
func TestAbsenceSinceTheFirstMoments(t *testing.T) {
	takesLong(t)
	_, a, b, c := forgetful(t)
	load := newNoisy(t, c)
	b.End(syscall.SIGTERM)
	load.outrun(t)
	a.End(syscall.SIGTERM) // and forgets what the other one had
	a.Start()
	b.Start()
	whole(t, c)
	a.End(syscall.SIGKILL)
	load.write(t)
	rows := query(t, c, "SELECT COUNT(*) FROM d.t")
	if n, _ := rows.Int(0, 0); n != int64(load.written) {
		t.Errorf("%d rows, %d were acknowledged", n, load.written)
	}
}

// forgetful is a pair that keeps hardly any log for a host that is away.
func forgetful(t *testing.T) (arb, a, b *process, c *client.Client) {
	t.Helper()
	return pair(t, "walKeepForReplica 64KiB")
}

// noisy writes rows to d.t that take room in the log, and counts them.
type noisy struct {
	client  *client.Client
	written int
}

// newNoisy makes the table.
func newNoisy(t *testing.T, c *client.Client) *noisy {
	t.Helper()
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT, s VARCHAR(1000))")
	return &noisy{client: c}
}

func (l *noisy) write(t *testing.T) {
	t.Helper()
	var rows strings.Builder
	for range 200 {
		l.written++
		fmt.Fprintf(&rows, " (%d, %d, '%s')", 1_700_000_000_000+int64(l.written), l.written, noise(200))
	}
	query(t, l.client, "INSERT INTO d.t VALUES"+rows.String())
}

// outrun writes until the log has gone that a host which is away would need: two
// checkpoints later nothing is left of what is above walKeepForReplica.
func (l *noisy) outrun(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); {
		l.write(t)
	}
}

// noise is text that nothing makes shorter.
func noise(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte('a' + rand.IntN(26))
	}
	return string(b)
}
