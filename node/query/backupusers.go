package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// Users returns the accounts for a backup. They include password hashes, so the list is
// empty unless the session is a super user's.
func (e *Engine) Users(s Session) (users []backup.User) {
	if !e.userOf(s).Super {
		return nil
	}
	for _, u := range e.cluster.View().Users {
		saved := backup.User{Name: u.Name, Hash: u.Hash, Default: u.Default, Enabled: u.Enabled, Sysinfo: u.Sysinfo, CreateDB: u.CreateDB, ImportUsers: u.ImportUsers}
		for _, g := range u.Grants {
			saved.Grants = append(saved.Grants, backup.Grant(g))
		}
		if !u.Super {
			users = append(users, saved)
		}
	}
	return users
}

// RestoreUser creates an account of a backup with its grants. It fails if the name is in use.
func (e *Engine) RestoreUser(ctx context.Context, s Session, saved backup.User) error {
	if err := e.Allow(ctx, s, named("restore of users"), sql.Need{Right: sql.RightSuper}); err != nil {
		return err
	}
	if err := sql.CheckUserName(saved.Name); err != nil {
		return err
	}
	c := mnode.RestoreUser{User: mnode.CreateUser{
		Name: saved.Name, Hash: saved.Hash, Default: saved.Default,
		Account: mnode.Account{Enable: &saved.Enabled, Sysinfo: &saved.Sysinfo, CreateDB: &saved.CreateDB, ImportUsers: &saved.ImportUsers},
	}}
	for _, g := range saved.Grants {
		c.Grants = append(c.Grants, mnode.Grant(g))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaited)
	defer cancel()
	if err := e.cluster.Exec(ctx, c); err != nil {
		return err
	}
	e.AuditChange(s, "restore of a user", saved.Name)
	return nil
}
