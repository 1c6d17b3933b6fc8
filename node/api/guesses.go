package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"
)

// A client that tries passwords gets a few for nothing and then waits between two of them,
// each time twice as long. What counts is the account together with the address: a
// stranger slows itself and not root, who comes from elsewhere. Whoever was let in
// before does not wait at all, also from the same address.
const (
	freeGuesses = 5   // wrong passwords for one account
	freeNames   = 100 // the same for all accounts together: a site behind one address has many devices
	firstWait   = time.Second
	longestWait = time.Minute
	burstOver   = 10 * time.Minute // without a guess: all is forgotten
	maxBursts   = 8192             // when full, all are forgotten
	maxNamed    = 64               // bytes of a name in the log, which may be anything
)

// guesses counts wrong passwords. It is safe for concurrent use.
type guesses struct {
	log *slog.Logger

	mu     sync.Mutex
	bursts map[guesser]*burst
	wrong  uint64 // all there were
	slowed uint64 // requests that were refused without a comparison
}

// guesser is an address, and the account that it tries; without a name: all that it
// tries.
type guesser struct {
	from netip.Prefix
	user string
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
	return fmt.Sprintf("%v: too many wrong passwords from %s, the next one is looked at in %v", ErrAuthFailed, nameOf(e.From), e.Wait.Round(time.Second)+time.Second)
}

func (e *TooManyGuessesError) Unwrap() error { return ErrAuthFailed }

// nameOf is an address as people read it.
func nameOf(from netip.Prefix) string {
	if !from.IsValid() {
		return "this machine"
	}
	return from.Addr().String()
}

// try lets a password be compared, or says how long not. It counts as wrong until it
// was right: so it does not help to try many at once.
func (g *guesses) try(user string, from netip.Prefix) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	all := []struct {
		who  guesser
		free int
	}{{guesser{from, user}, freeGuesses}, {guesser{from, ""}, freeNames}}
	for _, a := range all {
		if b := g.bursts[a.who]; b != nil && now.Before(b.next) {
			g.slowed++
			return &TooManyGuessesError{from, b.next.Sub(now)}
		}
	}
	for _, a := range all {
		b := g.bursts[a.who]
		if b == nil || now.Sub(b.last) > burstOver {
			if g.bursts == nil || len(g.bursts) >= maxBursts {
				g.bursts = map[guesser]*burst{}
			}
			b = &burst{}
			g.bursts[a.who] = b
		}
		b.tries++
		b.last = now
		if over := b.tries - a.free; over >= 0 {
			b.next = now.Add(min(longestWait, firstWait<<min(over, 10)))
			if over == 0 {
				g.log.Warn("many wrong passwords: whoever sends them has to wait between two", "user", a.who.user[:min(len(a.who.user), maxNamed)], "from", nameOf(from))
			}
		}
	}
	return nil
}

// record takes what a comparison has shown. A right password takes back what try has
// counted, and all that the account was tried before from there.
func (g *guesses) record(user string, from netip.Prefix, right bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !right {
		g.wrong++
		return
	}
	delete(g.bursts, guesser{from, user})
	if b := g.bursts[guesser{from, ""}]; b != nil && b.tries > 0 {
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
