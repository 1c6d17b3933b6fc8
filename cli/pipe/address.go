package pipe

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// This file finds the addresses at which a pipe reaches its sink, the cluster that it replicates
// to. Operators know hosts by their server ports, from firstEp and SHOW DNODES, but pipes connect
// to HTTP ports. The code below accepts either and finds the HTTP port.
//
// The results are stored in a cluster (cluster.go), the tool's connection to the source or the sink.
// resolve runs before the login, and discoverHosts after it.

// address is a parsed host argument.
type address struct{ scheme, host, port string }

func (a address) String() string { return net.JoinHostPort(a.host, a.port) }

// errAddress omits the invalid address, which may contain a password.
var errAddress = errors.New("a host must be NAME, NAME:PORT, http://NAME:PORT or https://NAME:PORT, without credentials or a path")

// parseAddress parses [scheme://]host[:port]. A missing port means the default HTTP port.
func parseAddress(arg string) (a address, _ error) {
	rest := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(arg)), "/")
	if scheme, after, _ := strings.Cut(rest, "://"); scheme == "http" || scheme == "https" {
		a.scheme, rest = scheme, after
	}
	var err error
	if a.host, a.port, err = net.SplitHostPort(rest); err != nil {
		a.host, a.port = strings.Trim(rest, "[]"), fmt.Sprint(conf.DefaultHTTPPort)
	}
	if a.host == "" || strings.ContainsAny(rest, "/@? ") {
		return address{}, errAddress
	}
	return a, nil
}

func (c *cluster) url(endPoint string) string {
	if c.Config.TLS != nil {
		return "https://" + endPoint
	}
	return "http://" + endPoint
}

// resolve sets the end points and the TLS configuration in c.Config from c.Hosts.
// It skips hosts whose HTTP port cannot be found, and fails if that leaves none.
func (c *cluster) resolve(ctx context.Context) error {
	var addresses []address
	scheme := ""
	for _, arg := range c.Hosts {
		a, err := parseAddress(arg)
		scheme = cmp.Or(scheme, a.scheme)
		if a.scheme != "" && a.scheme != scheme {
			err = errors.New("use either http:// or https:// for all its hosts")
		}
		if err != nil {
			return fmt.Errorf("the %s: %w", c.role, err)
		}
		addresses = append(addresses, a)
	}

	c.Config.Dial = network.ClientDial() // named hosts are reached over TCP, not through the local socket
	c.Config.Proxy = http.ProxyFromEnvironment
	switch scheme {
	case "http":
		c.Config.TLS, c.CA = nil, ""
	case "https":
		c.Config.TLS = cmp.Or(c.Config.TLS, &tls.Config{MinVersion: tls.VersionTLS12})
	}

	pinger, err := client.New(c.Config)
	if err != nil {
		return err
	}
	defer pinger.Close()
	c.Config.EndPoints, c.hostArgs = nil, map[string]string{}
	for i, a := range addresses {
		var endPoint string
		if endPoint, err = httpEndPoint(ctx, pinger, a); err == nil {
			c.Config.EndPoints = append(c.Config.EndPoints, endPoint)
			c.hostArgs[endPoint] = c.Hosts[i]
		} else {
			c.skip(a.String(), err)
		}
	}
	if len(c.Config.EndPoints) == 0 {
		return c.wrapError(err)
	}
	return nil
}

// httpEndPoint returns the HTTP end point of a, whose port is the server port or the HTTP port.
// A URL is used as it is. For the two default ports, a host that does not respond is assumed to use
// the default HTTP port. With any other port, such a host is an error.
func httpEndPoint(ctx context.Context, pinger *client.Client, a address) (string, error) {
	if a.scheme != "" {
		return a.String(), nil
	}
	if a.port == fmt.Sprint(conf.DefaultPort) { // a firewall between the sites may block the server port
		a.port = cmp.Or(probeHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		return a.String(), nil
	}
	err := pinger.Ping(ctx, a.String())
	if e, ok := errors.AsType[*client.Error](err); err == nil || ok && e.Code == client.CodeNoConnection {
		return a.String(), nil
	}
	if port := probeHTTPPort(ctx, a); port != "" {
		return net.JoinHostPort(a.host, port), nil
	}
	if a.port == fmt.Sprint(conf.DefaultHTTPPort) {
		return a.String(), nil
	}
	return "", err
}

// probeTimeout is the timeout of a probe. Its handshake takes several round trips.
const probeTimeout = 3 * time.Second

// probeHTTPPort probes a server port, as tnode doctor does, and returns the host's HTTP port. It
// returns "" if no data host responds.
func probeHTTPPort(ctx context.Context, a address) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	unauthenticated := peer.NewNet(peer.Config{Key: peer.NewKey()}, peer.Identity{}, slog.New(slog.DiscardHandler))
	body, err := unauthenticated.CallAddr(ctx, a.String(), peer.Secret{}, probe.Method, []byte("{}"))
	var answer probe.Answer
	if err != nil || json.Unmarshal(body, &answer) != nil {
		return ""
	}
	return fmt.Sprint(answer.HTTPPort)
}

// discoverHosts asks the cluster for its data hosts and records all of them in c.aliases. It adds
// those that the operator did not name to c.pipeURLs, if they respond. Later commands know only the
// URLs that a pipe stores, so this lets them reach the sink while one of its hosts is down.
//
// c.pipeURLs is not extended if the operator gave URLs or no hosts at all. An account without SYSINFO
// discovers nothing. Only the first call has an effect.
func (c *cluster) discoverHosts(ctx context.Context) {
	if c.discoveryDone {
		return
	}
	c.discoveryDone = true

	var named []string
	known := &client.Status{}
	for _, host := range c.Config.EndPoints {
		if s, err := c.client.Status(ctx, host); err == nil {
			named, known = append(named, s.EndPoint), s
		}
	}

	keepURLs := len(c.Hosts) == 0 || strings.Contains(c.Hosts[0], "://")
	for _, m := range known.Machines {
		a, err := parseAddress(m.EndPoint)
		if err != nil || m.Name == "arbitrator" {
			continue
		}
		a.port = cmp.Or(probeHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		c.aliases = append(c.aliases, "http://"+a.String(), "https://"+a.String())
		listed := slices.Contains(named, m.EndPoint) || slices.Contains(c.pipeURLs, c.url(a.String()))
		if keepURLs || listed || len(c.pipeURLs) >= maxSinkHosts {
			continue
		}
		// The address comes from the cluster's own view. From here, it may be unreachable or lead to another
		// cluster.
		if s, err := c.client.Status(ctx, a.String()); err == nil && s.Cluster == known.Cluster {
			c.pipeURLs = append(c.pipeURLs, c.url(a.String()))
		} else {
			c.skip(m.EndPoint, err)
		}
	}
}

// skip records that a host is left out of c.pipeURLs. cause is nil if it belongs to another cluster.
func (c *cluster) skip(host string, cause error) {
	if c.skippedHosts == nil {
		c.skippedHosts = map[string]error{}
	}
	c.skippedHosts[host] = cause
}

// maxSinkHosts is the number of sink hosts at which discoverHosts stops adding more. A cluster that
// has lost this many hosts has vgroups without a master anyway.
const maxSinkHosts = 4

// union returns a followed by the elements of b that are not in a.
func union(a, b []string) []string {
	return slices.Concat(a, slices.DeleteFunc(slices.Clone(b), func(s string) bool { return slices.Contains(a, s) }))
}
