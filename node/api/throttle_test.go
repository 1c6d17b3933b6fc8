package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn is a connection that provides only its two addresses.
type fakeConn struct {
	net.Conn
	from, to string
}

func (w fakeConn) RemoteAddr() net.Addr { return address(w.from) }
func (w fakeConn) LocalAddr() net.Addr  { return address(w.to) }

func address(ip string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 6041} }

// contextFrom returns the context of a request from the given address.
func contextFrom(t *testing.T, from string) context.Context {
	return context.WithValue(t.Context(), connKey{}, newClientConn(fakeConn{from: from, to: "10.0.0.1"}))
}

// An address that guesses passwords must wait longer after each guess. Root can still log in from
// another address. At the same address even the right password waits, although root has logged in there before.
func TestGuessing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		b.set("root", "my own")
		a := NewAuthenticator(b, secret, discardLog)
		if err := a.check(contextFrom(t, "10.0.0.7"), "root", "my own"); err != nil {
			t.Fatal(err)
		}
		before, n := b.compared.Load(), 0
		guess := func() error {
			n++
			return a.check(contextFrom(t, "10.0.0.7"), "root", fmt.Sprint("guess ", n))
		}
		for range 1000 {
			if err := guess(); !errors.Is(err, ErrAuthFailed) {
				t.Fatalf("got %v, want %v", err, ErrAuthFailed)
			}
		}
		if got := b.compared.Load() - before; got != freeFailuresPerAccount {
			t.Errorf("%d of 1000 immediate guesses were compared, want %d", got, freeFailuresPerAccount)
		}
		for range 60 * 60 {
			time.Sleep(time.Second)
			_ = guess() // refused, as above
		}
		if got := b.compared.Load() - before; got > 80 {
			t.Errorf("%d guesses were compared in an hour, want about one a minute", got)
		}
		if err := a.check(contextFrom(t, "10.0.0.8"), "root", "my own"); err != nil {
			t.Errorf("root from another address: %v", err)
		}
		var throttled *TooManyGuessesError
		if err := a.check(contextFrom(t, "10.0.0.7"), "root", "my own"); !errors.As(err, &throttled) || !strings.HasPrefix(err.Error(), "Authentication failure: too many") {
			t.Errorf("got %v, want a wait", err)
		}
		time.Sleep(resetAfter)
		before = b.compared.Load()
		for range freeFailuresPerAccount {
			_ = guess() // refused, as above
		}
		if got := b.compared.Load() - before; got != freeFailuresPerAccount {
			t.Errorf("%d guesses were compared after the count was reset, want %d", got, freeFailuresPerAccount)
		}
	})
}

// An address that tries one wrong password on many accounts is throttled. A site whose many
// devices log in correctly is not.
func TestGuessingNames(t *testing.T) {
	b := newFakeUsers()
	a := NewAuthenticator(b, secret, discardLog)
	for i := range 2 * freeFailuresPerAddress {
		name := fmt.Sprint("device", i)
		b.set(name, "right")
		if err := a.check(contextFrom(t, "10.0.0.7"), name, "right"); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	before := b.compared.Load()
	for i := range 1000 {
		if err := a.check(contextFrom(t, "10.0.0.9"), fmt.Sprint("nobody", i), "password"); !errors.Is(err, ErrAuthFailed) {
			t.Fatal(err)
		}
	}
	if got := b.compared.Load() - before; got != freeFailuresPerAddress {
		t.Errorf("%d of 1000 names were tried, want %d", got, freeFailuresPerAddress)
	}
}

// The default password is accepted only from the host's own machine.
func TestDefaultPasswordIsLocalOnly(t *testing.T) {
	b := newFakeUsers()
	a := NewAuthenticator(b, secret, discardLog)
	token, err := a.tokenFor(t.Context(), "root")
	if err != nil {
		t.Fatal(err)
	}
	for from, want := range map[string]error{"127.0.0.1": nil, "127.3.2.1": nil, "::1": nil, "10.0.0.1": nil, "10.0.0.2": ErrDefaultPassword, "2001:db8::7": ErrDefaultPassword} {
		for _, header := range []string{basic("root:taosdata"), "Taosd " + token} {
			if _, err := a.authenticate(contextFrom(t, from), header); !errors.Is(err, want) {
				t.Errorf("from %s with %.5s: got %v, want %v", from, header, err, want)
			}
		}
	}
	if _, err := a.authenticate(contextFrom(t, "10.0.0.2"), basic("root:wrong")); errors.Is(err, ErrDefaultPassword) {
		t.Error("the error for a wrong password reveals that the default password is set")
	}
	b.set("root", "my own")
	if _, err := a.authenticate(contextFrom(t, "10.0.0.2"), basic("root:my own")); err != nil {
		t.Errorf("root with a changed password: %v", err)
	}
}

// A throttled address gets the same answer to a correct password that is in the cache as to a wrong one.
func TestThrottleComesBeforeCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		b.set("root", "my own")
		a := NewAuthenticator(b, secret, discardLog)
		if err := a.check(contextFrom(t, "10.0.0.7"), "root", "my own"); err != nil {
			t.Fatal(err)
		}
		attacker := contextFrom(t, "10.0.0.9")
		for n := range freeFailuresPerAccount {
			_ = a.check(attacker, "root", fmt.Sprint("guess ", n)) // TestGuessing checks these
		}
		want := a.check(attacker, "root", "new guess")
		for _, password := range []string{"my own", "guess 0"} {
			if got := a.check(attacker, "root", password); got == nil || got.Error() != want.Error() {
				t.Errorf("%q: got %v, want %v", password, got, want)
			}
		}
		time.Sleep(maxBackoff)
		_ = a.check(attacker, "root", "yet another") // throttled again
		if err := a.check(attacker, "root", "my own"); err == nil {
			t.Error("the correct password bypassed the second wait")
		}
	})
}

// fillQueue makes the queue for hashing appear full.
func fillQueue(a *Authenticator) {
	for n := range maxComparing {
		a.mu.comparing[fingerprint{byte(n)}] = &comparison{}
	}
}

// A full queue counts no attempts, so it must not reveal a cached password either.
func TestFullQueueComesBeforeCache(t *testing.T) {
	a := NewAuthenticator(newFakeUsers(), secret, discardLog)
	if err := a.check(contextFrom(t, "127.0.0.1"), "root", "taosdata"); err != nil {
		t.Fatal(err)
	}
	fillQueue(a)
	for _, password := range []string{"wrong", "taosdata"} {
		if err := a.check(contextFrom(t, "127.0.0.9"), "root", password); !errors.Is(err, ErrOverloaded) {
			t.Errorf("%q: got %v, want %v", password, err, ErrOverloaded)
		}
	}
}

func TestPutBounded(t *testing.T) {
	m := map[int]bool{}
	for n := range 100 {
		if putBounded(m, 10, n, true); !m[n] || len(m) != min(n+1, 10) {
			t.Fatalf("after key %d: %v", n, m)
		}
	}
}

func TestWaitIsRoundedUp(t *testing.T) {
	for wait, want := range map[time.Duration]string{
		time.Millisecond: " 1s", 990 * time.Millisecond: " 1s", time.Second: " 1s", 1001 * time.Millisecond: " 2s", time.Minute: " 1m0s",
	} {
		if got := (&TooManyGuessesError{Wait: wait}).Error(); !strings.HasSuffix(got, want) {
			t.Errorf("%v: got %q, want%s", wait, got, want)
		}
	}
}

// Pipes to a reinstalled sink repeat their old credentials once a minute. That is not guessing,
// and must not lock out the operator who renews them from the same address.
func TestRepeatedWrongPasswordDoesNotThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFakeUsers()
		b.set("root", "my own")
		a := NewAuthenticator(b, secret, discardLog)
		for range 24 * 60 {
			for _, pipe := range []string{"one", "two"} {
				time.Sleep(31 * time.Second)
				if err := a.check(contextFrom(t, "10.0.0.7"), pipe, "old"); !errors.Is(err, ErrAuthFailed) {
					t.Fatalf("got %v, want %v", err, ErrAuthFailed)
				}
			}
		}
		if err := a.check(contextFrom(t, "10.0.0.7"), "root", "my own"); err != nil {
			t.Errorf("root: %v", err)
		}
	})
}

// A gateway and a person share an address and an account. The gateway has missed a change of the password.
func TestOutdatedPasswordThrottlesNobody(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, 6 * time.Minute, resetAfter, refusedTTL, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			b, office := newFakeUsers(), contextFrom(t, "10.0.0.7")
			b.set("app", "my own")
			a := NewAuthenticator(b, secret, discardLog)
			for n := range 2 * freeFailuresPerAddress {
				time.Sleep(interval)
				if err := a.check(office, "app", "outdated"); !errors.Is(err, ErrAuthFailed) {
					t.Fatalf("got %v, want %v", err, ErrAuthFailed)
				}
				if err := a.check(office, "app", "my own"); err != nil {
					t.Fatalf("after %d attempts, %v apart: %v", n+1, interval, err)
				}
			}
		})
	}
}
