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
}

func (c CreateAlarm) apply(v *meta.View, _ time.Time) meta.Result {
	if _, exists := v.Alarm(c.Alarm.Name); exists {
		return Reject(errcode.Invalid, "Invalid parameters: alarm %s already exists: to change it, DROP ALARM first", c.Alarm.Name)
	}
	if len(v.Alarms) >= maxAlarms {
		return Reject(errcode.Invalid, "Invalid parameters: a cluster has at most %d alarms: let one alarm watch many series", maxAlarms)
	}
	v.Alarms = append(v.Alarms, c.Alarm)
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
