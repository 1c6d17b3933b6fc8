// Package client is an HTTP client for one cluster, or for two clusters connected by pipes. It fails
// over to the next host when one does not respond, and retries only statements that are safe to
// repeat.
//
// The package depends only on the standard library. No background work outlives the call that
// started it, except for a ping.
//
// # Compatibility
//
// A program that connects, writes and queries keeps compiling with later releases, if it names the fields in its struct literals.
// It needs [Config], [New], [Client.Exec], [Client.Query], [Client.Stream] and [Client.WriteLines].
//
// The rest of the package serves the commands of tnode. A declaration that is marked "Unstable" is outside the promise of
// docs/reference/stability.md, and so are the fields and methods of a marked type. To monitor a cluster, use the
// stable columns of SHOW, or the metrics.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// Config holds the addresses of the cluster, the credentials and the timeouts. It must not be
// modified after New. The defaults named below are those of DefaultConfig.
type Config struct {
	EndPoints  []string      // HTTP addresses, host:port; the first is tried first
	User       string        // default root; if empty, no credentials are sent, as for a socket that needs none
	Password   string        // default taosdata
	Database   string        // database for unqualified table names; default none
	TryTimeout time.Duration // initial timeout of one attempt, if it can be retried on another host; default 2 s
	// Timeout limits a statement, including all retries. For a Stream, it limits the wait for the
	// first row and then each read. The default is 30 s. UNDELETE, UNDROP and REVERT may run
	// for as long as their host responds to each ping within this time.
	Timeout     time.Duration
	Unreachable time.Duration // how long to retry while no host accepts a connection; default 30 s
	Connections int           // idle connections kept per host; default 64
	TLS         *tls.Config   // see the function TLS; default nil, which disables encryption
	Reconnect   Reconnect     // failover to a second cluster; default none
	// PingFirst checks a host with Ping before it receives a statement that is not Repeatable. That
	// costs a round trip, but such a statement then skips a host that is frozen or cut off, instead of
	// failing with ErrUnknownOutcome. It suits short-lived programs, which always start at the first host.
	PingFirst bool
	// Stale lets a host that has no master answer queries from its own replicas. Such a result has a
	// CompleteUntil, and may lack the rows that were acknowledged after that time.
	Stale bool
	// Import declares that the rows which the client writes are history. Alarms on values then do not warn of trips
	// in them that are too late to be evaluated.
	Import bool
	// Copy is like Import for rows that another database has already accepted. The default of maxFutureTime does not apply to them.
	Copy bool
	// TimeZone is the IANA name of the zone for times without an offset, for calendar windows, and for the times
	// in results. By default, statements use the cluster's zone, and results are in UTC.
	TimeZone string
	// Dial, if not nil, is used instead of TCP to connect to a host, for example through a local
	// socket.
	Dial func(ctx context.Context, endPoint string) (net.Conn, error)
	// Proxy selects the proxy for a request, as in http.Transport; default nil, no proxy.
	Proxy func(*http.Request) (*url.URL, error)
}

// DefaultConfig returns a Config with the default values.
func DefaultConfig() Config {
	return Config{
		EndPoints: []string{"127.0.0.1:6041"}, User: "root", Password: "taosdata",
		TryTimeout: 2 * time.Second, Timeout: 30 * time.Second, Unreachable: 30 * time.Second, Connections: 64,
		Reconnect: Reconnect{Interval: 2 * time.Second, Retries: 3},
	}
}

// Check returns an error that joins all problems in c, or nil if c is valid.
func (c Config) Check() error {
	errs := []error{c.Reconnect.check()}
	if len(c.EndPoints) == 0 {
		errs = append(errs, errors.New("no endpoint given"))
	}
	for _, e := range slices.Concat(c.EndPoints, c.Reconnect.Secondary) {
		if _, _, err := net.SplitHostPort(e); err != nil {
			errs = append(errs, fmt.Errorf("endpoint %q: %w", e, err))
		}
	}
	if c.TryTimeout <= 0 || c.Timeout <= 0 {
		errs = append(errs, errors.New("timeouts must be positive"))
	}
	return errors.Join(errs...)
}

// Client runs statements. It is safe for concurrent use.
type Client struct {
	config    Config
	http      *http.Client
	unlimited *http.Client // like http, without a timeout for the response header
	// primary routes to EndPoints only; anyCluster also includes the secondary cluster. Without a
	// secondary cluster they are the same route.
	primary, anyCluster *route
}

// keepAlive detects a host that lost power after it had received a request. TCP then has nothing to
// retransmit, and an attempt that cannot be retried elsewhere would wait for Config.Timeout. If the
// service address has moved, its new holder resets the connection at the next probe. A host that is
// only slow still answers the probes.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 10}

// New returns a client, or an error if config is invalid. It does not connect to any host.
func New(config Config) (*Client, error) {
	if err := config.Check(); err != nil {
		return nil, err
	}

	dial := (&net.Dialer{Timeout: config.TryTimeout, KeepAliveConfig: keepAlive}).DialContext
	if config.Dial != nil {
		dial = func(ctx context.Context, _, endPoint string) (net.Conn, error) { return config.Dial(ctx, endPoint) }
	}

	first := newRoute(config.EndPoints)
	either := first
	if second := config.Reconnect.Secondary; len(second) > 0 {
		either = newRoute(config.EndPoints, second)
	}

	unlimited := &http.Transport{
		Proxy:               config.Proxy,
		DialContext:         dial,
		TLSClientConfig:     config.TLS,
		MaxIdleConnsPerHost: config.Connections,
		IdleConnTimeout:     5 * time.Minute,
		DisableCompression:  true,
	}
	limited := unlimited.Clone()
	limited.ResponseHeaderTimeout = config.Timeout

	return &Client{
		config: config, primary: first, anyCluster: either,
		http: &http.Client{Transport: limited}, unlimited: &http.Client{Transport: unlimited},
	}, nil
}

// EndPoint returns the element of Config.EndPoints that the client currently uses. After a
// statement has succeeded, it is the host that answered, unless a secondary cluster did.
func (c *Client) EndPoint() string {
	endPoint, _ := c.primary.current()
	return endPoint
}

// Close closes idle connections.
func (c *Client) Close() {
	c.http.CloseIdleConnections()
	c.unlimited.CloseIdleConnections()
}

// Exec runs a statement like Query and returns the number of affected rows. It returns zero for a
// query.
func (c *Client) Exec(ctx context.Context, statement string) (int64, error) {
	rows, err := c.Query(ctx, statement)
	if err != nil {
		return 0, err
	}
	return rows.affected()
}

// Query runs any statement and returns its complete result.
//
// It fails over to the next host if a host times out, refuses the connection or reports that it has
// no master. A Repeatable statement is retried even if it may already have run; any other statement
// fails with ErrUnknownOutcome in that case. If a host goes down while running the statement, the
// statement is retried until a second host does. Hosts that fail together count as one.
func (c *Client) Query(ctx context.Context, statement string) (*Rows, error) {
	limited, cancel := context.WithTimeout(ctx, c.config.statementTimeout())
	defer cancel()
	var rows *Rows
	err := c.run(limited, ctx, statement, func(x *exchange) (err error) {
		defer x.close()
		rows, err = x.all()
		if err != nil {
			return err
		}
		rows.CompleteUntil = x.completeUntil()
		return nil
	})
	return rows, err
}

// run sends the statement to one host after another until consume succeeds on a response or the
// retry policy ends the attempts. If consume returns an error, it must close the exchange. caller
// is the caller's context, and ctx is that context with the statement timeout applied.
func (c *Client) run(ctx, caller context.Context, statement string, consume func(*exchange) error) error {
	return c.failOver(ctx, caller, statement, func(host string, retry *retryState) error {
		return c.attempt(ctx, caller, host, retry, consume)
	})
}

// failOver calls attempt for one host after another, under the retry policy of statement.
func (c *Client) failOver(ctx, caller context.Context, statement string, attempt func(host string, retry *retryState) error) error {
	r := c.primary
	if forEitherCluster(statement) {
		r = c.anyCluster
	}

	retry := retryState{config: c.config, hosts: r.hosts, statement: statement, began: time.Now(), timedOut: map[string]bool{}}
	for {
		host, at := r.current()
		err := c.probe(ctx, host, &retry)
		if err == nil {
			err = attempt(host, &retry)
		}
		if err == nil {
			r.resetFailures(at)
			return nil
		}

		noteFailedAttempt(ctx, err)
		if isFinal(err) {
			r.resetFailures(at)
		} else if !errors.Is(context.Cause(ctx), context.Canceled) {
			retry.hostSlow = c.advanceRoute(caller, r, at, err) // even after the last attempt, so that the next statement avoids this host
		}

		if err := retry.recordFailure(ctx, host, err); err != nil {
			return err
		}
		if wait(ctx, retry.pause()); ctx.Err() != nil {
			return retry.finalError()
		}
	}
}

// probe checks host before an attempt, if the retry policy asks for that.
func (c *Client) probe(ctx context.Context, host string, retry *retryState) error {
	if retry.needsServingHost() {
		if err := c.Ping(ctx, host); errors.As(err, new(*Error)) {
			return fmt.Errorf("%w: %s", errUnsent, err.Error()) // an *Error would count as the statement's result
		} else if err != nil {
			return fmt.Errorf("%w: %w", errUnsent, err)
		}
	} else if retry.probesAfterCrash() { // any HTTP status shows that the host is running
		if _, _, err := c.get(ctx, host, pingPath, c.config.TryTimeout); err != nil {
			return fmt.Errorf("%w: %w", errUnsent, err)
		}
	}
	return nil
}

// attempt sends the statement of retry to one host, and passes the response to consume.
func (c *Client) attempt(ctx, caller context.Context, host string, retry *retryState, consume func(*exchange) error) error {
	var x *exchange
	var err error
	if copiesRows(retry.statement) {
		x, err = c.startCopy(caller, host, retry.statement)
	} else {
		x, err = c.startExchange(ctx, host, retry.statement, retry.attemptTimeout())
	}
	if err != nil {
		return err
	}
	return x.translateError(consume(x))
}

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
	r, err := c.do(ctx, http.MethodGet, host, path, nil, 0)
	if err != nil {
		return nil, 0, err
	}
	body, err = r.readAll()
	return body, r.status, err
}
