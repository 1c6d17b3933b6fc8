package client

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file defines the options for failover to a second cluster, and parses them in the syntax of
// TDengine's JDBC driver. route.go and retry.go apply them.

// Reconnect configures retries and failover to a secondary cluster that is connected to the primary
// by pipes. See docs/guides/sites/replication.md#connect-clients-to-two-clusters.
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
//
// Unstable: it may change in any release.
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
			return fmt.Errorf("unknown key %q: use slaveClusterHost, slaveClusterPort, "+
				"enableAutoReconnect, reconnectIntervalMs, reconnectRetryCount or batchfetch", key)
		}
		if err != nil {
			return fmt.Errorf("%s=%s: %w", key, keys.Get(key), errors.Unwrap(err))
		}
	}
	return nil
}

// EndPoints splits a list of hosts at commas and spaces, and adds port to each host that has none.
//
// Unstable: it may change in any release.
func EndPoints(hosts, port string) (list []string) {
	for host := range strings.FieldsFuncSeq(hosts, func(r rune) bool { return r == ',' || r == ' ' }) {
		if _, _, err := net.SplitHostPort(host); err != nil {
			host = net.JoinHostPort(strings.Trim(host, "[]"), port)
		}
		list = append(list, host)
	}
	return list
}
