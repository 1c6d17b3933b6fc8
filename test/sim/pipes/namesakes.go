package main

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file checks A3 and A6 of docs/internals/pipe-accounts.md. Clusters create, drop and restore accounts of the same
// names, before and after their pipes begin. It never reads meta.Sharing.

// outlastSkew is longer than the difference between any two clocks of these runs.
const outlastSkew = 3 * time.Hour

func (r *accountRun) runNamesakes() {
	for range 40 {
		pipe := r.pipes[r.IntN(len(r.pipes))]
		r.randomStatement(r.clusters[pipe[r.IntN(2)]], accountNames[r.IntN(len(accountNames))])
	}
	r.startPipes()
	for range 80 {
		r.step()
	}

	for _, name := range accountNames {
		r.settle()
		r.now = r.now.Add(outlastSkew)
		if r.IntN(2) == 0 {
			r.checkLowering(name)
		} else {
			r.checkReplacement(name)
		}
	}
}

// restore creates an account as tnode restore --users does, with a password that any cluster has had.
func (r *accountRun) restore(c *accountCluster, name string) {
	for _, s := range slices.Backward(r.statements) {
		if create, ok := s.command.(command.CreateUser); ok && create.Name == name {
			r.run(c, name, command.RestoreUser{User: create, Grants: []meta.Grant{{Database: "d", Read: true}}})
			return
		}
	}
}

// startPipes checks that the history from before the pipes changes no account that a cluster has created itself.
func (r *accountRun) startPipes() {
	r.now = r.now.Add(outlastSkew)
	before, hashes := map[byte]*meta.View{}, map[string]int{}
	for name, c := range r.clusters {
		c.pipe.UsersSince, before[name] = r.now.Add(c.skew), c.view
		for _, u := range c.view.Users {
			hashes[u.Hash]++
		}
	}
	r.settle()

	for _, name := range slices.Sorted(maps.Keys(before)) {
		for _, was := range before[name].Users {
			u, _ := r.clusters[name].view.User(was.Name)
			differs := func(x right) bool { return x.heldBy(u) != x.heldBy(was) }
			if isOwn := hashes[was.Hash] == 1; isOwn && (u.Hash != was.Hash || slices.ContainsFunc(accountRights, differs)) {
				r.failf("A3: the start of the pipes has changed %s at %c", was.Name, name)
			}
		}
	}
}

// checkLowering checks that a statement of the first pipe's source reaches whichever account has the name at its sink.
func (r *accountRun) checkLowering(name string) {
	source, sink := r.clusters[r.pipes[0][0]], r.clusters[r.pipes[0][1]]
	if _, exists := source.view.User(name); !exists {
		r.run(source, name, command.CreateUser{Name: name, Hash: r.newHash()})
	}
	r.run(sink, name, command.AlterUser{Name: name, Account: command.Account{CreateDB: new(true)}})

	statements := []command.Command{
		command.DropUser{Name: name},
		command.RevokeRights{User: name, Grant: meta.Grant{Read: true}},
		command.AlterUser{Name: name, Account: command.Account{Enable: new(false)}},
		command.AlterUser{Name: name, Account: command.Account{CreateDB: new(false)}},
	}
	n := r.IntN(len(statements))
	r.run(source, name, statements[n])
	r.settle()

	u, exists := sink.view.User(name)
	if keeps := []bool{exists, u.MayRead("d", "t", ""), u.Enabled, u.CreateDB}; keeps[n] {
		r.failf("A6: %s keeps its access at %s: %+v", name, sink.name, u)
	}
}

// checkReplacement checks that no echo and no late offer harms an account that is dropped and created again.
func (r *accountRun) checkReplacement(name string) {
	source, hash := r.clusters[r.pipes[0][0]], r.newHash()
	if _, exists := source.view.User(name); !exists {
		return
	}
	for _, pipe := range r.pipes {
		r.transit = append(r.transit, r.offer(pipe))
	}
	r.run(source, name, command.DropUser{Name: name})
	r.run(source, name, command.CreateUser{Name: name, Hash: hash})
	r.run(source, name, command.GrantRights{User: name, Grant: meta.Grant{Database: "d", Write: true}})
	for _, late := range r.transit {
		r.deliver(late)
	}
	r.settle()

	for _, c := range []*accountCluster{source, r.clusters[r.pipes[0][1]]} {
		if u, _ := c.view.User(name); u.Hash != hash || !u.Enabled || !u.MayWrite("d", "t", "") || u.MayWrite("e", "t", "") {
			r.failf("A6: the new account %s is not as it was created at %s: %+v", name, c.name, u)
		}
	}
}
