package command

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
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
