package meta

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// AlarmDatabase holds the history of the alarms on values. Only a super user may create it.
const AlarmDatabase = "alarm_log"

// An Alarm is the definition of an alarm on values; see package node/valuealarm. It outlives its table and its
// database, so that their loss is reported.
type Alarm struct {
	Name    string // unique in the cluster
	Table   sql.TableName
	Created time.Time
	Text    SQL // the CREATE ALARM, with a qualified table and without SINCE
}

// Alarm returns the alarm of this name.
func (v *View) Alarm(name string) (Alarm, bool) {
	return find(v.Alarms, func(a Alarm) bool { return a.Name == name })
}

// SQL returns the statement that restores a. Unlike a.Text, it has the time of creation.
func (a Alarm) SQL() string {
	return string(a.Text) + " SINCE '" + a.Created.UTC().Format(time.RFC3339Nano) + "'"
}

// Statement parses a.Text.
func (a Alarm) Statement() (*sql.CreateAlarm, error) {
	parsed, err := sql.Parse(string(a.Text))
	if err != nil {
		return nil, err
	}
	q, ok := parsed.(*sql.CreateAlarm)
	if !ok {
		return nil, Errorf(errcode.Invalid, "Invalid parameters: the text of alarm %s is no CREATE ALARM", a.Name)
	}
	return q, nil
}
