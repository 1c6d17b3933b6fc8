package tsbs

import (
	"bufio"
	"bytes"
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
)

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
func (c *conn) post(path string, body []byte) (ms float64, err error) {
	if time.Since(c.lastUsed) > 3*time.Second { // the server may have closed an idle connection
		c.close()
		if c.socket, err = net.Dial("tcp", c.address); err != nil {
			return 0, err
		}
		c.reader = bufio.NewReaderSize(c.socket, 64<<10)
	}
	header := fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nContent-Length: %d\r\n\r\n", path, rootLogin, len(body))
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
