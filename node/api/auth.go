package api

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
)

// This file authenticates clients by password, by token (token.go), or by their use of the Unix
// socket. Package access checks their rights. A generated password has a fast hash. Any other one is
// hashed slowly, so the results are cached. The caches are in memory, and guarded by Authenticator.mu.
// The data hosts share the correct credentials (verified.go).
//
// Invariant: a login reads its account once. The check, the caches, the session (access.Session.Login) and any
// token refer to that state, so none of them outlives a password that is changed meanwhile.
//
// A credential is a user name with a password. The throttle (throttle.go) limits the wrong ones of each address.

// Authentication errors. The first four report a missing or malformed Authorization header.
var (
	ErrNoAuth     = errors.New("no auth info input")
	ErrAuthScheme = errors.New("invalid type of Authorization")
	ErrAuthBasic  = errors.New("invalid basic Authorization")
	ErrAuthTaosd  = errors.New("invalid taosd Authorization")
	// ErrAuthFailed reports well-formed credentials with a wrong user, password or token.
	// It does not reveal which was wrong.
	ErrAuthFailed = errors.New("Authentication failure") //nolint:staticcheck // the text is part of the protocol
	// ErrDefaultPassword reports that a remote client or a web page used the publicly known default password.
	ErrDefaultPassword = fmt.Errorf("%w: the default password is refused", ErrAuthFailed)
	// errNoDefaultPassword depends only on the password that was tried, so it reveals nothing about the account.
	errNoDefaultPassword = fmt.Errorf("%w: there is no default password; give the account's own, "+
		"or set one on a data host with tnode password", ErrAuthFailed)
)

// SetChallenge sets the WWW-Authenticate header of a 401 response, unless it is already set. Many
// clients send credentials only after a challenge.
func SetChallenge(w http.ResponseWriter) {
	if w.Header().Get("WWW-Authenticate") == "" {
		w.Header().Set("WWW-Authenticate", `Basic realm="tnode", charset="UTF-8"`)
	}
}

// Users provides the Authenticator with the host's latest in-memory account data.
type Users interface {
	// User returns an account, or the zero User if it does not exist.
	User(name string) meta.User
	// VerifyPassword is meta.User.VerifyPassword, which is slow on purpose.
	VerifyPassword(account meta.User, password string) bool
	// AddFastHash reports the correct, generated password of an account that lacks its fast hash. It must not block.
	AddFastHash(account meta.User, password string)
}

const (
	// refusedTTL is how long a wrong credential is cached after its last use. It outlasts the count of the throttle,
	// so the repetitions of one outdated password never add up, whatever their interval.
	refusedTTL    = resetAfter + time.Minute
	tokenLifetime = 24 * time.Hour

	maxRefused = 4096 // a full cache evicts a random entry

	// maxComparing is how many credentials may wait for the slow hash. Each takes 20 ms.
	maxComparing = 64
)

// msgLoginRefused is a message of the audit log. See docs/reference/security.md.
const msgLoginRefused = "login refused"

// Authenticator checks passwords and tokens. It is safe for concurrent use.
//
// A correct password without a fast hash is hashed once, by the first host that receives it. After that,
// its fingerprint is looked up in a cache. The fingerprint covers the stored hash, so ALTER USER and
// DROP USER take effect at once.
//
// Invariant: a typed password from an address that is throttled, or that finds the queue full, is rejected
// even if it is cached as correct. Otherwise a client could test guesses against the cache without limit.
// A generated password cannot be guessed, and a client on the Unix socket need not guess.
type Authenticator struct {
	users    Users
	throttle loginThrottle
	logins   *loginLog
	senders  *senders.Table // set by NewSenders; may be nil
	logouts  Logouts        // set by RegisterLogout; may be nil
	secret   func() []byte  // cluster secret; makes tokens valid on every host
	process  string         // random; distinguishes this Authenticator's LoginCursors from those before a restart
	changed  loop.Signal    // mu.sequence has grown

	hashMu       sync.Mutex    // held while a password is hashed, which costs a core and 19 MiB
	socketHashMu sync.Mutex    // replaces hashMu for the Unix socket, so that an operator does not queue behind strangers
	hashes       atomic.Uint64 // passwords hashed since the process started

	// Lock order: mu, then throttle.mu, then logins.mu.
	mu struct {
		sync.Mutex
		verified map[string]credential // by user; at most one for each account
		sequence uint64                // of the latest change to verified

		refused      map[fingerprint]time.Time   // wrong credentials, and when each cache entry expires
		countedUntil map[login]time.Time         // until when a refusal is not counted or logged again
		comparing    map[fingerprint]*comparison // credentials that are being hashed or wait for it; at most maxComparing + maxSocketConns
	}
}

// A fingerprint is the SHA-256 of a user, a password and the stored hash, which contains a random salt.
// Together with the stored hash it allows fast guessing, so it must never reach a file, a log or the arbitrator.
type fingerprint [sha256.Size]byte

// An attempt is a login whose password has not matched a fast hash.
type attempt struct {
	login
	user      string    // as the client has sent it
	account   meta.User // zero if it does not exist
	generated bool      // meta.User.IsGenerated
	local     bool      // over the Unix socket
}

// login is a credential that is used from an address.
type login struct {
	id   fingerprint
	from netip.Prefix
}

// comparison is a running check of a password. All requests with that credential wait for it.
type comparison struct {
	done    chan struct{}
	correct bool // valid once done is closed
}

// NewAuthenticator returns an Authenticator. Tokens are signed with the cluster secret, so
// every host accepts them. clusterSecret is called on each use because the host may join
// a cluster later.
func NewAuthenticator(users Users, clusterSecret func() []byte, log *slog.Logger) *Authenticator {
	a := &Authenticator{users: users, secret: clusterSecret, logins: newLoginLog(log), process: rand.Text()}
	a.throttle = loginThrottle{logFor: a.logFor, counts: map[throttleKey]*failureCount{}}
	a.mu.verified = map[string]credential{}
	a.mu.refused, a.mu.countedUntil = map[fingerprint]time.Time{}, map[login]time.Time{}
	a.mu.comparing = map[fingerprint]*comparison{}
	return a
}

// logFor returns the rate-limited logger for a name that a client has sent. All names that cannot
// log in share one, because a client can invent any number of them.
func (a *Authenticator) logFor(user string) *slog.Logger {
	if !a.users.User(user).Enabled {
		user = ""
	}
	return a.logins.limited(user)
}

// Authenticate verifies the credentials of r and returns its session. A request without
// credentials on the host's Unix socket is authenticated as root.
func (a *Authenticator) Authenticate(r *http.Request) (access.Session, error) {
	s, err := a.authenticate(r.Context(), r.Header.Get("Authorization"))
	return beginSession(r, s, err)
}

// beginSession completes the session of r, whose authentication ended with err.
func beginSession(r *http.Request, s access.Session, err error) (access.Session, error) {
	s.Address = sessionAddress(r)
	origin, imports := Preference(r.Header, "import")
	s.Import, s.Copies = imports, origin == "copy"
	if err == nil {
		err = beginRequest(r, s.User)
	}
	return s, err
}

// sessionAddress returns the access.Session.Address of r.
func sessionAddress(r *http.Request) string { return hostOf(r.RemoteAddr) }

func hostOf(remote string) string {
	if host, _, _ := net.SplitHostPort(remote); host != "" {
		return host
	}
	return access.SocketAddress
}

// guard returns a handler that checks the method, authenticates the request and calls serve.
// It sends errors as JSON with their code.
func (a *Authenticator) guard(method string, serve func(http.ResponseWriter, *http.Request, access.Session) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != method {
			w.Header().Set("Allow", method)
			http.Error(w, "send a "+method, http.StatusMethodNotAllowed)
			return
		}
		s, err := a.Authenticate(r)
		if err == nil {
			err = serve(w, r, s)
		}
		if err == nil {
			return
		}
		f := Describe(err)
		switch { // only /rest/ follows TDengine, which refuses with status 200
		case f.Status == http.StatusUnauthorized, f.Code == errcode.AuthFailure:
			f.Status = http.StatusUnauthorized
			SetChallenge(w)
		case f.Code == errcode.Denied:
			f.Status = http.StatusForbidden
		}
		writeFailure(w, r, f)
	})
}

func (a *Authenticator) authenticate(ctx context.Context, header string) (s access.Session, err error) {
	if header == "" && overSocket(ctx) {
		a.logins.record(superUser, clientAddress(ctx))
		return access.Session{User: superUser}, nil
	}
	if header == "" {
		return s, ErrNoAuth
	}
	scheme, rest, _ := strings.Cut(header, " ")
	rest = strings.TrimSpace(rest)
	switch {
	case strings.EqualFold(scheme, "Basic"):
		plain, err := base64.StdEncoding.DecodeString(rest)
		if err != nil {
			return s, ErrAuthBasic
		}
		user, password, ok := strings.Cut(string(plain), ":")
		if !ok || user == "" || password == "" {
			return s, ErrAuthBasic
		}
		return a.Login(ctx, user, password)
	case strings.EqualFold(scheme, "Taosd"):
		return a.checkToken(ctx, rest)
	}
	return s, ErrAuthScheme
}

// Collect writes the metrics for hashed, failed and throttled logins.
func (a *Authenticator) Collect(t *Scrape) {
	a.mu.Lock()
	verified := len(a.mu.verified)
	a.mu.Unlock()

	t.Gauge("tnode_verified_accounts", "Accounts whose slowly hashed password this host has cached as correct.").Sample(float64(verified))
	t.Counter("tnode_password_hashes_total", "Client passwords that this host has hashed slowly.").Sample(float64(a.hashes.Load()))
	a.throttle.collect(t)
}

// Login returns a session if the password is correct and may be used from the client's address.
// After an error, the session only names the claimed user.
func (a *Authenticator) Login(ctx context.Context, user, password string) (access.Session, error) {
	account := a.users.User(user)
	if account.MatchesFastHash(password) {
		return a.accept(ctx, account)
	}

	// A wrong generated password takes this path too. A quicker refusal would reveal that the account exists.
	try := attempt{
		login:     login{fingerprintOf(user, password, account), clientAddress(ctx)},
		user:      user,
		account:   account,
		generated: account.IsGenerated(password),
		local:     overSocket(ctx),
	}
	if err := a.compare(ctx, try, password); err != nil {
		if password == meta.DefaultPassword && err == ErrAuthFailed { //nolint:errorlint // a wrapped one has its own remedy
			err = errNoDefaultPassword
		}
		return access.Session{User: user}, err
	}

	if try.generated {
		a.users.AddFastHash(account, password)
	}
	return a.accept(ctx, account)
}

// accept completes a login whose password or token has matched account, and records it for checkLogin.
func (a *Authenticator) accept(ctx context.Context, account meta.User) (access.Session, error) {
	s := access.Session{User: account.Name, Login: &account}
	if !a.isCurrent(account) { // it has changed while the password waited to be hashed
		return s, ErrAuthFailed
	}
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil { // no client sent the request
		return s, nil
	}

	conn.loginValid.Store(new(func() bool { return a.isCurrent(account) }))
	if err := a.checkDefaultPassword(ctx, conn, account); err != nil {
		return s, err
	}
	a.logins.record(account.Name, conn.from)
	return s, nil
}

// isCurrent reports whether a login to this state of an account is still valid.
func (a *Authenticator) isCurrent(account meta.User) bool {
	current := a.users.User(account.Name)
	return current.Enabled && current.SameLogin(account)
}

// checkLogin returns ErrAuthFailed if the account of a request was dropped, disabled or given a new
// password since its login.
func checkLogin(ctx context.Context) error {
	conn, _ := ctx.Value(connKey{}).(*clientConn)
	if conn == nil {
		return nil
	}
	if valid := conn.loginValid.Load(); valid != nil && !(*valid)() {
		return fmt.Errorf("%w: the account or its password has changed; connect again", ErrAuthFailed)
	}
	return nil
}

// checkDefaultPassword rejects the default password unless the client is on this machine, and is not
// a page of another web site.
func (a *Authenticator) checkDefaultPassword(ctx context.Context, conn *clientConn, account meta.User) error {
	if overSocket(ctx) || !account.Default {
		return nil
	}
	user := account.Name
	var reason, detail string
	switch {
	case !conn.local:
		reason, detail = "default password from another machine", "from other machines; on a data host, run"
	case conn.rebound:
		reason, detail = "default password with a foreign Host header", "with this Host header; connect to localhost, or run"
	default:
		return nil
	}
	a.logFor(user).Warn(msgLoginRefused, "user", user, "from", formatAddress(conn.from), "reason", reason)
	return fmt.Errorf("%w %s: tnode password -u %s", ErrDefaultPassword, detail, user)
}

// compare checks a password against the stored hash, in these steps:
//
//  1. lookupOrBegin applies the throttle and consults the caches. Most requests end here.
//  2. On a cache miss, the first request with this credential hashes the password, reports the
//     result to the throttle and caches it.
//  3. Concurrent requests with the same credential wait for that result.
func (a *Authenticator) compare(ctx context.Context, try attempt, password string) error {
	c, mustHash, err := a.lookupOrBegin(try)
	if c == nil {
		return err
	}

	if mustHash {
		correct := a.verify(try, password)
		if correct {
			a.throttle.succeeded(try.user, try.from)
		} else {
			a.throttle.failed(try.user, try.from, try.account.Enabled)
		}
		a.finish(try, correct)
	}

	select {
	case <-c.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	if c.correct {
		return nil
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refuseLocked(try)
}

// verify waits for its turn, and hashes a password unless another host has verified it meanwhile.
func (a *Authenticator) verify(try attempt, password string) bool {
	turn := &a.hashMu
	if try.local {
		turn = &a.socketHashMu
	}
	turn.Lock()
	defer turn.Unlock()

	a.mu.Lock()
	verified := a.mu.verified[try.user].id == try.id
	a.mu.Unlock()
	if verified {
		return true
	}

	a.hashes.Add(1)
	return a.users.VerifyPassword(try.account, password)
}

// refuseLocked refuses a credential that is known to be wrong. Another address may have caused
// the comparison, so it counts and logs the attempt unless that was already done for this address.
func (a *Authenticator) refuseLocked(try attempt) error {
	if !time.Now().Before(a.mu.countedUntil[try.login]) {
		a.throttle.count(try.user, try.from)
		a.throttle.failed(try.user, try.from, try.account.Enabled)
	}
	putBounded(a.mu.countedUntil, maxRefused, try.login, a.mu.refused[try.id])
	return ErrAuthFailed
}

// lookupOrBegin decides a login without hashing if it can, and otherwise joins or begins a comparison. The
// first matching line applies:
//
//	case                                      c         mustHash   err
//	generated, and cached as correct          nil       false      nil
//	not local, throttled                      nil       false      *TooManyGuessesError
//	not local, too many others waiting        nil       false      ErrOverloaded
//	cached as correct                         nil       false      nil
//	cached as wrong                           nil       false      ErrAuthFailed
//	another request is hashing it             running   false      nil
//	otherwise                                 new       true       nil
//
// If mustHash is true, the caller must verify the password and call finish.
func (a *Authenticator) lookupOrBegin(try attempt) (c *comparison, mustHash bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	c = a.mu.comparing[try.id]
	verified := a.mu.verified[try.user].id == try.id
	if verified && try.generated {
		return nil, false, nil
	}

	// The limits come before the caches. Otherwise a throttled client could keep guessing, and would recognize a
	// password that is cached as correct.
	if !try.local {
		if err := a.throttle.throttled(try.user, try.from); err != nil {
			return nil, false, err
		}
		if len(a.mu.comparing) >= maxComparing {
			return nil, false, ErrOverloaded
		}
	}

	switch {
	case verified:
		return nil, false, nil
	case now.Before(a.mu.refused[try.id]):
		a.mu.refused[try.id] = now.Add(refusedTTL) // a repetition is not a new guess
		return nil, false, a.refuseLocked(try)
	case c != nil:
		return c, false, nil
	}

	a.throttle.count(try.user, try.from)
	c = &comparison{done: make(chan struct{})}
	a.mu.comparing[try.id] = c
	return c, true, nil
}

// finish caches the result of a comparison, and wakes the requests that wait for it.
func (a *Authenticator) finish(try attempt, correct bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.mu.comparing[try.id]
	delete(a.mu.comparing, try.id)
	if correct {
		a.rememberLocked(try.id, try.account)
	} else {
		putBounded(a.mu.refused, maxRefused, try.id, time.Now().Add(refusedTTL))
		putBounded(a.mu.countedUntil, maxRefused, try.login, a.mu.refused[try.id])
	}
	c.correct = correct
	close(c.done)
}

// putBounded stores a value. If m then has more than limit entries, it deletes another one at random.
func putBounded[K comparable, V any](m map[K]V, limit int, key K, value V) {
	m[key] = value
	if len(m) <= limit {
		return
	}
	for other := range m {
		if other != key {
			delete(m, other)
			return
		}
	}
}

// loginVersion returns a string that changes whenever meta.User.SameLogin becomes false: with the password, and when the
// account is disabled, or is dropped and then restored. It is part of the formats of tokens and of SharedLogins.
func loginVersion(account meta.User) string {
	if !account.Enabled {
		return ""
	}
	b := append(make([]byte, 0, 128), account.Hash...)
	b = binary.BigEndian.AppendUint32(b, account.TokenGeneration)
	return string(binary.BigEndian.AppendUint64(b, uint64(account.Created.UnixMilli())))
}

// fingerprintOf returns the same result on every host. It is part of the format of SharedLogins.
func fingerprintOf(user, password string, account meta.User) fingerprint {
	input := make([]byte, 0, 512)
	for _, part := range []string{user, password, loginVersion(account)} {
		input = binary.LittleEndian.AppendUint64(input, uint64(len(part)))
		input = append(input, part...)
	}
	id := sha256.Sum256(input)
	clear(input)
	return id
}
