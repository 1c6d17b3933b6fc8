package mnode

import (
	"slices"
	"time"
)

// NoteBackup records that a complete backup of these databases has just finished. Names
// that no longer exist are ignored.
type NoteBackup struct{ Databases []string }

func (c NoteBackup) apply(v *View, now time.Time) Result {
	for i := range v.Databases {
		if db := &v.Databases[i]; slices.Contains(c.Databases, db.Name) {
			db.BackedUp = now // not the maximum: the next backup corrects a wrong clock
		}
	}
	return Result{}
}

// RestoreUser creates a user with its grants, or fails and changes nothing.
type RestoreUser struct {
	User   CreateUser
	Grants []Grant `json:",omitempty"`
}

func (c RestoreUser) apply(v *View, now time.Time) Result {
	steps := []Command{c.User}
	for _, g := range c.Grants {
		steps = append(steps, GrantRights{c.User.Name, g})
	}
	return v.applyToUsers(steps, now)
}
