package backup

import (
	"context"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file restores accounts with their grants and password hashes. That requires a super user, and
// never replaces an existing account.
// The mnode owns the accounts; no state is kept here.

// IsSuper reports whether s is a super user's session, whose backups may include more than rows.
func (b *Service) IsSuper(s access.Session) bool { return b.access.UserOf(s).Super }

// AdmitList waits until the account may read or send a list of users. The caller must call leave
// when it is done.
func (b *Service) AdmitList(ctx context.Context, s access.Session) (leave func(), err error) {
	return b.access.AdmitList(ctx, s)
}

// RestoreUser creates an account of a backup with its grants. It fails if the name is in use.
func (b *Service) RestoreUser(ctx context.Context, s access.Session, saved format.User) error {
	if err := b.access.Allow(ctx, s, access.RequestName("restore of users"), sql.Permission{Right: sql.RightSuper}); err != nil {
		return err
	}
	if err := sql.CheckUserName(saved.Name); err != nil {
		return err
	}
	c := command.RestoreUser{User: command.CreateUser{
		Name: saved.Name, Hash: saved.Hash, FastHash: b.cluster.View().StorableFastHash(saved.FastHash), Default: saved.Default,
		Account: command.Account{
			Enable:      &saved.Enabled,
			Sysinfo:     &saved.Sysinfo,
			CreateDB:    &saved.CreateDB,
			ImportUsers: &saved.ImportUsers,
		},
	}}
	for _, g := range saved.Grants {
		c.Grants = append(c.Grants, meta.Grant(g))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, b.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	if err := b.cluster.Exec(ctx, c); err != nil {
		return err
	}
	b.access.AuditChange(s, "restore of a user", saved.Name)
	return nil
}
