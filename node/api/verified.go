package api

import (
	"context"
	"crypto/sha256"
	"maps"
	"net/netip"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file keeps the correct credentials and the known clients of an Authenticator, and passes them
// between the data hosts. Otherwise a new master would hash the passwords of all collectors one after
// the other, and would throttle those that share an address with a misconfigured device.
//
// Each change gets a sequence number. Another host fetches the changes after its cursor with AwaitLogins,
// and records them with AdoptLogins as changes of its own. A login therefore outlives the host that
// verified it, until all hosts are down at the same time.
//
// Invariant: a credential is recorded only while its stored hash is the current one on this host.
// Revocation does not depend on the exchange: a new stored hash gives every password a new fingerprint.

// knownFor is how long a client stays known without a login. Its address may since have gone to another machine.
const knownFor = 30 * 24 * time.Hour

// A credential is the password that matches the stored hash of an account.
type credential struct {
	id      fingerprint
	account meta.User // as it was when the password was checked
}

// knownClient is the state of a login that has succeeded.
type knownClient struct {
	user     string
	lastDay  time.Time // of the latest login; it is a whole day, so that an active client causes one change a day
	sequence uint64    // of the latest change
}

func dayOf(t time.Time) time.Time { return t.UTC().Truncate(24 * time.Hour) }

// A LoginCursor is a position in the changes of one Authenticator. The zero value precedes all changes.
type LoginCursor struct {
	Process  string
	Sequence uint64
}

// SharedLogins are the changes of an Authenticator up to Cursor. They contain fingerprints, and must be
// sent only to data hosts of the cluster. The largest possible value is about 5 MB in JSON.
type SharedLogins struct {
	Cursor   LoginCursor
	Accounts map[string]sharedAccount // by user
}

type sharedAccount struct {
	Fingerprint fingerprint
	HashDigest  [sha256.Size]byte          // identifies the stored hash without revealing its salt
	Clients     map[netip.Prefix]time.Time // the values are knownClient.lastDay
}

func hashDigest(account meta.User) [sha256.Size]byte {
	return sha256.Sum256([]byte(loginVersion(account)))
}

// rememberLocked records a login that has succeeded on the given day, on this host or another.
func (a *Authenticator) rememberLocked(l login, account meta.User, day time.Time) {
	if !day.After(a.mu.knownClients[l].lastDay) {
		return
	}
	// The account may have changed while the password waited to be hashed.
	if !a.isCurrent(account) {
		return
	}

	a.mu.verified[account.Name] = credential{l.id, account}
	a.mu.sequence++
	putBounded(a.mu.knownClients, maxKnownClients, l, knownClient{account.Name, day, a.mu.sequence})
	a.changed.Notify()
}

// ForgetRevoked removes the fingerprints of accounts that were dropped, disabled or given a new password.
// They can no longer log in, but would help a reader of this process's memory to guess a former password.
func (a *Authenticator) ForgetRevoked() {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.mu.verified, func(_ string, c credential) bool { return !a.isCurrent(c.account) })
	maps.DeleteFunc(a.mu.knownClients, func(l login, k knownClient) bool { return a.mu.verified[k.user].id != l.id })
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
	for l, k := range a.mu.knownClients {
		if k.sequence <= sequence || a.mu.verified[k.user].id != l.id {
			continue
		}
		if _, listed := accounts[k.user]; !listed {
			accounts[k.user] = sharedAccount{l.id, hashDigest(a.mu.verified[k.user].account), map[netip.Prefix]time.Time{}}
		}
		accounts[k.user].Clients[l.from] = k.lastDay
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
		for from, day := range shared.Clients {
			a.rememberLocked(login{shared.Fingerprint, from}, account, day)
		}
	}
	return complete
}
