package pipe

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// fakePipe returns a pipe with one stream, which has the given status for d and is then running.
// Its connections are in memory, so that it works with the clock of synctest.
func fakePipe(t *testing.T, status string, d time.Duration) pipe {
	end := time.Now().Add(d)
	serve := func(conn net.Conn) {
		defer conn.Close()
		request, err := http.ReadRequest(bufio.NewReader(conn))
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, request.Body) // the client reports a broken connection
		current := running
		if time.Now().Before(end) {
			current = status
		}
		const columns = `[["pipe","VARCHAR",16],["status","VARCHAR",16],["refusals","VARCHAR",16]]`
		fmt.Fprintf(conn, "HTTP/1.0 200 OK\r\n\r\n"+`{"code":0,"column_meta":%s,"data":[["p",%q,"%d"]],"rows":1}`, columns, current, maxRefusals)
	}
	config := client.DefaultConfig()
	config.Dial = func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		go serve(far)
		return near, nil
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return pipe{name: "p", source: &cluster{client: c}}
}

// With --both, the sink may reject one pipe until the other one has started.
func TestRejectedPipeWaitsForTheOtherPipe(t *testing.T) {
	for _, c := range []struct {
		name             string
		rejected, resync time.Duration // of the first pipe, and of the second
		pipes            int
		fails            bool
	}{
		{"the other pipe is starting", 2 * time.Second, 0, 2, false},
		{"the other pipe resyncs", 9 * time.Second, 8 * time.Second, 2, false},
		{"the rejections continue", 9 * time.Second, time.Second, 2, true},
		{"there is no other pipe", time.Second, 0, 1, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pipes := []pipe{fakePipe(t, interrupted, c.rejected), fakePipe(t, resyncing, c.resync)}
				err := (&Tool{Log: io.Discard}).awaitCaughtUp(t.Context(), pipes[:c.pipes], nil)
				if (err != nil) != c.fails || err != nil && !strings.Contains(err.Error(), "Pipe p is kept") {
					t.Errorf("got %v, want a rejection: %t", err, c.fails)
				}
			})
		})
	}
}
