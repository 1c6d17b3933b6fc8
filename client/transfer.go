package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// codeNoVgroup is the refusal of a host that lacks a replica, which another may have.
const codeNoVgroup = 0x0332

// Get asks for a page that is no answer to a statement, of whichever host has it. It
// may be read for as long as some of it comes in time, and must be closed.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodGet, path, nil)
}

// Post is Get with a body, which may be sent twice.
func (c *Client) Post(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body)
}

// transfer asks one host after the other, of the first cluster only: a page names its vgroups and entries.
func (c *Client) transfer(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	began, pause := time.Now(), firstPause
	for try := 1; ; try++ {
		host, at := c.first.next()
		answer, err := c.send(ctx, method, c.url(host, path), body)
		if err == nil {
			return answer, nil
		}
		var refused *Error
		said, round := errors.As(err, &refused), try%len(c.config.EndPoints) == 0
		switch over := time.Since(began); {
		case ctx.Err() != nil, over > c.config.Timeout, round && over > c.config.Unreachable && dialFailed(err):
			return nil, err
		case said && !refused.Temporary() && (refused.Code != codeNoVgroup || round):
			return nil, err
		}
		c.failed(ctx, c.first, at, err)
		if round {
			wait(ctx, pause)
			pause = min(2*pause, longestPause)
		}
	}
}

// send asks one host.
func (c *Client) send(ctx context.Context, method, url string, body []byte) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		cancel()
		return nil, fmt.Errorf("make request: %w", err)
	}
	resp, err := c.ask(req) //nolint:bodyclose // Close of what is returned does it
	if err != nil {
		cancel()
		return nil, err
	}
	t := &transferred{body: resp.Body, cancel: cancel, patience: c.config.Timeout}
	t.watch = time.AfterFunc(t.patience, cancel)
	if resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == "application/octet-stream" {
		return t, nil
	}
	defer t.Close() //nolint:errcheck // all that counts was read
	b, err := io.ReadAll(io.LimitReader(t, maxAnswer))
	if err != nil {
		return nil, fmt.Errorf("read the answer of %s: %w", req.URL.Host, err)
	}
	if wantsTLS(resp.StatusCode, b) {
		return nil, fmt.Errorf("ask %s: %w: that host takes encrypted connections only", req.URL.Host, ErrTLS)
	}
	if _, err := decode(b, resp.StatusCode); err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

// transferred is a long answer. A host that is silent for longer than patience has had
// its time.
type transferred struct {
	body     io.ReadCloser
	patience time.Duration
	watch    *time.Timer // cancels
	cancel   func()
}

// Read implements io.Reader.
func (t *transferred) Read(b []byte) (int, error) {
	t.watch.Reset(t.patience)
	return t.body.Read(b)
}

// Close implements io.Closer.
func (t *transferred) Close() error {
	t.watch.Stop()
	t.cancel()
	return t.body.Close()
}
