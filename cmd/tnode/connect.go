package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/cli/shell"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file has the code that all client commands share: the flags that select a host and its
// credentials, and the mapping from client errors to exit codes.

// hostFlags returns the flags that select a host and the credentials for it.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:    "config",
			Aliases: []string{"c"},
			Value:   conf.DefaultFile,
			Usage: "configuration `FILE` of the host on this machine, or the directory that contains " + conf.FileName +
				"; that host is used unless -h or -P is given, and needs no password from root or the user that runs it",
		},
		&cli.StringFlag{
			Name:    "host",
			Aliases: []string{"h"},
			Value:   "127.0.0.1",
			Usage:   "`HOST` to connect to, or a comma-separated list; if one is unreachable, the next is tried",
		},
		&cli.UintFlag{Name: "port", Aliases: []string{"P"}, Value: conf.DefaultHTTPPort, Usage: "HTTP `PORT` of the host"},
		&cli.BoolFlag{Name: "tls", Usage: "use TLS with the system CA certificates"},
		&cli.StringFlag{Name: "ca", Usage: "use TLS and trust the CA certificates, or the host certificate, in `FILE`"},
		&cli.StringFlag{Name: "cert", Usage: "client certificate `FILE`, for hosts that require one (tlsClientCA)"},
		&cli.StringFlag{Name: "key", Usage: "private key `FILE` of the client certificate"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Value: "root", Usage: "`USER` to log in as"},
		&cli.BoolFlag{
			Name:    "password",
			Aliases: []string{"p"},
			Usage:   "prompt for the password; otherwise TDengine's default is tried",
		},
		&cli.StringFlag{Name: "password-file", Usage: "`FILE` whose first line is the password"},
	}
}

// staleFlag returns the flag of the commands that can read without a master.
func staleFlag() cli.Flag {
	return &cli.BoolFlag{Name: "stale", Usage: "if there is no master, read the host's own copy, and print until when it is complete"}
}

// errPasswordArgument rejects -p SECRET and -pSECRET, which other shells accept. The password would
// be visible in the process list and in the shell history.
var errPasswordArgument = errors.New("-p prompts for the password and takes no value; in scripts, use --password-file")

// hostUsage is like usage, for commands with hostFlags. It recognizes the syntax of TDengine's
// shell (-uroot -pSECRET) and never echoes a password.
func hostUsage(c *cli.Context, err error, sub bool) error {
	text := err.Error()
	flag, unknown := strings.CutPrefix(text, "flag provided but not defined: -")
	hasValue := strings.HasSuffix(text, " for -p: parse error") || strings.HasSuffix(text, "-password: parse error")
	switch {
	case hasValue, unknown && strings.HasPrefix(flag, "p"):
		err = errPasswordArgument
	case unknown && len(flag) > 1 && strings.Contains("huP", flag[:1]):
		err = fmt.Errorf("%w: put a space before the value: -%s %s", err, flag[:1], flag[1:])
	}
	return usage(c, err, sub)
}

// clientConfig returns the client configuration from hostFlags. It rejects positional arguments.
func clientConfig(c *cli.Context) (client.Config, error) {
	switch {
	case c.Args().Present() && c.Bool("password"):
		// Do not echo the argument: it may be the password.
		return client.Config{}, usage(c, errPasswordArgument, false)
	case c.Args().Present():
		return client.Config{}, usage(c, fmt.Errorf("unexpected argument %q", c.Args().First()), false)
	}
	return connectionConfig(c)
}

// connectionConfig is clientConfig for commands that have arguments.
func connectionConfig(c *cli.Context) (client.Config, error) {
	config := client.DefaultConfig()
	config.EndPoints, config.Unreachable = client.EndPoints(c.String("host"), fmt.Sprint(c.Uint("port"))), time.Second
	if c.Bool("tls") || c.IsSet("ca") || c.IsSet("cert") || c.IsSet("key") {
		var err error
		if config.TLS, err = client.TLS(c.String("ca"), c.String("cert"), c.String("key")); err != nil {
			return config, &exitError{exitUsage, err}
		}
	}

	config.User, config.Stale = c.String("user"), c.Bool("stale")
	if !c.IsSet("host") && !c.IsSet("port") {
		if err := useLocalHost(c, &config); err != nil {
			return config, err
		}
	} else if c.IsSet("config") {
		return config, usage(c, errors.New("-c selects the host on this machine and cannot be combined with -h or -P"), false)
	}

	var err error
	config.Password, err = readPassword(c, "password", c.Bool("password"), "Password: ", config.Password)
	return config, err
}

// readPassword returns the password from the file given by --NAME-file, or else prompts for it if ask
// is true. Otherwise it returns fallback.
func readPassword(c *cli.Context, name string, ask bool, prompt, fallback string) (string, error) {
	switch {
	case c.IsSet(name + "-file"):
		path := c.String(name + "-file")
		password, err := cmdline.ReadPasswordFile(path)
		switch {
		case err == nil && password == "":
			err = fmt.Errorf("read password: the first line of %s is empty", path)
		case strings.TrimSpace(password) != password: // a password may have spaces, but echo on Windows adds one
			fmt.Fprintf(c.App.ErrWriter, "The password in %s begins or ends with white space, which counts as a part of it.\n", path)
		}
		return password, err
	case ask:
		password, err := cmdline.AskPassword(c.Context, prompt)
		if err != nil {
			return "", fmt.Errorf("%w (scripts use --%s-file)", err, name)
		}
		return password, nil
	}
	return fallback, nil
}

// useLocalHost points config at the local host, if one is configured. It uses the Unix socket in the
// data directory if the caller can open it, and the HTTP port otherwise.
func useLocalHost(c *cli.Context, config *client.Config) error {
	hostConfig, _, err := readConfig(c.String("config"))
	if err != nil {
		if c.IsSet("config") {
			return &exitError{exitUsage, err}
		}
		return nil // a machine without a host has no configuration
	}

	config.EndPoints = []string{net.JoinHostPort(cmp.Or(hostConfig.Bind, c.String("host")), fmt.Sprint(hostConfig.HTTPPort))}
	if hostConfig.UsesTLS() && config.TLS == nil {
		trusted, name := hostConfig.CACertFile(), certs.LocalName // a new FQDN is served only after the restart
		if hostConfig.TLSCert != "" {
			trusted, name = hostConfig.TLSCert, hostConfig.FQDN // it may have no other name
		}
		if config.TLS, err = client.TLS(trusted, "", ""); err != nil {
			return err
		}
		config.TLS.ServerName = name
	}

	// A host that is starting has no socket yet. Its port would refuse and log the default password a moment later.
	isAnonymous := !c.IsSet("user") && !c.Bool("password") && !c.IsSet("password-file")
	needsSocket := isAnonymous && !hostConfig.DefaultPassword
	conn, err := api.DialSocket(c.Context, hostConfig.DataDir)
	if err == nil {
		conn.Close()
	} else if !needsSocket || errors.Is(err, os.ErrPermission) {
		return nil // fall back to the port, which requires a password
	}

	config.TLS = nil // the Unix socket needs no encryption
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, hostConfig.DataDir) }
	if isAnonymous {
		config.User = "" // send no credentials: access to the socket is sufficient
	}
	return nil
}

// localConfigFlag returns the flag of a command that works only on a data host.
func localConfigFlag() cli.Flag {
	return &cli.StringFlag{
		Name:    "config",
		Aliases: []string{"c"},
		Usage:   "configuration `FILE` of this host, or the directory that contains " + conf.FileName,
		Value:   conf.DefaultFile,
	}
}

// runningHost returns the configuration file of this machine's host, if the caller can open its Unix
// socket. The command must have localConfigFlag.
func runningHost(c *cli.Context) (conf.Config, error) {
	host, _, err := readConfig(c.String("config"))
	if err != nil {
		return host, &exitError{exitUsage, err}
	}

	conn, err := api.DialSocket(c.Context, host.DataDir)
	if errors.Is(err, os.ErrPermission) {
		return host, fmt.Errorf("%w: only root and the user that runs tnode can run this command; try sudo", err)
	}
	if err != nil {
		return host, &exitError{exitUnreachable, fmt.Errorf("cannot connect to tnode on this machine: start it first (%w)", err)}
	}
	return host, conn.Close()
}

// dialLocal returns a socketClient and the result of runningHost.
func dialLocal(c *cli.Context) (*client.Client, conf.Config, error) {
	host, err := runningHost(c)
	if err != nil {
		return nil, host, err
	}
	cluster, err := socketClient(host)
	return cluster, host, err
}

// socketClient returns a client that is root on the Unix socket of host. It does not connect yet.
func socketClient(host conf.Config) (*client.Client, error) {
	config := client.DefaultConfig()
	config.EndPoints = []string{host.EndPoint()}
	config.User = "" // access to the socket is sufficient
	config.Unreachable, config.Timeout = retryTimeout, retryTimeout
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, host.DataDir) }
	return client.New(config)
}

// withExitCode adds an exit code and a hint to a client error. An error response or an unknown outcome
// exits with exitFailed. No response exits with exitUnreachable.
func withExitCode(err error) error {
	var refused *client.Error
	var unreachable *net.OpError
	switch {
	case err == nil:
		return nil

	case errors.As(err, &refused) && refused.Code == client.CodeAuthFailure:
		if strings.Contains(refused.Text, errcode.LoginThrottled) {
			return fmt.Errorf("%w: your password was not checked, and may be right; on a data host, root need not wait (sudo)", err)
		}
		return fmt.Errorf("%w: give the password with -p or --password-file FILE; "+
			"on a data host, root needs none (sudo); if it is lost or was never set, run tnode password there", err)
	case errors.As(err, &refused), errors.Is(err, client.ErrUnknownOutcome):
		return err

	case errors.As(err, new(x509.HostnameError)):
		return &exitError{exitUnreachable, fmt.Errorf("%w: give -h a name that the certificate covers", err)}
	case certs.IsOutdated(err):
		return &exitError{exitUnreachable, fmt.Errorf("%w: the name is newer than your CA file: copy ca.crt from a host again", err)}
	case errors.Is(err, client.ErrTLS):
		return &exitError{exitUnreachable, fmt.Errorf("%w: use --ca FILE for TLS with the certificates in FILE, "+
			"--tls for TLS with the system CAs, or neither for no encryption; "+
			"if the host requires a client certificate, add --cert and --key", err)}

	case errors.Is(err, context.DeadlineExceeded), errors.As(err, new(*shell.UnavailableError)):
		return &exitError{exitUnreachable, err}
	case errors.As(err, &unreachable):
		return &exitError{exitUnreachable, fmt.Errorf("%w: is tnode running there? Use -h and -P to select another host", err)}
	}
	return err
}
