package meta

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines what an account records so that pipes can carry its removals and passwords to its copies in other
// clusters. user_import.go has the rules by which a sink merges these records.
//
// A stamp is a time in Unix nanoseconds, raised above all stamps that the account has. A change therefore has
// a greater stamp than the changes that its cluster had received, whatever the clocks say.

// Limits of a Sharing.
const (
	MaxRemovals = 256
	maxAliases  = 8
	maxLowered  = 64
	maxStamp    = math.MaxInt64 - 1<<40 // leaves room for later stamps
)

// Sharing is the part of an account that only pipes use. Its slices are shared between Views, and must be
// replaced, not modified.
type Sharing struct {
	// Aliases are the further identities of the account; see User.Identities.
	Aliases []int64 `json:",omitempty"`
	// Removals are the statements that have taken effect on this copy, by Stamp.
	//
	// Invariant: a right that one of them covers was given again after it.
	Removals []AccountRemoval `json:",omitempty"`
	Password PasswordVersion  `json:",omitzero"`
	// Lowered are the statements that have turned a setting off on this copy, the last one of each cluster.
	Lowered []Lowering `json:",omitempty" level:"8"`

	// The other fields describe only this cluster's copy.

	// HeldPassword is the stamp of a newer password that a pipe has offered and could not set, or of a removal that it
	// could not make.
	HeldPassword int64 `json:",omitzero"`
	// Resumable is true if an AccountRemoval has disabled the account, so that an ENABLE 1 of another cluster may end that.
	Resumable bool `json:",omitzero"`
	// Offered is true once a pipe has offered the account while it was no administrator here.
	Offered bool `json:",omitzero"`
}

// An AccountRemoval records a REVOKE or an ENABLE 0.
type AccountRemoval struct {
	Revoked Grant      `json:",omitzero"` // the scope and the privileges; zero for ENABLE 0
	Origin  id.Cluster // the cluster that ran the statement; see History
	Stamp   int64
}

// A Lowering records a CREATEDB 0 or a SYSINFO 0.
type Lowering struct {
	Setting string // CreateDBSetting or SysinfoSetting
	Origin  id.Cluster
	Stamp   int64
}

// The values of Lowering.Setting.
const (
	CreateDBSetting = "CREATEDB"
	SysinfoSetting  = "SYSINFO"
)

func (l Lowering) includes(o Lowering) bool {
	return l.Setting == o.Setting && l.Origin == o.Origin && l.Stamp >= o.Stamp
}

// WithLowering returns s with l in place of the statement that l includes, or else of the oldest one in a full list.
func (s Sharing) WithLowering(l Lowering) Sharing {
	list := append(slices.DeleteFunc(slices.Clone(s.Lowered), l.includes), l)
	s.Lowered = list[max(0, len(list)-maxLowered):]
	return s
}

// Setting returns the field of u that a Lowering turns off, or nil for an unknown name.
func (u *User) Setting(name string) *bool {
	return map[string]*bool{CreateDBSetting: &u.CreateDB, SysinfoSetting: &u.Sysinfo}[name]
}

// Disables reports whether r records an ENABLE 0.
func (r AccountRemoval) Disables() bool { return r.Revoked == Grant{} }

// includes reports whether r is o, or a later statement of the same cluster that removes at least as much.
func (r AccountRemoval) includes(o AccountRemoval) bool {
	removesAsMuch := o.Revoked.Within(r.Revoked) && o.Revoked.Privileges()&^r.Revoked.Privileges() == 0
	return r.Origin == o.Origin && r.Stamp >= o.Stamp && r.Disables() == o.Disables() && removesAsMuch
}

// on returns r, limited to a database if it is a REVOKE on all of them.
func (r AccountRemoval) on(database string) AccountRemoval {
	if !r.Disables() {
		r.Revoked.Database = cmp.Or(r.Revoked.Database, database)
	}
	return r
}

// has reports whether r has taken effect on the copy. A full list is assumed to have had everything before its
// oldest entry. Otherwise each offer would repeat the removals that were evicted.
func (s Sharing) has(r AccountRemoval) bool {
	evicted := len(s.Removals) >= MaxRemovals && r.Stamp <= s.Removals[0].Stamp
	return evicted || slices.ContainsFunc(s.Removals, func(own AccountRemoval) bool { return own.includes(r) })
}

// WithRemoval returns s with r in place of the removals that r includes. The result may exceed MaxRemovals.
func (s Sharing) WithRemoval(r AccountRemoval) Sharing {
	s.Removals = append(slices.DeleteFunc(slices.Clone(s.Removals), r.includes), r)
	slices.SortStableFunc(s.Removals, func(a, b AccountRemoval) int { return cmp.Compare(a.Stamp, b.Stamp) })
	return s
}

// Newest returns the stamp of the last change that the copy has, or zero.
func (s Sharing) Newest() int64 {
	newest := max(s.Password.Reset, s.Password.Changed)
	for _, r := range s.Removals {
		newest = max(newest, r.Stamp)
	}
	for _, l := range s.Lowered {
		newest = max(newest, l.Stamp)
	}
	return newest
}

// NextStamp returns the stamp of a change that is made now.
func (s Sharing) NextStamp(now time.Time) int64 {
	return max(now.UnixNano(), s.Newest()+1, s.HeldPassword+1)
}

// A PasswordVersion orders the passwords of an account. It is zero for the first one.
type PasswordVersion struct {
	Reset   int64 `json:",omitzero"` // stamp of the last password that an administrator has set
	Changed int64 `json:",omitzero"` // stamp of the password
	// Answers is true if the password was set while another one was held. A cluster that cannot take it does
	// not report that, or two clusters would ask for a new password in turn.
	Answers bool `json:",omitzero"`
}

// hasNewerPassword reports whether the password of u replaces that of o. An administrator's reset wins over
// concurrent changes by the account itself, so that a thief cannot undo it from another cluster.
func (u User) hasNewerPassword(o User) bool {
	a, b := u.Sharing.Password, o.Sharing.Password
	return a.Changed != 0 && cmp.Or(cmp.Compare(a.Reset, b.Reset), cmp.Compare(a.Changed, b.Changed), cmp.Compare(u.Hash, o.Hash)) > 0
}

// A DroppedUser records a DROP USER.
type DroppedUser struct {
	Name     string
	Identity int64 // one of User.Identities
	At       int64 `json:",omitzero"` // GrantTombstone.At in the cluster that ran the statement, in Unix nanoseconds
	// ByName makes it also drop another account of that name. Each pipe that has carried it is older than the statement.
	ByName bool `json:",omitzero" level:"8"`
}

// Key returns d without its time, which differs if two clusters drop one account.
func (d DroppedUser) Key() DroppedUser { return DroppedUser{Name: d.Name, Identity: d.Identity} }

// Repeats reports whether d adds nothing to the record o.
func (d DroppedUser) Repeats(o DroppedUser) bool { return d == o || d.Key() == o.Key() && !d.ByName }

// Identities returns the numbers that tell u from other accounts of its name. The first is its creation time, which
// all copies keep. tnode restore --users gives an account a new one, so the copies may have several.
func (u User) Identities() []int64 {
	return append([]int64{u.Created.UnixNano()}, u.Sharing.Aliases...)
}

// Is reports whether u is the account that d has dropped.
func (u User) Is(d DroppedUser) bool {
	return u.Name == d.Name && slices.Contains(u.Identities(), d.Identity)
}

// isCopyOf reports whether two accounts of one name descend from the same CREATE USER. Each hash has a random
// salt, so an equal one was copied by a pipe or a backup.
func (u User) isCopyOf(o User) bool {
	theirs := o.Identities()
	sameHash := u.Hash != "" && u.Hash == o.Hash
	return sameHash || slices.ContainsFunc(u.Identities(), func(n int64) bool { return slices.Contains(theirs, n) })
}

// Revision returns a digest of everything in u on which a UserImport depends. Log entries contain it, so a
// change of its input needs a feature level.
func (u User) Revision() string {
	s := u.Sharing
	text := fmt.Appendln(nil, u.Identities(), u.Hash, u.Super, u.Enabled, u.CreateDB, u.ImportUsers, s.Password.Changed, s.HeldPassword)
	for _, r := range s.Removals {
		text = fmt.Appendln(text, uint64(r.Origin), r.Stamp, r.Revoked.Database)
	}
	for _, l := range s.Lowered {
		text = fmt.Appendln(text, l.Setting, uint64(l.Origin), l.Stamp)
	}
	for _, g := range u.Grants {
		text = fmt.Appendln(text, g.Database, g.Table, g.Read, g.Write, g.Replicate, g.Insert, g.Upload)
		if g.Ack { // no grant has it below level 8
			text = fmt.Appendln(text, "ack")
		}
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}
