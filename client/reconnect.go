package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// This file has the options for failover, in the syntax of TDengine's JDBC driver, and the route
// that selects the host for each request. Concurrent statements share a route without a lock. They
// advance it by compare-and-swap, so several failures on the same host move it only once.

// Reconnect configures retries and failover to a secondary cluster that is connected to the primary
// by pipes. See docs/guides/replication-operations.md#clients-of-two-clusters.
type Reconnect struct {
	// Enabled activates the other fields. If it is false, the default, EndPoints are retried until
	// Timeout with a backoff of up to 200 ms.
	Enabled   bool
	Secondary []string      // HTTP addresses of the secondary cluster, host:port; default none
	Interval  time.Duration // delay after all hosts have failed; default 2 s
	Retries   int           // retries per host for each statement; default 3
}

func (r Reconnect) check() error {
	switch {
	case len(r.Secondary) > 0 && !r.Enabled:
		return errors.New("the secondary cluster would never be used: set enableAutoReconnect=true")
	case r.Interval < 0 || r.Retries < 0:
		return errors.New("reconnectIntervalMs and reconnectRetryCount must not be negative")
	}
	return nil
}

// forever is a duration longer than any program runs, yet small enough not to overflow in a sum.
const forever = math.MaxInt64 / 2

// statementTimeout returns the time limit of a statement: Timeout plus the delays set in Reconnect.
func (c *Config) statementTimeout() time.Duration {
	if r := c.Reconnect; r.Enabled {
		return time.Duration(min(float64(c.Timeout)+float64(r.Interval)*float64(r.Retries), forever))
	}
	return c.Timeout
}

// ParseURL returns DefaultConfig with the settings of a TDengine JDBC connection string applied:
//
//	jdbc:TAOS-RS://a1:6041,a2:6041/plant?user=app&password=...&slaveClusterHost=b1,b2&enableAutoReconnect=true
//
// The string may also begin with jdbc:TAOS-WS:// or http://.
func ParseURL(text string) (Config, error) {
	c := DefaultConfig()
	scheme, rest, _ := strings.Cut(text, "://")
	if !slices.Contains([]string{"jdbc:taos-rs", "jdbc:taos-ws", "http"}, strings.ToLower(scheme)) {
		return c, errors.New("connection string must begin with jdbc:TAOS-RS://, jdbc:TAOS-WS:// or http://")
	}
	rest, query, _ := strings.Cut(rest, "?")
	keys, err := url.ParseQuery(query)
	if err != nil || strings.Contains(rest, "@") { // err may quote the password
		return c, errors.New("connection string must end with ?user=NAME&password=TEXT&..., with values escaped as in a URL")
	}
	hosts, database, _ := strings.Cut(rest, "/")
	c.EndPoints, c.Database = EndPoints(hosts, defaultPort), database
	c.User, c.Password = cmp.Or(keys.Get("user"), c.User), cmp.Or(keys.Get("password"), c.Password)
	keys.Del("user")
	keys.Del("password")
	if err := c.Reconnect.set(keys); err != nil {
		return c, err
	}
	return c, c.Check()
}

const defaultPort = "6041"

// Set applies options of TDengine's JDBC driver, given as in a connection string:
// key=value&key=value.
func (r *Reconnect) Set(text string) error {
	keys, err := url.ParseQuery(text)
	if err != nil {
		return fmt.Errorf("want key=value&key=value: %w", err)
	}
	return r.set(keys)
}

func (r *Reconnect) set(keys url.Values) error {
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		var n uint64
		var err error
		switch value := keys.Get(key); key {
		case "slaveClusterHost":
			r.Secondary = EndPoints(value, cmp.Or(keys.Get("slaveClusterPort"), defaultPort))
		case "slaveClusterPort":
			_, err = strconv.ParseUint(cmp.Or(value, defaultPort), 10, 16)
		case "enableAutoReconnect":
			r.Enabled, err = strconv.ParseBool(value)
		case "reconnectIntervalMs":
			n, err = strconv.ParseUint(value, 10, 64)
			r.Interval = time.Duration(min(n, uint64(forever/time.Millisecond))) * time.Millisecond
		case "reconnectRetryCount":
			n, err = strconv.ParseUint(value, 10, 64)
			r.Retries = int(min(n, math.MaxInt))
		case "batchfetch": // ignored: rows are always streamed
			_, err = strconv.ParseBool(value)
		default:
			return fmt.Errorf("unknown key %q: use slaveClusterHost, slaveClusterPort, enableAutoReconnect, reconnectIntervalMs, reconnectRetryCount or batchfetch", key)
		}
		if err != nil {
			return fmt.Errorf("%s=%s: %w", key, keys.Get(key), errors.Unwrap(err))
		}
	}
	return nil
}

// EndPoints splits a list of hosts at commas and spaces, and adds port to each host that has none.
func EndPoints(hosts, port string) (list []string) {
	for host := range strings.FieldsFuncSeq(hosts, func(r rune) bool { return r == ',' || r == ' ' }) {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host = net.JoinHostPort(strings.Trim(host, "[]"), port)
		}
		list = append(list, host)
	}
	return list
}

// route selects the host for the next request. It stays on a host until that host fails. It stays on
// a cluster until all of its hosts have failed in a row, because the other cluster may not have the
// newest rows yet.
type route struct {
	clusters [][]string
	hosts    int // of all clusters
	at       atomic.Pointer[position]
}

// position is a position in a route. It is immutable.
type position struct {
	cluster, host int
	failed        int    // hosts of this cluster that have failed since the last response
	timedOutHost  string // the last of those that only timed out, possibly because the statement is slow
}

func newRoute(clusters ...[]string) *route {
	r := &route{clusters: clusters, hosts: len(slices.Concat(clusters...))}
	r.at.Store(&position{})
	return r
}

// current returns the current host and its position. It does not advance the route.
func (r *route) current() (endPoint string, at *position) {
	at = r.at.Load()
	return r.clusters[at.cluster][at.host], at
}

// after returns the position that follows a failure at at. If that position is in the other cluster
// and a host of this one only timed out, it also returns that host, to be pinged before the switch.
func (r *route) after(at *position, timedOut bool) (_ *position, suspect string) {
	hosts := r.clusters[at.cluster]
	to := &position{at.cluster, (at.host + 1) % len(hosts), at.failed + 1, at.timedOutHost}
	if timedOut {
		to.timedOutHost = hosts[at.host]
	}
	if to.failed == len(hosts) && len(r.clusters) > 1 {
		return &position{cluster: (at.cluster + 1) % len(r.clusters)}, to.timedOutHost
	}
	return to, ""
}

// advanceRoute advances r after a failure at at, unless another statement has already done so. It reports
// whether r stays on a host that timed out but responds to a ping.
func (c *Client) advanceRoute(ctx context.Context, r *route, at *position, err error) (slow bool) {
	timedOut := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) && mayHaveRun(err)
	to, suspect := r.after(at, timedOut)
	if suspect == "" {
		r.at.CompareAndSwap(at, to)
		return false
	}
	alive := make(chan bool, 1)
	// The ping outlives ctx by at most TryTimeout. Otherwise, callers with short deadlines would
	// never fail over from a frozen cluster.
	go func() {
		unresponsive := c.Ping(context.WithoutCancel(ctx), suspect) != nil
		if stay := (position{at.cluster, slices.Index(r.clusters[at.cluster], suspect), at.failed, ""}); unresponsive {
			r.at.CompareAndSwap(at, to)
		} else if stay != *at {
			r.at.CompareAndSwap(at, &stay)
		}
		alive <- !unresponsive
	}()
	select {
	case slow = <-alive:
	case <-ctx.Done():
	}
	return slow
}

// resetFailures resets the failure count after a response from the host at at.
func (r *route) resetFailures(at *position) {
	if at.failed > 0 {
		r.at.CompareAndSwap(at, &position{cluster: at.cluster, host: at.host})
	}
}

// forEitherCluster reports whether a statement may be sent to either cluster: it is read-only, or
// pipes replicate its changes. Other statements are specific to one cluster; dnode 2, for example,
// is a different host in each.
func forEitherCluster(statement string) bool {
	switch first := firstWord(statement); first {
	case "INSERT", "IMPORT", "DELETE":
		return true
	case "CREATE", "ALTER", "DROP":
		second := firstWord(strings.TrimSpace(statement)[len(first):])
		return second == "TABLE" || second == "STABLE"
	default:
		return slices.Contains(readOnlyKeywords, first)
	}
}
