package main

import (
	"reflect"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file checks A1 to A5 of docs/internals/pipe-accounts.md. It never reads meta.Sharing.

// An account is the result of one CREATE USER.
type account struct {
	name    string
	created int64
}

func accountOf(u meta.User) account { return account{u.Name, u.Created.UnixNano()} }

// An accountStatement is an acknowledged statement.
type accountStatement struct {
	account account
	command command.Command
	follows statementSet // those that its cluster had received
}

type statementSet map[*accountStatement]bool

func (set statementSet) any(match func(*accountStatement) bool) bool {
	for s := range set {
		if match(s) {
			return true
		}
	}
	return false
}

// A right is a privilege on a table, or the right to log in if it is zero.
type right struct {
	database, table string
	privilege       sql.Privilege
}

var accountRights = []right{
	{}, {"d", "t", sql.Read}, {"d", "t", sql.Write}, {"d", "u", sql.Read}, {"d", "u", sql.Write},
	{"e", "t", sql.Read}, {"e", "t", sql.Write}, {"future", "t", sql.Read}, {"future", "t", sql.Write},
}

func (x right) heldBy(u meta.User) bool {
	if x == (right{}) {
		return u.Enabled
	}
	return slices.ContainsFunc(u.Grants, x.in)
}

func (x right) in(g meta.Grant) bool {
	return g.Covers(x.database, x.table, "") && g.Allows()&x.privilege != 0
}

// effect reports whether s gives or takes x.
func (s *accountStatement) effect(x right) (gives, takes bool) {
	switch c := s.command.(type) {
	case command.CreateUser:
		return x == right{}, false
	case command.DropUser:
		return false, true
	case command.GrantRights:
		return x.in(c.Grant), false
	case command.RevokeRights:
		return false, x.in(c.Grant)
	case command.AlterUser:
		if x == (right{}) && c.Account.Enable != nil {
			return *c.Account.Enable, !*c.Account.Enable
		}
	}
	return false, false
}

// isRemoval reports whether s is a DROP USER, a REVOKE or an ENABLE 0.
func (s *accountStatement) isRemoval() bool {
	return slices.ContainsFunc(accountRights, func(x right) bool {
		_, takes := s.effect(x)
		return takes
	})
}

func (s *accountStatement) isDrop() bool {
	_, drops := s.command.(command.DropUser)
	return drops
}

// copyOf returns the copy of u among users.
func copyOf(u meta.User, users []meta.User) (meta.User, bool) {
	if i := slices.IndexFunc(users, func(o meta.User) bool { return accountOf(o) == accountOf(u) }); i >= 0 {
		return users[i], true
	}
	return meta.User{}, false
}

// checkDelivery notes the statements that an offer has brought to sink, and checks their effect. before is its earlier View.
func (r *accountRun) checkDelivery(sink *accountCluster, before *meta.View, offer meta.UserOffer, sent statementSet) {
	arrived := statementSet{}
	for s := range sent {
		isAccount := func(u meta.User) bool { return accountOf(u) == s.account }
		hasCopy := slices.ContainsFunc(sink.view.Users, isAccount) && slices.ContainsFunc(offer.Users, isAccount)
		if !sink.received[s] && (hasCopy || s.isDrop()) {
			arrived[s], sink.received[s] = true, true
		}
	}

	for _, was := range before.Users {
		u, _ := copyOf(was, sink.view.Users)
		offered, isOffered := copyOf(was, offer.Users)
		removed := arrived.any(func(s *accountStatement) bool { return s.account == accountOf(was) && s.isRemoval() })
		lostRight := slices.ContainsFunc(accountRights, func(x right) bool { return x.heldBy(was) && !x.heldBy(u) })
		ownRight := slices.ContainsFunc(accountRights[1:], func(x right) bool { return x.heldBy(u) && !x.heldBy(offered) })
		switch {
		case !removed && (lostRight || u.Name == ""):
			r.failf("A1: %s has lost a right at %s without a removal", was.Name, sink.name)
		case !removed && !isOffered && !reflect.DeepEqual(u, was):
			r.failf("A3: a pipe has changed the own account %s of %s", was.Name, sink.name)
		case u.Hash != was.Hash && ownRight:
			r.failf("A4: a pipe has set the password of %s, which has grants of its own at %s", was.Name, sink.name)
		}
	}

	for _, u := range sink.view.Users {
		if !u.IsRoot() {
			r.checkRemovals(sink, u)
		}
	}
}

// checkRemovals checks that each right of u was given after all removals of it that c has received.
func (r *accountRun) checkRemovals(c *accountCluster, u meta.User) {
	if c.received.any(func(s *accountStatement) bool { return s.account == accountOf(u) && s.isDrop() }) {
		r.failf("A2: %s exists at %s after its drop", u.Name, c.name)
	}

	for _, x := range accountRights {
		explains := func(giver *accountStatement) bool {
			if gives, _ := giver.effect(x); !gives || giver.account != accountOf(u) {
				return false
			}
			return !c.received.any(func(s *accountStatement) bool {
				_, takes := s.effect(x)
				return takes && s.account == giver.account && !giver.follows[s]
			})
		}
		if x.heldBy(u) && !c.received.any(explains) {
			r.failf("A2: %s has the right %v at %s after its removal", u.Name, x, c.name)
		}
	}
}

// checkConvergence checks that the copies of an account are equal at both ends of a two-way pipe.
func (r *accountRun) checkConvergence() {
	for _, pipe := range r.pipes {
		for _, u := range r.clusters[pipe[0]].view.Users {
			other, isCopied := copyOf(u, r.clusters[pipe[1]].view.Users)
			differs := func(x right) bool { return x.heldBy(u) != x.heldBy(other) }
			if isCopied && r.isTwoWay(pipe) && (u.Hash != other.Hash || slices.ContainsFunc(accountRights, differs)) {
				r.failf("A5: the ends of %s differ: %+v and %+v", pipe, u, other)
			}
		}
	}
}

// checkRestoredAccess checks that no earlier removal keeps a two-way pair from using an account again.
func (r *accountRun) checkRestoredAccess() {
	pipe := r.pipes[0]
	if !r.isTwoWay(pipe) {
		return
	}

	source, sink := r.clusters[pipe[0]], r.clusters[pipe[1]]
	for _, name := range accountNames {
		hash := r.newHash()
		r.run(source, name, command.GrantRights{User: name, Grant: meta.Grant{Read: true, Write: true}})
		r.run(source, name, command.AlterUser{Name: name, Hash: hash, Account: command.Account{Enable: new(true)}})
		r.settle()

		u, exists := source.view.User(name)
		other, isCopied := copyOf(u, sink.view.Users)
		lacks := func(x right) bool { return !x.heldBy(other) }
		if exists && isCopied && (other.Hash != hash || slices.ContainsFunc(accountRights, lacks)) {
			r.failf("A5: %s is locked out of %s: %+v", name, sink.name, other)
		}
	}
}
