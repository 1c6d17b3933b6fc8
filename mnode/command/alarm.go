package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// maxAlarms limits the statements of alarms to 2 MiB of metadata.
const maxAlarms = 1000

// CreateAlarm stores an alarm on values.
type CreateAlarm struct {
	Alarm   meta.Alarm
	Account string `json:",omitempty"` // the sender; empty for a super user

	// OrReplace lets Alarm replace one of the same name and table, whose time of creation it then keeps.
	OrReplace bool `json:",omitzero" level:"6"`
}

func (c CreateAlarm) apply(v *meta.View, _ time.Time) meta.Result {
	if i := slices.IndexFunc(v.Alarms, func(a meta.Alarm) bool { return a.Name == c.Alarm.Name }); i >= 0 {
		return c.replace(&v.Alarms[i])
	}
	if len(v.Alarms) >= maxAlarms {
		return Reject(errcode.Invalid, "Invalid parameters: a cluster has at most %d alarms: let one alarm watch many series", maxAlarms)
	}
	v.Alarms = append(v.Alarms, c.Alarm)
	return meta.Result{}
}

// replace changes old, which has the name of c.Alarm. The sender's privileges were checked only for the new table.
func (c CreateAlarm) replace(old *meta.Alarm) meta.Result {
	switch {
	case !c.OrReplace:
		return Reject(errcode.Invalid, "Invalid parameters: alarm %s already exists: to change it, use CREATE OR REPLACE ALARM", old.Name)
	case old.Table != c.Alarm.Table:
		return Reject(errcode.Invalid, "Invalid parameters: alarm %s watches another table: choose another name, or drop it", old.Name)
	case old.Text != c.Alarm.Text:
		old.Text, old.Stored, old.Replaced = c.Alarm.Text, c.Alarm.Stored, true
	}
	return meta.Result{}
}

// DropAlarm removes an alarm on values, if it exists. Its history remains.
type DropAlarm struct {
	Name    string
	Account string `json:",omitempty"` // the sender; empty for a super user
}

func (c DropAlarm) apply(v *meta.View, _ time.Time) meta.Result {
	v.Alarms = slices.DeleteFunc(v.Alarms, func(a meta.Alarm) bool { return a.Name == c.Name })
	if len(v.Alarms) == 0 {
		v.Alarms = nil // as after decoding
	}
	return meta.Result{}
}
