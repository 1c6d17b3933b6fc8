package meta

import (
	"maps"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A Setting is the value of a cluster setting. Package conf declares the names (conf.ClusterKey).
type Setting struct {
	Value string // may be a secret
	// File is the host whose configuration file has set the value. It is zero if a command has set it.
	File id.UUID `json:",omitzero"`
}

// Setting returns the stored value of a cluster setting, or "" if there is none.
func (v *View) Setting(name string) string { return v.Settings[name].Value }

// SettingsWith returns a copy of v.Settings after the adoption of the values in a host's configuration file.
//
// A line is adopted only when it changes, so that a restart does not undo a statement. The first file of
// a host only adds settings, so that a replacement with an old file undoes nothing either. The removal of
// a line removes the setting, unless a command or another value has replaced it.
func (v *View) SettingsWith(host id.UUID, file map[string]string) map[string]Setting {
	settings := map[string]Setting{}
	maps.Copy(settings, v.Settings)
	previous, known := v.Files[host]
	for name, value := range file {
		old, hadLine := previous[name]
		if hadLine && old == value {
			continue
		}
		if _, stored := settings[name]; known || !stored {
			settings[name] = Setting{Value: value, File: host}
		}
	}
	for name, old := range previous {
		_, hasLine := file[name]
		if s := settings[name]; !hasLine && !s.File.IsZero() && s.Value == old {
			delete(settings, name)
		}
	}
	return settings
}
