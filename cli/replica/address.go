package replica

import (
	"cmp"
	"context"
	"crypto/rand"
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
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file has two subjects: the addresses at which a pipe reaches its sink and, from superUser
// on, the account with which it logs in there.

// Operators know hosts by their server ports, from firstEp and SHOW DNODES, but pipes connect to
// HTTP ports. The code below accepts either and finds the HTTP port.

// address is a parsed host argument.
type address struct{ scheme, host, port string }

func (a address) String() string { return net.JoinHostPort(a.host, a.port) }

// errAddress omits the invalid address, which may contain a password.
var errAddress = errors.New("a host must be NAME, NAME:PORT, http://NAME:PORT or https://NAME:PORT, without credentials or a path")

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
func (c *cluster) resolve(ctx context.Context) error {
	var addresses []address
	scheme := ""
	for _, arg := range c.Hosts {
		a, err := parseAddress(arg)
		if scheme = cmp.Or(scheme, a.scheme); a.scheme != "" && a.scheme != scheme {
			err = errors.New("use either http:// or https:// for all its hosts")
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
	c.Config.EndPoints, c.hostArgs = nil, map[string]string{}
	for i, a := range addresses {
		var endPoint string
		if endPoint, err = httpEndPoint(ctx, pinger, a); err == nil {
			c.Config.EndPoints, c.hostArgs[endPoint] = append(c.Config.EndPoints, endPoint), c.Hosts[i]
		} else {
			c.unreachable = append(c.unreachable, a.String())
		}
	}
	if len(c.Config.EndPoints) == 0 {
		return c.wrapError(err)
	}
	return nil
}

// httpEndPoint returns the HTTP end point of a, whose port is the server port or the HTTP port.
func httpEndPoint(ctx context.Context, pinger *client.Client, a address) (string, error) {
	if a.scheme != "" {
		return a.String(), nil
	}
	if a.port == fmt.Sprint(conf.DefaultPort) { // a firewall between the sites may block the server port
		a.port = cmp.Or(probeHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		return a.String(), nil
	}
	err := pinger.Ping(ctx, a.String())
	if err == nil {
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

// discoverHosts finds the hosts of c that were not named. Streams discover them on their own, but
// this tool can reach a sink only through the hosts in SHOW PIPES. If the hosts were given as URLs,
// it adds only aliases. An account without SYSINFO discovers nothing.
func (c *cluster) discoverHosts(ctx context.Context) {
	if c.discovered {
		return
	}
	c.discovered = true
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
		a.port = cmp.Or(probeHTTPPort(ctx, a), fmt.Sprint(conf.DefaultHTTPPort))
		c.aliases = append(c.aliases, "http://"+a.String(), "https://"+a.String())
		if literal || slices.Contains(named, m.EndPoint) || slices.Contains(c.urls, c.url(a.String())) || len(c.urls) >= maxSinkHosts {
			continue
		}
		if s, err := c.client.Status(ctx, a.String()); err == nil && s.Cluster == known.Cluster {
			c.urls = append(c.urls, c.url(a.String()))
		} else {
			c.unreachable = union(c.unreachable, []string{m.EndPoint})
		}
	}
}

// maxSinkHosts is the number of sink hosts at which discoverHosts stops adding more. A cluster that
// has lost this many hosts has vgroups without a master anyway.
const maxSinkHosts = 4

// union returns a followed by the elements of b that are not in a.
func union(a, b []string) []string {
	return slices.Concat(a, slices.DeleteFunc(slices.Clone(b), func(s string) bool { return slices.Contains(a, s) }))
}

// A pipe never stores the password of root. If the tool logs in to the sink as root, it
// creates a dedicated account there, with a random password that only the source keeps.
//
// A new password always comes with a new account: the tool creates it, switches the pipe
// to it, and then drops the older ones. A running pipe therefore never sends a wrong password,
// and the account names show the next run where an interrupted one stopped.

// superUser is the only account that can create others.
const superUser = "root"

// shipsAll reports whether the pipe ships all databases, including future ones.
func (p pipe) shipsAll() bool { return strings.HasPrefix(p.databases, "*") }

// needsMorePrivileges reports whether w may need privileges that the account of p lacks.
func (w StartOptions) needsMorePrivileges(p pipe) bool {
	return w.Users && !p.users || !p.shipsAll() && (w.All || len(w.Databases) > 0)
}

// accountsAt lists the dedicated accounts of the pipe at its sink.
func (p pipe) accountsAt(ctx context.Context, sink *cluster) ([]string, error) {
	names, err := sink.names(ctx, "SHOW USERS")
	return slices.DeleteFunc(names, func(name string) bool {
		return !sql.IsPipeAccount(name) || !strings.HasPrefix(name, sql.PipeAccountPrefix(p.source.id, p.name))
	}), err
}

// names returns the column "name" of a result.
func (c *cluster) names(ctx context.Context, statement string) (names []string, _ error) {
	rows, err := c.query(ctx, statement)
	for _, r := range rows {
		names = append(names, r["name"])
	}
	return names, err
}

// planAccount decides with which account the pipe of s logs in to sink, and adds the
// statements for the sink to s. renew asks for new credentials. It returns the sink keys
// that set them, or none if the pipe keeps those that it has.
//
// An account that the operator has given to a pipe is replaced only on request (ExplicitUser).
func (w StartOptions) planAccount(ctx context.Context, s *step, sink *cluster, renew bool) (keys []string, _ error) {
	isNew := s.user == ""
	switch {
	case sink.Config.User != superUser && (isNew || sink.ExplicitUser):
		s.abandonsAccount = s.user != sink.Config.User
		return credentials(sink.Config.User, sink.Config.Password), nil
	case sink.Config.User != superUser, !isNew && !sink.ExplicitUser && s.user != superUser && !sql.IsPipeAccount(s.user):
		return nil, nil
	}
	accounts, err := s.accountsAt(ctx, sink)
	if err != nil {
		return nil, err
	}
	databases, err := sink.names(ctx, "SHOW DATABASES")
	if err != nil {
		return nil, err
	}
	name := s.user
	if renew || sink.ExplicitUser || !slices.Contains(accounts, name) {
		var suffix [2]byte
		rand.Read(suffix[:]) // never fails
		password := rand.Text()
		name = fmt.Sprintf("%s%x", sql.PipeAccountPrefix(s.source.id, s.name), suffix)
		keys = credentials(name, password)
		s.before = []string{"CREATE USER " + quoted(name) + " PASS " + literal(password) + " SYSINFO 0"}
	}
	s.sink, s.before = sink, append(s.before, w.grantStatements(s.pipe, name, databases)...)
	s.after = dropUsers(slices.DeleteFunc(accounts, func(old string) bool { return old == name }))
	return keys, nil
}

// grantStatements returns the statements that grant account the privileges that p needs once w is applied.
// existing lists the databases of the sink. The pipe creates the others, and gets REPLICATE on
// them as their creator.
func (w StartOptions) grantStatements(p pipe, account string, existing []string) (statements []string) {
	grant := func(database string) {
		statements = append(statements, (&sql.Grant{Privilege: sql.Replication, On: sql.Scope{Database: database}, User: account}).String())
	}
	creates, users := w.All || p.shipsAll(), w.Users || p.users
	if creates {
		grant("")
	} else {
		for _, name := range union(strings.FieldsFunc(p.databases, func(r rune) bool { return r == ',' }), w.Databases) {
			if slices.Contains(existing, name) {
				grant(name)
			} else {
				creates = true
			}
		}
	}
	return append(statements, (&sql.AlterUser{Name: account, Account: sql.Account{CreateDB: &creates, ImportUsers: &users}}).String())
}

// planAccountRemoval drops the dedicated accounts of a pipe that is removed, if the command
// has logged in to its sink. Otherwise runSteps prints the statement: the sink may be gone.
func (t *Tool) planAccountRemoval(ctx context.Context, s *step) error {
	if sink := t.openedSink(s.pipe); sink != nil && sink.Config.User == superUser {
		accounts, err := s.accountsAt(ctx, sink)
		s.sink, s.after = sink, dropUsers(accounts)
		return err
	}
	s.abandonsAccount = true
	return nil
}

// openedSink returns the sink of p if the command has logged in to it already, else nil.
func (t *Tool) openedSink(p pipe) *cluster {
	if i := slices.IndexFunc(t.opened, p.hasSink); i >= 0 {
		return t.opened[i]
	}
	return nil
}

func dropUsers(names []string) (statements []string) {
	for _, name := range names {
		statements = append(statements, (&sql.DropUser{Name: name}).String())
	}
	return statements
}

// credentials returns the sink keys of an account. sql.PipeSink would not print the password.
func credentials(user, password string) []string {
	return []string{key("sink.user", user), key("sink.password", password)}
}
