package faults

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var leaseRounds = flag.Int("lease-rounds", 1, "how often TestLeases repeats its faults; -v prints the takeover times")

// leaseScript is the command under the lease. Its arguments are a directory and the name of the host.
// A grandchild of tnode keeps a file locked, so the kernel detects every overlap.
const leaseScript = `cd "$1"; exec 9>lock; flock -n 9 || touch overlap; echo "$TNODE_LEASE_TOKEN $2" >>starts; sleep 600 & wait`

// leaseCluster is a cluster with a service address, and tnode lease run on both hosts.
type leaseCluster struct {
	*cluster
	dir     string
	runners map[string]*atomic.Pointer[os.Process]
}

// TestLeases checks that two hosts never have the service address or run the command at once, and
// that a client with one URL can write after each fault.
func TestLeases(t *testing.T) {
	cl := &leaseCluster{newCluster(t, rig.Options{ServiceAddress: true}), t.TempDir(), map[string]*atomic.Pointer[os.Process]{rig.A: {}, rig.B: {}}}
	defer loop.Go(t.Context(), cl.watchAddress)()
	for name := range cl.runners {
		defer loop.Go(t.Context(), func(ctx context.Context) { cl.keepRunning(ctx, name) })()
	}
	cl.checkRights()
	for range *leaseRounds {
		cl.takeOver("kill", func(h string) { cl.signal(h, syscall.SIGKILL); cl.must(cl.Kill(h)) }, cl.Start)
		cl.takeOver("freeze", func(h string) { cl.signal(h, syscall.SIGSTOP); cl.must(cl.Freeze(h)) },
			func(h string) error { cl.signal(h, syscall.SIGCONT); return cl.Thaw(h) })
		cl.takeOver("cut links", cl.isolate, func(string) error { return cl.Heal() })
		cl.takeOver("stop", func(h string) { cl.signal(h, syscall.SIGTERM); _, err := cl.Terminate(h); cl.must(err) }, cl.Start)
		cl.takeOver("drain", func(h string) { cl.await("drain", func() bool { return cl.tool("drain", h) == nil }) },
			func(h string) error {
				cl.await("undrain", func() bool { return cl.tool("undrain", h) == nil })
				return nil
			})
	}
	cl.await("SHOW LEASES lists both leases", func() bool { return len(cl.column(cl.both(), "SHOW LEASES", "token")) == 2 })
	if _, err := os.Stat(filepath.Join(cl.dir, "overlap")); err == nil {
		t.Error("two commands ran at once")
	}
	starts := slices.Compact(cl.starts())
	for i := 1; i < len(starts); i++ {
		if strings.Fields(starts[i])[0] <= strings.Fields(starts[i-1])[0] { // all have 16 digits
			t.Errorf("the tokens do not rise: %q", starts)
		}
	}
	cl.checkIntact()
}

func otherHost(name string) string { return map[string]string{rig.A: rig.B, rig.B: rig.A}[name] }

func tnodePath() string { return filepath.Join(rig.Bin(), "tnode") }

// takeOver injects a fault at the host with the address, waits until the other host has taken over,
// and repairs the fault. After the first call, that host also runs the command.
func (cl *leaseCluster) takeOver(fault string, inject func(host string), repair func(host string) error) {
	cl.awaitHealthy()
	from := rig.A
	cl.await("a host has the address", func() bool { from = otherHost(from); return cl.HasServiceAddress(from) })
	to, began := otherHost(from), time.Now()
	inject(from)
	cl.await(fault+": the other host has the address and runs the command", func() bool {
		starts := cl.starts()
		return cl.HasServiceAddress(to) && strings.HasSuffix(starts[len(starts)-1], to)
	})
	cl.writeToAddress()
	cl.t.Logf("%s: taken over and written after %v", fault, time.Since(began).Round(time.Millisecond))
	cl.must(repair(from))
}

// writeToAddress inserts one row into every table through the service address.
func (cl *cluster) writeToAddress() {
	c := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for i := range tables {
		cl.await("a write through the service address", func() bool {
			body, _ := rig.PostSQL(cl.t.Context(), c, cl.ServiceAddress()+":6041", fmt.Sprintf("INSERT INTO %s VALUES (%d, 0)", table(i), 1_700_000_000_000+cl.rows))
			return strings.HasPrefix(body, `{"code":0,`)
		})
	}
	cl.rows++
}

// watchAddress fails the test if both hosts have the address. It reads each twice, because the
// address may move between two readings.
func (cl *leaseCluster) watchAddress(ctx context.Context) {
	for range loop.Every(ctx, 10*time.Millisecond) {
		if has := cl.HasServiceAddress; has(rig.A) && has(rig.B) && has(rig.A) && has(rig.B) {
			cl.t.Error("both hosts have the service address")
			return
		}
	}
}

// keepRunning runs tnode lease run on a host, and restarts it as systemd would.
func (cl *leaseCluster) keepRunning(ctx context.Context, name string) {
	log, err := os.OpenFile(cl.Log(name), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		cl.t.Error(err)
		return
	}
	defer log.Close()
	for loop.Pause(ctx, 200*time.Millisecond) == nil {
		cmd := cl.Command(name, tnodePath(), "lease", "run", "-c", cl.ConfigFile(name), "gateway", "--", "sh", "-c", leaseScript, "sh", cl.dir, name)
		cmd.Stderr = log
		if err := cmd.Start(); err != nil {
			cl.t.Error(err)
			return
		}
		cl.runners[name].Store(cmd.Process)
		stop := context.AfterFunc(ctx, func() { cmd.Process.Kill() })
		cmd.Wait()
		stop()
	}
}

// signal sends s to tnode lease run on a host, but not to its command.
func (cl *leaseCluster) signal(name string, s syscall.Signal) {
	if p := cl.runners[name].Load(); p != nil {
		p.Signal(s)
	}
}

// starts returns the token and the host of each start of the command, or one empty string.
func (cl *leaseCluster) starts() []string {
	text, _ := os.ReadFile(filepath.Join(cl.dir, "starts"))
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// tool runs a command of tnode whose argument is the named host.
func (cl *leaseCluster) tool(command, name string) error {
	return cl.Command(name, tnodePath(), command, "-c", cl.ConfigFile(name), cl.PeerEndPoint(name)).Run()
}

// checkRights checks which leases an account with WRITE on one database may hold.
func (cl *leaseCluster) checkRights() {
	password := filepath.Join(cl.dir, "password")
	cl.must(os.WriteFile(password, []byte(rig.Password), 0o600),
		cl.SQL(cl.t.Context(), rig.A, "CREATE USER writer PASS '"+rig.Password+"'"), cl.SQL(cl.t.Context(), rig.A, "GRANT WRITE ON d.* TO writer"))
	for name, want := range map[string]string{"d.x": "exit status 7", "e.x": "has no INSERT", "x": "not a super user", "address:10.0.0.1": "reserved"} {
		cl.await("lease "+name+": "+want, func() bool {
			out, err := cl.Command(rig.A, tnodePath(), "lease", "run", "-h", "127.0.0.1", "-u", "writer", "--password-file", password, name, "--", "sh", "-c", "exit 7").CombinedOutput()
			return strings.Contains(fmt.Sprint(string(out), err), want)
		})
	}
}
