package conf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Access determines which clients may change and see a cluster setting.
type Access uint8

// The kinds of access.
const (
	SuperUser Access = iota // a super user sets it through SQL
	LocalRoot               // only root on a host's Unix socket sets it: programs and paths
	Secret                  // like LocalRoot, and no listing or log has its value
)

// A ClusterKey declares a setting that the cluster stores in its metadata.
type ClusterKey struct {
	Name   string
	Access Access
	// AtStart marks a key that a host reads only when it starts.
	AtStart bool
	// Doc describes a setting that is not a key of the configuration file. Without it, such a
	// setting is internal state and is not listed.
	Doc string
}

// The settings that are not keys of the configuration file. The command that sets one defines and
// validates its value.
const (
	AlertTargets     = "alertTargets"
	AlertsTested     = "alertsTested"
	BackupSchedule   = "backupSchedule"
	BackupSeries     = "backupSeries"     // see meta.View.BackupSeries
	CertificateNames = "certificateNames" // see package node/host/names
	FutureUnchecked  = "futureUnchecked"  // set by an upgrade to level 8, until package node/settings has looked for rows from the future
	Invitation       = "invitation"
	Predecessor      = "predecessor" // the meta.View.SuccessorToken of the cluster that this one was rebuilt from
	Rebuilding       = "rebuilding"  // set until tnode init --from has finished
	RecoveryKey      = "recoveryKey" // its public half; see package node/data/rebuild
	ReportsSent      = "reportsSent" // see package node/delivery
	SessionSeed      = "sessionSeed" // see meta.View.SessionSeed
)

// RebuildMarker is a file beside the configuration file. It stands in for the setting Rebuilding until the
// new cluster exists.
const RebuildMarker = "rebuilding"

// EnrolKey is the setting that holds the arbitrator's enrolment key. It overrides the file that the configuration
// key enrolKey names, which a host needs before it is in a cluster.
const EnrolKey = "arbitratorKey"

// MaxFutureTime is the name of the setting Config.MaxFutureTime.
const MaxFutureTime = "maxFutureTime"

// PlainClients is the name of the setting Config.PlainClients. The cluster stores it, so that a program
// is also admitted after a failover, by a new host, and after a rebuild.
const PlainClients = "plainClients"

var clusterKeys = []ClusterKey{
	{Name: "arbitrator"},
	{Name: "keep"},
	{Name: "numOfMnodes"},
	{Name: "offlineThreshold"},
	{Name: "balance"},
	{Name: MaxFutureTime},
	{Name: "backupMaxAge"},
	{Name: "replaceStaleAfter"},
	{Name: PlainClients},
	{Name: "electionTimeout", AtStart: true},
	{Name: "timezone", AtStart: true},
	{Name: "alertCommand", Access: LocalRoot},

	{Name: AlertTargets, Access: Secret, Doc: "where alerts are sent; see tnode alerts"},
	{Name: EnrolKey, Access: Secret, Doc: "the arbitrator's enrolment key; see tarbitrator key"},
	{Name: AlertsTested, Access: LocalRoot},
	{Name: FutureUnchecked, Access: LocalRoot},
	{Name: Invitation, Access: Secret},
	{Name: BackupSchedule, Access: LocalRoot, Doc: "directory, time and number of the daily backups; see tnode backup schedule"},
	{Name: BackupSeries, Access: LocalRoot},
	{Name: CertificateNames, Access: LocalRoot, Doc: "every name and address that the hosts have had, for TLS; see tnode init --tls-names"},
	{Name: Predecessor, Access: LocalRoot},
	{Name: Rebuilding, Access: LocalRoot},
	{Name: RecoveryKey, Access: Secret},
	{Name: ReportsSent, Access: LocalRoot},
	{Name: SessionSeed, Access: LocalRoot},
}

// ClusterKeys returns all cluster settings.
func ClusterKeys() []ClusterKey { return slices.Clone(clusterKeys) }

// FindClusterKey returns the cluster setting with this name, ignoring case.
func FindClusterKey(name string) (ClusterKey, bool) {
	for _, k := range clusterKeys {
		if strings.EqualFold(k.Name, name) {
			return k, true
		}
	}
	return ClusterKey{}, false
}

// Display returns value as listings and logs may show it.
func (k ClusterKey) Display(value string) string {
	if k.Access == Secret && value != "" {
		return "(set)"
	}
	return value
}

// InFile reports whether k is also a key of the configuration file.
func (k ClusterKey) InFile() bool { return k.bind(new(Config)) != nil }

func (k ClusterKey) bind(c *Config) *key { return findKey(c, strings.ToLower(k.Name)) }

// Get returns the value of k in the syntax of the file. k must be InFile.
func (c Config) Get(k ClusterKey) string { return k.bind(&c).get() }

// With returns c with another value for k, which must be InFile. An empty value means the default.
// It does not check for conflicts with other keys, and does not load Zone.
func (c Config) With(k ClusterKey, value string) (Config, error) {
	derived := c.WaitReplicaTimeout == c.defaultWaitReplica()
	field := k.bind(&c)
	if err := field.set(cmp.Or(value, field.defaultValue)); err != nil {
		return c, fmt.Errorf("%s: %w", k.Name, err)
	}
	if derived {
		c.WaitReplicaTimeout = c.defaultWaitReplica()
	}
	return c, nil
}

// CheckUnit returns an error if value, a new value for k, needs a unit. k must be InFile.
func (k ClusterKey) CheckUnit(value string) error {
	if field := k.bind(new(Config)); field.lacksUnit(value) {
		return fmt.Errorf("%s: %s needs one of the units ms, s, m, h or d, such as %[2]s%s", k.Name, value, unitNames[field.unit])
	}
	return nil
}

// ClusterValues returns the cluster settings that the configuration file sets, by name.
func (c Config) ClusterValues() map[string]string {
	values, defaults := map[string]string{}, Default()
	for _, k := range clusterKeys {
		if !k.InFile() {
			continue
		}
		if value := c.Get(k); value != defaults.Get(k) || IsSet(c.FileText, k.Name) {
			values[k.Name] = value
		}
	}
	return values
}

// description returns the text for k in the manual and in the template file.
func (k *key) description() string {
	if _, stored := FindClusterKey(k.name); stored {
		return k.doc + "; a cluster setting"
	}
	return k.doc
}
