package api

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// fakeUsers implements Users with trivial hashes, and counts the password comparisons.
type fakeUsers struct {
	mu        sync.Mutex
	users     map[string]meta.User
	toConvert []string // the accounts that were passed to AddFastHash
	compared  atomic.Int64
}

func (b *fakeUsers) User(name string) meta.User {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.users[name]
}

func (b *fakeUsers) VerifyPassword(account meta.User, password string) bool {
	b.compared.Add(1)
	return account.Enabled && account.Hash == "hash of "+password
}

func (b *fakeUsers) AddFastHash(account meta.User, _ string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.toConvert = append(b.toConvert, account.Name)
}

// change modifies an account.
func (b *fakeUsers) change(user string, change func(*meta.User)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	account := b.users[user]
	change(&account)
	b.users[user] = account
}

func (b *fakeUsers) set(user, password string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users[user] = meta.User{
		Name: user, Hash: "hash of " + password, Enabled: true, Super: user == "root", Default: password == "taosdata", Created: time.UnixMilli(1),
	}
}

func newFakeUsers() *fakeUsers {
	b := &fakeUsers{users: map[string]meta.User{}}
	b.set("root", "taosdata")
	return b
}

// check is Login without the session.
func (a *Authenticator) check(ctx context.Context, user, password string) error {
	_, err := a.Login(ctx, user, password)
	return err
}

// tokenFor issues a token as if the user had just logged in.
func (a *Authenticator) tokenFor(ctx context.Context, user string) (string, error) {
	return a.Token(ctx, access.Session{User: user, Login: new(a.users.User(user))})
}

func secret() []byte { return []byte("secret") }

func basic(pair string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(pair)) }

func TestAuthenticate(t *testing.T) {
	a := NewAuthenticator(newFakeUsers(), secret, discardLog)
	token, err := a.tokenFor(t.Context(), "root")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, header string
		want         error
	}{
		{"no header", "", ErrNoAuth},
		{"another scheme", "Digest abc", ErrAuthScheme},
		{"not base64", "Basic !!!", ErrAuthBasic},
		{"no colon", basic("root"), ErrAuthBasic},
		{"no password", basic("root:"), ErrAuthBasic},
		{"no user", basic(":taosdata"), ErrAuthBasic},
		{"wrong password", basic("root:x"), ErrAuthFailed},
		{"unknown user", basic("joe:taosdata"), ErrAuthFailed},
		{"right", basic("root:taosdata"), nil},
		{"scheme in lower case", "b" + basic("root:taosdata")[1:], nil},
		{"token", "Taosd " + token, nil},
		{"token cut short", "Taosd " + token[:len(token)-2], ErrAuthFailed},
		{"malformed token", "Taosd ***", ErrAuthTaosd},
		{"TDengine token", "Taosd /KfeAzX/f9na8qdtNZmtONryp201ma04bEl8LcvLUd7a8qdtNZmtONryp201ma04", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			user, err := a.authenticate(context.Background(), c.header)
			if !errors.Is(err, c.want) || (err == nil && user.User != "root") {
				t.Errorf("got %+v, error %v, want error %v", user, err, c.want)
			}
		})
	}
}

func TestPasswordInUseIsComparedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		a := NewAuthenticator(b, secret, discardLog)
		check := func(password string) error { return a.check(t.Context(), "root", password) }

		var all sync.WaitGroup
		for range 64 {
			all.Go(func() {
				if err := check("taosdata"); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := b.compared.Load(); n != 1 {
			t.Errorf("64 clients at once cost %d comparisons, want 1", n)
		}

		time.Sleep(365 * 24 * time.Hour)
		if err := check("taosdata"); err != nil || b.compared.Load() != 1 {
			t.Errorf("after a long pause: got %v and %d comparisons in all, want 1", err, b.compared.Load())
		}

		b.set("root", "new")
		if err := check("taosdata"); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("old password after ALTER USER: %v, want %v", err, ErrAuthFailed)
		}
	})
}

// stuckUsers blocks forever in every password comparison except root's.
type stuckUsers struct{ *fakeUsers }

func (s stuckUsers) VerifyPassword(account meta.User, password string) bool {
	if account.Name != "root" {
		select {}
	}
	return s.fakeUsers.VerifyPassword(account, password)
}

// The queue for hashing is bounded. While strangers fill it, only a typed password from the network is refused.
func TestFullQueueStopsOnlyTypedPasswords(t *testing.T) {
	b, office := newFakeUsers(), contextFrom(t, "10.0.0.7")
	b.set("root", "my own")
	generated := b.generate("line2")
	a := NewAuthenticator(stuckUsers{b}, secret, discardLog)
	token, err := a.tokenFor(office, "root")
	if err != nil {
		t.Fatal(err)
	}

	results := make(chan error, maxComparing+1)
	for n := range cap(results) {
		go func() { results <- a.check(contextFrom(t, fmt.Sprint("10.6.6.", n)), fmt.Sprint("joe", n), "x") }()
	}
	if err := <-results; !errors.Is(err, ErrOverloaded) {
		t.Fatalf("got %v, want %v", err, ErrOverloaded)
	}

	socket := context.WithValue(t.Context(), connKey{}, &clientConn{Conn: unixConn{}})
	if err := a.check(socket, "root", "my own"); err != nil {
		t.Errorf("a typed password on the socket: %v", err)
	}
	if err := a.check(office, "root", "my own"); !errors.Is(err, ErrOverloaded) {
		t.Errorf("a typed password from the network: got %v, want %v", err, ErrOverloaded)
	}
	for _, header := range []string{basic("line2:" + generated), "Taosd " + token} {
		if _, err := a.authenticate(office, header); err != nil {
			t.Errorf("%.5s: %v", header, err)
		}
	}
}

// A client that keeps retrying a wrong password costs one comparison. The cached refusal ends
// as soon as the account's password is changed to that password.
func TestWrongPasswordIsComparedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		a := NewAuthenticator(b, secret, discardLog)
		for range 100 {
			if err := a.check(t.Context(), "root", "new"); !errors.Is(err, ErrAuthFailed) {
				t.Fatalf("got %v, want %v", err, ErrAuthFailed)
			}
		}
		if n := b.compared.Load(); n != 1 {
			t.Errorf("%d comparisons, want 1", n)
		}
		b.set("root", "new")
		if err := a.check(t.Context(), "root", "new"); err != nil {
			t.Errorf("after ALTER USER: %v", err)
		}
	})
}

func TestTokenExpiryAndRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		a := NewAuthenticator(b, secret, discardLog)
		other := NewAuthenticator(b, secret, discardLog)
		token, err := a.tokenFor(t.Context(), "root")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := other.authenticate(t.Context(), "Taosd "+token); err != nil {
			t.Errorf("another host refuses the token: %v", err)
		}
		time.Sleep(tokenLifetime)
		if _, err := a.authenticate(t.Context(), "Taosd "+token); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("expired token: got %v, want %v", err, ErrAuthFailed)
		}
		token, _ = a.tokenFor(t.Context(), "root")
		b.set("root", "new")
		if _, err := a.authenticate(t.Context(), "Taosd "+token); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("token of the old password: %v, want %v", err, ErrAuthFailed)
		}
	})
}

// The password changes between its check and the signature.
func TestTokenIsSignedWithCheckedHash(t *testing.T) {
	for _, kind := range []tokenKind{loginToken, displayToken} {
		users := newFakeUsers()
		users.set("wall", "stolen")
		a := NewAuthenticator(users, secret, discardLog)
		session, err := a.Login(t.Context(), "wall", "stolen")
		if err != nil {
			t.Fatal(err)
		}

		users.set("wall", "new")
		token, err := a.issueToken(t.Context(), session, kind, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.checkToken(t.Context(), token); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("%s: got %v, want %v", kind, err, ErrAuthFailed)
		}
	}
}

// Neither the former nor the new password passes if the account changes while the password waits to be hashed.
func TestPasswordChangesDuringComparison(t *testing.T) {
	for _, sent := range []string{"stolen", "new"} {
		synctest.Test(t, func(t *testing.T) {
			users := pausedUsers{newFakeUsers(), make(chan struct{})}
			users.set("app", "stolen")
			a := NewAuthenticator(users, secret, discardLog)
			result := make(chan error)
			go func() { result <- a.check(t.Context(), "app", sent) }()
			synctest.Wait()

			users.set("app", "new")
			close(users.resume)
			if err := <-result; !errors.Is(err, ErrAuthFailed) {
				t.Errorf("%s: got %v, want %v", sent, err, ErrAuthFailed)
			}
			if err := a.check(t.Context(), "app", "new"); err != nil {
				t.Errorf("the new password after %s: %v", sent, err)
			}
		})
	}
}

// newLoggedAuthenticator returns an Authenticator and its log.
func newLoggedAuthenticator(users Users) (*Authenticator, *strings.Builder) {
	log := &strings.Builder{}
	return NewAuthenticator(users, secret, slog.New(slog.NewTextHandler(log, nil))), log
}

// pausedUsers blocks password comparisons until resume is closed.
type pausedUsers struct {
	*fakeUsers
	resume chan struct{}
}

func (p pausedUsers) VerifyPassword(account meta.User, password string) bool {
	<-p.resume
	return p.fakeUsers.VerifyPassword(account, password)
}

// The second address shares a running comparison, and the third finds all results in the cache.
func TestWrongPasswordCountsForEachAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := pausedUsers{newFakeUsers(), make(chan struct{})}
		a, log := newLoggedAuthenticator(users)
		addresses := []string{"10.0.0.7", "10.0.0.8", "10.0.0.9"}
		for _, from := range addresses[:2] {
			go a.check(contextFrom(t, from), "root", "0") // the log shows the result
			synctest.Wait()
		}
		close(users.resume)
		synctest.Wait()
		if !strings.Contains(log.String(), "from="+addresses[1]) {
			t.Errorf("the address that shared a comparison is not in the log:\n%s", log)
		}
		for _, from := range addresses {
			var last error
			for n := range 2 * freeFailuresPerAccount {
				last = a.check(contextFrom(t, from), "root", fmt.Sprint(n/2)) // each password twice
			}
			lines := strings.Count(log.String(), `msg="login refused" user=root from=`+from)
			if _, throttled := errors.AsType[*TooManyGuessesError](last); !throttled || lines != freeFailuresPerAccount {
				t.Errorf("%s: got %v and %d log lines, want a wait and %d", from, last, lines, freeFailuresPerAccount)
			}
		}
		if n := users.compared.Load(); n != freeFailuresPerAccount {
			t.Errorf("%d comparisons, want %d", n, freeFailuresPerAccount)
		}
	})
}

func TestRefusedLoginGivesReason(t *testing.T) {
	for pair, want := range map[string]string{
		"root:wrong":    `user=root from=10.0.0.7 reason="wrong password"`,
		"joe:right":     `user=joe from=10.0.0.7 reason="account is disabled or does not exist"`,
		"root:taosdata": `user=root from=10.0.0.7 reason="default password from another machine"`,
	} {
		a, log := newLoggedAuthenticator(newFakeUsers())
		if _, err := a.authenticate(contextFrom(t, "10.0.0.7"), basic(pair)); err == nil || !strings.Contains(log.String(), `msg="login refused" `+want) {
			t.Errorf("%s: got %v and the log %q, want %s", pair, err, log, want)
		}
	}
}

func TestTokensAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, ctx := newFakeUsers(), contextFrom(t, "10.0.0.7")
		a, log := newLoggedAuthenticator(b)
		token, err := a.tokenFor(ctx, "root")
		if got := log.String(); err != nil || !strings.Contains(got, `msg="token issued" user=root from=10.0.0.7`) || strings.Contains(got, token) {
			t.Errorf("got %v and the log %q", err, got)
		}
		refuse := func(token, want string) {
			t.Helper()
			log.Reset()
			if _, err := a.authenticate(ctx, "Taosd "+token); err == nil || !strings.Contains(log.String(), want) {
				t.Errorf("got %v and the log %q, want %s", err, log, want)
			}
		}
		time.Sleep(tokenLifetime)
		refuse(token, `msg="token refused" user=root from=10.0.0.7 reason=expired`)
		b.set("root", "new")
		refuse(token, `msg="token refused" user=root from=10.0.0.7 reason="invalid or revoked"`)
		refuse("***", `msg="token refused" user="" from=10.0.0.7 reason="invalid or revoked"`)
		for range 1000 {
			refuse(token, "")
		}
		if log.Len() > 0 {
			t.Error("the log is not rate limited")
		}
	})
}

// Scripts that run curl --fail must not take a refusal for a backup.
func TestGuardRefusesWithHTTPStatus(t *testing.T) {
	a := NewAuthenticator(newFakeUsers(), secret, discardLog)
	handler := a.guard(http.MethodGet, func(http.ResponseWriter, *http.Request, access.Session) error {
		return &outcome.CodedError{Code: errcode.Denied, Text: "Permission denied"}
	})
	token, err := a.tokenFor(t.Context(), "root")
	if err != nil {
		t.Fatal(err)
	}
	for header, want := range map[string]string{
		"Taosd " + token:    `403 {"code":9796,`,
		basic("root:wrong"): `401 {"code":855,`,
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/api/v1/backup", nil), httptest.NewRecorder()
		r.Header.Set("Authorization", header)
		handler.ServeHTTP(w, r)
		if got := fmt.Sprint(w.Code, " ", w.Body); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// unixConn is a connection that was accepted on the Unix socket.
type unixConn struct{ net.Conn }

func (unixConn) LocalAddr() net.Addr { return &net.UnixAddr{} }
