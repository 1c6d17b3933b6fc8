package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

// Names of the machines of a rig.
const (
	A, B, Arbitrator = "a", "b", "w"
	C, D             = "c", "d" // with Options.Spares
	clientName       = "u"
	bridgeName       = "br"
)

// AllMachines lists the machines of the cluster that Up creates.
var AllMachines = []string{A, B, Arbitrator}

// A Rig is one cluster. Only EndPoint, Client, Post and Log are safe for concurrent use.
type Rig struct {
	dir, bin   string
	tdengine   bool
	logsOnDisk bool
	diskMB     int
	memory     bool
	fullBlocks bool
	config     []string
	flags      []string
	sites      map[string][]string
	net        *network
	procs      map[string]*process
	disks      map[string]*disk
}

// Options configures a Rig.
type Options struct {
	Bin    string // directory of tnode and tarbitrator
	Spares bool   // add two more data hosts, C and D, which Up does not start
	Disks  bool   // give each machine its own file system, which can hang, fill up and fail
	// DiskMB is the size of a data host's disk. The disk is fully written in
	// advance and bypasses the page cache. Zero selects a small disk that is quick to create.
	DiskMB int
	Memory bool // keep the disks in memory, so that they never stall
	// FullBlocks gives every disk the 4 KiB blocks of a real one. Otherwise a small disk has blocks of 1 KiB.
	FullBlocks bool
	LogsOnDisk bool     // put logDir on the machine's own file system, next to the data
	Config     []string // additional configuration lines for all data hosts
	Flags      []string // additional flags for the arbitrator
	// Sites lists the data hosts of each site. Their configuration gets the label dc.
	Sites map[string][]string
	// ServiceAddress configures Rig.ServiceAddress as the virtual IP address of the data hosts.
	ServiceAddress bool
	// TDengine runs the programs of TDengine 2.7 in Bin instead of ours. Only benchmarks use it.
	TDengine bool
}

// rigCount is the number of rigs that this process has created. Each has its own subnet.
var rigCount atomic.Int32

// maxRigs limits the rigs per process, because each needs its own third address octet.
const maxRigs = 254

// New creates a rig in dir. The process must have been started by Enter.
func New(dir string, o Options) (*Rig, error) {
	prefix, ok := Inside()
	if !ok {
		return nil, errors.New("not inside a rig's network: call Enter first")
	}
	bin, err := filepath.Abs(o.Bin)
	if err != nil {
		return nil, fmt.Errorf("find binaries: %w", err)
	}
	r := &Rig{
		dir:        dir,
		bin:        bin,
		tdengine:   o.TDengine,
		logsOnDisk: o.LogsOnDisk,
		diskMB:     o.DiskMB,
		memory:     o.Memory,
		fullBlocks: o.FullBlocks,
		config:     o.Config,
		flags:      o.Flags,
		sites:      o.Sites,
		procs:      map[string]*process{},
		disks:      map[string]*disk{},
	}
	number := int(rigCount.Add(1))
	if number > maxRigs {
		return nil, fmt.Errorf("a process makes at most %d rigs", maxRigs)
	}
	machines := slices.Clone(AllMachines)
	if o.Spares {
		machines = append(machines, C, D)
	}
	if r.net, err = newNetwork(prefix, number, machines); err != nil {
		return nil, err
	}
	if o.ServiceAddress {
		r.config = append(slices.Clip(r.config), "serviceAddress "+r.ServiceAddress()+"/24")
	}
	for _, n := range machines {
		if err := r.setUpMachine(n, o.Disks); err != nil {
			return nil, errors.Join(err, r.Close())
		}
	}
	return r, nil
}

// setUpMachine creates one machine's directory, disk and configuration.
func (r *Rig) setUpMachine(name string, ownDisk bool) error {
	if err := os.MkdirAll(r.data(name), 0o700); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	if ownDisk {
		if err := r.makeDisk(name); err != nil {
			return err
		}
	}
	if name == Arbitrator {
		return nil // it is configured by flags only
	}
	return r.Configure(name, A, B)
}

// Configure writes the configuration of a data host, with first and second as the hosts
// that it contacts when it starts with an empty directory. second may be empty.
func (r *Rig) Configure(name, first, second string) error {
	lines := append([]string{
		"firstEp " + r.PeerEndPoint(first), "fqdn " + r.net.address(name),
		"dataDir " + filepath.Join(r.data(name), dataName), "logDir " + r.LogDir(name),
		"arbitrator " + r.net.address(Arbitrator) + ":6042", "defaultPassword 1",
	}, r.config...)
	for site, hosts := range r.sites {
		if slices.Contains(hosts, name) {
			lines = append(lines, "labels dc="+site)
		}
	}
	if second != "" {
		lines = slices.Insert(lines, 1, "secondEp "+r.PeerEndPoint(second))
	}
	if err := os.MkdirAll(filepath.Dir(r.ConfigFile(name)), 0o700); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	if err := os.WriteFile(r.ConfigFile(name), []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// dataName is the data directory within a machine's own directory, which may be
// the root of a disk.
const dataName = "data"

func (r *Rig) data(name string) string { return filepath.Join(r.dir, name) }

// DataDir returns a machine's data directory.
func (r *Rig) DataDir(name string) string { return filepath.Join(r.data(name), dataName) }

// LogDir returns a data host's logDir.
func (r *Rig) LogDir(name string) string {
	if r.logsOnDisk {
		return filepath.Join(r.data(name), "log")
	}
	return filepath.Join(r.dir, "log-"+name)
}

// ConfigFile returns the path of a data host's configuration file.
// Each host has its own directory, because its certificates are stored there too.
func (r *Rig) ConfigFile(name string) string { return filepath.Join(r.dir, name+".etc", "tnode.cfg") }

// Up starts the arbitrator and hosts A and B, forms a cluster, and waits until it is settled;
// see settled.Check.
func (r *Rig) Up(ctx context.Context) error {
	if r.tdengine {
		return r.upTDengine(ctx)
	}
	for _, n := range []string{Arbitrator, A, B} {
		if err := r.Start(n); err != nil {
			return err
		}
	}
	if err := r.setPassword(ctx); err != nil {
		return err
	}
	if err := r.Admit(ctx, A, B); err != nil {
		return err
	}
	return r.awaitSettled(ctx)
}

// awaitSettled waits until the cluster of A and B has finished its background work.
func (r *Rig) awaitSettled(ctx context.Context) error {
	c, err := r.Client(A, B)
	if err != nil {
		return err
	}
	defer c.Close()

	for {
		missing := settled.Check(ctx, c, r.Host(A), r.Host(B))
		if missing == nil {
			return nil
		}
		if err := loop.Pause(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("wait until the cluster is settled: %w", errors.Join(err, missing))
		}
	}
}

// UpAlone starts the arbitrator and a cluster whose only data host is A.
func (r *Rig) UpAlone(ctx context.Context) error {
	if err := errors.Join(r.Configure(A, A, ""), r.Start(Arbitrator), r.Start(A)); err != nil {
		return err
	}
	return r.setPassword(ctx)
}

// Admit runs CREATE DNODE on the Unix socket of a member, for a host that has been started. It repeats that like SQL.
func (r *Rig) Admit(ctx context.Context, member, name string) error {
	statement, err := r.admissionStatement(ctx, name)
	if err != nil {
		return err
	}
	return r.repeat(ctx, r.OverSocket(member), member, statement)
}

// Host returns a data host for the checks of package settled.
func (r *Rig) Host(name string) settled.Host {
	return settled.Host{HTTP: r.EndPoint(name), DataDir: filepath.Join(r.data(name), dataName)}
}

// admissionStatement returns the statement that admits a host. It waits until that host has created its directory.
func (r *Rig) admissionStatement(ctx context.Context, name string) (string, error) {
	for {
		self, err := record.ReadIdentity(filepath.Join(r.data(name), dataName))
		if err == nil {
			return fmt.Sprintf("CREATE DNODE '%s' PROOF '%s'", r.PeerEndPoint(name), meta.Proof(self.UUID)), nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return "", fmt.Errorf("wait until %s has a data directory: %w", name, errors.Join(ctx.Err(), err))
		}
	}
}

// Close kills all processes and removes the disks and the network.
func (r *Rig) Close() error {
	var errs []error
	for n, d := range r.disks {
		if d.hung {
			errs = append(errs, r.UnhangDisk(n))
		}
	}
	for n, p := range r.procs {
		_ = p.cmd.Process.Signal(syscall.SIGCONT) // on failure, SIGKILL still ends a frozen process
		errs = append(errs, r.Kill(n))
	}
	for n, d := range r.disks {
		if err := d.remove(); err != nil {
			errs = append(errs, fmt.Errorf("remove the disk of %s: %w", n, err))
		}
	}
	r.net.remove()
	return errors.Join(errs...)
}
