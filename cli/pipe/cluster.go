package pipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file connects tnode pipe to a cluster: the source of a pipe, or its sink, which receives
// the data. Each error names the cluster that failed and a remedy.

// Access holds the addresses and credentials of one cluster, as given on the command line.
type Access struct {
	// Hosts lists host names, host:port pairs with the server or HTTP port, or URLs. If it is
	// empty, the end points of Config are used.
	Hosts  []string
	Config client.Config
	CA     string // CA certificates of Config.TLS in PEM, for a pipe to this cluster
	// ExplicitCA is true if the operator passed --sink-ca. An existing pipe must then trust CA.
	ExplicitCA bool
	// ExplicitUser is true if the operator passed --sink-user. An existing pipe then switches to
	// that account. If it is a super user, the tool creates a new account for the pipe instead,
	// because a pipe never stores such a password.
	ExplicitUser bool
	// PromptPassword prompts for the password of hosts that the operator did not name. If it is nil, the
	// password in Config is used.
	PromptPassword func(hosts string) (string, error)
}

// forPipe returns a copy of a that connects to the sink of p.
func (a Access) forPipe(p pipe) (_ Access, err error) {
	a.Hosts = p.urls
	if a.PromptPassword != nil {
		a.Config.Password, err = a.PromptPassword(strings.Join(p.urls, ","))
	}
	return a, err
}

// ErrUnreachable is wrapped by the errors for a cluster that does not respond.
var ErrUnreachable = errors.New("is unreachable")

const outdatedCAAdvice = "its name is newer than your CA file: copy ca.crt from a host of that cluster again"

// cluster is a connection to one cluster. The Tool that opened it owns it, and closes it in Close.
// It is not safe for concurrent use.
//
// The address fields derive from one another. For example, the operator writes -t b1:6030, which is
// stored in Hosts. resolve finds that host's HTTP port, and stores b1:6041 in Config.EndPoints for
// the tool's own requests. open stores http://b1:6041 in pipeURLs, for a pipe to connect to. Later,
// discoverHosts may add the cluster's other hosts to pipeURLs.
type cluster struct {
	Access // a copy, whose Config is completed by open

	role   string      // "source" or "sink", as on the command line
	name   string      // for messages: the host that answered the login, as the operator wrote it
	id     string      // the cluster ID; empty if the account may not read it
	level  level.Level // zero if id is empty
	client *client.Client

	pipeURLs     []string         // the addresses to store in a pipe to this cluster
	skippedHosts map[string]error // why hosts were left out of pipeURLs

	hostArgs      map[string]string // maps each of Config.EndPoints back to its element of Hosts
	discoveryDone bool              // discoverHosts has run, or would be denied
	// aliases holds the URLs of all data hosts under the names that the cluster itself uses. They
	// serve only to recognize an existing pipe that was created with those names.
	aliases []string
}

// open connects and logs in to a cluster.
// role is "source" or "sink".
func (t *Tool) open(ctx context.Context, role string, a Access) (*cluster, error) {
	c := &cluster{Access: a, role: role, name: a.Config.EndPoints[0]}
	if len(a.Hosts) > 0 {
		c.name = a.Hosts[0]
		if err := c.resolve(ctx); err != nil {
			return nil, err
		}
	}

	var err error
	if c.client, err = client.New(c.Config); err != nil {
		return nil, fmt.Errorf("the %s %s: %w", role, c.name, err)
	}
	c.Config.User = cmp.Or(c.Config.User, superUser) // the unix socket logs in as root without a name
	t.opened = append(t.opened, c)
	for _, host := range c.Config.EndPoints {
		c.pipeURLs = append(c.pipeURLs, c.url(host))
	}

	// The cluster would log each denied request as a warning.
	hidden, err := c.hidesState(ctx)
	if hidden || err != nil {
		c.discoveryDone = true
		return c, err
	}

	rows, err := c.query(ctx, "SHOW CLUSTER")
	if len(rows) > 0 {
		c.name = cmp.Or(c.hostArgs[c.client.EndPoint()], c.name)
		id, _ := strconv.ParseInt(rows[0]["id"], 10, 64) // signed here, but unsigned in SHOW PIPES
		c.id, c.level = fmt.Sprint(uint64(id)), level.Level(rows[0].count("level"))
	}
	return c, err
}

// hidesState reports whether the login may not see the cluster's ID and hosts, which the account of a pipe does not need.
// That requires SYSINFO 1 and a grant other than UPLOAD. Only a super user sees other accounts in these lists.
func (c *cluster) hidesState(ctx context.Context) (bool, error) {
	if c.Config.User == superUser {
		return false, nil
	}

	users, err := c.query(ctx, "SHOW USERS")
	hasSysinfo := func(u record) bool { return u["super"] == "1" || u["sysinfo"] == "1" }
	if !slices.ContainsFunc(users, hasSysinfo) {
		return true, err
	}
	grants, err := c.query(ctx, "SHOW GRANTS")
	return !slices.ContainsFunc(grants, func(g record) bool { return g["privilege"] != "upload" }), err
}

// record is a result row, keyed by lower-case column name.
type record map[string]string

// query runs a statement and returns its rows as text.
func (c *cluster) query(ctx context.Context, statement string) ([]record, error) {
	rows, err := c.client.Query(ctx, statement)
	if err != nil {
		return nil, c.wrapError(err)
	}
	list := make([]record, len(rows.Data))
	for i := range list {
		list[i] = record{}
		for j, column := range rows.Columns {
			list[i][strings.ToLower(column.Name)] = rows.Text(i, j)
		}
	}
	return list, nil
}

// exec runs statements in order and stops at the first error. c may be nil if there are none.
func (c *cluster) exec(ctx context.Context, statements ...string) error {
	for _, s := range statements {
		if _, err := c.query(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// wrapError wraps err with the cluster that failed and a remedy.
func (c *cluster) wrapError(err error) error {
	subject, flag := "the "+c.role+" "+c.name, "--"
	if c.role == "sink" {
		flag = "--sink-"
	}
	switch refused, isServerErr := errors.AsType[*client.Error](err); {
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted")
	case errors.Is(err, client.ErrUnknownOutcome):
		return fmt.Errorf("%s: %w: run the same command again", subject, err)
	case isServerErr && refused.Code == client.CodeAuthFailure && !strings.Contains(refused.Text, errcode.LoginThrottled):
		return fmt.Errorf("%s rejected the login of %s: %w: use %spassword to be prompted for the password, or %[4]spassword-file FILE",
			subject, c.Config.User, err, flag)
	case isServerErr:
		return fmt.Errorf("%s rejected the request: %w", subject, err)
	case errors.As(err, new(x509.HostnameError)):
		return fmt.Errorf("%s %w: %w: use a name that the certificate covers", subject, ErrUnreachable, err)
	case certs.IsOutdated(err):
		return fmt.Errorf("%s %w: %w: %s", subject, ErrUnreachable, err, outdatedCAAdvice)
	case errors.Is(err, client.ErrTLS):
		return fmt.Errorf("%s %w: %w: use %sca FILE for TLS with the trusted certificates in FILE, or http:// for no encryption",
			subject, ErrUnreachable, err, flag)
	}
	return fmt.Errorf("%s %w: %w: start tnode there, or specify another host of that cluster", subject, ErrUnreachable, err)
}
