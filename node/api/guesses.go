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

// After a few wrong passwords an address must wait between attempts, twice as long each time.
// Attempts are counted by account and address, so an attacker cannot lock root out elsewhere.
const (
	freeGuesses = 5   // wrong passwords for one account
	freeNames   = 100 // the same for all accounts together: a site behind one address has many devices
	firstWait   = time.Second
	longestWait = time.Minute
	burstOver   = 10 * time.Minute // a count is reset after this long without an attempt
	maxBursts   = 1 << 16          // counts; one more evicts a random one
	maxNamed    = 64               // bytes that are kept of a user name, which may be anything
)

// guesses counts wrong passwords. It is safe for concurrent use.
type guesses struct {
	log *slog.Logger

	mu     sync.Mutex
	bursts map[guesser]*burst
	wrong  uint64 // all there were
	slowed uint64 // requests that were refused without a comparison
}

// guesser is an address and the account that it tries. An empty user stands for all accounts.
type guesser struct {
	from netip.Prefix
	user string
}

func guesserOf(user string, from netip.Prefix) guesser {
	return guesser{from, user[:min(len(user), maxNamed)]}
}

type burst struct {
	tries int // under way or wrong
	last  time.Time
	next  time.Time // no earlier
}

// TooManyGuessesError refuses a password that was not looked at.
type TooManyGuessesError struct {
	From netip.Prefix
	Wait time.Duration
}

func (e *TooManyGuessesError) Error() string {
	wait := (e.Wait + time.Second - 1).Truncate(time.Second) // rounded up
	return fmt.Sprintf("%v: too many wrong passwords from %s; try again in %v", ErrAuthFailed, nameOf(e.From), wait)
}

func (e *TooManyGuessesError) Unwrap() error { return ErrAuthFailed }

// nameOf is an address as people read it.
func nameOf(from netip.Prefix) string {
	if !from.IsValid() {
		return "this machine"
	}
	return from.Addr().String()
}

// throttled returns a *TooManyGuessesError if the address must wait before it tries the account.
func (g *guesses) throttled(user string, from netip.Prefix) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, key := range []guesser{guesserOf(user, from), {from: from}} {
		if b := g.bursts[key]; b != nil && time.Now().Before(b.next) {
			g.slowed++
			return &TooManyGuessesError{from, time.Until(b.next)}
		}
	}
	return nil
}

// count counts an attempt as wrong before its result is known, so that parallel attempts gain nothing.
func (g *guesses) count(user string, from netip.Prefix) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.countLocked(guesserOf(user, from), freeGuesses)
	g.countLocked(guesser{from: from}, freeNames)
}

func (g *guesses) countLocked(key guesser, free int) {
	now, b := time.Now(), g.bursts[key]
	if b == nil || now.Sub(b.last) > burstOver {
		b, key.user = &burst{}, strings.Clone(key.user) // it would keep the whole header alive
		putBounded(g.bursts, maxBursts, key, b)
	}
	b.tries++
	b.last = now
	if over := b.tries - free; over >= 0 {
		b.next = now.Add(min(longestWait, firstWait<<min(over, 10)))
		if over == 0 {
			g.log.Warn("many wrong passwords: the address is throttled", "user", key.user, "from", nameOf(key.from))
		}
	}
}

// failed logs that a counted attempt was refused. enabled is whether the account may log in at all.
func (g *guesses) failed(user string, from netip.Prefix, enabled bool) {
	reason := "wrong password"
	if !enabled {
		reason = "account is disabled or does not exist"
	}
	g.log.Warn(msgLoginRefused, "user", guesserOf(user, from).user, "from", nameOf(from), "reason", reason)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.wrong++
}

// succeeded undoes the count of a correct password, and resets the count of the account at that address.
func (g *guesses) succeeded(user string, from netip.Prefix) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.bursts, guesserOf(user, from))
	if b := g.bursts[guesser{from: from}]; b != nil && b.tries > 0 {
		b.tries--
	}
}

func (g *guesses) collect(t *MetricText) {
	g.mu.Lock()
	defer g.mu.Unlock()
	t.Family("tnode_wrong_passwords_total", "counter", "Passwords of clients that were compared and wrong.")
	t.Sample(float64(g.wrong))
	t.Family("tnode_slowed_logins_total", "counter", "Logins refused unseen after too many wrong passwords.")
	t.Sample(float64(g.slowed))
}

// origin is where a request comes from; nothing valid: not over a network.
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
	return conn == nil || conn.here // nil: no request of a client
}
