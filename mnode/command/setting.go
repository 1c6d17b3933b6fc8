package command

import (
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const maxSettingBytes = 64 << 10

// SetSetting changes a cluster setting. The proposer checks the name and the value, so that the
// result does not depend on the settings that a version declares.
type SetSetting struct {
	Name  string
	Value string // empty means unset
	// Previous, if not nil, makes the command a compare-and-swap, which fails with errcode.Conflict.
	Previous *string `json:",omitempty"`
}

func (c SetSetting) apply(v *meta.View, _ time.Time) meta.Result {
	if len(c.Value) > maxSettingBytes {
		return Reject(errcode.Invalid, "set %s: the value has %d bytes, and the limit is %d", c.Name, len(c.Value), maxSettingBytes)
	}
	if c.Previous != nil && *c.Previous != v.Setting(c.Name) {
		return Reject(errcode.Conflict, "set %s: another command has changed it meanwhile; try again", c.Name)
	}

	if v.Settings == nil {
		v.Settings = map[string]meta.Setting{}
	}
	v.Settings[c.Name] = meta.Setting{Value: c.Value}
	return meta.Result{}
}

// AdoptFile applies the cluster settings in a host's configuration file; see meta.View.SettingsWith.
type AdoptFile struct {
	Host   id.UUID
	Values map[string]string
}

func (c AdoptFile) apply(v *meta.View, _ time.Time) meta.Result {
	if !isCurrentDnode(v, c.Host) {
		return Reject(errcode.NoDnode, "adopt settings: directory %s is not a member", c.Host.Short())
	}

	v.Settings = v.SettingsWith(c.Host, c.Values)
	if _, known := v.Files[c.Host]; !known && !v.Level.Has(level.Fourth) {
		addSettings(v, c.Host, c.Values) // a log of level 3 must replay as it was applied
	}
	if len(v.Settings) == 0 {
		v.Settings = nil // as after decoding
	}

	if v.Files == nil {
		v.Files = map[id.UUID]map[string]string{}
	}
	v.Files[c.Host] = c.Values
	maps.DeleteFunc(v.Files, func(u id.UUID, _ map[string]string) bool { return !isCurrentDnode(v, u) })
	return meta.Result{}
}

// addSettings stores those values of a host's file that have no setting yet. v.Settings must not be nil.
func addSettings(v *meta.View, host id.UUID, file map[string]string) {
	for name, value := range file {
		if _, stored := v.Settings[name]; !stored {
			v.Settings[name] = meta.Setting{Value: value, File: host}
		}
	}
}

func isCurrentDnode(v *meta.View, u id.UUID) bool {
	d, ok := v.DnodeOf(u)
	return ok && !d.Dropped
}
