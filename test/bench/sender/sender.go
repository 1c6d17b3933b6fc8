// Package sender is the client of the ingest benchmarks. It shares the machine with the system that
// it measures, so instead of a general HTTP client it writes raw requests on persistent connections.
package sender

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httputil"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// Senders is a set of connections, each of which posts one request at a time.
type Senders []*sender

// Body appends the body of a connection's next request. The connections call it concurrently.
type Body func(dst []byte, connection int) []byte

type sender struct {
	conn   net.Conn
	in     *bufio.Reader
	header []byte       // start of every request, up to the Content-Length value
	body   bytes.Buffer // of the last response
	times  []time.Duration
}

// Dial opens connections for requests to a path.
func Dial(ctx context.Context, host, path string, connections int) (Senders, error) {
	return DialWithPassword(ctx, host, path, rig.Password, connections)
}

// DialWithPassword is like Dial, for a server on which root has another password.
func DialWithPassword(ctx context.Context, host, path, password string, connections int) (Senders, error) {
	user := base64.StdEncoding.EncodeToString([]byte("root:" + password))
	head := fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: %s\r\nAuthorization: Basic %s\r\nContent-Length: ", path, host, user)
	var all Senders
	for range connections {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", host)
		if err != nil {
			all.Close()
			return nil, err
		}
		all = append(all, &sender{conn: conn, in: bufio.NewReader(conn), header: head})
	}
	return all, nil
}

// Close closes the connections.
func (all Senders) Close() {
	for _, s := range all {
		s.conn.Close()
	}
}

// Send sends requests for length, and returns their latencies in ascending order.
func (all Senders) Send(ctx context.Context, length time.Duration, body Body) ([]time.Duration, error) {
	defer context.AfterFunc(ctx, all.Close)()
	end := time.Now().Add(length)
	var running errgroup.Group
	for i, s := range all {
		running.Go(func() error { return s.send(end, i, body) })
	}
	err := running.Wait()
	var times []time.Duration
	for _, s := range all {
		times = append(times, s.times...)
	}
	if err == nil && len(times) == 0 {
		err = errors.New("no request was answered")
	}
	slices.Sort(times)
	return times, err
}

// responseTimeout ends a run in which a server never answers a request.
const responseTimeout = time.Minute

func (s *sender) send(end time.Time, connection int, next Body) error {
	var body, request []byte
	s.times = s.times[:0]
	if err := s.conn.SetDeadline(end.Add(responseTimeout)); err != nil {
		return err
	}
	for now := time.Now(); now.Before(end); {
		body = next(body[:0], connection)
		request = strconv.AppendInt(append(request[:0], s.header...), int64(len(body)), 10)
		request = append(append(request, "\r\n\r\n"...), body...)
		if _, err := s.conn.Write(request); err != nil {
			return err
		}
		if err := s.readResponse(); err != nil {
			return fmt.Errorf("read response: %w", err)
		}
		was := now
		now = time.Now()
		s.times = append(s.times, now.Sub(was))
	}
	return nil
}

// readResponse reads one response. Success is that of rig.Succeeded, or status 204 for the line protocol.
func (s *sender) readResponse() error {
	length, noContent, chunked := 0, false, false
	for {
		line, err := s.in.ReadSlice('\n')
		if err != nil {
			return err
		}
		if len(line) <= 2 {
			break
		}
		noContent = noContent || bytes.HasPrefix(line, []byte("HTTP/1.1 204"))
		chunked = chunked || bytes.HasPrefix(line, []byte("Transfer-Encoding: chunked"))
		if rest, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			if length, err = strconv.Atoi(string(bytes.TrimSpace(rest))); err != nil {
				return err
			}
		}
	}
	body := io.LimitReader(s.in, int64(length))
	if chunked { // TDengine
		body = httputil.NewChunkedReader(s.in)
	}
	s.body.Reset()
	if _, err := s.body.ReadFrom(body); err != nil {
		return err
	}
	if !noContent && !rig.Succeeded(s.body.String()) {
		return fmt.Errorf("refused: %s", &s.body)
	}
	if chunked {
		_, err := s.in.ReadSlice('\n') // the empty line after the last chunk
		return err
	}
	return nil
}
