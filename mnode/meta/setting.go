package meta

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// A Setting is the value of a cluster setting. Package conf declares the names (conf.ClusterKey).
type Setting struct {
	Value string // may be a secret
	// File is the host whose configuration file has set the value. It is zero if a command has set it.
	File id.UUID `json:",omitzero"`
}

// Setting returns the stored value of a cluster setting, or "" if there is none.
func (v *View) Setting(name string) string { return v.Settings[name].Value }

// BackupSeries returns the ID in the names of the directories of scheduled backups. A rebuilt cluster
// continues those of the lost one.
func (v *View) BackupSeries() id.Cluster { return cmp.Or(v.idSetting(conf.BackupSeries), v.Cluster.ID) }

// SessionSeed returns the cluster ID that is part of the collectors' MQTT client IDs: that of this cluster, or of
// the one that it was rebuilt from. It is zero if the site was created at level 4. A site keeps its value,
// because brokers hold messages for those IDs.
func (v *View) SessionSeed() id.Cluster {
	if !v.Level.Has(level.Fourth) {
		return v.Cluster.ID
	}
	return v.idSetting(conf.SessionSeed)
}

// IsRebuilding reports whether the cluster is being filled from the backup of a lost one, and so refuses clients.
// awaited is conf.Config.AwaitsRebuild, which covers the time before the rebuild has changed any setting.
func (v *View) IsRebuilding(awaited bool) bool {
	notBegun := awaited && v.SessionSeed() == v.Cluster.ID // every rebuild replaces it with that of the lost cluster
	return notBegun || v.Setting(conf.Rebuilding) != ""
}

// SuccessorToken returns the text by which hosts recognize a cluster that was rebuilt from a backup of this one.
// It leaves the cluster only under the recovery key, and is empty if there is none.
func (v *View) SuccessorToken() string {
	key := v.Setting(conf.RecoveryKey)
	if key == "" {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "successor of %d %s", uint64(v.Cluster.ID), key)))
}

func (v *View) idSetting(name string) id.Cluster {
	n, _ := strconv.ParseUint(v.Setting(name), 10, 64) // zero if it is unset
	return id.Cluster(n)
}

// SettingsWith returns a copy of v.Settings after the adoption of the values in a host's configuration file.
//
// Only an edit counts: a line that differs from the host's previous file. So neither a restart nor the
// first file of a host changes anything. An edit that removes the last line with the current value
// restores the default, unless a command has set that value.
func (v *View) SettingsWith(host id.UUID, file map[string]string) map[string]Setting {
	settings := map[string]Setting{}
	maps.Copy(settings, v.Settings)
	previous, known := v.Files[host]
	if !known {
		return settings
	}

	for name, value := range file {
		if old, hadLine := previous[name]; !hadLine || old != value {
			settings[name] = Setting{Value: value, File: host}
		}
	}

	for name, old := range previous {
		_, hasLine := file[name]
		s := settings[name]
		setByLine := !s.File.IsZero() && s.Value == old
		if !hasLine && setByLine && !v.otherFileKeeps(host, name) {
			delete(settings, name)
		}
	}
	return settings
}

// otherFileKeeps reports whether the file of a member other than host has the current value of a setting.
// At level 3, other files do not count.
func (v *View) otherFileKeeps(host id.UUID, name string) bool {
	return v.Level.Has(level.Fourth) && slices.ContainsFunc(v.CurrentDnodes(), func(d Dnode) bool {
		return d.UUID != host && v.Files[d.UUID][name] == v.Setting(name)
	})
}
