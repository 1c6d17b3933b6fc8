package client

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"
)

// This file sends one HTTP request to one host. Retries and failover are in retry.go and stream.go.

// response is the HTTP response of one host. A watchdog cancels the request if the
// host sends nothing for longer than idleTimeout.
type response struct {
	host        string
	status      int
	header      http.Header
	body        io.ReadCloser
	idleTimeout time.Duration // if zero, only the context limits the wait
	watchdog    *time.Timer
	timedOut    atomic.Bool // the watchdog has fired
	cancel      context.CancelFunc
}

// do sends a request to one host. The caller must close the response.
func (c *Client) do(ctx context.Context, method, host, path string, body io.Reader, idleTimeout time.Duration) (*response, error) {
	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, method, c.url(host, path), body)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("create request to %s: %w", host, err)
	}

	if c.config.User != "" {
		req.SetBasicAuth(c.config.User, c.config.Password)
	}
	// With a secondary cluster, an early refusal would make a short block switch clusters.
	if method == http.MethodPost && len(c.config.Reconnect.Secondary) == 0 {
		req.Header.Set("Prefer", preferredWait(ctx, cmp.Or(idleTimeout, c.config.Timeout)))
	}
	if c.config.Stale {
		req.Header.Add("Prefer", "stale")
	}
	if c.config.Copy {
		req.Header.Add("Prefer", "import=copy")
	} else if c.config.Import {
		req.Header.Add("Prefer", "import")
	}

	r := &response{host: host, body: http.NoBody, idleTimeout: idleTimeout, cancel: cancel}
	r.watchdog = time.AfterFunc(forever, func() {
		r.timedOut.Store(true)
		cancel()
	})
	r.resetWatchdog()

	httpClient := c.http
	if ctx.Value(unlimitedKey{}) != nil {
		httpClient = c.unlimited
	}
	resp, err := httpClient.Do(req) //nolint:bodyclose // closed by r.close
	if err != nil {
		r.close()
		if isTLSError(err) {
			err = fmt.Errorf("%w: %w", ErrTLS, err)
		}
		return nil, r.translateError(fmt.Errorf("request to %s: %w", host, err))
	}

	r.status, r.header, r.body = resp.StatusCode, resp.Header, resp.Body
	noteChanges(ctx, r.header.Get("Changed-Values"))
	return r, nil
}

// responseMargin is the time that a host is given to send a refusal before the client times out.
const responseMargin = 500 * time.Millisecond

// preferredWait returns the value of the header Prefer (RFC 7240). It makes a host refuse a write that
// the option DEGRADE blocks before timeout or ctx ends, so that the caller learns the cause.
func preferredWait(ctx context.Context, timeout time.Duration) string {
	if deadline, ok := deadlineOf(ctx); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	return "wait=" + strconv.Itoa(int(max(timeout-responseMargin, 0).Seconds()))
}

// completeUntil returns the time in the header Complete-Until, or zero if there is none.
func (r *response) completeUntil() time.Time {
	until, _ := time.Parse(time.RFC3339, r.header.Get("Complete-Until"))
	return until
}

func (r *response) resetWatchdog() {
	if r.idleTimeout > 0 {
		r.watchdog.Reset(r.idleTimeout)
	}
}

// Read implements io.Reader.
func (r *response) Read(b []byte) (int, error) {
	r.resetWatchdog()
	return r.body.Read(b)
}

// Close implements io.Closer. It always returns nil, because the body is only read.
func (r *response) Close() error {
	r.close()
	return nil
}

// close releases the connection. It is reused if the body was read to its end.
func (r *response) close() {
	r.watchdog.Stop()
	r.body.Close()
	r.cancel()
}

// translateError returns a timeout in place of err if the watchdog has cancelled the request.
func (r *response) translateError(err error) error {
	if err == nil || dialFailed(err) || !r.timedOut.Load() {
		return err
	}
	return fmt.Errorf("%s did not respond: %w", r.host, context.DeadlineExceeded)
}

// maxResponseBytes is the maximum size of a response body that readAll buffers, in bytes.
const maxResponseBytes = 1 << 30

// readAll returns the whole body and closes the response.
func (r *response) readAll() ([]byte, error) {
	defer r.close()
	b, err := io.ReadAll(io.LimitReader(r, maxResponseBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read response from %s: %w", r.host, err)
	}
	if len(b) > maxResponseBytes {
		return nil, fmt.Errorf("response from %s exceeds %d bytes", r.host, maxResponseBytes)
	}
	return b, r.checkTLS(b)
}

// url returns the URL of path on host.
func (c *Client) url(host, path string) string {
	if c.config.TLS != nil {
		return "https://" + host + path
	}
	return "http://" + host + path
}
