package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

// codeNoVgroup is the refusal of a host that lacks a replica, which another may have.
const codeNoVgroup = 0x0332

// Get asks for a page that is no answer to a statement, of whichever host has it. It
// may be read for as long as some of it comes in time, and must be closed.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodGet, path, nil, true)
}

// Post is Get with a body, which may be sent twice.
func (c *Client) Post(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, true)
}

// PostOnce is like Post, but gives up as soon as every host has been asked and one has refused.
func (c *Client) PostOnce(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	return c.transfer(ctx, http.MethodPost, path, body, false)
}

// transfer asks one host after the other, of the first cluster only: a page names its vgroups and entries.
// When it gives up, it prefers a host's refusal to the error of a host that is down.
func (c *Client) transfer(ctx context.Context, method, path string, body []byte, patient bool) (io.ReadCloser, error) {
	began, pause := time.Now(), firstPause
	var refusal error
	for try := 1; ; try++ {
		host, at := c.first.next()
		answer, err := c.send(ctx, method, host, path, body)
		if err == nil {
			return answer, nil
		}
		var refused *Error
		said, round := errors.As(err, &refused), try%len(c.config.EndPoints) == 0
		if said {
			refusal = err
		}
		switch over := time.Since(began); {
		case ctx.Err() != nil, said && !refused.Temporary() && (refused.Code != codeNoVgroup || round):
			return nil, err
		case over > c.config.Timeout, round && over > c.config.Unreachable && dialFailed(err), round && !patient && refusal != nil:
			return nil, cmp.Or(refusal, err)
		}
		c.failed(ctx, c.first, at, err)
		if round {
			wait(ctx, pause)
			pause = min(2*pause, longestPause)
		}
	}
}

// send makes one attempt of a transfer.
func (c *Client) send(ctx context.Context, method, host, path string, body []byte) (io.ReadCloser, error) {
	r, err := c.ask(ctx, method, host, path, bytes.NewReader(body), 0) // the transport limits the wait for the header
	if err != nil {
		return nil, err
	}
	r.patience = c.config.Timeout
	if r.status == http.StatusOK && r.header.Get("Content-Type") == "application/octet-stream" {
		return r, nil
	}
	b, err := r.readAll()
	if err != nil {
		return nil, err
	}
	if _, err := decode(b, r.status); err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}
