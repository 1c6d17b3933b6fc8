package demo

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// link is an HTTP proxy on a loopback address, which stands for a network link that can fail.
type link struct {
	address string
	down    atomic.Bool // the link closes the connection of each request, without a response

	server  *http.Server
	serving sync.WaitGroup
}

// newLink starts a link to the HTTP address target. The caller must call close.
func newLink(target string) (*link, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for the link: %w", err)
	}
	l := &link{address: listener.Addr().String()}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: target})
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	l.server = &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.down.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	})}
	l.serving.Go(func() { _ = l.server.Serve(listener) }) // after a failure, the ship does not catch up, and the demo says so
	return l, nil
}

func (l *link) close() {
	_ = l.server.Close() // it can only fail to close the listener
	l.serving.Wait()
}
