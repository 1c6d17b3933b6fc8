package meta

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file decides what a pipe with 'source.users' changes at its sink (docs/internals/pipe-accounts.md). The source
// repeatedly offers the state of all accounts, so an offer may be lost, late or repeated. The functions only read the View.
//
// Invariants:
//
//   - Only a record removes something. An account or a grant that an offer lacks stays.
//   - A removal takes effect once on each copy of its account. user_namesake.go has the rule for other accounts of that name.
//   - A removed right returns only from a cluster on whose copy that removal has taken effect.

// A UserOffer is what a pipe tells its sink about accounts.
type UserOffer struct {
	Users   []User
	Dropped []DroppedUser `json:",omitempty"`
	// Lapsed lists the grants that have ended with a database of the source. The sink keeps its copies
	// of them, and must not mistake them for its own.
	Lapsed   []GrantTombstone `json:",omitempty"`
	Excluded Exclusions       `json:",omitzero"`
	// Since and Merged are Pipe.UsersSince and Pipe.UsersMerged.
	Since, Merged time.Time `json:",omitzero"`
}

// Exclusions lists the databases on which an offer has REVOKEs, although they have REPLICATE 0 or the sink has not
// accepted them. The source does not know whether the pipe has ever carried a database of that name, so the sink
// applies those REVOKEs only to a database that Source has fed.
type Exclusions struct {
	Source    id.Cluster
	Databases []string
}

// UserOffer returns the offer of a pipe. It has the grants and REVOKEs on all databases (*.*), and on those that the
// pipe selects. Of a database with REPLICATE 0, or one that the sink has not accepted, it withholds only the grants.
// Of an administrator it has only the removals, and the version of the password: the sink may have an ordinary copy
// from before the appointment.
func (v *View) UserOffer(p Pipe) UserOffer {
	carries := func(database string) bool { return database == "" || p.Selects(database) }
	excludes := func(database string) bool {
		db, _ := v.Database(database)
		return db.NoReplicate || db.IsNewTo(p)
	}

	offer := UserOffer{Excluded: Exclusions{Source: v.Cluster.ID}, Since: p.UsersSince, Merged: p.UsersMerged}
	for _, d := range v.DroppedUsers {
		d.ByName = d.ByName && !p.UsersSince.IsZero() && d.At > p.UsersSince.UnixNano()
		offer.Dropped = append(offer.Dropped, d)
	}
	for _, u := range v.Users {
		u.Grants = slices.DeleteFunc(slices.Clone(u.Grants), func(g Grant) bool { return !carries(g.Database) || excludes(g.Database) })
		u.Sharing.Removals = slices.DeleteFunc(slices.Clone(u.Sharing.Removals), func(r AccountRemoval) bool {
			return !carries(r.Revoked.Database)
		})
		for _, r := range u.Sharing.Removals {
			if name := r.Revoked.Database; excludes(name) && !slices.Contains(offer.Excluded.Databases, name) {
				offer.Excluded.Databases = append(offer.Excluded.Databases, name)
			}
		}
		if u.Super {
			u = User{Name: u.Name, Super: true, Enabled: u.Enabled, Created: u.Created, Sharing: u.Sharing}
		}
		hasChanged := len(u.Sharing.Removals)+len(u.Sharing.Lowered) > 0 || u.Sharing.Password.Changed != 0
		if !IsLocalAccount(u.Name) && (!u.Super || hasChanged) {
			offer.Users = append(offer.Users, u)
		}
	}

	for _, t := range v.GrantTombstones {
		if slices.Contains(v.DroppedNames, t.Grant.Database) && p.Selects(t.Grant.Database) && !IsLocalAccount(t.User) {
			offer.Lapsed = append(offer.Lapsed, t)
		}
	}
	return offer
}

// IsLocalAccount reports whether no pipe copies or changes the account of this name.
func IsLocalAccount(name string) bool { return name == Root || sql.IsPipeAccount(name) }

// acceptsPipes reports whether a pipe may change u, given that it offers a copy. Only root manages administrators,
// so a source that has learned the identity of one must not be able to drop it.
func (u User) acceptsPipes() bool { return !IsLocalAccount(u.Name) && (!u.Super || u.Sharing.Offered) }

// DroppedBy returns the account that the DROP USER of another cluster removes here, if any.
func (v *View) DroppedBy(d DroppedUser) (User, bool) {
	u, exists := v.User(d.Name)
	return u, exists && (u.Is(d) && u.acceptsPipes() || !u.isProtected() && v.dropsByName(d, u))
}

// A UserImport is the change that an offer makes to one account.
type UserImport struct {
	// Revision is that of the account for which the change was planned. It is empty if the account is to be created.
	Revision string `json:",omitempty"`
	// User is the next state, without grants. Of an existing account, only the password, Enabled and Sharing change.
	User User
	// Revoked takes effect before Grants, by [Grant.After].
	Revoked  []Grant `json:",omitempty"`
	Global   bool    `json:",omitzero"` // the pipe may change grants on *.*
	Grants   []Grant `json:",omitempty"`
	Disabled bool    `json:",omitzero"` // an ENABLE 0 takes effect, and ends the tokens even if User is enabled again

	NewPassword bool     `json:",omitzero"`
	Lowered     []string `json:",omitempty" level:"8"` // the settings that are turned off
}

// Restricts reports whether the change may forbid something.
func (c UserImport) Restricts() bool {
	return len(c.Revoked)+len(c.Lowered) > 0 || c.Disabled || c.NewPassword
}

// After returns what a REVOKE of another cluster leaves of g. That REVOKE cannot fail, so a wider grant loses
// the privileges too. A grant on *.* loses them only if global is true.
func (g Grant) After(revoked Grant, global bool) Grant {
	if g.overlaps(revoked) && (global || g.Database != "") {
		return g.Without(revoked.Privileges())
	}
	return g
}

// An Importer plans the changes for an offer of a pipe.
type Importer struct {
	View    *View
	Account User // the account of the pipe at this cluster
	UserOffer
}

// Plan returns the change for an offered account. changes is false if there is none. held is a statement of the source
// that the pipe may not repeat here, so that an operator must, or "".
func (im Importer) Plan(offered User) (c UserImport, changes bool, held string) {
	v := im.View
	if !v.Level.Has(level.Eighth) {
		offered = offered.withoutAck()
	}

	local, exists := v.User(offered.Name)
	switch {
	case IsLocalAccount(offered.Name), !exists && (offered.Super || v.hasDropped(offered, false)):
		return c, false, ""
	case exists && !im.joins(local, offered):
		return im.planNamesake(local, offered)
	}

	next := local
	if exists {
		c.Revision = local.Revision()
	} else {
		next = User{
			Name: offered.Name, Hash: offered.Hash, FastHash: v.StorableFastHash(offered.FastHash), Default: offered.Default,
			Enabled: offered.Enabled, Sysinfo: offered.Sysinfo, CreateDB: offered.CreateDB, Created: offered.Created.UTC(),
			Sharing: Sharing{Resumable: offered.Sharing.Resumable},
		}
	}
	offered.Grants = slices.DeleteFunc(slices.Clone(offered.Grants), func(g Grant) bool { return !im.takesGrants(g.Database) })

	next.Sharing.Offered = true
	next.addAliases(offered)
	im.planRemovals(&c, &next, offered)
	held = im.planPassword(&c, &next, offered, !im.guardsPassword(next, offered))
	if revoked := v.revokedFrom(offered, local); !next.Super && !slices.Contains(revoked, Grant{}) {
		c.Grants = v.missingGrants(next, offered, revoked)
	}

	return c, c.complete(local, next) || !exists, held
}

// withoutAck returns u as a program below level 8 would decode it.
func (u User) withoutAck() User {
	u.Grants, u.Sharing.Removals = slices.Clone(u.Grants), slices.Clone(u.Sharing.Removals)
	for i := range u.Grants {
		u.Grants[i].Ack = false
	}
	for i := range u.Sharing.Removals {
		u.Sharing.Removals[i].Revoked.Ack = false
	}
	return u
}

// complete sets c.User, and reports whether c changes local.
func (c *UserImport) complete(local, next User) bool {
	next.Grants = nil
	c.User = next
	return c.Restricts() || len(c.Grants) > 0 || next.Enabled != local.Enabled || !reflect.DeepEqual(next.Sharing, local.Sharing)
}

// hasDropped reports whether this cluster knows of the end of an offered account. exists is true if it has a
// copy of the account, which is then newer than all tombstones of the name.
func (v *View) hasDropped(offered User, exists bool) bool {
	return slices.ContainsFunc(v.DroppedUsers, offered.Is) || !exists && slices.Contains(v.revokedFrom(offered, User{}), Grant{})
}

// admits reports whether the pipe may change grants on a database, or on *.* if the name is empty.
func (im Importer) admits(database string) bool {
	db, _ := im.View.Database(database)
	return im.Account.MayReplicate(database) && !db.NoReplicate
}

// isShared is like admits, but is false for a database that no pipe has touched. The source may have had its
// own database of that name.
func (im Importer) isShared(database string) bool {
	db, exists := im.View.Database(database)
	if slices.Contains(im.Excluded.Databases, database) {
		return im.admits(database) && slices.Contains(db.Sources, im.Excluded.Source)
	}
	return im.admits(database) && (!exists || len(db.Sources) > 0 || len(im.View.PipesOf(database)) > 0)
}

// takesGrants is like admits, but requires that the source feeds the database. A source below level 8 may not name itself.
func (im Importer) takesGrants(database string) bool {
	db, exists := im.View.Database(database)
	isFed := slices.Contains(db.Sources, im.Excluded.Source) || im.Excluded.Source == 0 && len(db.Sources) > 0
	return im.admits(database) && (!exists || isFed)
}

func (u *User) addAliases(offered User) {
	for _, n := range offered.Identities() {
		if !slices.Contains(u.Identities(), n) && len(u.Sharing.Aliases) < maxAliases {
			u.Sharing.Aliases = append(slices.Clip(u.Sharing.Aliases), n)
		}
	}
}

// planRemovals applies the offered removals that next lacks, and then an ENABLE 1 that has followed them.
func (im Importer) planRemovals(c *UserImport, next *User, offered User) {
	had, exists := next.Sharing, c.Revision != ""
	c.Global = im.admits("")
	for _, r := range im.admittedRemovals(offered) {
		if had.has(r) {
			continue
		}
		next.Sharing = next.Sharing.WithRemoval(r)
		switch {
		case !exists: // the offered state is from after the removal
		case r.Disables():
			c.Disabled = true
			next.Disable()
		default:
			c.Revoked = append(c.Revoked, r.Revoked)
			next.Revoke(r.Revoked, c.Global)
		}
	}

	for _, l := range offered.Sharing.Lowered {
		isKnown := slices.ContainsFunc(had.Lowered, func(own Lowering) bool { return own.includes(l) })
		if isKnown || next.Setting(l.Setting) == nil || !im.View.Level.Has(level.Eighth) {
			continue
		}
		next.Sharing = next.Sharing.WithLowering(l)
		if exists {
			c.Lowered = append(c.Lowered, l.Setting)
		}
	}

	isConcurrent := func(r AccountRemoval) bool { return r.Disables() && !offered.Sharing.has(r) }
	if offered.Enabled && next.Sharing.Resumable && !next.Super && !slices.ContainsFunc(next.Sharing.Removals, isConcurrent) {
		next.Enabled, next.Sharing.Resumable = true, false
	}
}

// admittedRemovals returns the offered removals that the pipe may make. If its account has only some databases,
// a REVOKE on *.* becomes one for each of them.
func (im Importer) admittedRemovals(offered User) (list []AccountRemoval) {
	for _, r := range offered.Sharing.Removals {
		switch {
		case !r.Disables() && !r.Revoked.isGrantable(): // it removes nothing
		case r.Disables(), im.isShared(r.Revoked.Database):
			list = append(list, r)
		case r.Revoked.Database == "":
			for _, g := range im.Account.Grants {
				if g.Replicate && im.isShared(g.Database) {
					list = append(list, r.on(g.Database))
				}
			}
		}
	}
	return list
}

// isGrantable reports whether g has privileges, and a scope that can exist.
func (g Grant) isGrantable() bool {
	tooLong := len(g.Database) > sql.MaxDatabaseName || max(len(g.Table), len(g.Of)) > sql.MaxName
	lacksDatabase := g.Database == "" && cmp.Or(g.Table, g.Of) != ""
	return g.Privileges() != 0 && !tooLong && !lacksDatabase
}

// Disable is the effect of an ENABLE 0 that has an AccountRemoval.
func (u *User) Disable() {
	u.Sharing.Resumable = u.Sharing.Resumable || u.Enabled
	u.Enabled = false
}

// Revoke replaces the grants of u by what [Grant.After] leaves of them.
func (u *User) Revoke(revoked Grant, global bool) {
	var left []Grant
	for _, g := range u.Grants {
		g = g.After(revoked, global)
		if g.Privileges() != 0 {
			left = append(left, g)
		}
	}
	u.Grants = left
}

// planPassword gives next the offered password if that is newer, and maySet is true. It returns the statement for a
// later password that is held instead.
func (im Importer) planPassword(c *UserImport, next *User, offered User, maySet bool) (held string) {
	version := offered.Sharing.Password
	isNewer := offered.hasNewerPassword(*next)
	switch {
	case isNewer && offered.Hash == next.Hash:
	case isNewer && !offered.Super && maySet:
		c.NewPassword = true
		next.Hash, next.FastHash, next.Default = offered.Hash, offered.FastHash, offered.Default
	case version.Changed > next.Sharing.Password.Changed && !version.Answers:
		next.Sharing.HeldPassword = max(next.Sharing.HeldPassword, version.Changed)
		return fmt.Sprintf("ALTER USER %s PASS '...'", sql.TableName{Name: next.Name})
	default:
		return ""
	}
	next.Sharing.Password, next.Sharing.HeldPassword = version, 0
	return ""
}

// guardsPassword reports whether local is an administrator, serves a pipe, or has a grant that is not from the source.
func (im Importer) guardsPassword(local, offered User) bool {
	if local.isProtected() {
		return true
	}

	for _, t := range im.Lapsed {
		if t.User == offered.Name && t.Grant.Database != "" && im.isShared(t.Grant.Database) {
			offered.Grants = append(slices.Clip(offered.Grants), t.Grant)
		}
	}
	return slices.ContainsFunc(local.Grants, func(g Grant) bool { return offered.missingPrivileges(g).Privileges() != 0 })
}

// CheckOffered returns an error if an account from another cluster has records that no cluster would write.
func (u User) CheckOffered() error {
	s := u.Sharing
	if len(s.Lowered) > maxLowered {
		return fmt.Errorf("%d changes of settings, want at most %d", len(s.Lowered), maxLowered)
	}
	if len(s.Removals) > MaxRemovals || len(s.Aliases) > maxAliases {
		return fmt.Errorf("%d removals and %d aliases, want at most %d and %d", len(s.Removals), len(s.Aliases), MaxRemovals, maxAliases)
	}

	if newest := s.Newest(); newest > maxStamp {
		return fmt.Errorf("a change has the invalid time %d", newest)
	}
	return nil
}
