// Package client speaks to a cluster over HTTP, or to two that are joined by pipes. It
// knows several hosts, tries the next one when one does not answer, and repeats only
// what is safe to repeat.
//
// It needs nothing but the standard library. Only a ping may outlast the call that has caused it.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"
)

// Config says where the cluster is and how long to wait for it. Fixed after
// New.
type Config struct {
	EndPoints   []string      // HTTP addresses, host:port; the first is tried first
	User        string        // default root; none: no credentials are sent, as over a socket that needs none
	Password    string        // default taosdata
	Database    string        // for tables named without one; default none
	TryTimeout  time.Duration // for one host to answer what is Repeatable, at first; default 2 s
	Timeout     time.Duration // for a statement, all tries together; of a Stream, until its first row, and from one piece to the next; default 30 s
	Unreachable time.Duration // to go on while no host can be connected to; default 30 s
	Connections int           // kept open to each host; default 64
	TLS         *tls.Config   // how to encrypt, as the function TLS makes it; default nil: not at all
	Reconnect   Reconnect     // a second cluster; default none
	// Dial connects to a host in another way than over TCP, as through a socket on
	// this machine. Default none.
	Dial func(ctx context.Context, endPoint string) (net.Conn, error)
}

// DefaultConfig holds the defaults that Config's comments give.
func DefaultConfig() Config {
	return Config{
		EndPoints: []string{"127.0.0.1:6041"}, User: "root", Password: "taosdata",
		TryTimeout: 2 * time.Second, Timeout: 30 * time.Second, Unreachable: 30 * time.Second, Connections: 64,
		Reconnect: Reconnect{Interval: 2 * time.Second, Retries: 3},
	}
}

// Check reports everything that is wrong with c.
func (c Config) Check() error {
	wrong := []error{c.Reconnect.check()}
	if len(c.EndPoints) == 0 {
		wrong = append(wrong, errors.New("no end point given"))
	}
	for _, e := range slices.Concat(c.EndPoints, c.Reconnect.Secondary) {
		if _, _, err := net.SplitHostPort(e); err != nil {
			wrong = append(wrong, fmt.Errorf("end point %q: %w", e, err))
		}
	}
	if c.TryTimeout <= 0 || c.Timeout <= 0 {
		wrong = append(wrong, errors.New("timeouts must be positive"))
	}
	return errors.Join(wrong...)
}

// Client runs statements. It may be used by any number of goroutines.
type Client struct {
	config Config
	http   *http.Client
	// first leads to EndPoints, either to the second cluster as well. Without one they are the same.
	first, either *route
}

// New makes a client. It dials nobody yet.
func New(config Config) (*Client, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}
	dial := (&net.Dialer{Timeout: config.TryTimeout}).DialContext
	if config.Dial != nil {
		dial = func(ctx context.Context, _, endPoint string) (net.Conn, error) { return config.Dial(ctx, endPoint) }
	}
	first := newRoute(config.EndPoints)
	either := first
	if second := config.Reconnect.Secondary; len(second) > 0 {
		either = newRoute(config.EndPoints, second)
	}
	return &Client{config: config, first: first, either: either, http: &http.Client{Transport: &http.Transport{
		DialContext:           dial,
		TLSClientConfig:       config.TLS,
		MaxIdleConnsPerHost:   config.Connections,
		IdleConnTimeout:       5 * time.Minute,
		DisableCompression:    true,
		ResponseHeaderTimeout: config.Timeout,
	}}}, nil
}

// EndPoint returns the one of Config.EndPoints that the client currently uses. After a
// statement has succeeded, it is the host that answered, unless a secondary cluster did.
func (c *Client) EndPoint() string {
	endPoint, _ := c.first.next()
	return endPoint
}

// Close closes the connections that are idle.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Exec runs a statement that changes something and returns the number of rows
// that it wrote.
func (c *Client) Exec(ctx context.Context, statement string) (int64, error) {
	rows, err := c.Query(ctx, statement)
	if err != nil {
		return 0, err
	}
	return rows.affected()
}

// Query runs any statement and returns its whole answer.
//
// It goes to the next host when one does not answer in time, refuses the
// connection or says that it has no master. What is Repeatable is also repeated
// when it may have run already; anything else ends with ErrUnknownOutcome then. What
// was running when a host went away is repeated once and not again.
func (c *Client) Query(ctx context.Context, statement string) (*Rows, error) {
	limited, cancel := context.WithTimeout(ctx, c.config.statementTime())
	defer cancel()
	var rows *Rows
	err := c.run(limited, ctx, statement, func(x *exchange) (err error) {
		defer x.close()
		rows, err = x.all()
		return err
	})
	return rows, err
}

// run tries hosts until take has what it wants of an answer. take closes the exchange,
// unless it returns nil. ctx is caller, limited to the time of a statement.
func (c *Client) run(ctx, caller context.Context, statement string, take func(*exchange) error) error {
	r := c.first
	if forEitherCluster(statement) {
		r = c.either
	}
	t := tries{config: c.config, hosts: r.hosts, statement: statement, began: time.Now(), silent: map[string]bool{}}
	for {
		host, at := r.next()
		x, err := c.exchange(ctx, host, statement, t.time())
		if err == nil {
			err = x.why(take(x))
		}
		if err == nil {
			r.answered(at)
			return nil
		}
		if final(err) {
			r.answered(at)
		} else if !errors.Is(context.Cause(ctx), context.Canceled) {
			t.patient = c.failed(caller, r, at, err) // also if this statement ends here: the next one is to fare better
		}
		if err, over := t.note(ctx, host, err); over {
			return err
		}
		if wait(ctx, t.pause()); ctx.Err() != nil {
			return t.giveUp()
		}
	}
}

const (
	firstPause   = 5 * time.Millisecond
	longestPause = 200 * time.Millisecond
)

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// get requests a path from one host and returns the body and status of the response.
func (c *Client) get(ctx context.Context, host, path string, timeout time.Duration) (body []byte, status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.ask(ctx, http.MethodGet, host, path, nil, 0)
	if err != nil {
		return nil, 0, err
	}
	body, err = r.readAll()
	return body, r.status, err
}
