package meta

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file decides what an offer does to a namesake: an account that has the name of an offered one, but is not its copy
// (docs/internals/pipe-accounts.md). The functions only read the View.
//
// Invariants:
//
//   - Each statement that lowers access acts on the namesake, if it is newer than the pipe, the upgrade to level 8
//     and the last drop of the name.
//   - A namesake gets no grant until it has become a copy, by an operator's merge or by the source's new password.
//   - A protected namesake loses nothing. Its operator is told which statement to run.

// MaxDroppedUsers bounds View.DroppedUsers.
const MaxDroppedUsers = 4096

// isProtected reports whether u is an administrator or serves a pipe.
func (u User) isProtected() bool {
	couldCreate := u.CreateDB || slices.ContainsFunc(u.Sharing.Lowered, func(l Lowering) bool { return l.Setting == CreateDBSetting })
	return u.Super || u.ImportUsers || IsLocalAccount(u.Name) || slices.ContainsFunc(u.Grants, func(g Grant) bool {
		isCreator := couldCreate && g.Database != "" && g == OwnerGrant(g.Database)
		return (g.Replicate || g.Upload) && !isCreator
	})
}

// joins reports whether local is a copy of offered, or becomes one because an operator has merged them.
func (im Importer) joins(local, offered User) bool {
	merged := offered.Created.Before(im.Merged) && !local.isProtected() && !offered.Super
	return (local.isCopyOf(offered) && local.acceptsPipes() || merged) && !im.View.hasDropped(offered, true)
}

func (v *View) actsByName(d DroppedUser) bool {
	return d.ByName && time.Unix(0, d.At).After(v.NamesakesSince)
}

// dropsByName reports whether d removes u although it has dropped another account. It does so when it first arrives.
// If this cluster has dropped that name too, or keeps no more records, u must also be older than the statement.
func (v *View) dropsByName(d DroppedUser, u User) bool {
	if !v.actsByName(d) || slices.Contains(v.DroppedUsers, d) {
		return false
	}
	isKnown := slices.ContainsFunc(v.DroppedUsers, func(o DroppedUser) bool { return o.Name == d.Name })
	return !isKnown && len(v.DroppedUsers) < MaxDroppedUsers || d.At > u.Created.UnixNano()
}

// HeldDrop returns the DROP USER of an offer that a protected account has escaped, or "". A new password ends that.
func (v *View) HeldDrop(d DroppedUser) string {
	u, exists := v.User(d.Name)
	isLater := d.At > max(u.Created.UnixNano(), u.Sharing.Password.Changed)
	if exists && v.actsByName(d) && isLater && u.isProtected() && !IsLocalAccount(u.Name) {
		return (&sql.DropUser{Name: d.Name}).String()
	}
	return ""
}

// planNamesake is Plan for a local account that is no copy of the offered one.
func (im Importer) planNamesake(local, offered User) (c UserImport, changes bool, held string) {
	if im.Since.IsZero() || !im.View.Level.Has(level.Eighth) {
		return c, false, ""
	}
	floor, isDropped := im.Since.UnixNano(), false
	if im.View.NamesakesSince.After(im.Since) {
		floor = im.View.NamesakesSince.UnixNano()
	}
	for _, d := range im.View.DroppedUsers {
		if d.Name == local.Name {
			floor, isDropped = max(floor, d.At), isDropped || offered.Is(d) || offered.Created.UnixNano() <= d.At
		}
	}
	if local.isProtected() { // a new password shows that its operator has decided
		floor = max(floor, local.Sharing.Password.Changed)
	}
	offered.Sharing = offered.Sharing.after(floor)

	next := local
	c.Revision = local.Revision()
	im.planRemovals(&c, &next, offered)
	if local.isProtected() {
		held = c.statement(local)
		c, next = UserImport{Revision: c.Revision}, local
	}
	if held != "" {
		next.Sharing.HeldPassword = max(next.Sharing.HeldPassword, offered.Sharing.Newest())
	}
	password := im.planPassword(&c, &next, offered, !isDropped && !im.guardsPassword(next, offered))
	return c, c.complete(local, next), cmp.Or(held, password)
}

// after returns s without the changes up to a stamp.
func (s Sharing) after(stamp int64) Sharing {
	s.Removals = slices.DeleteFunc(slices.Clone(s.Removals), func(r AccountRemoval) bool { return r.Stamp <= stamp })
	s.Lowered = slices.DeleteFunc(slices.Clone(s.Lowered), func(l Lowering) bool { return l.Stamp <= stamp })
	if s.Password.Changed <= stamp {
		s.Password = PasswordVersion{}
	}
	return s
}

// statement returns a statement by which c takes something from u, or "".
func (c UserImport) statement(u User) string {
	name := sql.TableName{Name: u.Name}
	if c.Disabled && u.Enabled {
		return fmt.Sprintf("ALTER USER %s ENABLE 0", name)
	}
	if u.Super { // it has all rights, whatever its grants and settings
		return ""
	}
	for _, setting := range c.Lowered {
		if *u.Setting(setting) {
			return fmt.Sprintf("ALTER USER %s %s 0", name, setting)
		}
	}
	for _, r := range c.Revoked {
		if slices.ContainsFunc(u.Grants, func(g Grant) bool { return g.overlaps(r) && g.Privileges()&r.Privileges() != 0 }) {
			return (&sql.Revoke{Privilege: r.Privileges(), On: sql.Scope{Database: r.Database, Table: r.Table}, User: u.Name}).String()
		}
	}
	return ""
}
