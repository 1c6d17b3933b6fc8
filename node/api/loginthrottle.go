package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"
)

const (
	// The wrong passwords that an address may send before it must wait.
	freeFailuresPerAccount = 5   // for one account
	freeFailuresPerAddress = 100 // for all accounts together; one address may be a site with many devices

	firstWait    = time.Second // doubles with each further wrong password
	longestWait  = time.Minute
	resetAfter   = 10 * time.Minute // without a counted attempt, a count starts again at zero
	maxCounts    = 1 << 16          // one more evicts a random count
	maxNameBytes = 64               // a user name is untrusted, and is cut to this length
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
// It holds its own lock across steps 1 and 2. Parallel attempts therefore gain nothing: each
// sees the counts of the earlier ones, even if their comparisons have not finished. An attempt
// that reuses the comparison of another address is counted only once it is known to be wrong.
//
// A loginThrottle is safe for concurrent use.
type loginThrottle struct {
	log *slog.Logger

	mu     sync.Mutex
	counts map[throttleKey]*failureCount
	wrong  uint64 // calls of failed since the process started
	slowed uint64 // attempts that throttled has refused since then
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

func (e *TooManyGuessesError) Error() string {
	wait := (e.Wait + time.Second - 1).Truncate(time.Second) // rounded up
	return fmt.Sprintf("%v: too many wrong passwords from %s; try again in %v", ErrAuthFailed, nameOf(e.From), wait)
}

func (e *TooManyGuessesError) Unwrap() error { return ErrAuthFailed }

// nameOf formats an address for logs and errors.
func nameOf(from netip.Prefix) string {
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
			t.slowed++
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
		c.next = now.Add(min(longestWait, firstWait<<min(over, 10)))
		if over == 0 {
			t.log.Warn("many wrong passwords: the address is throttled", "user", key.user, "from", nameOf(key.from))
		}
	}
}

// failed logs that a counted attempt was refused. enabled is whether the account may log in at all.
func (t *loginThrottle) failed(user string, from netip.Prefix, enabled bool) {
	reason := "wrong password"
	if !enabled {
		reason = "account is disabled or does not exist"
	}
	t.log.Warn(msgLoginRefused, "user", throttleKeyOf(user, from).user, "from", nameOf(from), "reason", reason)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wrong++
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

func (t *loginThrottle) collect(text *MetricText) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text.Family("tnode_wrong_passwords_total", "counter", "Passwords of clients that were compared and wrong.")
	text.Sample(float64(t.wrong))
	text.Family("tnode_slowed_logins_total", "counter", "Logins refused unseen after too many wrong passwords.")
	text.Sample(float64(t.slowed))
}

// origin returns the address of a request, or the zero Prefix if it did not come over a network.
func origin(ctx context.Context) netip.Prefix {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil {
		return netip.Prefix{}
	}
	return conn.from
}

// local reports whether a request comes from this machine.
func local(ctx context.Context) bool {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	return conn == nil || conn.here // conn is nil if no client sent the request
}
