package api

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"
)

// The refusals of a request's credentials. The first four never reach the SQL
// layer.
var (
	ErrNoAuth     = errors.New("no auth info input")
	ErrAuthScheme = errors.New("invalid type of Authorization")
	ErrAuthBasic  = errors.New("invalid basic Authorization")
	ErrAuthTaosd  = errors.New("invalid taosd Authorization")
	// ErrAuthFailed is a well-formed but wrong user, password or token. It does
	// not say which.
	ErrAuthFailed = errors.New("Authentication failure") //nolint:staticcheck // the text is part of the protocol
	// ErrFirstPassword is a right one that everybody knows.
	ErrFirstPassword = fmt.Errorf("%w: the password of every new cluster is good on a data host itself only", ErrAuthFailed)
)

// Challenge says with a refusal, in WWW-Authenticate, how to log in: many programs
// send nothing before they are asked.
const Challenge = `Basic realm="tnode", charset="UTF-8"`

// Users is what the Authenticator asks about users: the newest that the host has, from
// its own memory.
type Users interface {
	// PasswordHash returns what is stored for the user; false: no such user.
	PasswordHash(user string) (hash string, ok bool)
	// FirstPassword reports whether the user has the one that every new cluster has.
	FirstPassword(user string) bool
	// VerifyPassword compares. It is slow on purpose, also for a user that does
	// not exist, so that the time tells nobody which names do.
	VerifyPassword(user, password string) bool
}

// How long things are believed, and how much of it.
const (
	verifiedFor = 60 * time.Second // so long after its last use a right credential is remembered
	tokenLife   = 24 * time.Hour
	refusedFor  = 60 * time.Second // a wrong one after it was compared: its client tries again and again
	maxVerified = 4096             // credentials remembered; when full, all are forgotten
	maxRefused  = 4096             // likewise
	// verifiers is how many comparisons run at once, as each costs a core and much
	// memory: one for clients that were let in before, one for unknown ones.
	verifiers = 2
	// maxUnknown is how many wait for theirs, 20 ms each.
	maxUnknown = 64
)

// Authenticator decides who may log in. A password is compared when it comes for the
// first time or after a minute's silence; in between an HMAC of it under a key of
// this process stands for it. Whoever works never waits for a comparison. The HMAC
// covers the stored hash, so ALTER USER and DROP USER end it at once.
//
// However many come with wrong passwords, a client that was let in once does not wait
// for them: unknown ones have a queue of their own, which is short, and guesses slows
// those that are wrong again and again.
type Authenticator struct {
	users   Users
	guesses guesses
	key     [32]byte      // of this process
	macs    sync.Pool     // of *fingerprinter, each under key
	secret  func() []byte // of the cluster, so that a token is good on every host

	known, unknown sync.Mutex // held while a password of theirs is compared

	// Lock order: mu, then guesses.mu.
	mu struct {
		sync.Mutex
		verified map[fingerprint]time.Time // until when; a known one is kept longer
		refused  map[fingerprint]time.Time // until when
		compared map[fingerprint]*comparison
		unknown  int // in compared
	}
}

// fingerprint stands for a user, a password and the hash that is stored.
type fingerprint [32]byte

// comparison is one under way; all who bring the same wait for it.
type comparison struct {
	known bool
	done  chan struct{} // closed at its end
	right bool          // to be read then
}

// NewAuthenticator makes an Authenticator. The cluster's secret makes a token that one
// host issued good on all of them; it is asked for each time, as a host may
// join a cluster later.
func NewAuthenticator(users Users, clusterSecret func() []byte, log *slog.Logger) *Authenticator {
	a := &Authenticator{users: users, secret: clusterSecret, guesses: guesses{log: log}}
	a.mu.verified, a.mu.refused = map[fingerprint]time.Time{}, map[fingerprint]time.Time{}
	a.mu.compared = map[fingerprint]*comparison{}
	rand.Read(a.key[:]) // never fails (crypto/rand, Go 1.24)
	a.macs.New = func() any { return &fingerprinter{mac: hmac.New(sha256.New, a.key[:])} }
	return a
}

// Authenticate says who sent a request with this Authorization header. Without one
// only a tool over this host's own data directory is let in, as root.
func (a *Authenticator) Authenticate(ctx context.Context, header string) (user string, err error) {
	if header == "" && overSocket(ctx) {
		return superUser, nil
	}
	if header == "" {
		return "", ErrNoAuth
	}
	scheme, rest, _ := strings.Cut(header, " ")
	rest = strings.TrimSpace(rest)
	switch {
	case strings.EqualFold(scheme, "Basic"):
		plain, err := base64.StdEncoding.DecodeString(rest)
		if err != nil {
			return "", ErrAuthBasic
		}
		user, password, ok := strings.Cut(string(plain), ":")
		if !ok || user == "" || password == "" {
			return "", ErrAuthBasic
		}
		return user, a.Check(ctx, user, password)
	case strings.EqualFold(scheme, "Taosd"):
		return a.checkToken(ctx, rest)
	}
	return "", ErrAuthScheme
}

// Collect writes the metrics of those who were not let in.
func (a *Authenticator) Collect(t *MetricText) { a.guesses.collect(t) }

// Check reports whether a password is right, and good where the request comes from.
func (a *Authenticator) Check(ctx context.Context, user, password string) error {
	if err := a.compare(ctx, user, password); err != nil {
		return err
	}
	return a.checkFirstPassword(ctx, user)
}

// checkFirstPassword refuses the first password from other machines.
func (a *Authenticator) checkFirstPassword(ctx context.Context, user string) error {
	if a.users.FirstPassword(user) && !local(ctx) {
		return fmt.Errorf("%w; there type: tnode sql -s \"ALTER USER %s PASS '...'\"", ErrFirstPassword, user)
	}
	return nil
}

// compare compares a password with the stored one, or remembers that it did.
func (a *Authenticator) compare(ctx context.Context, user, password string) error {
	hash, _ := a.users.PasswordHash(user)
	id, from := a.fingerprint(user, password, hash), origin(ctx)
	c, mine, err := a.lookup(id, user, from)
	if c == nil {
		return err
	}
	if mine {
		lane := &a.unknown
		if c.known {
			lane = &a.known
		}
		lane.Lock()
		right := a.users.VerifyPassword(user, password)
		lane.Unlock()
		if !c.known { // a known client does not clear the wrong guesses of others at its address
			a.guesses.record(user, from, right)
		}
		a.finish(id, c, right)
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !c.right {
		return ErrAuthFailed
	}
	return nil
}

// lookup returns what is remembered, or the comparison that will tell; mine says
// that it is the caller's to make.
func (a *Authenticator) lookup(id fingerprint, user string, from netip.Prefix) (c *comparison, mine bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	until, known := a.mu.verified[id]
	switch c = a.mu.compared[id]; {
	case now.Before(until):
		a.mu.verified[id] = now.Add(verifiedFor)
		return nil, false, nil
	case now.Before(a.mu.refused[id]):
		return nil, false, ErrAuthFailed
	case c != nil:
		return c, false, nil
	case !known && a.mu.unknown >= maxUnknown:
		return nil, false, ErrOverloaded
	case !known:
		if err := a.guesses.try(user, from); err != nil {
			return nil, false, err
		}
		a.mu.unknown++
	}
	c = &comparison{known: known, done: make(chan struct{})}
	a.mu.compared[id] = c
	return c, true, nil
}

// finish remembers what a comparison has shown and tells all who wait.
func (a *Authenticator) finish(id fingerprint, c *comparison, right bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.mu.compared, id)
	if !c.known {
		a.mu.unknown--
	}
	list, most, until := a.mu.refused, maxRefused, time.Now().Add(refusedFor)
	if right {
		list, most, until = a.mu.verified, maxVerified, time.Now().Add(verifiedFor)
	}
	if len(list) >= most {
		clear(list)
	}
	list[id] = until
	c.right = right
	close(c.done)
}

// fingerprinter is an HMAC with the memory for its input. It is used again, as
// every request needs one.
type fingerprinter struct {
	mac   hash.Hash
	input []byte
}

func (a *Authenticator) fingerprint(user, password, hash string) (id fingerprint) {
	f := a.macs.Get().(*fingerprinter)
	f.input = f.input[:0]
	for _, part := range []string{user, password, hash} {
		f.input = binary.LittleEndian.AppendUint64(f.input, uint64(len(part)))
		f.input = append(f.input, part...)
	}
	f.mac.Reset()
	f.mac.Write(f.input)
	f.input = f.mac.Sum(f.input[:0])
	copy(id[:], f.input)
	// The password is overwritten only in part by the sum: clear all of it.
	clear(f.input[:cap(f.input)])
	a.macs.Put(f)
	return id
}

// A token is: expiry (8 bytes, Unix seconds), nonce (8), user, MAC (16). The
// MAC covers the stored hash too, so a changed password ends all tokens.
const tokenOverhead = 8 + 8 + 16

// Token issues a token for a user whose password has just been checked.
func (a *Authenticator) Token(user string) (string, error) {
	hash, ok := a.users.PasswordHash(user)
	if !ok {
		return "", ErrAuthFailed
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(tokenLife).Unix()))
	var nonce [8]byte
	rand.Read(nonce[:])
	b = append(append(b, nonce[:]...), user...)
	return base64.RawURLEncoding.EncodeToString(append(b, a.tokenMAC(b, hash)...)), nil
}

func (a *Authenticator) tokenMAC(body []byte, hash string) []byte {
	mac := hmac.New(sha256.New, a.secret())
	mac.Write([]byte("login token"))
	mac.Write(body)
	mac.Write([]byte(hash))
	return mac.Sum(nil)[:16]
}

func (a *Authenticator) checkToken(ctx context.Context, token string) (string, error) {
	b, err := base64.RawURLEncoding.DecodeString(token)
	if err == nil && len(b) > tokenOverhead {
		body, sum := b[:len(b)-16], b[len(b)-16:]
		user := string(body[16:])
		hash, ok := a.users.PasswordHash(user)
		if ok && subtle.ConstantTimeCompare(sum, a.tokenMAC(body, hash)) == 1 {
			if time.Now().Unix() >= int64(binary.BigEndian.Uint64(body)) {
				return "", ErrAuthFailed
			}
			return user, a.checkFirstPassword(ctx, user)
		}
	}
	if user, password, ok := oldToken(token); ok {
		return user, a.Check(ctx, user, password)
	}
	if err != nil {
		return "", ErrAuthTaosd
	}
	return "", ErrAuthFailed
}
