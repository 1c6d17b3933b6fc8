package api

import (
	"bytes"
	"context"
	"errors"
	"github.com/klauspost/compress/snappy"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func TestSenderStatus(t *testing.T) {
	for want, errs := range map[int][]error{
		401: {ErrNoAuth, ErrAuthBasic, ErrAuthFailed, ErrDefaultPassword},
		403: {&outcome.CodedError{Code: access.CodeDenied}},
		503: {
			&TooManyGuessesError{}, ErrOverloaded, &outcome.NoMasterError{}, consensus.ErrUnknownOutcome, consensus.ErrDiskFull,
			fault.ErrCatalogFull, fault.ErrSchemaChanged, context.Canceled, errors.New("unknown"),
		},
	} {
		for _, err := range errs {
			if got := SenderStatus(err); got != want {
				t.Errorf("%v: got %d, want %d", err, got, want)
			}
		}
	}
}

// A starting host must answer like a ready one, or with 503.
func TestStatusOfBodies(t *testing.T) {
	compress := func(text string) string { return string(snappy.Encode(nil, []byte(text))) }
	for _, c := range []struct {
		encoding, body string
		end            error
		want           int
	}{
		{"snappy", compress("samples"), io.EOF, 204},
		{"snappy", compress(strings.Repeat("x", 101)), io.EOF, 413},
		{"snappy", compress("samples")[:5], io.EOF, 400},
		{"gzip", "this is not gzip", io.EOF, 400},
		{"snappy", "\x07", os.ErrDeadlineExceeded, 503},
		{"gzip", "\x1f", io.ErrUnexpectedEOF, 503},
		{"", "sam", os.ErrDeadlineExceeded, 503},
	} {
		for _, starting := range []bool{false, true} {
			s := newTestServer(t, nil)
			if starting {
				s.SetReady(context.Context.Err) // ready only for a request that waits
			}
			s.Handle("/write", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if body, err := s.ReadBodyUpTo(r, "u", 100); err != nil {
					WriteSenderHeader(w, SenderStatus(err))
				} else if bytes.Equal(body.Bytes(), []byte("samples")) {
					body.Release()
					w.WriteHeader(http.StatusNoContent)
				}
			}))
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/write", io.MultiReader(strings.NewReader(c.body), iotest.ErrReader(c.end)))
			r.Header.Set("Content-Encoding", c.encoding)
			if s.ServeHTTP(w, r); w.Code != c.want || len(s.portBodies.held) > 0 {
				t.Errorf("%+v, starting %v: got %d, and %v bytes are still reserved", c, starting, w.Code, s.portBodies.held)
			}
		}
	}
}

func TestSenderCredentials(t *testing.T) {
	users := newFakeUsers()
	users.set("app", "a:b")
	a := NewAuthenticator(users, secret, discardLog)
	for _, c := range []struct {
		query, header string
		want          error
	}{
		{"u=app&p=a%3Ab", "Token app:wrong", nil},
		{"u=&p=", "Token app:a:b", nil},
		{"", "Basic YXBwOmE6Yg==", nil},
		{"u=app", "", ErrAuthFailed},
		{"", "Token opaque", errTokenFormat},
		{"", "", ErrNoAuth},
	} {
		r := httptest.NewRequest(http.MethodPost, "/write?"+c.query, nil)
		r.Header.Set("Authorization", c.header)
		if s, err := a.authenticateSender(r); !errors.Is(err, c.want) || err == nil && s.User != "app" {
			t.Errorf("%+v: got user %q, %v", c, s.User, err)
		}
	}
}
