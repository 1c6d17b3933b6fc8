package api

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzAuthorization checks that no header authenticates a client without the password.
func FuzzAuthorization(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(basic("root:taosdata"))
	f.Add("Basic")
	f.Add("Taosd AAAAAAAAAAAAAAAAAAAAAHJvb3QAAAAAAAAAAAAAAAAAAAAA")
	f.Add("Taosd QLZ6MFZz/URAtnowVnP9REC2ejBWc/1EQLZ6MFZz/URAtnowVnP9REC2ejBWc/1E")
	f.Fuzz(func(t *testing.T, header string) {
		users := newFakeUsers()
		users.set("root", rand.Text())
		k := NewAuthenticator(users, func() []byte { return []byte(rand.Text()) }, discardLog)
		if user, err := k.authenticate(t.Context(), header); err == nil {
			t.Errorf("%q authenticated as %s", header, user.User)
		}
	})
}

// FuzzBody checks that a body is rejected or within the limit, and that its memory is released.
func FuzzBody(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("select 1", "")
	f.Add("\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff\x2b\x4e\xcd\x49\x4d\x2e\x51\x30\x04\x00\x5a\x1f\x3d\x8e\x08\x00\x00\x00", "gzip")
	f.Add(strings.Repeat("x", 200), "identity")
	config := DefaultConfig()
	config.MaxBodyBytes = 100
	s, err := New(config, discardLog)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, body, encoding string) {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		r.Header.Set("Content-Encoding", encoding)
		b, err := s.ReadBody(r, "joe")
		switch {
		case err == nil && len(b.Bytes()) > 100:
			t.Errorf("%d bytes", len(b.Bytes()))
		case err == nil:
			b.Release()
		case !errors.Is(err, ErrBody) && !errors.Is(err, ErrBodyTooLong):
			t.Errorf("refused with %v", err)
		}
		if held := s.portBodies.Used(); held != 0 {
			t.Errorf("%d bytes were not released", held)
		}
	})
}

// FuzzNumber checks that parseUint rejects numbers that exceed the bit size.
func FuzzNumber(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("7")
	f.Add("-1")
	f.Add("99999999999")
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := parseUint(text, 32); err == nil && n > 1<<32-1 {
			t.Errorf("%q is %d", text, n)
		}
	})
}
