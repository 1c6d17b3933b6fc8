package command

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file records the removals and passwords of this cluster for its pipes, and holds the commands that apply
// those of other clusters. meta.Importer decides what an offer changes.

// maxImportedRemovals is the number of removals, in all accounts, beyond which a pipe adds none.
const maxImportedRemovals = 2 * maxGrants

// recordsChanges reports whether the changes of u get records.
func recordsChanges(v *meta.View, u meta.User) bool {
	return v.Level.Has(level.Seventh) && !meta.IsLocalAccount(u.Name)
}

// recordRemoval records a REVOKE of this cluster, or an ENABLE 0 if revoked is zero.
func recordRemoval(v *meta.View, u *meta.User, revoked meta.Grant, now time.Time) {
	u.Sharing = u.Sharing.WithRemoval(meta.AccountRemoval{Revoked: revoked, Origin: originOf(v), Stamp: u.Sharing.NextStamp(now)})
	evictRemovals(v, u, now)
}

// recordLowering records a statement of this cluster if it turns a setting off.
func recordLowering(v *meta.View, u *meta.User, setting string, on *bool, now time.Time) {
	if on != nil && !*on && recordsChanges(v, *u) && v.Level.Has(level.Eighth) {
		u.Sharing = u.Sharing.WithLowering(meta.Lowering{Setting: setting, Origin: originOf(v), Stamp: u.Sharing.NextStamp(now)})
	}
}

func originOf(v *meta.View) id.Cluster { return cmp.Or(v.History.Origin, v.Cluster.ID) }

// evictRemovals reduces the removals of u to their limit. No pipe brings back what an evicted one has removed.
func evictRemovals(v *meta.View, u *meta.User, now time.Time) {
	s := &u.Sharing
	for ; len(s.Removals) > meta.MaxRemovals; s.Removals = s.Removals[1:] {
		if oldest := s.Removals[0]; oldest.Disables() {
			s.Resumable = false
		} else {
			addGrantTombstone(v, *u, oldest.Revoked, now)
		}
	}
}

// recordPassword gives a new password of this cluster its version. own is true if the account has set it itself.
func recordPassword(u *meta.User, own bool, now time.Time) {
	s := &u.Sharing
	version := meta.PasswordVersion{Reset: s.Password.Reset, Changed: s.NextStamp(now), Answers: s.HeldPassword != 0}
	if !own {
		version.Reset = version.Changed
	}
	s.Password, s.HeldPassword = version, 0
}

// forgetRegranted deletes the tombstones of the privileges that u has been granted again. It precedes a REVOKE that
// has an AccountRemoval, because they would block the next GRANT of another cluster.
func forgetRegranted(v *meta.View, u meta.User) {
	v.GrantTombstones = slices.DeleteFunc(v.GrantTombstones, func(t meta.GrantTombstone) bool {
		return t.User == u.Name && u.Has(t.Grant)
	})
}

// recordDrop adds d to View.DroppedUsers. The tombstone of an evicted drop still keeps its account out.
func recordDrop(v *meta.View, d meta.DroppedUser) {
	if !slices.ContainsFunc(v.DroppedUsers, d.Repeats) {
		v.DroppedUsers = append(slices.Clip(v.DroppedUsers[max(0, len(v.DroppedUsers)+1-meta.MaxDroppedUsers):]), d)
	}
}

// creationTime returns the Created of a new account. It follows the last drop of that name even if the clock is behind,
// or the tombstones of other clusters would keep the account out.
func creationTime(v *meta.View, name string, now time.Time) time.Time {
	// The time is the account's identity, so two clusters with the same tombstone must not get the same result.
	offset := time.Duration(1 + (uint64(now.UnixNano())+uint64(v.Cluster.ID))%uint64(time.Second))
	for _, t := range v.GrantTombstones {
		if t.User == name && !now.After(t.At) && v.Level.Has(level.Seventh) {
			now = t.At.Add(offset)
		}
	}
	return now
}

// ImportDrops applies the DROP USER statements of other clusters, and stores them for this cluster's pipes. It is idempotent.
type ImportDrops struct{ Dropped []meta.DroppedUser }

// PlanDrops returns the command for the offered drops that would change v. It leaves a full list alone unless an account
// is dropped, because the evicted entries would be offered again.
func PlanDrops(v *meta.View, offered []meta.DroppedUser) (c ImportDrops) {
	if !v.Level.Has(level.Seventh) {
		return c
	}

	known := map[meta.DroppedUser]bool{} // the records and their keys
	for _, d := range v.DroppedUsers {
		known[d], known[d.Key()] = true, true
	}
	for _, d := range offered {
		d.ByName = d.ByName && v.Level.Has(level.Eighth)
		_, drops := v.DroppedBy(d)
		repeats := known[d] || known[d.Key()] && !d.ByName
		isNew := !repeats && len(v.DroppedUsers)+len(c.Dropped) < meta.MaxDroppedUsers && len(d.Name) <= maxUser
		if (drops || isNew) && len(c.Dropped) < meta.MaxDroppedUsers {
			known[d], known[d.Key()] = true, true
			c.Dropped = append(c.Dropped, d)
		}
	}
	return c
}

func (c ImportDrops) apply(v *meta.View, _ time.Time) meta.Result {
	for _, d := range c.Dropped {
		u, drops := v.DroppedBy(d)
		if d.ByName { // before the records of u, so that it also reaches further clusters first
			recordDrop(v, d)
		}
		if drops {
			// With the time of this cluster, or of a namesake, the tombstone could cover a successor that the source
			// has already created.
			at, covered := time.Unix(0, d.At).UTC(), u
			if !u.Is(d) {
				covered.Created = at
			}
			recordDrops(v, u, later(at, covered.Created), false)
			removeUser(v, covered, at)
		}
		recordDrop(v, d)
	}
	return meta.Result{}
}

// recordDrops records the end of each identity of u.
func recordDrops(v *meta.View, u meta.User, at time.Time, byName bool) {
	if recordsChanges(v, u) {
		for _, identity := range u.Identities() {
			recordDrop(v, meta.DroppedUser{Name: u.Name, Identity: identity, At: at.UnixNano(), ByName: byName})
		}
	}
}

// ImportUser makes the change that meta.Importer has planned. It is rejected if the account has changed since.
type ImportUser struct{ meta.UserImport }

func (c ImportUser) apply(v *meta.View, now time.Time) meta.Result {
	next := v.Clone()
	if r := c.change(next, now); r.Err != nil {
		return r
	}
	v.Users, v.SavedGrants, v.GrantTombstones = next.Users, next.SavedGrants, next.GrantTombstones
	return meta.Result{}
}

// change is apply, but may leave v partly changed.
func (c ImportUser) change(v *meta.View, now time.Time) meta.Result {
	to := c.User
	if err := cmp.Or(meta.CheckHash(to.Hash), meta.CheckFastHash(to.FastHash)); err != nil {
		return Reject(errcode.InvalidPass, "%v", err)
	}

	revision := c.Revision
	if _, missing := v.MissingUser(to); missing && revision == "" {
		if r := creationOf(to).create(v, to.Created); r.Err != nil {
			return r
		}
		revision = mutableUser(v, to.Name).Revision()
	}
	u := mutableUser(v, to.Name)
	if u == nil || u.Revision() != revision {
		return Reject(errcode.Conflict, "user %s was changed by another statement; the pipe retries", to.Name)
	}
	if added := len(to.Sharing.Removals) - len(u.Sharing.Removals); added > 0 && countRemovals(v)+added > maxImportedRemovals {
		return Reject(errcode.InvalidUser, "too many REVOKE statements are recorded: drop the accounts that are no longer needed")
	}

	u.Enabled, u.Sharing = to.Enabled, to.Sharing
	if c.NewPassword {
		u.Hash, u.FastHash, u.Default = to.Hash, to.FastHash, to.Default
	}
	if c.Disabled {
		u.TokenGeneration++
	}
	for _, name := range c.Lowered {
		if setting := u.Setting(name); setting != nil {
			*setting = false
		}
	}

	if len(c.Revoked) > 0 {
		forgetRegranted(v, *u)
	}
	for _, g := range c.Revoked {
		u.Revoke(g, c.Global)
		revokeSaved(v, RevokeRights{u.Name, g})
	}
	evictRemovals(v, u, now)

	for _, g := range c.Grants {
		// A grant that fails must not hold back a removal. The next offer repeats it alone, and reports the error.
		if r := (GrantRights{u.Name, g}).apply(v, now); r.Err != nil && !c.Restricts() {
			return r
		}
	}
	return meta.Result{}
}

func countRemovals(v *meta.View) (n int) {
	for _, u := range v.Users {
		n += len(u.Sharing.Removals)
	}
	return n
}
