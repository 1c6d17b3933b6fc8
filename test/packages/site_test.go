package packages

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A site is the three machines of TestBlackouts. Each has its data directory on a disk that can lie.
// Its root file system is honest, and loses nothing.
type site struct {
	*machines
	client  *client.Client
	disks   map[string]*powercut.Disk
	mounted map[string]bool
	reasons []string // why the current cut has needed a person

	// The writer owns acknowledged while it runs. A row is identified by its number.
	acknowledged     []int64
	lastSent         atomic.Int64
	lastAcknowledged atomic.Int64
}

const (
	// dataDiskMB is large enough that no host is short of space. The image is sparse.
	dataDiskMB = 4096

	firstTimestamp = 1_700_000_000_000 // in milliseconds
	writeInterval  = 50 * time.Millisecond
)

var dataHosts = []string{rig.A, rig.B}

func otherHost(name string) string { return dataHosts[1-slices.Index(dataHosts, name)] }

// newSite installs the packages that "make blackouts" has built.
func newSite(t *testing.T) *site {
	t.Parallel() // only with SITES above 1 does another site run beside this one
	s := bootSite(t, "blackouts")
	s.client = s.install()
	must(t, s.client, "CREATE TABLE plant.t (ts TIMESTAMP, n BIGINT)")
	must(t, s.client, "ALTER CLUSTER SET replaceStaleAfter '5s'")
	return s
}

// bootSite starts three bare machines that hold only the package files of a version.
//
// It does not make the test parallel. This process serves the data disks, so the load of other tests
// would slow them down, and a host could raise DISK_SLOW.
func bootSite(t *testing.T, version string) *site {
	s := &site{machines: newSerialMachines(t, rig.Bin()), disks: map[string]*powercut.Disk{}, mounted: map[string]bool{}}
	s.version, s.versions = version, []string{version}
	for _, name := range rig.AllMachines {
		s.createDisk(name)
		s.disks[name] = powercut.NewDisk(t, dataDiskMB)
	}
	t.Cleanup(func() { // the root file system cannot be unmounted before the data disk
		for _, name := range rig.AllMachines {
			s.switchOff(name)
		}
	})

	for _, name := range rig.AllMachines {
		s.mountData(name)
		s.switchOn(name)
	}
	for _, name := range rig.AllMachines {
		s.awaitBoot(name)
	}
	return s
}

func dataDir(name string) string { return "/var/lib/" + program(name) }

// mountData powers on the data disk of a machine, checks its file system and mounts it, as a boot does.
func (s *site) mountData(name string) {
	device := s.disks[name].PowerOn()
	s.disks[name].FailReads(0, 0)
	s.checkFileSystem(name, device)
	s.runLocal(slices.Concat(inParentMounts, []string{"mount", "--mkdir", device, s.root(name) + dataDir(name)})...)
	s.mounted[name] = true
}

// switchOff kills a machine, and unmounts its data disk.
func (s *site) switchOff(name string) {
	s.crash(name)
	if s.mounted[name] {
		s.runLocal(slices.Concat(inParentMounts, []string{"umount", s.root(name) + dataDir(name)})...)
		s.mounted[name] = false
	}
}

// shutDown stops a machine in order, as the software of a UPS does.
func (s *site) shutDown(name string) {
	s.powerOff(name)

	// The mount namespace of another machine may hold the file system, and umount then flushes nothing.
	s.runLocal(slices.Concat(inParentMounts, []string{"sync", "--file-system", s.root(name) + dataDir(name)})...)
	s.switchOff(name)
}

// startWriting inserts rows until stop is called. A statement may fail, and its row may then be stored or not.
func (s *site) startWriting() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		ticker := time.NewTicker(writeInterval)
		defer ticker.Stop()
		for ; ctx.Err() == nil; <-ticker.C {
			n := s.lastSent.Add(1)
			at := time.UnixMilli(firstTimestamp + n).UTC().Format(time.RFC3339Nano)
			if _, err := s.client.Exec(ctx, fmt.Sprintf("INSERT INTO plant.t VALUES ('%s', %d)", at, n)); err == nil {
				s.acknowledged = append(s.acknowledged, n)
				s.lastAcknowledged.Store(n)
			}
		}
	})
	return func() {
		cancel()
		writer.Wait()
	}
}

// awaitNewRow waits until a row is acknowledged that the writer has not sent yet.
func (s *site) awaitNewRow() {
	s.t.Helper()
	sent := s.lastSent.Load()
	s.wait("a new row to be acknowledged", func() bool { return s.lastAcknowledged.Load() > sent })
}

// checkUnharmed checks that the site has needed no person, and blames no disk.
func (s *site) checkUnharmed() {
	if len(s.reasons) > 0 {
		s.t.Fatalf("all disks are honest, but a person was needed for %q", s.reasons)
	}

	for _, name := range dataHosts {
		status, err := s.client.Status(s.t.Context(), endPoint(name))
		s.must(err)
		for _, a := range status.Alarms {
			if strings.HasPrefix(a.Object, "disk of ") {
				s.t.Fatalf("all disks are honest, but %s reports: %s", name, a.Description)
			}
		}
	}
}

// checkRows checks that every acknowledged row is served. The writer must have stopped.
func (s *site) checkRows() {
	rows := must(s.t, s.client, "SELECT n FROM plant.t")
	served := map[int64]bool{}
	for i := range rows.Data {
		n, _ := rows.Int(i, 0) // a missing value counts as a lost row
		served[n] = true
	}

	lost := slices.DeleteFunc(slices.Clone(s.acknowledged), func(n int64) bool { return served[n] })
	if len(lost) > 0 {
		s.t.Fatalf("%d of %d acknowledged rows are lost, from %d to %d", len(lost), len(s.acknowledged), lost[0], lost[len(lost)-1])
	}
}

// checkReplicas checks that both hosts have the same rows in every vgroup, once they have applied the same entries.
func (s *site) checkReplicas() {
	var applied [2]map[uint32]uint64
	var digests [2]map[uint32]string
	s.wait("both hosts to apply the same entries", func() bool {
		for i, name := range dataHosts {
			applied[i], digests[i] = map[uint32]uint64{}, map[uint32]string{}
			replicas, _ := s.client.Vnodes(s.t.Context(), endPoint(name)) // empty while the host does not respond
			for _, r := range replicas {
				if r.Digest != "" {
					applied[i][r.Group], digests[i][r.Group] = r.Applied, r.Digest
				}
			}
		}
		return len(applied[0]) > 0 && maps.Equal(applied[0], applied[1])
	})

	if !maps.Equal(digests[0], digests[1]) {
		s.t.Fatalf("the replicas differ at the entries %v: a has %v, and b has %v", applied[0], digests[0], digests[1])
	}
}

// logStatus logs what a person would see on each running machine.
func (s *site) logStatus() {
	for _, name := range rig.AllMachines {
		if s.initPID[name] != 0 {
			out, _ := s.try(name, program(name)+" status") // the exit code adds nothing to the output
			s.t.Logf("status of %s:\n%s", name, strings.TrimSpace(out))
		}
	}
}
