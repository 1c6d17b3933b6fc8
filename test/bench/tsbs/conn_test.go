package tsbs

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

const (
	requestTimeout = 5 * time.Minute
	sqlPath        = "/rest/sql/d"
	linesPath      = "/write?db=d&precision=ms"
	rootLogin      = "cm9vdDp0YW9zZGF0YQ==" // root:taosdata

	remoteWritePath     = "/prometheus/v1/remote_write/d"
	peerRemoteWritePath = "/api/v1/write"
	promQLPrefix        = "/prometheus/d" // the peers have none
)

var errUnavailable = errors.New("503 Service Unavailable")

// A conn is a minimal HTTP client for one goroutine. It uses less CPU than http.Client, which
// matters because it shares the machine with the servers. It connects on first use.
type conn struct {
	address  string
	socket   net.Conn
	reader   *bufio.Reader
	lastUsed time.Time
	body     bytes.Buffer // of the last response
}

func (c *conn) close() {
	if c.socket != nil {
		c.socket.Close()
	}
}

// post sends a request, reads the whole response, and returns the latency in milliseconds.
// Without a body, the request is a GET.
func (c *conn) post(path string, body []byte) (ms float64, err error) {
	if time.Since(c.lastUsed) > 3*time.Second { // the server may have closed an idle connection
		c.close()
		if c.socket, err = net.Dial("tcp", c.address); err != nil {
			return 0, err
		}
		c.reader = bufio.NewReaderSize(c.socket, 64<<10)
	}
	method, encoding := http.MethodPost, ""
	if body == nil {
		method = http.MethodGet
	}
	if path == remoteWritePath || path == peerRemoteWritePath {
		encoding = "Content-Encoding: snappy\r\nContent-Type: application/x-protobuf\r\n"
	}
	header := fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\n%sContent-Length: %d\r\n\r\n", method, path, rootLogin, encoding, len(body))
	start := time.Now()
	c.socket.SetDeadline(start.Add(requestTimeout))
	if _, err := (&net.Buffers{header, body}).WriteTo(c.socket); err != nil {
		return 0, err
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	c.body.Reset()
	if _, err := c.body.ReadFrom(resp.Body); err != nil {
		return 0, err
	}
	if resp.StatusCode == http.StatusServiceUnavailable {
		c.lastUsed = time.Time{} // the server may close the connection
		return 0, fmt.Errorf("%w: %.300s", errUnavailable, c.body.Bytes())
	}
	if resp.StatusCode/100 != 2 || path == sqlPath && !bytes.HasPrefix(c.body.Bytes(), []byte(`{"code":0,`)) {
		return 0, fmt.Errorf("%s: %.300s", resp.Status, c.body.Bytes())
	}
	if !resp.Close {
		c.lastUsed = time.Now()
	} else {
		c.lastUsed = time.Time{}
	}
	return time.Since(start).Seconds() * 1000, nil
}

// write is like post, but repeats a request that gets status 503, as collectors do.
func (c *conn) write(path string, body []byte) (err error) {
	for range 20 {
		if _, err = c.post(path, body); !errors.Is(err, errUnavailable) {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}
