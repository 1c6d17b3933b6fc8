package e2e

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// saveDataDir copies the data directory of a process that is not writing. The returned function
// replaces the directory with the copy, and in turn returns a function that undoes this.
func saveDataDir(t *testing.T, p *process) func() (undo func()) {
	t.Helper()
	data, kept := filepath.Join(p.Dir, "data"), filepath.Join(t.TempDir(), "kept")
	if out, err := exec.Command("cp", "-a", data, kept).CombinedOutput(); err != nil { // Like an operator's copy, this includes the socket.
		t.Fatalf("%v: %s", err, out)
	}
	swap := func(from string) string {
		t.Helper()
		aside := filepath.Join(t.TempDir(), "aside")
		if err := os.Rename(data, aside); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(from, data); err != nil {
			t.Fatal(err)
		}
		return aside
	}
	return func() func() {
		current := swap(kept)
		return func() { swap(current) }
	}
}

// awaitStaleError waits until a host rejects statements because its data directory is stale. The
// error must attribute the finding to by, unless by is empty.
func awaitStaleError(t *testing.T, h *process, by string) {
	t.Helper()
	await(t, "the host reports a stale data directory", func() bool {
		_, body, err := httpRequest(h, http.MethodPost, "/rest/sql", "root", "taosdata", "SHOW DNODES")
		if err != nil {
			return false
		}
		var answer struct {
			Code int
			Desc string
		}
		err = json.Unmarshal([]byte(body), &answer)
		return err == nil && answer.Code == client.CodeOutOfService && strings.Contains(answer.Desc, "this is a stale data directory of dnode 2") &&
			strings.Contains(answer.Desc, "found by "+by) && strings.Contains(answer.Desc, "keep this data directory")
	})
}

// TestStaleHostDirectory reverts the data directory of a host to a copy made between two starts.
// The other host must reject it at this start and the next, and must accept the current directory.
func TestStaleHostDirectory(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	b.StopWith(syscall.SIGTERM)
	revert := saveDataDir(t, b)
	b.Start()
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	b.StopWith(syscall.SIGTERM)

	undo := revert()
	b.Start()
	awaitStaleError(t, b, "")
	onA := dial(t, a)
	await(t, "the other host shows why it is offline", func() bool {
		rows, err := onA.Query(context.Background(), "SHOW DNODES")
		if err != nil || len(rows.Data) != 3 {
			return false
		}
		return column(t, rows, "status")[1] == "offline" && strings.Contains(strings.Join(column(t, rows, "offline reason"), "\n"), "stale data directory, see")
	})
	insertRows(t, onA, 10, 20)
	if code := b.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("the stale host exited with code %d, want 0", code)
	}
	b.Start()
	awaitStaleError(t, b, "")
	b.StopWith(syscall.SIGTERM)

	undo()
	b.Start()
	awaitInSync(t, c)
	if got := countRows(t, c); got != 20 {
		t.Errorf("%d rows, 20 were acknowledged", got)
	}
	checkSameDigests(t, c, a, b, 20)
}

// TestPowerCutIsNamed lets the disk of a host forget its last writes. No other directory exists that
// could be put back, so the advice must name the power cut. The test then follows that advice.
func TestPowerCutIsNamed(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t, "replaceStaleAfter 0")
	var forget func() func()
	whileFrozen(t, b, func() { forget = saveDataDir(t, b) })
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	b.StopWith(syscall.SIGTERM) // announces its last write at once, instead of within 5 s
	a.StopWith(syscall.SIGKILL)
	forget()

	b.Start()
	awaitStaleError(t, b, "")
	if _, out := statusOf(t, b); !strings.Contains(out, "power") || strings.Contains(out, "--replace") {
		t.Errorf("while the other host is down, the stale one prints:\n%s", out)
	}

	a.Start()
	programs.AwaitSeen(t, "the serving host advises the replacement", func() (bool, string) {
		_, out := statusOf(t, a)
		text := strings.Join(strings.Fields(out), " ")
		return strings.Contains(text, "power cut") && strings.Contains(text, "tnode join --replace"), out
	})
	b.StopWith(syscall.SIGTERM)
	host, token := invitation(t, a)
	refuseJoin(t, b, "move the contents of dataDir aside", host, token, "--replace")
	programs.Wipe(t, b)
	mustRun(t, "", "join", "-c", b.Conf, host, token, "--replace")
	b.Start()
	awaitInSync(t, c)
	mustRun(t, "", "join", "-c", b.Conf, host, token, "--replace") // as after an interruption
	checkSameDigests(t, c, a, b, 10)
}

// startStaleLastMaster returns a pair in which b has served alone, and its disk has then forgotten the last writes.
// Host a is stopped with 10 rows. Host b runs and is marked as stale, with 30 of the 40 rows.
func startStaleLastMaster(t *testing.T) (arb, a, b *process) {
	t.Helper()
	arb, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 10)
	awaitInSync(t, c)
	a.Stop()

	onB := dial(t, b)
	insertRows(t, onB, 10, 30)
	var forget func() func()
	whileFrozen(t, b, func() { forget = saveDataDir(t, b) })
	insertRows(t, onB, 30, 40)
	b.Stop() // announces its last write at once, instead of within 5 s
	forget()

	b.Start()
	awaitStaleError(t, b, "the arbitrator")
	return arb, a, b
}

// TestSalvageStaleHost follows docs/reference/rare-failures.md#salvage-a-host.
func TestSalvageStaleHost(t *testing.T) {
	t.Parallel()
	_, a, b := startStaleLastMaster(t)
	a.Start()
	b.Stop()
	file := filepath.Join(t.TempDir(), "rows.backup")
	mustRunTnode(t, "salvage", "-c", b.Conf, file)

	// The directory stays stale (R42).
	if code, out := runRecover(t, b); code == 0 || !strings.Contains(out, "#salvage-a-host") {
		t.Fatalf("tnode recover on the stale host: code %d, %s", code, out)
	}
	b.Start()
	awaitStaleError(t, b, "the arbitrator")
	awaitAlarmText(t, a, "STALE_DIRECTORY", "#salvage-a-host")
	b.Stop()

	a.Stop()
	if code, out := runRecover(t, a); code != 0 {
		t.Fatalf("tnode recover: code %d, %s", code, out)
	}
	programs.AwaitServing(t, a.Start())
	host, token := invitation(t, a)
	refuseJoin(t, b, "move the contents of dataDir aside", host, token, "--replace")
	programs.Wipe(t, b)
	mustRun(t, "", "join", "-c", b.Conf, host, token, "--replace")
	programs.AwaitServing(t, b.Start())

	mustRunTnode(t, "restore", "-c", b.Conf, "--merge", file)
	c := dial(t, a)
	awaitInSync(t, c)
	awaitIdle(t, c)
	checkSameDigests(t, c, a, b, 30)
}

// TestStaleHostIsTheLastOne follows docs/reference/rare-failures.md#if-only-a-stale-host-is-left, but
// at first forgets to empty the arbitrator.
func TestStaleHostIsTheLastOne(t *testing.T) {
	t.Parallel()
	arb, _, b := startStaleLastMaster(t)
	b.Stop()
	mustRunTnode(t, "salvage", "-c", b.Conf, filepath.Join(t.TempDir(), "rows.backup"))

	plain := b.Args
	b.Args = append(slices.Clone(plain), "--trust-directory")
	awaitAlarmText(t, b.Start(), "ARBITRATOR_REFUSES", "as stale")
	b.Stop()
	b.Args = plain
	if code, out := runRecover(t, b, "--arbitrator-is-lost"); code == 0 || !strings.Contains(out, "#salvage-a-host") {
		t.Fatalf("while the arbitrator refuses the host: code %d, %s", code, out)
	}

	arb.Stop()
	programs.Wipe(t, arb)
	arb.Start()
	if code, out := runRecover(t, b, "--arbitrator-is-lost"); code != 0 {
		t.Fatalf("tnode recover: code %d, %s", code, out)
	}
	programs.AwaitServing(t, b.Start())
	c := dial(t, b)
	programs.TrustArbitrator(t, c, arb)
	if got := countRows(t, c); got != 30 {
		t.Errorf("got %d rows, want 30", got)
	}
}

// TestArbitratorDetectsStaleHost copies the directory of a running host, as a volume snapshot does,
// so the copy's next start has a number that no peer has seen. The other host is down. Only the
// arbitrator can detect the stale directory, from what the host reported at shutdown. The
// arbitrator's log positions would also keep the stale host from leading, but not from following
// after it has lost its votes.
func TestArbitratorDetectsStaleHost(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	var revert func() func()
	whileFrozen(t, b, func() { revert = saveDataDir(t, b) })
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	b.StopWith(syscall.SIGTERM)
	a.StopWith(syscall.SIGKILL)

	undo := revert()
	b.Start()
	awaitStaleError(t, b, "the arbitrator")
	a.Start()
	onA := dial(t, a)
	if got := countRows(t, onA); got != 10 {
		t.Errorf("%d rows, 10 were acknowledged", got)
	}
	awaitStaleError(t, b, "the arbitrator")
	b.StopWith(syscall.SIGKILL)

	undo()
	b.Start()
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 10)
}

// TestBothHostsReverted starts two reverted hosts, which accept each other, before their arbitrator returns. It alone
// remembers their later state. Its verdict must stop them although they are connected and in sync.
func TestBothHostsReverted(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	a.Stop()
	b.Stop()
	revertA, revertB := saveDataDir(t, a), saveDataDir(t, b)
	a.Start()
	b.Start()
	awaitInSync(t, c)
	await(t, "the arbitrator has met the later starts", func() bool {
		st, err := arb.ArbitratorStatus()
		return err == nil && len(st.Clusters) == 1 && st.Clusters[0].Hosts[0].Connected && st.Clusters[0].Hosts[1].Connected
	})
	a.Stop()
	b.Stop()
	arb.Stop()

	revertA()
	revertB()
	a.Start()
	b.Start()
	insertRows(t, c, 0, 1) // without the arbitrator, this needs both hosts
	arb.Start()
	for _, h := range []*process{a, b} {
		h.AwaitLog("stopped serving: stale data directory")
	}
}

// TestStaleArbitratorDirectory reverts the arbitrator's data directory, so it may have lost votes.
// The hosts must reject it. It then stops voting and takes a new identity, which the cluster
// enrols.
func TestStaleArbitratorDirectory(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	was, err := arb.ArbitratorStatus()
	if err != nil {
		t.Fatal(err)
	}
	var revert func() func()
	whileFrozen(t, arb, func() { revert = saveDataDir(t, arb) })
	awaitInSync(t, c)
	await(t, "the arbitrator knows the leaders and that the data is in sync", func() bool {
		st, err := arb.ArbitratorStatus()
		if err != nil || len(st.Clusters) != 1 || len(st.Clusters[0].Hosts) != 2 {
			return false
		}
		k := st.Clusters[0]
		return k.Data.Sync == k.Replicas && k.Hosts[0].Leads+k.Hosts[1].Leads == k.Replicas
	})
	// Elections increase the generation regardless of other cluster activity.
	for i, h := range []*process{a, b} {
		h.StopWith(syscall.SIGTERM)
		insertRows(t, c, 5*i, 5*i+5)
		h.Start()
		awaitInSync(t, c)
	}
	arb.StopWith(syscall.SIGTERM)
	revert()
	arb.Start()
	await(t, "the arbitrator serves its status", func() bool {
		_, err := healthyArbitratorStatus(t, arb)
		return err == nil
	})
	insertRows(t, c, 10, 20) // the cluster stays available
	await(t, "the arbitrator has reset itself", func() bool { return arb.Fingerprint().String() != was.Identity })
	await(t, "the cluster has enrolled another arbitrator", func() bool {
		st, err := healthyArbitratorStatus(t, arb)
		return err == nil && st.Identity != was.Identity && len(st.Clusters) == 1 && st.Clusters[0].Replicas >= 3 && st.Clusters[0].Tainted == 0
	})
	arb.AwaitLog("data directory is stale: voting disabled")
	awaitInSync(t, c)
	awaitIdle(t, c)
	b.StopWith(syscall.SIGKILL)
	insertRows(t, dial(t, a), 20, 25) // needs the new arbitrator
	b.Start()
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 25)
}

// healthyArbitratorStatus returns the status of an arbitrator while all hosts are up. It fails the
// test on any finding other than a stale data directory.
func healthyArbitratorStatus(t *testing.T, arb *process) (arbitrator.Status, error) {
	t.Helper()
	st, err := arb.ArbitratorStatus()
	for _, f := range st.Findings() {
		if err == nil && f.Code != alarm.StaleDirectory {
			t.Fatalf("all hosts are up, but the arbitrator reports %+v", f)
		}
	}
	return st, err
}

// A reverted host heals beside a writer, and its people get one message that asks for nothing.
func TestRevertedHostHealsUnderLoad(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t, "replaceStaleAfter 6s")
	var revert func() func()
	whileFrozen(t, b, func() { revert = saveDataDir(t, b) })
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	b.StopWith(syscall.SIGTERM)
	revert()

	onA, rows := dial(t, a), 10
	b.Start()
	awaitAlarmText(t, a, "STALE_DIRECTORY", "nothing: no row is lost")
	await(t, "the host begins its succession", func() bool {
		insertRows(t, onA, rows, rows+1)
		rows++
		return b.CountLog("nothing is left to do") > 0
	})
	b.StopWith(syscall.SIGKILL)
	b.Start()
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, uint64(rows))
	await(t, "the alarm clears", func() bool { return !strings.Contains(programs.ActiveAlarms(t, onA), "STALE_DIRECTORY") })
}

// DEGRADE NEVER refuses all writes until the succession has ended, so the succession must need none.
func TestRevertedHostHealsWhileWritesAreRefused(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t, "replaceStaleAfter 6s")
	var revert func() func()
	whileFrozen(t, b, func() { revert = saveDataDir(t, b) })
	awaitInSync(t, c)
	query(t, c, "ALTER DATABASE d DEGRADE NEVER")
	insertRows(t, c, 0, 10)
	b.Stop()
	revert()

	b.Start().AwaitLog("nothing is left to do")
	awaitInSync(t, c)
	insertRows(t, c, 10, 20)
	checkSameDigests(t, c, a, b, 20)
}
