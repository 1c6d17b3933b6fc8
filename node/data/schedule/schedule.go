// Package schedule runs the daily backups that tnode backup schedule sets up.
//
// The Schedule is a cluster setting. Every host follows it independently, and saves the whole cluster
// to a series of its own, so backups continue while any host is down. The host's Runner decides when,
// and another process executes the Job. A hung target therefore cannot block the host.
package schedule

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

const timeOfDay = "15:04"

// A Schedule is the value of the setting conf.BackupSchedule, as JSON.
type Schedule struct {
	Dir  string `json:"dir"`
	At   string `json:"at"`   // time of day in the cluster's zone, such as 02:30
	Keep int    `json:"keep"` // complete backups of each host
	// LocalDisk permits a Dir on the file system of / or of the data directory.
	LocalDisk bool `json:"local_disk,omitzero"`
	// Since is when the schedule was last set, in Unix seconds. Each host needs a backup from after that time.
	Since int64 `json:"since,omitzero"`
}

// Parse decodes and checks the value of the setting.
func Parse(value string) (s Schedule, err error) {
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return s, fmt.Errorf("read the backup schedule: %w", err)
	}
	return s, s.Check()
}

// Check returns an error if s is invalid.
func (s Schedule) Check() error {
	if !filepath.IsAbs(s.Dir) {
		return fmt.Errorf("%q is not an absolute path", s.Dir)
	}
	if s.Keep < 1 {
		return errors.New("--keep must be at least 1")
	}
	if _, err := time.Parse(timeOfDay, s.At); err != nil {
		return fmt.Errorf("--at %q is not a time of day, such as 02:30", s.At)
	}
	return nil
}

// MaxAge returns the setting backupMaxAge of a cluster with a schedule, given its value so far.
// The default allows two hours for a daily backup.
func MaxAge(stored string) string {
	if stored == "" || stored == "0s" {
		return "26h"
	}
	return stored
}

// lastDue returns the last scheduled time that is not after now, in the zone of now. s must be valid.
func (s Schedule) lastDue(now time.Time) time.Time {
	at, _ := time.Parse(timeOfDay, s.At) // see Check
	year, month, day := now.Date()
	for ; ; day-- {
		if due := time.Date(year, month, day, at.Hour(), at.Minute(), 0, 0, now.Location()); !due.After(now) {
			return due
		}
	}
}
