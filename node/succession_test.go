package node_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/data/recovery"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A revertedPair is a pair with ten rows in d.t, whose host b can return to a copy of its directory that has five.
type revertedPair struct {
	*testhost.Cluster
	a, b     *process
	onA      *client.Client
	snapshot string
}

func dataOf(h *process) string { return filepath.Join(h.Dir, "data") }

// newRevertedPair runs the statements before it takes the copy.
func newRevertedPair(t *testing.T, delay string, statements ...string) *revertedPair {
	c := testhost.StartPair(t, "replaceStaleAfter "+delay)
	p := &revertedPair{Cluster: c, a: c.Hosts[0], b: c.Hosts[1], onA: dial(t, c.Hosts[0])}
	c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	c.Exec(statements...)
	insertRows(t, c.Client, 0, 5)
	p.takeSnapshot()
	insertRows(t, c.Client, 5, 10)
	return p
}

func (p *revertedPair) takeSnapshot() {
	awaitInSync(p.T, p.onA)
	p.b.Stop()
	p.snapshot = filepath.Join(p.T.TempDir(), "data")
	vtest.Must(p.T, exec.Command("cp", "-a", dataOf(p.b), p.snapshot).Run())
	p.b.Start()
	awaitInSync(p.T, p.onA)
}

// swap exchanges the directory of the stopped host b with the snapshot.
func (p *revertedPair) swap() {
	aside := filepath.Join(p.T.TempDir(), "data")
	vtest.Must(p.T, errors.Join(os.Rename(dataOf(p.b), aside), os.Rename(p.snapshot, dataOf(p.b))))
	p.snapshot = aside
}

func (p *revertedPair) revert() {
	p.b.Stop()
	p.swap()
	p.b.Start()
}

func (p *revertedPair) directory() id.UUID {
	d, _ := p.Services(0).Cluster.View().Dnode(2)
	return d.UUID
}

// checkRefused checks that the master gives a reason, and that b keeps its place and its files for longer than the delay.
func (p *revertedPair) checkRefused(t *testing.T, reason string) {
	t.Helper()
	before, _ := host.ListOldFiles(dataOf(p.b))
	directory := p.directory()
	time.Sleep(45 * time.Second)
	if after, _ := host.ListOldFiles(dataOf(p.b)); len(after) != len(before) || p.directory() != directory {
		t.Fatalf("the directory was replaced although %s", reason)
	}
	if p.b.CountLog(reason) == 0 {
		t.Fatalf("the stale host does not log that %s", reason)
	}
}

func (p *revertedPair) awaitHealed(t *testing.T, rows uint64) {
	t.Helper()
	p.b.AwaitLog("nothing is left to do")
	p.AwaitHealthy()
	checkSameDigests(t, p.onA, p.a, p.b, rows)
}

// salvaged returns the number of rows that tnode salvage finds in the stopped host b.
func (p *revertedPair) salvaged(t *testing.T) (rows uint64) {
	t.Helper()
	config := conf.Default()
	config.DataDir = dataOf(p.b)
	result, err := recovery.Salvage(t.Context(), config, nil, new(bytes.Buffer), func(lost string) { t.Error(lost) })
	vtest.Must(t, errors.Join(err, errors.Join(result.Failed...)))
	for _, part := range result.Manifest.Parts {
		for _, day := range part.Days {
			rows += day.Rows
		}
	}
	return rows
}

func TestStaleHostReplacesItself(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newRevertedPair(t, "1m", "CREATE DATABASE gone REPLICA 2 VGROUPS 1", "CREATE TABLE gone.t (ts TIMESTAMP, n INT)",
			"INSERT INTO gone.t VALUES (NOW, 1)")
		p.Exec("DROP DATABASE gone", "PURGE DATABASE gone")
		p.b.Stop()
		time.Sleep(2 * time.Minute) // the wait counts from the start of the stale host
		p.swap()
		p.b.Start()

		awaitCell(t, p.onA, "SHOW ALARMS", "action", "nothing: no row is lost")
		p.checkRefused(t, "it waits for replaceStaleAfter")
		insertRows(t, p.onA, 10, 20)
		p.awaitHealed(t, 20)

		// The old files still have the snapshot's rows, even those of the purged database.
		p.b.Stop()
		if rows := p.salvaged(t); rows != 6 {
			t.Errorf("salvage finds %d rows, want 6", rows)
		}

		// The former original never votes again.
		p.swap()
		p.b.Start()
		time.Sleep(30 * time.Second)
		if isDnodeReady(t, p.onA, "2") {
			t.Error("the replaced directory is ready")
		}
		awaitCell(t, p.onA, "SHOW ALARMS", "action", "from before the host was last replaced")
		p.b.Stop()
		p.swap()
		p.b.Start()

		p.takeSnapshot()
		p.Exec("ALTER CLUSTER SET replaceStaleAfter '5s'")
		p.revert()
		p.checkRefused(t, "within the last week")
		awaitCell(t, p.onA, "SHOW ALARMS", "action", "its disk probably loses writes")
	})
}

// The host is killed after each step of its succession.
func TestSuccessionSurvivesCrashes(t *testing.T) {
	for moved := range 4 {
		t.Run(fmt.Sprint(moved), func(t *testing.T) { bubble.Run(t, func(t *testing.T) { crashDuringSuccession(t, moved) }) })
	}
}

// crashDuringSuccession stops the host before the approval reaches it, or before its nth directory is moved.
func crashDuringSuccession(t *testing.T, n int) {
	p := newRevertedPair(t, "1h")
	p.revert()
	p.b.AwaitLog("it waits for replaceStaleAfter")
	p.b.Stop()

	rec, err := record.Open(dataOf(p.b))
	vtest.Must(t, err)
	successor, err := rec.Successor()
	vtest.Must(t, err)
	p.Exec("ALTER CLUSTER SET replaceStaleAfter '1s'")
	p.approveUnheard(t, successor)
	if n == 0 {
		vtest.Must(t, rec.Close())
		p.b.Start()
		p.awaitHealed(t, 10)
		return
	}
	vtest.Must(t, rec.ApproveSuccessor(p.Services(0).Cluster.View()))

	// A file in the place of its target stops Succeed at one directory.
	at := rec.SuccessorApproved()
	name := []string{"wal", "mnode", "vnode2"}[n-1]
	if name == "wal" {
		at = at.Add(-time.Millisecond)
	}
	obstacle := filepath.Join(dataOf(p.b), "replaced", at.UTC().Format("20060102T150405.000Z")+"-0-"+name)
	vtest.Must(t, errors.Join(os.MkdirAll(filepath.Dir(obstacle), 0o700), os.WriteFile(obstacle, nil, 0o600)))
	if host.Succeed(dataOf(p.b), rec) == nil {
		t.Fatalf("Succeed did not stop at %s", name)
	}
	vtest.Must(t, errors.Join(os.Remove(obstacle), rec.Close()))

	if n != 2 { // otherwise the host itself continues
		if rows := p.salvaged(t); rows != 5 {
			t.Errorf("before %s is moved, salvage finds %d rows, want 5", name, rows)
		}
	}
	p.b.Start()
	p.AwaitHealthy()
	checkSameDigests(t, p.onA, p.a, p.b, 10)
}

// approveUnheard sends the master the request of the stopped host b, which therefore misses the response.
func (p *revertedPair) approveUnheard(t *testing.T, successor id.UUID) {
	time.Sleep(10 * time.Second)
	cluster := p.Services(0).Cluster
	histories := map[id.Group][]byte{}
	for _, g := range cluster.View().Groups {
		histories[g.ID] = terms.History{}.Encode()
	}
	request, err := json.Marshal(map[string]any{
		"Stale": p.directory(), "Successor": successor, "EndPoint": p.b.Peer, "Waited": time.Hour, "Terms": histories,
	})
	vtest.Must(t, err)
	response, err := cluster.Forward(t.Context(), id.Mnode, "cluster.succeed", request)
	time.Sleep(time.Second) // the first host applies the approval later if it does not lead
	if err != nil || p.directory() != successor {
		t.Fatalf("the cluster has not approved the successor: %s, %v", response, err)
	}
}

func TestSuccessionCanBeTurnedOff(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newRevertedPair(t, "0")
		p.revert()
		p.checkRefused(t, "replaceStaleAfter is 0")
		awaitCell(t, p.onA, "SHOW ALARMS", "action", "tnode join --replace")

		p.Exec("ALTER CLUSTER SET replaceStaleAfter '10s'")
		p.awaitHealed(t, 10)
	})
}

func TestSuccessionNeedsTheCurrentSecret(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newRevertedPair(t, "5s")
		p.Exec("ALTER CLUSTER SECRET")
		p.revert()
		p.checkRefused(t, "it lacks the cluster's current secret")
	})
}

func TestSuccessionNeedsAnotherCopy(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newRevertedPair(t, "5s")
		p.Exec("CREATE DATABASE single REPLICA 1 VGROUPS 2")
		p.revert()
		p.checkRefused(t, "it has the only copy")
	})
}

func TestSuccessionNeedsTheSameAddress(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newRevertedPair(t, "5s")
		p.b.Stop()
		clone := p.AddHost()
		vtest.Must(t, errors.Join(os.RemoveAll(dataOf(clone)), os.Rename(p.snapshot, dataOf(clone))))
		p.b = clone.Start()
		p.checkRefused(t, "it runs at another address")
	})
}
