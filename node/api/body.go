package api

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"net/http"
	"strings"
	"sync"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// This file reads request bodies into pooled buffers. A buffer is charged to its account in a
// budget (budget.go) before it is allocated. If the budget is exhausted, the request fails at once with
// ErrOverloaded; it never waits.

// The errors of ReadBody.
var (
	// ErrBodyTooLong means that one request is longer than the limit.
	ErrBodyTooLong = errors.New("request body is too long")
	// ErrBody means that a body can't be read or decompressed.
	ErrBody = errors.New("unreadable body")
	// ErrOverloaded means that the host or the account has too many requests in progress.
	ErrOverloaded = errors.New("too many requests in progress, try again")
)

// A body's buffer starts at initialBufferBytes bytes and grows only when it is full. It doubles, or grows
// by up to maxGrowth towards the announced length, which saves reads and copies. A client therefore
// holds at most initialBufferBytes, or maxGrowth times the bytes that it has sent, after decompression.
const (
	initialBufferBytes = 4 << 10
	maxGrowth          = 16
	gzipBytes          = 48 << 10 // the state of a gzip.Reader
	maxDrainBytes      = 16 << 20 // read and discarded from a rejected body
)

// buffers holds unused buffers. Those in buffers[i] have a capacity of initialBufferBytes<<i, up to 4 MiB.
var buffers [11]sync.Pool

// poolOf returns the pool for buffers of a capacity, or nil if they are not pooled.
func poolOf(capacity int) *sync.Pool {
	if i := bits.Len(uint(capacity/initialBufferBytes)) - 1; i >= 0 && i < len(buffers) && capacity == initialBufferBytes<<i {
		return &buffers[i]
	}
	return nil
}

// pooledCapacity rounds a length up to the capacity of a pooled buffer, if there is such a pool.
func pooledCapacity(length int) int {
	for i := range buffers {
		if capacity := initialBufferBytes << i; capacity >= length {
			return capacity
		}
	}
	return length
}

// Body is the body of one request in memory. It counts against its account until it is released.
type Body struct {
	budget  *rate.Pool
	account string
	buffer  *[]byte // nil before the first grow
}

// ReadBody reads the body of a request by an account, and decompresses it (gzip, Snappy or zstd).
// SQL and line protocol may be files that a person has saved, so it converts them to UTF-8 if they have a byte order mark.
// The account is empty if the request is not authenticated. The caller must release the body.
// ReadBody returns ErrBodyTooLong, ErrBody, ErrOverloaded, or ErrAuthFailed if the login was revoked meanwhile.
func (s *Server) ReadBody(r *http.Request, account string) (*Body, error) {
	return s.ReadBodyUpTo(r, account, s.config.MaxBodyBytes)
}

// ReadBodyUpTo is like ReadBody, but with its own size limit in bytes.
func (s *Server) ReadBodyUpTo(r *http.Request, account string, limit int64) (*Body, error) {
	b, err := s.readBody(r, account, r.Header.Get("Content-Encoding"), limit)
	if err != nil || !isLineProtocol(r) && !strings.HasPrefix(r.URL.Path, "/rest/sql") {
		return b, err
	}
	if err := b.decodeText(int(limit)); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}

func (s *Server) readBody(r *http.Request, account, encoding string, limit int64) (*Body, error) {
	defer markWaiting(r.Context())()
	if r.ContentLength > limit {
		drainUnread(r)
		return nil, ErrBodyTooLong
	}
	b := &Body{budget: s.portBodies, account: account}
	if overSocket(r.Context()) {
		b.budget = s.socketBodies
	}
	if err := b.read(r, encoding, int(limit)); err != nil {
		b.Release()
		if !errors.Is(err, ErrBody) {
			drain(r)
		}
		return nil, err
	}
	if err := checkLogin(r.Context()); err != nil { // the client may have held the body back
		b.Release()
		return nil, err
	}
	return b, nil
}

// drain discards the rest of a refused body. A client that writes everything before it
// reads would otherwise find its connection reset, and no answer.
func drain(r *http.Request) {
	_, _ = io.CopyN(io.Discard, r.Body, maxDrainBytes) // the response already reports the rejection
}

// drainUnread is like drain for a body of which nothing has been read.
func drainUnread(r *http.Request) {
	if r.Header.Get("Expect") == "" { // otherwise the client waits for "100 Continue", and has sent nothing
		drain(r)
	}
}

func (b *Body) read(r *http.Request, encoding string, limit int) error {
	// InfluxDB's Python client names an encoding in every request, and so does the empty probe with which some versions of vmagent start.
	if r.ContentLength == 0 {
		encoding = "identity"
	}

	in := transferReader{r.Body}
	switch encoding {
	case "", "identity":
		return b.fill(in, int(max(r.ContentLength, 0)), limit)
	case "snappy", "zstd":
		compressed := &Body{budget: b.budget, account: b.account}
		defer compressed.Release()
		if err := compressed.read(r, "identity", limit); err != nil {
			return err
		}
		if encoding == "zstd" {
			return b.unzstd(compressed.Bytes(), limit)
		}
		return b.unsnappy(compressed.Bytes(), limit)
	case "gzip":
		if !b.budget.Reserve(b.account, gzipBytes) {
			return ErrOverloaded
		}
		defer b.budget.Release(b.account, gzipBytes)
		z, err := gzip.NewReader(http.MaxBytesReader(nil, in, int64(limit))) // any amount of input can decompress to nothing
		if err != nil {
			return fmt.Errorf("%w: gzip: %w", ErrBody, err)
		}
		return b.fill(z, 0, limit)
	default:
		return fmt.Errorf("%w: encoding %.32q is not supported, send gzip, snappy, zstd or none", ErrBody, encoding)
	}
}

// errTransfer marks an ErrBody that was caused by the connection, and not by the content.
var errTransfer = errors.New("transfer interrupted")

// transferReader wraps the read errors of a connection in errTransfer.
type transferReader struct{ io.ReadCloser }

func (r transferReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %w", errTransfer, err)
	}
	return n, err
}

// unsnappy fills b from Snappy's block format, which begins with the decompressed length.
func (b *Body) unsnappy(compressed []byte, limit int) error {
	n, err := snappy.DecodedLen(compressed)
	switch {
	case err != nil:
	case n > limit:
		return ErrBodyTooLong
	case !b.grow(min(pooledCapacity(n), limit)):
		return ErrOverloaded
	default:
		*b.buffer = (*b.buffer)[:n]
		_, err = snappy.Decode(*b.buffer, compressed)
	}
	if err != nil {
		return fmt.Errorf("%w: snappy: %w", ErrBody, err)
	}
	return nil
}

// zstdDecoder uses its output as the window, so a frame cannot make it allocate one. It stops within a block after the
// output's capacity. It decodes at most four bodies at once, which bounds its own memory.
var zstdDecoder, _ = zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true)) // the option is valid

// zstdBlockBytes is the most that one block decompresses to (RFC 8878).
const zstdBlockBytes = 128 << 10

// unzstd fills b from zstd frames. A frame need not state its length, and others may follow it, so unzstd starts
// again with twice the buffer until all fit.
func (b *Body) unzstd(compressed []byte, limit int) error {
	var first zstd.Header
	if err := first.Decode(compressed); err != nil {
		return fmt.Errorf("%w: zstd: %w", ErrBody, err)
	}
	if first.FrameContentSize > uint64(limit) {
		return ErrBodyTooLong
	}

	for capacity := pooledCapacity(int(first.FrameContentSize)); ; capacity *= 2 {
		capacity = min(capacity, limit)
		b.Release()
		if !b.grow(capacity) {
			return ErrOverloaded
		}
		content, err := zstdDecoder.DecodeAll(compressed, *b.buffer)
		if err == nil {
			*b.buffer = append(*b.buffer, content...) // the decoder has usually worked in place
			return nil
		}

		// The decoder reports a block that does not fit as a corrupt one.
		mayBeFull := errors.Is(err, zstd.ErrDecoderSizeExceeded) || len(content)+zstdBlockBytes > capacity
		if !mayBeFull {
			return fmt.Errorf("%w: zstd: %w", ErrBody, err)
		}
		if capacity == limit {
			return ErrBodyTooLong
		}
	}
}

// fill reads all of r, which may have at most limit bytes. announced is its length, or zero if unknown.
func (b *Body) fill(r io.Reader, announced, limit int) error {
	targetCapacity := 1 << bits.Len(uint(announced)) // a power of two, like the pooled buffers
	for capacity := initialBufferBytes; ; capacity = max(2*capacity, min(maxGrowth*capacity, targetCapacity)) {
		if !b.grow(min(capacity, limit+1)) {
			return ErrOverloaded
		}
		for buf := b.buffer; len(*buf) < cap(*buf); {
			n, err := r.Read((*buf)[len(*buf):cap(*buf)])
			switch *buf = (*buf)[:len(*buf)+n]; {
			case len(*buf) > limit:
				return ErrBodyTooLong
			case err == io.EOF:
				return nil
			case err != nil:
				return fmt.Errorf("%w: %w", ErrBody, err)
			}
		}
	}
}

// grow moves the body to a larger buffer, and reports whether the budget allowed that.
func (b *Body) grow(capacity int) bool {
	if !b.budget.Reserve(b.account, int64(capacity)) {
		return false
	}
	var next *[]byte
	if pool := poolOf(capacity); pool != nil {
		next, _ = pool.Get().(*[]byte)
	}
	if next == nil {
		next = new(make([]byte, 0, capacity))
	}
	*next = (*next)[:0]
	if b.buffer != nil {
		*next = append(*next, *b.buffer...)
	}
	b.Release()
	b.buffer = next
	return true
}

// decodeText replaces the body by its text, of at most limit bytes.
func (b *Body) decodeText(limit int) error {
	if file := b.Bytes(); len(file) == 0 || file[0] < textfile.Mark[0] {
		return nil // no mark begins with a lower byte, so the batches of programs are not copied
	}
	file := *b
	defer file.Release()
	b.buffer = nil
	return b.fill(textfile.NewReader(bytes.NewReader(file.Bytes()), nil), len(file.Bytes()), limit)
}

// Bytes returns the body. It is valid until Release.
func (b *Body) Bytes() []byte { return *b.buffer }

// Release returns the body's memory to the budget.
func (b *Body) Release() {
	if b.buffer == nil {
		return
	}
	b.budget.Release(b.account, int64(cap(*b.buffer)))
	if pool := poolOf(cap(*b.buffer)); pool != nil {
		pool.Put(b.buffer)
	}
	b.buffer = nil
}
