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
	next := v.clone()
	r := c.User.apply(next, now)
	for i := 0; r.Err == nil && i < len(c.Grants); i++ {
		r = GrantRights{c.User.Name, c.Grants[i]}.apply(next, now)
	}
	if r.Err == nil {
		v.Users = next.Users
	}
	return r
}
