package api

import (
	"context"
	"crypto/sha256"
	"maps"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file keeps the correct credentials of an Authenticator, and passes them between the data hosts.
// Otherwise a new master would hash, one after the other, all passwords that lack a fast hash: the typed
// ones, and generated ones from before level 6 that have not logged in since.
//
// Each change gets a sequence number. Another host fetches the changes after its cursor with AwaitLogins,
// and records them with AdoptLogins as changes of its own. A login therefore outlives the host that
// verified it, until all hosts are down at the same time.
//
// Invariant: a credential is recorded only while its stored hash is the current one on this host.
// Revocation does not depend on the exchange: a new stored hash gives every password a new fingerprint.

// A credential is the password that matches the stored hash of an account.
type credential struct {
	id       fingerprint
	account  meta.User // as it was when the password was checked
	sequence uint64    // of the change that added it
}

// A LoginCursor is a position in the changes of one Authenticator. The zero value precedes all changes.
type LoginCursor struct {
	Process  string
	Sequence uint64
}

// SharedLogins are the changes of an Authenticator up to Cursor. They contain fingerprints, and must be
// sent only to data hosts of the cluster. The largest possible value is about 1.5 MB in JSON.
type SharedLogins struct {
	Cursor   LoginCursor
	Accounts map[string]sharedAccount // by user
}

type sharedAccount struct {
	Fingerprint fingerprint
	HashDigest  [sha256.Size]byte // identifies the stored hash without revealing its salt
}

func hashDigest(account meta.User) [sha256.Size]byte {
	return sha256.Sum256([]byte(loginVersion(account)))
}

// rememberLocked records a credential that this host or another has found correct.
func (a *Authenticator) rememberLocked(id fingerprint, account meta.User) {
	if a.mu.verified[account.Name].id == id {
		return
	}
	// The account may have changed while the password waited to be hashed.
	if !a.isCurrent(account) {
		return
	}

	a.mu.sequence++
	a.mu.verified[account.Name] = credential{id, account, a.mu.sequence}
	a.changed.Notify()
}

// ForgetRevoked removes the fingerprints of accounts that were dropped, disabled or given a new password.
// They can no longer log in, but would help a reader of this process's memory to guess a former password.
func (a *Authenticator) ForgetRevoked() {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.mu.verified, func(_ string, c credential) bool { return !a.isCurrent(c.account) })
}

// AwaitLogins waits until there are changes after the cursor, and returns them. It fails only if ctx ends.
func (a *Authenticator) AwaitLogins(ctx context.Context, after LoginCursor) (SharedLogins, error) {
	if after.Process != a.process { // this host has restarted
		after = LoginCursor{Process: a.process}
	}

	for {
		changed := a.changed.Watch()
		if logins := a.loginsAfter(after.Sequence); logins.Cursor != after {
			return logins, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return SharedLogins{}, ctx.Err()
		}
	}
}

func (a *Authenticator) loginsAfter(sequence uint64) SharedLogins {
	a.mu.Lock()
	defer a.mu.Unlock()
	accounts := map[string]sharedAccount{}
	for user, c := range a.mu.verified {
		if c.sequence > sequence {
			accounts[user] = sharedAccount{c.id, hashDigest(c.account)}
		}
	}
	return SharedLogins{LoginCursor{a.process, a.mu.sequence}, accounts}
}

// AdoptLogins records the logins of another host. It skips an account whose stored hash differs here, and
// then returns false. One of the two hosts has old metadata, so the caller must fetch these changes again.
func (a *Authenticator) AdoptLogins(logins SharedLogins) (complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	complete = true
	for user, shared := range logins.Accounts {
		account := a.users.User(user)
		if hashDigest(account) != shared.HashDigest {
			complete = false
			continue
		}
		a.rememberLocked(shared.Fingerprint, account)
	}
	return complete
}
