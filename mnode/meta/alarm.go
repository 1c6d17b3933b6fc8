package meta

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// AlarmDatabase holds the history of the alarms on values. It receives values from all other databases, and the alerts
// depend on its tables. Therefore only a super user may create it, and it has no owner.
const AlarmDatabase = "alarm_log"

// OwnerGrant returns the grant that an ordinary account gets on a database that it creates.
func OwnerGrant(database string) Grant {
	return Grant{Database: database, Read: true, Write: true, Replicate: true}
}

// IsAlarmOwnerGrant reports whether g would make its account the owner of AlarmDatabase. A pipe could obtain
// that grant at level 5. Level 6 removes it, and neither UNDROP, a backup nor a pipe brings it back.
func (v *View) IsAlarmOwnerGrant(g Grant) bool {
	owner := OwnerGrant(AlarmDatabase).Privileges()
	return v.Level.Has(level.Sixth) && g.Database == AlarmDatabase && g.Privileges()&owner == owner
}

// An Alarm is the definition of an alarm on values; see package node/valuealarm. It outlives its table and its
// database, so that their loss is reported.
type Alarm struct {
	Name    string // unique in the cluster
	Table   sql.TableName
	Created time.Time
	Text    SQL // the CREATE ALARM, with a qualified table and without SINCE

	// Stored is when Text was stored. Created is earlier after a restore or CREATE OR REPLACE.
	Stored time.Time `json:",omitzero" level:"6"`
	// Replaced means that the alarm had another Text before Stored.
	Replaced bool `json:",omitzero" level:"6"`
	// Restored means that the rows from before Stored may be those of a backup.
	Restored bool `json:",omitzero" level:"6"`
}

// Alarm returns the alarm of this name.
func (v *View) Alarm(name string) (Alarm, bool) {
	return find(v.Alarms, func(a Alarm) bool { return a.Name == name })
}

// SQL returns the statement that restores a. Unlike a.Text, it has the time of creation.
func (a Alarm) SQL() string {
	return string(a.Text) + " SINCE '" + a.Created.UTC().Format(time.RFC3339Nano) + "'"
}

// Statement parses a.Text. CREATE ALARM accepts the result, even if a.Text is of an earlier release.
func (a Alarm) Statement() (*sql.CreateAlarm, error) {
	parsed, err := sql.Parse(string(a.Text))
	if err != nil {
		return nil, err
	}
	q, ok := parsed.(*sql.CreateAlarm)
	if !ok {
		return nil, Errorf(errcode.Invalid, "Invalid parameters: the text of alarm %s is no CREATE ALARM", a.Name)
	}
	q.MakeArithmeticExplicit()
	return q, nil
}
