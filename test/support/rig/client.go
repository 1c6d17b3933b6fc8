package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/client"
)

// EndPoint returns the HTTP address of a data host.
func (r *Rig) EndPoint(name string) string { return net.JoinHostPort(r.net.address(name), "6041") }

// PeerEndPoint returns the address at which other hosts reach a data host. It is also the host's
// name in the cluster.
func (r *Rig) PeerEndPoint(name string) string { return net.JoinHostPort(r.net.address(name), "6030") }

// MetricsEndPoint returns the arbitrator's HTTP address. Other machines can reach it if the
// arbitrator's flags include --http :6043.
func (r *Rig) MetricsEndPoint() string { return net.JoinHostPort(r.net.address(Arbitrator), "6043") }

// Password is root's password once a rig is up. The default password works only on the data host
// itself, and tests connect from another namespace.
const Password = "outside the machines"

// defaultPassword is root's password in a new cluster.
const defaultPassword = "taosdata"

// RootPassword returns Password, or the default for TDengine, which accepts that from anywhere.
func (r *Rig) RootPassword() string {
	if r.tdengine {
		return defaultPassword
	}
	return Password
}

// setPassword sets root's password, connecting from the namespace of the first host.
func (r *Rig) setPassword(ctx context.Context) error {
	inside := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return r.net.dialIn(ctx, A, address)
		},
	}}
	for current := defaultPassword; ; {
		body, err := postSQLAs(ctx, inside, r.EndPoint(A), "ALTER USER root PASS '"+Password+"'", current)
		if err == nil && Succeeded(body) {
			return nil
		}
		if strings.Contains(body, "Authentication failure") { // an attempt that timed out has taken effect
			current = Password
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("set root's password: %w: %s", errors.Join(ctx.Err(), err), body)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Client returns a client for the named hosts, in order.
func (r *Rig) Client(names ...string) (*client.Client, error) {
	return client.New(r.clientConfig(names...))
}

// Monitor runs the check of "tnode status --check" on one host, and returns its verdict and output.
func (r *Rig) Monitor(ctx context.Context, name string) (status.Verdict, string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var out strings.Builder
	verdict := status.Check(ctx, r.clientConfig(name), &out)
	return verdict, strings.TrimSpace(out.String())
}

func (r *Rig) clientConfig(names ...string) client.Config {
	config := client.DefaultConfig()
	config.EndPoints, config.Password = nil, Password
	for _, n := range names {
		config.EndPoints = append(config.EndPoints, r.EndPoint(n))
	}
	return config
}

// SQL runs one statement at a host and repeats it until it succeeds or ctx ends.
func (r *Rig) SQL(ctx context.Context, name, statement string) error {
	return r.repeat(ctx, http.DefaultClient, name, statement)
}

func (r *Rig) repeat(ctx context.Context, c *http.Client, name, statement string) error {
	var last error
	for ctx.Err() == nil {
		if last = r.exec(ctx, c, name, statement); last == nil || strings.Contains(last.Error(), "exists") {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
	return fmt.Errorf("%s at %s: %w", statement, name, last)
}

// Post posts one statement to a host and returns the response body.
func (r *Rig) Post(ctx context.Context, c *http.Client, name, statement string) (string, error) {
	return postSQLAs(ctx, c, r.EndPoint(name), statement, r.RootPassword())
}

func (r *Rig) exec(ctx context.Context, c *http.Client, name, statement string) error {
	body, err := r.Post(ctx, c, name, statement)
	if err == nil && !Succeeded(body) {
		err = errors.New(body)
	}
	return err
}

// Succeeded reports whether body is the response to a successful statement, here or in TDengine 2.x.
func Succeeded(body string) bool {
	return strings.HasPrefix(body, `{"code":0,`) || strings.HasPrefix(body, `{"status":"succ"`)
}

// PostSQL posts one statement and returns the response body.
func PostSQL(ctx context.Context, c *http.Client, endPoint, statement string) (string, error) {
	return postSQLAs(ctx, c, endPoint, statement, Password)
}

func postSQLAs(ctx context.Context, c *http.Client, endPoint, statement, password string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+endPoint+"/rest/sql", strings.NewReader(statement))
	if err != nil {
		return "", err
	}
	req.SetBasicAuth("root", password)
	resp, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

// Get fetches a URL from inside a machine's namespace, so it can reach loopback addresses.
func (r *Rig) Get(name, url string) (string, error) {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return r.net.dialIn(ctx, name, address)
		},
	}
	resp, err := (&http.Client{Timeout: 5 * time.Second, Transport: transport}).Get(url)
	if err != nil {
		return "", fmt.Errorf("get %s on %s: %w", url, name, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", fmt.Errorf("get %s on %s: %w", url, name, err)
	}
	return string(body), nil
}
