package mnode

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Account is what a command says of an account; nil: nothing.
type Account struct {
	Enable   *bool `json:",omitempty"`
	Sysinfo  *bool `json:",omitempty"`
	CreateDB *bool `json:",omitempty"`

	ImportUsers *bool `json:",omitempty"`
}

func (a Account) set(u *User) {
	for _, s := range []struct{ from, to *bool }{{a.Enable, &u.Enabled}, {a.Sysinfo, &u.Sysinfo}, {a.CreateDB, &u.CreateDB}, {a.ImportUsers, &u.ImportUsers}} {
		if s.from != nil {
			*s.to = *s.from
		}
	}
}

func (c CreateUser) apply(v *View, now time.Time) Result {
	if c.Name == "" || len(c.Name) > maxUser || strings.ContainsAny(c.Name, ":\x00") {
		return refuse(CodeInvalidUser, "Invalid user: %q, want 1 to %d bytes without a colon", c.Name, maxUser)
	}
	if _, err := parseHash(c.Hash); err != nil {
		return refuse(CodeInvalidPass, "%v", err)
	}
	i, taken := slices.BinarySearchFunc(v.Users, c.Name, func(u User, n string) int { return cmp.Compare(u.Name, n) })
	if taken {
		return refuse(CodeUserExists, "User already exists: %s", c.Name)
	}
	if len(v.Users) >= maxUsers {
		return refuse(CodeInvalidUser, "too many users: there are %d", len(v.Users))
	}
	u := User{Name: c.Name, Hash: c.Hash, Created: now, Default: c.Default, Enabled: true, Sysinfo: true}
	c.Account.set(&u)
	v.Users = slices.Insert(v.Users, i, u)
	return Result{}
}

func (c AlterUser) apply(v *View, _ time.Time) Result {
	u := v.user(c.Name)
	if u == nil {
		return refuse(CodeInvalidUser, "Invalid user: %s", c.Name)
	}
	if u.Super && c.Account != (Account{}) {
		return refuse(CodeInvalidUser, "Invalid user: %s is a super user, who may always do everything", c.Name)
	}
	if c.Hash != "" {
		if _, err := parseHash(c.Hash); err != nil {
			return refuse(CodeInvalidPass, "%v", err)
		}
		u.Hash, u.Default = c.Hash, c.Default
	}
	if c.EndTokens {
		u.Disablings++
	}
	c.Account.set(u)
	return Result{}
}

func (c DropUser) apply(v *View, now time.Time) Result {
	i := slices.IndexFunc(v.Users, func(u User) bool { return u.Name == c.Name })
	switch {
	case i < 0:
		return refuse(CodeInvalidUser, "Invalid user: %s", c.Name)
	case v.Users[i].Super:
		return refuse(CodeInvalidUser, "Invalid user: %s can't be dropped", c.Name)
	}
	v.withdraw(v.Users[i], Grant{}, now)
	v.Users = slices.Delete(v.Users, i, i+1)
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.User == c.Name })
	return Result{}
}
