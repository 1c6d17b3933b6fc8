package api

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

func post(body []byte) *http.Request {
	return httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body))
}

// exhaustBudget reads bodies for an account until one is refused, and returns the others.
func exhaustBudget(t *testing.T, s *Server, account string, size int) (held []*Body) {
	t.Helper()
	for {
		b, err := s.ReadBody(post(make([]byte, size)), account)
		if errors.Is(err, ErrOverloaded) {
			return held
		} else if err != nil {
			t.Fatal(err)
		}
		held = append(held, b)
	}
}

func TestBodyOfAnyLength(t *testing.T) {
	const limit = 300_000
	s := newTestServer(t, func(c *Config) { c.MaxBodyBytes = limit })
	for _, size := range []int{0, 1, initialBufferBytes - 1, initialBufferBytes, initialBufferBytes + 1, 64 * initialBufferBytes, limit, limit + 1} {
		want := bytes.Repeat([]byte("0123456"), size)[:size]
		var packed bytes.Buffer
		z := gzip.NewWriter(&packed)
		z.Write(want)
		z.Close()
		zipped := post(packed.Bytes())
		zipped.Header.Set("Content-Encoding", "gzip")
		for _, r := range []*http.Request{post(want), zipped} {
			b, err := s.ReadBody(r, "joe")
			if size > limit && errors.Is(err, ErrBodyTooLong) {
				continue
			}
			if err != nil || size > limit || !bytes.Equal(b.Bytes(), want) {
				t.Fatalf("%d bytes, %v: wrong body, error %v", size, r.Header, err)
			}
			b.Release()
		}
	}
	if held := s.portBodies.Used(); held != 0 {
		t.Errorf("after all releases accounts hold %d bytes", held)
	}
}

func TestBodyMemoryIsLimitedPerAccount(t *testing.T) {
	const total, size = 16 << 20, 60 << 10
	s := newTestServer(t, func(c *Config) { c.MaxQueuedBytes = total })
	first := exhaustBudget(t, s, "first", size)
	if bytes := len(first) * size; bytes > total/2 || bytes < total/3 {
		t.Errorf("one account holds %d of %d bytes, want about half", bytes, total)
	}
	if second := exhaustBudget(t, s, "second", size); len(second) < len(first)/3 {
		t.Errorf("the second account got %d bodies, the first %d", len(second), len(first))
	}
}

// Clients that announce long bodies and send nothing hold only one initial buffer each.
func TestUnsentBodyHoldsInitialBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, nil)
		silent, client := io.Pipe()
		defer client.Close()
		const clients = 500
		for range clients {
			r := httptest.NewRequest(http.MethodPost, "/", silent)
			r.ContentLength = s.config.MaxBodyBytes
			go func() {
				if b, err := s.ReadBody(r, "joe"); err == nil {
					b.Release()
				}
			}()
		}
		synctest.Wait()
		if held := s.portBodies.Used(); held != clients*initialBufferBytes {
			t.Errorf("the clients hold %d bytes, want %d", held, clients*initialBufferBytes)
		}
	})
}

func TestPartialBodyHoldsInProportion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, nil)
		body, client := io.Pipe()
		defer client.Close()
		r := httptest.NewRequest(http.MethodPost, "/", body)
		r.ContentLength = s.config.MaxBodyBytes
		go func() {
			if b, err := s.ReadBody(r, "joe"); err == nil {
				b.Release()
			}
		}()
		for sent := int64(initialBufferBytes); sent < r.ContentLength; sent += initialBufferBytes {
			client.Write(make([]byte, initialBufferBytes))
			synctest.Wait()
			if held := s.portBodies.Used(); held > maxGrowth*sent {
				t.Fatalf("after %d bytes the client holds %d", sent, held)
			}
		}
	})
}

// Empty gzip members decompress to nothing, so the limit must also apply before decompression.
func TestCompressedBodyOfUnknownLengthIsBounded(t *testing.T) {
	const limit = 1000
	s := newTestServer(t, func(c *Config) { c.MaxBodyBytes = limit })
	var empty bytes.Buffer
	gzip.NewWriter(&empty).Close()
	for members, accepted := range map[int]bool{limit / empty.Len(): true, limit/empty.Len() + 1: false, limit: false} {
		r := post(bytes.Repeat(empty.Bytes(), members))
		r.ContentLength = -1
		r.Header.Set("Content-Encoding", "gzip")
		if _, err := s.ReadBody(r, "joe"); (err == nil) != accepted {
			t.Errorf("%d members of %d bytes: got %v, want accepted = %v", members, empty.Len(), err, accepted)
		}
	}
}
