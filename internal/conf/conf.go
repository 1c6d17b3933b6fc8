// Package conf reads the configuration of a data host: lines of a key and a
// value.
//
// It opens no file and asks the machine nothing; whoever has read the file hands
// in its text, and the name of the machine to Resolve.
package conf

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Config is what the file says, with defaults for what it does not say. One
// table, in keys.go, ties its fields to keys, defaults and ranges.
type Config struct {
	FirstEp    string // host:port to contact at the very first start; default: the own end point
	SecondEp   string // host:port to try when FirstEp does not answer; default none
	FQDN       string // own name, as others reach it; default: the name of the machine
	Bind       string // address to listen on; default all
	ServerPort uint16 // for other hosts; default 6030
	GossipPort uint16 // default ServerPort + 1
	GossipKey  string // 32 bytes in base64 or hexadecimal; default: derived from the cluster's secret
	JoinKey    string // file; hosts that have the same one let each other in; default none
	HTTPPort   uint16 // for clients; default 6041
	Arbitrator string // host:port of tarbitrator; default none
	EnrolKey   string // file with the key that the arbitrator wants from new clusters; default none

	TLSCert     string // file with the certificate of HTTPPort; default none: it is not encrypted
	TLSKey      string // file with its key
	TLSClientCA string // file with the authorities that sign the certificates of clients; default none: they need none

	DataDir string // default /var/lib/tnode
	LogDir  string // default /var/log/tnode

	Replica  int // REPLICA of a CREATE DATABASE that gives none; default 1
	KeepDays int // KEEP of a CREATE DATABASE that gives none; default 3650

	NumOfMnodes      int           // replicas of the metadata, up to; default 3
	OfflineThreshold time.Duration // a host that is offline longer is dropped; default 10 days
	StatusInterval   time.Duration // how often a host reports; default 1 s
	Balance          bool          // replicas and leaders are moved without being asked; default true
	BalanceInterval  time.Duration // the unit of the patience with which they are; default 5 min

	WaitReplicaTimeout time.Duration // silence of a replica until the arbitrator is fed; default 250 ms, or half of ElectionTimeout
	ElectionTimeout    time.Duration // silence of a leader until an election; default 500 ms
	WALKeepForReplica  uint64        // bytes of a group's log kept for a replica that is away; default 1 GiB
	DropGrace          time.Duration // for which what is dropped can be undropped; default 1 day
	MaxFutureTime      time.Duration // how far ahead an inserted timestamp may be; default 0, no limit
	ScrubInterval      time.Duration // from one check of everything stored to the next, zero for none; default 1 day
	MaxRetryWaitTime   time.Duration // how long a statement waits for a master; default 20 s

	OverruledFile string // gets rows of other clusters that lose to newer ones; default none

	BackupMaxAge time.Duration // of each database's last backup; default 0: no alarm

	AlertCommand string // program that tells people of alarms; default none

	StatementMemory uint64 // bytes for all statements together; default 0: a quarter of what there is
	CatalogMemory   uint64 // bytes for tables, columns and tags; default 0: an eighth of the usable memory
	SupportVnodes   int    // vgroup replicas on this host; default 0: derived from the usable memory

	RestfulRowLimit     int64  // rows of one answer, -1 for all; default -1
	HTTPCodeServerError bool   // SQL errors answer with HTTP codes other than 200; default false
	Timezone            string // IANA name; default that of the machine
	DebugFlag           int    // 131 normal, 135 debug, 143 trace; default 131

	// Zone is the time zone in force. It is not a key: the caller loads it from
	// Timezone or from the machine. If it is set, Variables and Shared describe it.
	Zone *time.Location
}

// Default is the configuration of an empty file.
func Default() Config {
	var c Config
	for _, k := range keysOf(&c) {
		if err := k.set(k.preset); err != nil {
			panic(fmt.Sprintf("conf: default of %s: %v", k.name, err))
		}
	}
	return c
}

const (
	// replicaSilence is how long a replica may be silent, if nobody says.
	replicaSilence = 250 * time.Millisecond
	// leastSilence leaves time for the heartbeats, which are the more frequent the
	// sooner silence counts: a hundred a second for this one.
	leastSilence = 50 * time.Millisecond
	// electionParts: one of so many parts of electionTimeout must be left to the
	// arbitrator once its feed has opened. In simulation no leader of an idle group
	// stepped down with that much, beyond it some did.
	electionParts = 10
)

// Check reports everything that can't be so: values out of range, and values
// that do not fit together.
func (c Config) Check() error {
	var all []error
	scratch := c // set normalizes values, and the checks below need the original ones
	for _, k := range keysOf(&scratch) {
		if err := k.set(k.get()); err != nil {
			all = append(all, fmt.Errorf("%s: %w", k.name, err))
		}
	}
	all = append(all, c.checkSilence())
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
	if (c.TLSCert == "") != (c.TLSKey == "") || c.TLSClientCA != "" && c.TLSCert == "" {
		all = append(all, errors.New("tlsCert and tlsKey belong together, and tlsClientCA wants both"))
	}
	if c.SecondEp != "" && c.SecondEp == c.FirstEp {
		all = append(all, fmt.Errorf("firstEp and secondEp are both %s", c.FirstEp))
	}
	return errors.Join(all...)
}

// checkSilence reports a time after which silence of a replica counts that leaves no
// room for heartbeats, or for the arbitrator.
func (c Config) checkSilence() error {
	silence, below := c.waitReplica(), c.ElectionTimeout-c.ElectionTimeout/electionParts
	switch {
	case silence < leastSilence:
		return fmt.Errorf("waitReplicaTimeout %s: a host that is well would look silent; %s is the least, and 0 leaves it to electionTimeout",
			formatDuration(silence), formatDuration(leastSilence))
	case silence >= below:
		return fmt.Errorf("waitReplicaTimeout %s and electionTimeout %s: a leader would step down before the arbitrator could help it; keep waitReplicaTimeout below %s, or leave it out",
			formatDuration(silence), formatDuration(c.ElectionTimeout), formatDuration(below))
	}
	return nil
}

// waitReplica is WaitReplicaTimeout, or what it is if nobody says.
func (c Config) waitReplica() time.Duration {
	return cmp.Or(c.WaitReplicaTimeout, min(replicaSilence, c.ElectionTimeout/2))
}

func (c Config) gossipPort() uint16 {
	return cmp.Or(c.GossipPort, c.ServerPort+1)
}

// Resolve fills in what depends on the machine and on other keys, given the
// machine's name. On a host that names a first end point on the loopback
// interface and no name of its own, the own name is that of the first end point:
// whole clusters run on one machine that way.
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

// EndPoint is the host's own address, as it advertises it.
func (c Config) EndPoint() string { return net.JoinHostPort(c.FQDN, strconv.Itoa(int(c.ServerPort))) }

// Listen is the address to listen on for a port.
func (c Config) Listen(port uint16) string {
	return net.JoinHostPort(c.Bind, strconv.Itoa(int(port)))
}

// HasSecret reports whether the configuration itself holds a key. The other keys are in
// files that it only names.
func (c Config) HasSecret() bool { return c.GossipKey != "" }

// GossipSecret is the key that GossipKey spells; false: none is configured.
func (c Config) GossipSecret() (key [keyBytes]byte, set bool) {
	key, err := ParseKey(c.GossipKey)
	return key, err == nil
}

// LogLevel is what DebugFlag means here.
func (c Config) LogLevel() slog.Level {
	const debugOrTrace = 4 | 8
	if c.DebugFlag&debugOrTrace != 0 {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// Variable is one line of SHOW VARIABLES.
type Variable struct {
	Name  string
	Value string
	Scope string // server, or both: clients read the key as well
	Info  string // what it is about, in a few words
}

// Variables is the configuration as SHOW VARIABLES lists it, in the order of the
// manual. Durations are bare numbers in the unit of their key, as TDengine shows
// them.
func (c Config) Variables() []Variable {
	return c.variables(func(key) bool { return true })
}

// Shared is what must be equal on all hosts of a cluster: a host whose values
// differ is refused. Compare them with SameValue.
func (c Config) Shared() []Variable {
	return c.variables(func(k key) bool { return k.shared })
}

func (c Config) variables(wanted func(key) bool) []Variable {
	var list []Variable
	for _, k := range keysOf(&c) {
		if wanted(k) {
			v := Variable{Name: k.name, Value: k.get(), Scope: cmp.Or(k.scope, "server"), Info: k.doc}
			if k.kind == kindKey && v.Value != "" {
				v.Value = "(set)"
			}
			if k.kind == kindZone && c.Zone != nil {
				v.Value = describeZone(c.Zone)
			}
			if d, ok := k.field.(*time.Duration); ok && *d%k.unit == 0 {
				v.Value = strconv.FormatInt(int64(*d/k.unit), 10)
				v.Info += ", in " + unitNames[k.unit]
			}
			list = append(list, v)
		}
	}
	return list
}

// String is the configuration as a file that Parse reads back: what tnode start
// -C prints. Keys without a value stand there as comments, and so do secrets.
func (c Config) String() string {
	var b strings.Builder
	for _, k := range keysOf(&c) {
		value := k.get()
		switch {
		case value == "":
			fmt.Fprintf(&b, "# %s\n", k.name)
			continue
		case k.kind == kindKey:
			fmt.Fprintf(&b, "# %-18s is set and not shown\n", k.name)
			continue
		}
		fmt.Fprintf(&b, "%-20s %s\n", k.name, quote(value))
	}
	return b.String()
}

// ListenError adds what to do to the error of an address that can't be had. port and
// bind name what sets the two parts of it.
func ListenError(err error, port, bind string) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: another program listens there; stop it, or choose another %s", err, port)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: it is not an address of this machine; choose another %s", err, bind)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w: this user may not listen there; choose a port above 1023 as %s", err, port)
	}
	return err
}

// Where everything is unless somebody says otherwise. Programs, their help and the
// manual take it from here.
const (
	FileName    = "tnode.cfg"
	DefaultFile = "/etc/tnode/" + FileName

	DefaultDataDir = "/var/lib/tnode"
	DefaultLogDir  = "/var/log/tnode"

	DefaultPort     = 6030 // data hosts, for each other
	DefaultHTTPPort = 6041 // data hosts, for clients

	DefaultArbitratorPort    = 6042
	DefaultArbitratorDataDir = "/var/lib/tarbitrator"
	DefaultEnrolKey          = "/etc/tarbitrator/enrol.key" // on the arbitrator's machine
)
