package api

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func readEncoded(s *Server, encoding string, body []byte) ([]byte, error) {
	r := post(body)
	r.Header.Set("Content-Encoding", encoding)
	b, err := s.ReadBody(r, "joe")
	if err != nil {
		return nil, err
	}
	defer b.Release()
	return bytes.Clone(b.Bytes()), nil
}

// zstdForms returns content as a frame that states its length, as one that does not, and as two frames.
func zstdForms(t testing.TB, content []byte) map[string][]byte {
	var stream bytes.Buffer
	z, err := zstd.NewWriter(&stream, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	vtest.Must(t, err)
	half := len(content) / 2
	z.Write(content[:half])
	z.Flush()
	z.Write(content[half:])
	vtest.Must(t, z.Close())
	return map[string][]byte{
		"block":  z.EncodeAll(content, nil),
		"stream": stream.Bytes(),
		"frames": z.EncodeAll(content[half:], z.EncodeAll(content[:half], nil)),
	}
}

func TestZstdBodyOfAnyLength(t *testing.T) {
	const limit = 600_000
	s := newTestServer(t, func(c *Config) { c.MaxBodyBytes = limit })
	var lines []byte
	for i := 0; len(lines) < 2*limit; i++ {
		lines = fmt.Appendf(lines, "pump,id=%d flow=%d\n", i%97, i*i)
	}

	for _, size := range []int{2, 255, initialBufferBytes, initialBufferBytes + 1, zstdBlockBytes, 2 * zstdBlockBytes, limit, limit + 1, 2 * limit} {
		for form, body := range zstdForms(t, lines[:size]) {
			got, err := readEncoded(s, "zstd", body)
			if size > limit && errors.Is(err, ErrBodyTooLong) {
				continue
			}
			if err != nil || size > limit || !bytes.Equal(got, lines[:size]) {
				t.Errorf("%s of %d bytes: got %d bytes, %v", form, size, len(got), err)
			}
		}
	}
	for form, body := range zstdForms(t, lines[:1000]) {
		if _, err := readEncoded(s, "zstd", body[:len(body)-5]); !errors.Is(err, ErrBody) {
			t.Errorf("a truncated %s: got %v", form, err)
		}
	}
	if held := s.portBodies.Used(); held != 0 {
		t.Errorf("after all releases accounts hold %d bytes", held)
	}
}

// The memory follows the limit of the body, and neither the window nor the content of its frames.
func TestZstdMemoryIsBounded(t *testing.T) {
	const limit = 1 << 20
	s := newTestServer(t, func(c *Config) { c.MaxBodyBytes, c.MaxQueuedBytes = limit, 8*limit })
	const header = "\x28\xb5\x2f\xfd\x00\x90"                 // no length, and a window of 256 MiB
	const block, lastBlock = "\x02\x00\x10x", "\x03\x00\x10x" // each repeats a byte to fill a block
	gibibyte := slices.Concat([]byte(header), bytes.Repeat([]byte(block), 8191), []byte(lastBlock))

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if got, err := readEncoded(s, "zstd", []byte(header+lastBlock)); len(got) != zstdBlockBytes || err != nil {
		t.Errorf("one block: got %d bytes, %v", len(got), err)
	}
	if _, err := readEncoded(s, "zstd", gibibyte); !errors.Is(err, ErrBodyTooLong) {
		t.Errorf("1 GiB: got %v", err)
	}
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 16*limit {
		t.Errorf("the two bodies allocated %d bytes", allocated)
	}

	exhaustBudget(t, s, "joe", limit/8)
	if _, err := readEncoded(s, "zstd", gibibyte); !errors.Is(err, ErrOverloaded) {
		t.Errorf("beyond the account's budget: got %v", err)
	}
}

func TestEmptyBodyWithAnyEncoding(t *testing.T) {
	s := newTestServer(t, nil)
	for _, encoding := range []string{"gzip", "snappy", "zstd"} {
		if got, err := readEncoded(s, encoding, nil); len(got) > 0 || err != nil {
			t.Errorf("%s: got %q, %v", encoding, got, err)
		}
	}
}

func FuzzZstdBody(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	forms := zstdForms(f, bytes.Repeat([]byte("pump flow=1\n"), 1000))
	for _, form := range []string{"block", "stream", "frames"} {
		f.Add(forms[form])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		s := newTestServer(t, nil)
		got, err := readEncoded(s, "zstd", body)
		known := err == nil || errors.Is(err, ErrBody) || errors.Is(err, ErrBodyTooLong)
		if !known || int64(len(got)) > s.config.MaxBodyBytes || s.portBodies.Used() != 0 {
			t.Errorf("got %d bytes, %v, and %d bytes are still reserved", len(got), err, s.portBodies.Used())
		}
	})
}
