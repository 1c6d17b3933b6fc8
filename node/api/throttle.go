package api

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file slows down password guessing, with an exponential backoff for each client address. The
// counts are in memory, bounded in number, and guarded by loginThrottle.mu.

const (
	// The wrong passwords that an address may send before it must wait.
	freeFailuresPerAccount = 5   // for one account
	freeFailuresPerAddress = 100 // for all accounts together; one address may be a site with many devices

	initialBackoff = time.Second // doubles with each further wrong password
	maxBackoff     = time.Minute
	resetAfter     = 10 * time.Minute // without a counted attempt, a count starts again at zero
	maxCounts      = 1 << 16          // one more evicts a random count
	maxNameBytes   = 64               // a user name is untrusted, and is cut to this length
)

// loginThrottle makes an address wait after too many wrong passwords. Every count belongs to
// one address, so an attacker cannot lock an account out elsewhere. Each host counts separately.
//
// For an attempt, the Authenticator calls in this order:
//
//  1. throttled, and refuses the attempt if the address must wait;
//  2. count, which assumes that the password is wrong;
//  3. succeeded or failed, once the password has been compared.
//
// Authenticator.mu is held across steps 1 and 2. Parallel attempts therefore gain nothing: each
// sees the counts of the earlier ones, even if their comparisons have not finished. If two addresses
// send the same credential, they can share one comparison. The second attempt is then counted only
// once the password is known to be wrong.
//
// A loginThrottle is safe for concurrent use.
type loginThrottle struct {
	logFor func(user string) *slog.Logger

	mu              sync.Mutex
	counts          map[throttleKey]*failureCount
	failures        uint64 // calls of failed since the process started
	throttledLogins uint64 // attempts that throttled has refused since then
}

// throttleKey is an address and the account that it tries. An empty user stands for all accounts.
type throttleKey struct {
	from netip.Prefix
	user string
}

func throttleKeyOf(user string, from netip.Prefix) throttleKey {
	return throttleKey{from, user[:min(len(user), maxNameBytes)]}
}

// failureCount is the state of one throttleKey.
type failureCount struct {
	tries int       // attempts that were wrong or are still being compared
	last  time.Time // when the latest attempt was counted
	next  time.Time // attempts before this time are refused
}

// TooManyGuessesError refuses an attempt whose password was not compared.
type TooManyGuessesError struct {
	From netip.Prefix
	Wait time.Duration
}

// Error names the address and the time that it must wait.
func (e *TooManyGuessesError) Error() string {
	wait := (e.Wait + time.Second - 1).Truncate(time.Second) // rounded up
	return fmt.Sprintf("%v: %s from %s; try again in %v", ErrAuthFailed, errcode.LoginThrottled, formatAddress(e.From), wait)
}

// Unwrap returns ErrAuthFailed.
func (e *TooManyGuessesError) Unwrap() error { return ErrAuthFailed }

// IsPostponed reports whether a login has failed without a check of its password, which may therefore be correct.
// A program that runs unattended must be told to try again, because it stops or discards data after a refusal.
func IsPostponed(err error) bool {
	_, throttled := errors.AsType[*TooManyGuessesError](err)
	return throttled || errors.Is(err, ErrOverloaded)
}

// formatAddress formats an address for logs and errors.
func formatAddress(from netip.Prefix) string {
	if !from.IsValid() {
		return "this machine"
	}
	return from.Addr().String()
}

// throttled returns a *TooManyGuessesError if the address must wait before it tries the account.
func (t *loginThrottle) throttled(user string, from netip.Prefix) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range []throttleKey{throttleKeyOf(user, from), {from: from}} {
		if c := t.counts[key]; c != nil && time.Now().Before(c.next) {
			t.throttledLogins++
			return &TooManyGuessesError{from, time.Until(c.next)}
		}
	}
	return nil
}

// count counts an attempt as wrong before its result is known, so that parallel attempts gain nothing.
func (t *loginThrottle) count(user string, from netip.Prefix) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.countLocked(throttleKeyOf(user, from), freeFailuresPerAccount)
	t.countLocked(throttleKey{from: from}, freeFailuresPerAddress)
}

func (t *loginThrottle) countLocked(key throttleKey, free int) {
	now, c := time.Now(), t.counts[key]
	if c == nil || now.Sub(c.last) > resetAfter {
		c, key.user = &failureCount{}, strings.Clone(key.user) // a substring would keep the whole header alive
		putBounded(t.counts, maxCounts, key, c)
	}
	c.tries++
	c.last = now
	if over := c.tries - free; over >= 0 {
		c.next = now.Add(rate.Backoff{Min: initialBackoff, Max: maxBackoff}.Delay(over))
		if over == 0 {
			t.logFor(key.user).Warn("too many wrong passwords, address rate limited", "user", key.user, "from", formatAddress(key.from))
		}
	}
}

// failed logs that a counted attempt was refused. enabled is whether the account may log in at all.
func (t *loginThrottle) failed(user string, from netip.Prefix, enabled bool) {
	reason := "wrong password"
	if !enabled {
		reason = "account is disabled or does not exist"
	}
	t.logFor(user).Warn(msgLoginRefused, "user", throttleKeyOf(user, from).user, "from", formatAddress(from), "reason", reason)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures++
}

// succeeded undoes the count of a correct password, and resets the count of the account at that address.
func (t *loginThrottle) succeeded(user string, from netip.Prefix) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.counts, throttleKeyOf(user, from))
	if c := t.counts[throttleKey{from: from}]; c != nil && c.tries > 0 {
		c.tries--
	}
}

func (t *loginThrottle) collect(text *Scrape) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text.Counter("tnode_wrong_passwords_total", "Client passwords that were checked and found wrong.").Sample(float64(t.failures))
	text.Counter("tnode_rate_limited_logins_total", "Logins refused without a password check after too many wrong passwords.").
		Sample(float64(t.throttledLogins))
}
