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

// Reconnect is about a second cluster, joined to the first by pipes: docs/operate/clients.md.
type Reconnect struct {
	// Enabled puts the other fields into force. Without it EndPoints are tried until Timeout, with
	// pauses of up to 200 ms. Default false.
	Enabled   bool
	Secondary []string      // HTTP addresses of the second cluster, host:port; default none
	Interval  time.Duration // the pause when all hosts have failed; default 2 s
	Retries   int           // how often a statement tries each host again; default 3
}

func (r Reconnect) check() error {
	switch {
	case len(r.Secondary) > 0 && !r.Enabled:
		return errors.New("the second cluster would never be asked: set enableAutoReconnect=true")
	case r.Interval < 0 || r.Retries < 0:
		return errors.New("reconnectIntervalMs and reconnectRetryCount must not be negative")
	}
	return nil
}

// forever is longer than any program runs, and far from overflowing.
const forever = math.MaxInt64 / 2

// statementTime is Timeout, and the pauses that were asked for.
func (c *Config) statementTime() time.Duration {
	if r := c.Reconnect; r.Enabled {
		return time.Duration(min(float64(c.Timeout)+float64(r.Interval)*float64(r.Retries), forever))
	}
	return c.Timeout
}

// ParseURL is DefaultConfig with what a connection string of TDengine's Java driver says:
//
//	jdbc:TAOS-RS://a1:6041,a2:6041/plant?user=app&password=...&slaveClusterHost=b1,b2&enableAutoReconnect=true
//
// It may begin with http:// as well.
func ParseURL(text string) (Config, error) {
	c := DefaultConfig()
	scheme, rest, _ := strings.Cut(text, "://")
	if !slices.Contains([]string{"jdbc:taos-rs", "jdbc:taos-ws", "http"}, strings.ToLower(scheme)) {
		return c, errors.New("a connection string begins with jdbc:TAOS-RS://, jdbc:TAOS-WS:// or http://")
	}
	rest, query, _ := strings.Cut(rest, "?")
	keys, err := url.ParseQuery(query)
	if err != nil || strings.Contains(rest, "@") { // err may quote the password
		return c, errors.New("a connection string ends with ?user=NAME&password=TEXT&..., with values escaped as in a URL")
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

// Set takes keys of TDengine's Java driver, as they stand in a connection string.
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
		case "batchfetch": // rows always come as they are read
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

// EndPoints reads hosts with commas between them. Those that name no port get this one.
func EndPoints(hosts, port string) (list []string) {
	for host := range strings.FieldsFuncSeq(hosts, func(r rune) bool { return r == ',' || r == ' ' }) {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host = net.JoinHostPort(strings.Trim(host, "[]"), port)
		}
		list = append(list, host)
	}
	return list
}

// route is which host to ask. It stays with a host until that fails, and with a cluster until all its
// hosts have failed in a row: the other cluster may not have the newest rows yet.
type route struct {
	clusters [][]string
	hosts    int // of all clusters
	at       atomic.Pointer[place]
}

// place is a host of a route. It never changes.
type place struct {
	cluster, host int
	failed        int    // hosts of this cluster since the last answer
	late          string // the last of them that only ran out of time, which may be the statement's fault
}

func newRoute(clusters ...[]string) *route {
	r := &route{clusters: clusters, hosts: len(slices.Concat(clusters...))}
	r.at.Store(&place{})
	return r
}

func (r *route) next() (endPoint string, at *place) {
	at = r.at.Load()
	return r.clusters[at.cluster][at.host], at
}

// after is the place that follows a failure, and the host to ping first if that leaves the cluster.
func (r *route) after(at *place, late bool) (_ *place, doubted string) {
	hosts := r.clusters[at.cluster]
	to := &place{at.cluster, (at.host + 1) % len(hosts), at.failed + 1, at.late}
	if late {
		to.late = hosts[at.host]
	}
	if to.failed == len(hosts) && len(r.clusters) > 1 {
		return &place{cluster: (at.cluster + 1) % len(r.clusters)}, to.late
	}
	return to, ""
}

// failed moves a route on, unless another statement has done so already. It reports whether the route
// stays with a host that is only slow.
func (c *Client) failed(ctx context.Context, r *route, at *place, err error) (slow bool) {
	late := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) && mayHaveRun(err)
	to, doubted := r.after(at, late)
	if doubted == "" {
		r.at.CompareAndSwap(at, to)
		return false
	}
	alive := make(chan bool, 1)
	go func() { // it outlasts ctx by TryTimeout at most: else callers with short deadlines would never leave a frozen cluster
		silent := c.Ping(context.WithoutCancel(ctx), doubted) != nil
		if stay := (place{at.cluster, slices.Index(r.clusters[at.cluster], doubted), at.failed, ""}); silent {
			r.at.CompareAndSwap(at, to)
		} else if stay != *at {
			r.at.CompareAndSwap(at, &stay)
		}
		alive <- !silent
	}()
	select {
	case slow = <-alive:
	case <-ctx.Done():
	}
	return slow
}

func (r *route) answered(at *place) {
	if at.failed > 0 {
		r.at.CompareAndSwap(at, &place{cluster: at.cluster, host: at.host})
	}
}

// forEitherCluster reports whether a statement only reads, or changes what pipes carry. Anything else
// is about one cluster: the other has a dnode 2 as well.
func forEitherCluster(statement string) bool {
	switch first := firstWord(statement); first {
	case "INSERT", "IMPORT", "DELETE":
		return true
	case "CREATE", "ALTER", "DROP":
		second := firstWord(strings.TrimSpace(statement)[len(first):])
		return second == "TABLE" || second == "STABLE"
	default:
		return slices.Contains(harmless, first)
	}
}
