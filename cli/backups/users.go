package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
)

// This file implements tnode restore --users, which restores the accounts in the manifest of a
// backup.

// RestoreUsers creates the users of a backup that the cluster lacks, with their grants. It never
// changes an existing user, and it restores no rows. It calls askKey if it needs a recovery key and key is empty.
// A nil askKey means that the operator accepts users that no key authenticates.
func (t *Tool) RestoreUsers(ctx context.Context, from, key string, askKey func() (string, error)) error {
	in, err := t.open(from, Selection{})
	if err != nil {
		return err
	}
	defer in.close()

	if in.stream != nil { // the users are at the end of the stream
		if err := in.walkStream(func(backup.Frame, backup.PartSummary) error { return nil }); err != nil {
			return err
		}
	}
	if len(in.manifest.Users) == 0 {
		return errors.Join(errors.New("the backup has no users: they are saved only when a super user backs up all databases"),
			incompleteError(in.missing, "Try another backup."))
	}
	users, err := t.usersOf(ctx, in, key, askKey)
	if err != nil {
		return err
	}

	databases, err := t.client.Query(ctx, "SHOW DATABASES")
	if err != nil {
		return err
	}
	missing := func(g backup.Grant) bool {
		return g.Database != "" && !slices.ContainsFunc(databases.Data, func(row []any) bool { return row[0] == g.Database })
	}
	for _, u := range users {
		if err := t.restoreUser(ctx, u, missing); err != nil {
			return fmt.Errorf("restore user %s: %w", u.Name, err)
		}
	}
	return nil
}

// usersOf returns the users of a backup. If it has a recovery key, they are the ones that the key authenticates.
func (t *Tool) usersOf(ctx context.Context, in *source, key string, askKey func() (string, error)) (_ []backup.User, err error) {
	withoutKey := askKey == nil
	if !in.manifest.IsSealed() {
		if !withoutKey {
			if err := t.checkNoSealExpected(ctx, in, key); err != nil {
				return nil, err
			}
		}
		t.printf("Note: the backup has no seal, so its accounts are not authenticated. Check the names below, and SHOW GRANTS.")
		return in.manifest.Users, nil
	}

	if withoutKey {
		return nil, errors.New("the passwords in this backup are encrypted with a recovery key: omit --without-key")
	}
	if key == "" {
		if key, err = askKey(); err != nil {
			return nil, err
		}
	}
	state, err := t.unseal(in, key)
	if err != nil {
		return nil, err
	}
	return rebuild.PlainUsers(state.Records.Users), nil
}

// checkNoSealExpected fails if the operator, the cluster or the series has a recovery key. A writer of the share may
// then have removed the seal of in, in order to add an account.
func (t *Tool) checkNoSealExpected(ctx context.Context, in *source, key string) error {
	plan, err := t.requestPlan(ctx, nil) // the setting is readable only on the Unix socket
	if err != nil {
		return fmt.Errorf("check whether the cluster has a recovery key: %w", err)
	}
	clusterHasKey := backup.Manifest{Rebuild: plan.Rebuild}.IsSealed()

	if key != "" || clusterHasKey || in.hasSealedNeighbour() {
		return errors.New("the backup was taken without a recovery key, or was altered: " +
			"only if no stranger could write to it, add --without-key" + in.olderAdvice())
	}
	return nil
}

// restoreUser creates one user, without the grants whose database is missing.
func (t *Tool) restoreUser(ctx context.Context, u backup.User, missing func(backup.Grant) bool) error {
	all := len(u.Grants)
	u.Grants = slices.DeleteFunc(u.Grants, missing)
	err := t.post(ctx, "/api/v1/restore-user", u)
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Code == errcode.UserExists {
		t.printf("User %s exists and is unchanged.", u.Name)
		return nil
	} else if err != nil {
		return err
	}
	if skipped := all - len(u.Grants); skipped > 0 {
		t.printf("Restored user %s, without %d of %d grants: their databases do not exist. "+
			"To get them, restore the databases, drop this user and run --users again.", u.Name, skipped, all)
	} else {
		t.printf("Restored user %s.", u.Name)
	}
	return nil
}
