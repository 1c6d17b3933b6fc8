package conf

import "strings"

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
	// Doc describes a setting that is not a key of the configuration file. Without it, such a
	// setting is internal state and is not listed.
	Doc string
}

// The settings that are not keys of the configuration file. The command that sets one defines and
// validates its value.
const (
	AlertTargets   = "alertTargets"
	AlertsTested   = "alertsTested"
	BackupSchedule = "backupSchedule"
	Invitation     = "invitation"
)

var clusterKeys = []ClusterKey{
	{Name: AlertTargets, Access: Secret, Doc: "where alerts are sent; see tnode alerts"},
	{Name: AlertsTested, Access: LocalRoot},
	{Name: Invitation, Access: Secret},
	{Name: BackupSchedule, Access: LocalRoot, Doc: "directory, time and number of the daily backups; see tnode backup schedule"},
}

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
