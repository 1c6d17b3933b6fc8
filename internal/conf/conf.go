// Package conf parses and validates the configuration of a data host. A configuration file has one
// key and value per line.
//
// The package opens no files and does not query the machine. The caller passes the file's contents
// to Parse and the host name to Resolve.
package conf

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Config holds the settings of a configuration file, with defaults for the keys that the file omits.
// The table in keys.go defines the key, default and range of each field.
type Config struct {
	FirstEp    string // host:port to contact on the first start; default: this host's endpoint
	SecondEp   string // host:port to try when FirstEp does not answer; default none
	FQDN       string // name under which other hosts reach this one; default: the host name
	Bind       string // address to listen on; default all
	ServerPort uint16 // port for other hosts; default 6030
	GossipPort uint16 // default ServerPort + 1
	HTTPPort   uint16 // port for clients; default 6041
	Arbitrator string // host:port of tarbitrator, and of a spare (see Arbitrators); default none
	EnrolKey   string // file with the key that the arbitrator requires from new clusters; default none

	ServiceAddress      string        // virtual IP address with its prefix length; default none
	ServiceAddressLease time.Duration // duration of its lease; default 2.5 s

	TLSCAKey    string // file with the CA from which the host issues its certificate; default none
	TLSNames    string // further names for that certificate, separated by commas
	TLSCert     string // the site's own certificate file for HTTPPort; default none
	TLSKey      string // private key file for TLSCert
	TLSClientCA string // CA file for verifying client certificates; default none, which requires no certificate

	PlainClients string // addresses and subnets that may use plain HTTP despite TLS (see AdmitsPlain); default none

	RemoteAdmission bool // CREATE DNODE and RESTORE DNODE are accepted from the network; default false
	DefaultPassword bool // root starts with the public default password in a cluster that this host bootstraps

	DataDir string // default /var/lib/tnode
	LogDir  string // default /var/log/tnode

	Replica  int // REPLICA for a CREATE DATABASE that omits it; zero, the default, means meta.View.DefaultReplica
	KeepDays int // KEEP for a CREATE DATABASE that omits it; default 3650

	NumOfMnodes      int           // maximum number of metadata replicas; default 3
	OfflineThreshold time.Duration // a host that is offline for longer is dropped; default 10 days
	ClusterName      string        // given to a cluster that this host bootstraps
	Labels           string        // location of this host; see ParseLabels
	Balance          bool          // move replicas and leaders automatically; default true
	BalanceInterval  time.Duration // base unit of the balancer's delays; default 5 min

	// WaitReplicaTimeout is how long a replica may be unresponsive before the leader engages the
	// arbitrator. The default is 250 ms, or half of ElectionTimeout if that is less.
	WaitReplicaTimeout time.Duration
	ElectionTimeout    time.Duration // time without contact from a leader before an election; default 500 ms
	WALKeepForReplica  uint64        // bytes of a group's WAL retained for an offline replica, at most; default 64 MiB
	SnapshotRate       uint64        // bytes per second at which snapshots are sent, at most; default 1 GiB
	DropGrace          time.Duration // how long a drop can be undone; default 1 day
	MaxFutureTime      time.Duration // how far ahead an inserted timestamp may be; 0 means no limit
	ScrubInterval      time.Duration // interval between scrubs of all stored data, 0 to disable; default 1 day
	MaxRetryWaitTime   time.Duration // how long a statement waits for a master; default 20 s

	QueryTimeout time.Duration // how long the cluster works on one query, 0 for no limit; default 15 min

	ConflictFile string // receives replicated rows that lose a conflict to newer ones; default none

	ReplaceStaleAfter time.Duration // the wait of a stale data directory for its replacement, 0 to disable; default 15 minutes
	BackupMaxAge      time.Duration // raises an alarm if a database's last backup is older, 0 to disable; default 7 days

	AlertCommand string // program that sends alarm notifications; default none

	StatementMemory uint64 // bytes for all statements together; default 0: a quarter of the usable memory
	CatalogMemory   uint64 // bytes for tables, columns and tags; default 0: an eighth of the usable memory
	SupportVnodes   int    // maximum vgroup replicas on this host; default 0: derived from the usable memory

	HTTPCodeServerError bool   // report SQL errors with HTTP status codes other than 200; default false
	Timezone            string // IANA name; default: the machine's time zone
	DebugFlag           int    // 131 normal, 135 debug, 143 trace; default 131

	// Zone is the time zone in force. It is not a key: the caller loads it from
	// Timezone or from the machine. If it is set, Variables and Shared describe it.
	Zone *time.Location
	// FileText is the text of the file. It is not a key either. If the caller sets it, ClusterValues
	// includes the lines that repeat a default.
	FileText string
	// AwaitsRebuild is set by the caller if the file RebuildMarker exists.
	AwaitsRebuild bool
}

// Default returns the configuration that an empty file produces.
func Default() Config {
	var c Config
	for _, k := range keysOf(&c) {
		if err := k.set(k.defaultValue); err != nil {
			panic(fmt.Sprintf("conf: default of %s: %v", k.name, err))
		}
	}
	return c
}

const (
	// defaultWaitReplicaTimeout is the default WaitReplicaTimeout, unless half of ElectionTimeout is less.
	defaultWaitReplicaTimeout = 250 * time.Millisecond
	// minWaitReplicaTimeout is the minimum WaitReplicaTimeout. A shorter timeout needs more frequent
	// heartbeats; this one needs 100 per second.
	minWaitReplicaTimeout = 50 * time.Millisecond
	// arbitratorMarginDivisor reserves 1/arbitratorMarginDivisor of ElectionTimeout for the arbitrator to respond once
	// it is engaged. In simulation, no leader of an idle group stepped down with this margin, but
	// some did with a smaller one.
	arbitratorMarginDivisor = 10
)

// Check returns an error that joins all problems in c: values out of range and conflicting values.
func (c Config) Check() error {
	var all []error
	scratch := c // set normalizes values, and the checks below need the original ones
	for _, k := range keysOf(&scratch) {
		if err := k.set(k.get()); err != nil {
			all = append(all, fmt.Errorf("%s: %w", k.name, err))
		}
	}
	all = append(all, c.checkWaitReplicaTimeout())

	ports := map[uint16]string{}
	for _, p := range []struct {
		port uint16
		key  string
	}{{c.ServerPort, "serverPort"}, {c.gossipPort(), "gossipPort"}, {c.HTTPPort, "httpPort"}} {
		if other, taken := ports[p.port]; taken {
			all = append(all, fmt.Errorf("%s and %s are both %d", other, p.key, p.port))
		}
		ports[p.port] = p.key
	}
	if c.ServerPort == 65535 && c.GossipPort == 0 {
		all = append(all, errors.New("serverPort 65535 leaves no port for gossip: set gossipPort"))
	}

	all = append(all, c.checkTLS())
	if c.ServiceAddress != "" && c.Bind != "" && !net.ParseIP(c.Bind).IsUnspecified() {
		all = append(all, errors.New("serviceAddress requires listening on all addresses: remove bind"))
	}
	if c.SecondEp != "" && c.SecondEp == c.FirstEp {
		all = append(all, fmt.Errorf("firstEp and secondEp are both %s", c.FirstEp))
	}
	return errors.Join(all...)
}

func (c Config) checkTLS() error {
	switch {
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return errors.New("tlsCert and tlsKey must be set together")
	case c.TLSCert != "" && c.TLSCAKey != "":
		return errors.New("tlsCert and tlsCAKey are both set: remove tlsCAKey to use your own certificate")
	case c.TLSClientCA != "" && !c.UsesTLS():
		return errors.New("tlsClientCA requires tlsCert or tlsCAKey")
	}
	return nil
}

// UsesTLS reports whether the host serves clients with TLS.
func (c Config) UsesTLS() bool { return c.TLSCert != "" || c.TLSCAKey != "" }

// AdmitsPlain reports whether PlainClients includes the address of a client.
func (c Config) AdmitsPlain(client netip.Addr) bool {
	client = client.Unmap().WithZone("")
	subnets, err := parseSubnets(c.PlainClients)
	return err == nil && slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(client) })
}

// CACertFile returns the path of the certificate that clients must trust, which is beside TLSCAKey.
func (c Config) CACertFile() string { return filepath.Join(filepath.Dir(c.TLSCAKey), "ca.crt") }

// SharedNames returns the names and addresses at which clients may reach any host of the cluster.
func (c Config) SharedNames() (names []string) {
	if address, _, ok := strings.Cut(c.ServiceAddress, "/"); ok {
		names = append(names, address)
	}
	if c.TLSNames != "" {
		names = append(names, strings.Split(c.TLSNames, ",")...)
	}
	return names
}

// CertificateNames returns the names and addresses at which clients may reach this host.
func (c Config) CertificateNames() []string { return append([]string{c.FQDN}, c.SharedNames()...) }

// hostKeys are the keys that describe one host, apart from paths.
var hostKeys = strings.Fields("firstEp secondEp fqdn bind serverPort gossipPort labels clusterName")

// Inherited returns the settings that a joining host copies from c: all but paths,
// hostKeys, and the cluster settings that it needs only as a member.
// A key that has its default gets an empty value, with which Edit removes its line.
func (c Config) Inherited() (list []Setting) {
	if c.WaitReplicaTimeout == c.defaultWaitReplica() {
		c.WaitReplicaTimeout = 0
	}
	c.Timezone = c.ZoneName() // the new machine may be in another zone
	defaults := keysOf(new(Default()))
	for i, k := range keysOf(&c) {
		stored, isStored := FindClusterKey(k.name)
		switch {
		case k.kind == kindPath, slices.Contains(hostKeys, k.name):
		case isStored && !stored.AtStart && k.kind != kindArbitrators:
		case k.name == "remoteAdmission" && c.TrustsOtherHosts(): // the line means more than the default
			list = append(list, Setting{k.name, k.get()})
		case k.get() == defaults[i].get():
			list = append(list, Setting{Key: k.name})
		default:
			list = append(list, Setting{k.name, k.get()})
		}
	}
	return list
}

// checkWaitReplicaTimeout returns an error if WaitReplicaTimeout is too short for heartbeats, or too close to
// ElectionTimeout for the arbitrator to respond.
func (c Config) checkWaitReplicaTimeout() error {
	timeout, limit := c.waitReplica(), c.ElectionTimeout-c.ElectionTimeout/arbitratorMarginDivisor
	switch {
	case timeout < minWaitReplicaTimeout:
		return fmt.Errorf("waitReplicaTimeout %s: a healthy host would appear unresponsive; "+
			"the minimum is %s, and 0 derives it from electionTimeout",
			formatDuration(timeout), formatDuration(minWaitReplicaTimeout))
	case timeout >= limit:
		return fmt.Errorf("waitReplicaTimeout %s and electionTimeout %s: a leader would step down before the arbitrator could respond; "+
			"set waitReplicaTimeout below %s, or omit it",
			formatDuration(timeout), formatDuration(c.ElectionTimeout), formatDuration(limit))
	}
	return nil
}

// waitReplica returns WaitReplicaTimeout, or its default if it is zero.
func (c Config) waitReplica() time.Duration {
	return cmp.Or(c.WaitReplicaTimeout, c.defaultWaitReplica())
}

func (c Config) defaultWaitReplica() time.Duration {
	return min(defaultWaitReplicaTimeout, c.ElectionTimeout/2)
}

func (c Config) gossipPort() uint16 {
	return cmp.Or(c.GossipPort, c.ServerPort+1)
}

// Resolve returns c with the defaults that depend on hostname or on other keys filled in. If FQDN is
// unset and FirstEp is a loopback address, FQDN becomes the host of FirstEp. This lets a whole
// cluster run on one machine.
func (c Config) Resolve(hostname string) Config {
	c.GossipPort, c.WaitReplicaTimeout = c.gossipPort(), c.waitReplica()
	if c.FQDN == "" {
		c.FQDN = strings.ToLower(hostname)
		if host, _, err := net.SplitHostPort(c.FirstEp); err == nil && (host == "localhost" || host == "127.0.0.1" || host == "::1") {
			c.FQDN = host
		}
	}
	c.FirstEp = cmp.Or(c.FirstEp, c.EndPoint())
	return c
}

// EndPoint returns the host:port that this host advertises.
func (c Config) EndPoint() string { return net.JoinHostPort(c.FQDN, strconv.Itoa(int(c.ServerPort))) }

// Listen returns the listen address for port.
func (c Config) Listen(port uint16) string {
	return net.JoinHostPort(c.Bind, strconv.Itoa(int(port)))
}

// LogLevel returns the log level that DebugFlag selects.
func (c Config) LogLevel() slog.Level {
	const debugOrTrace = 4 | 8
	if c.DebugFlag&debugOrTrace != 0 {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// Variable is one row of SHOW VARIABLES.
type Variable struct {
	Name   string
	Value  string
	Scope  string // "server", or "both" if clients also read the key
	Info   string // a short description
	Source string // what has set the value; only in SHOW CLUSTER VARIABLES
}

// Variables returns the rows of SHOW VARIABLES, in the order of the manual. As in TDengine, durations
// are shown as bare numbers in the unit of their key.
func (c Config) Variables() []Variable {
	return c.variables(func(key) bool { return true })
}

// Shared returns the cluster settings that must be equal on all hosts, but can differ until a restart.
// A host whose values differ is not ready. Compare the values with SameValue.
func (c Config) Shared() []Variable {
	return c.variables(func(k key) bool { return k.shared })
}

func (c Config) variables(wanted func(key) bool) []Variable {
	var list []Variable
	for _, k := range keysOf(&c) {
		if wanted(k) {
			v := Variable{Name: k.name, Value: k.get(), Scope: cmp.Or(k.scope, "server"), Info: k.doc}
			if k.kind == kindZone && c.Zone != nil {
				v.Value = describeZone(c.Zone)
			}
			if d, ok := k.field.(*time.Duration); ok && *d%k.unit == 0 {
				v.Value = strconv.FormatInt(int64(*d/k.unit), 10)
				v.Info += " (unit: " + unitNames[k.unit] + ")"
			}
			list = append(list, v)
		}
	}
	return list
}

// String formats c as a configuration file that Parse accepts; tnode start -C prints it. Keys without
// a value appear as comments.
func (c Config) String() string {
	var b strings.Builder
	for _, k := range keysOf(&c) {
		value := k.get()
		if value == "" {
			fmt.Fprintf(&b, "# %s\n", k.name)
			continue
		}
		fmt.Fprintf(&b, "%-20s %s\n", k.name, quote(value))
	}
	return b.String()
}

// ListenError adds advice to an error from listening on an address. port and bind are the names of
// the settings that control the two parts of the address.
func ListenError(err error, port, bind string) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: another program is listening on this port; stop it, or choose another %s", err, port)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: it is not an address of this machine; choose another %s", err, bind)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w: this user cannot listen on this port; choose a port above 1023 as %s", err, port)
	}
	return err
}

// StatusInterval is the interval between the status reports of a host.
const StatusInterval = time.Second

// Default paths and ports. The programs, their help texts and the manual all use these constants.
const (
	FileName    = "tnode.cfg"
	DefaultFile = "/etc/tnode/" + FileName

	DefaultDataDir = "/var/lib/tnode"
	DefaultLogDir  = "/var/log/tnode"

	DefaultPort     = 6030 // traffic between data hosts
	DefaultHTTPPort = 6041 // client traffic to data hosts

	DefaultArbitratorPort    = 6042
	DefaultArbitratorDataDir = "/var/lib/tarbitrator"
)
