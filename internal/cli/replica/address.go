package replica

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// Operators know hosts by their server ports, from firstEp and SHOW DNODES. Pipes go to HTTP ports.

// address is a host as it was written.
type address struct{ scheme, host, port string }

func (a address) String() string { return net.JoinHostPort(a.host, a.port) }

// errAddress does not repeat what was written: it may hold a password.
var errAddress = errors.New("a host is NAME, NAME:PORT, http://NAME:PORT or https://NAME:PORT, without an account or a path")

func parseAddress(written string) (a address, _ error) {
	rest := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(written)), "/")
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

// resolve has Config lead to Hosts.
func (c *cluster) resolve(ctx context.Context) error {
	var addresses []address
	scheme := ""
	for _, written := range c.Hosts {
		a, err := parseAddress(written)
		if scheme = cmp.Or(scheme, a.scheme); a.scheme != "" && a.scheme != scheme {
			err = errors.New("name all its hosts with http://, or all with https://")
		}
		if err != nil {
			return fmt.Errorf("the %s: %w", c.role, err)
		}
		addresses = append(addresses, a)
	}
	switch c.Config.Dial = nil; scheme {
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
	c.Config.EndPoints, c.written = nil, map[string]string{}
	for i, a := range addresses {
		var endPoint string
		if endPoint, err = httpEndPoint(ctx, pinger, a); err == nil {
			c.Config.EndPoints, c.written[endPoint] = append(c.Config.EndPoints, endPoint), c.Hosts[i]
		} else {
			c.silent = append(c.silent, a.String())
		}
	}
	if len(c.Config.EndPoints) == 0 {
		return c.explain(err)
	}
	return nil
}

// httpEndPoint finds out which of its ports a host was named by.
func httpEndPoint(ctx context.Context, pinger *client.Client, a address) (string, error) {
	if a.scheme != "" {
		return a.String(), nil
	}
	if a.port == fmt.Sprint(conf.DefaultPort) { // a firewall between two sites may well keep it shut
		a.port = cmp.Or(askHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		return a.String(), nil
	}
	err := pinger.Ping(ctx, a.String())
	if err == nil {
		return a.String(), nil
	}
	if port := askHTTPPort(ctx, a); port != "" {
		return net.JoinHostPort(a.host, port), nil
	}
	if a.port == fmt.Sprint(conf.DefaultHTTPPort) {
		return a.String(), nil
	}
	return "", err
}

// probeWithin is for a handshake of several round trips.
const probeWithin = 3 * time.Second

// askHTTPPort asks at a server port, as tnode doctor does. Empty: no data host answers there.
func askHTTPPort(ctx context.Context, a address) string {
	ctx, cancel := context.WithTimeout(ctx, probeWithin)
	defer cancel()
	guest := peer.NewNet(peer.Config{Key: peer.NewKey()}, peer.Identity{}, slog.New(slog.DiscardHandler))
	body, err := guest.CallAddr(ctx, a.String(), peer.Secret{}, probe.Method, []byte("{}"))
	var answer probe.Answer
	if err != nil || json.Unmarshal(body, &answer) != nil {
		return ""
	}
	return fmt.Sprint(answer.HTTPPort)
}

// explore finds the hosts that were not named. Streams learn them by themselves, but this tool has only those
// of SHOW PIPES to reach a sink by. URLs are taken as they are. An account without SYSINFO finds nothing.
func (c *cluster) explore(ctx context.Context) {
	if c.explored {
		return
	}
	c.explored = true
	var named []string
	known := &client.Status{}
	for _, host := range c.Config.EndPoints {
		if s, err := c.client.Status(ctx, host); err == nil {
			named, known = append(named, s.EndPoint), s
		}
	}
	literal := len(c.Hosts) == 0 || strings.Contains(c.Hosts[0], "://")
	for _, m := range known.Machines {
		a, err := parseAddress(m.EndPoint)
		if err != nil || m.Name == "arbitrator" {
			continue
		}
		a.port = cmp.Or(askHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		c.aliases = append(c.aliases, "http://"+a.String(), "https://"+a.String())
		if literal || slices.Contains(named, m.EndPoint) || slices.Contains(c.urls, c.url(a.String())) || len(c.urls) >= enoughHosts {
			continue
		}
		if s, err := c.client.Status(ctx, a.String()); err == nil && s.Cluster == known.Cluster {
			c.urls = append(c.urls, c.url(a.String()))
		} else {
			c.silent = united(c.silent, []string{m.EndPoint})
		}
	}
}

// enoughHosts for a pipe: a cluster that has lost so many has vgroups without a master.
const enoughHosts = 4

// united is a, and behind it what only b has.
func united(a, b []string) []string {
	return slices.Concat(a, slices.DeleteFunc(slices.Clone(b), func(s string) bool { return slices.Contains(a, s) }))
}
