package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/demo"
	"github.com/tarbitrator/tarbitrator/cli/maintenance"
	"github.com/tarbitrator/tarbitrator/cli/shell"
	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file defines the commands sql, status, demo, safe, drain and undrain; packages under
// cli do their work. It also has the code that all client commands share: the flags that
// select a host and its credentials (hostFlags, connectionConfig), and the mapping from errors to
// exit codes (withExitCode).

// hostFlags returns the flags that select a host and the credentials for it.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Value: conf.DefaultFile, Usage: "configuration `FILE` of the host on this machine, or the directory that contains " + conf.FileName + "; that host is used without -h and -P, and needs no password from root or the user that runs it"},
		&cli.StringFlag{Name: "host", Aliases: []string{"h"}, Value: "127.0.0.1", Usage: "`HOST` to connect to, or a comma-separated list; if one is unreachable, the next is tried"},
		&cli.UintFlag{Name: "port", Aliases: []string{"P"}, Value: conf.DefaultHTTPPort, Usage: "HTTP `PORT` of the host"},
		&cli.BoolFlag{Name: "tls", Usage: "use TLS with the system CA certificates"},
		&cli.StringFlag{Name: "ca", Usage: "use TLS and trust the CA certificates, or the host certificate, in `FILE`"},
		&cli.StringFlag{Name: "cert", Usage: "client certificate `FILE`, for hosts that require one (tlsClientCA)"},
		&cli.StringFlag{Name: "key", Usage: "private key `FILE` of the client certificate"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Value: "root", Usage: "`USER` to log in as"},
		&cli.BoolFlag{Name: "password", Aliases: []string{"p"}, Usage: "prompt for the password; otherwise the initial password of a new cluster is tried"},
		&cli.StringFlag{Name: "password-file", Usage: "`FILE` whose first line is the password"},
	}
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

func sqlCommand() *cli.Command {
	return &cli.Command{
		Name: "sql", Usage: "run SQL statements from the command line or interactively",
		Flags: append(hostFlags(),
			&cli.StringFlag{Name: "statement", Aliases: []string{"s"}, Usage: "run this `SQL` and exit; separate statements with semicolons"},
			&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` for unqualified table names"},
			&cli.StringFlag{Name: "reconnect", Usage: "`KEYS` for failover to a second cluster, separated by &: slaveClusterHost=HOSTS, slaveClusterPort=6041, enableAutoReconnect=true, reconnectIntervalMs=2000, reconnectRetryCount=3"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			config, err := clientConfig(c)
			if err != nil {
				return err
			}
			config.Database = c.String("database")
			if err := readReconnect(c, &config.Reconnect); err != nil {
				return usage(c, fmt.Errorf("--reconnect: %w", err), false)
			}
			s, err := shell.New(config, os.Stdin, os.Stdout)
			if err != nil {
				return usage(c, err, false)
			}
			if c.IsSet("statement") {
				return withExitCode(s.Execute(c.Context, c.String("statement")))
			}
			return withExitCode(s.Interact(c.Context))
		},
	}
}

// readReconnect parses --reconnect into r. Setting the flag enables reconnection.
func readReconnect(c *cli.Context, r *client.Reconnect) error {
	if r.Enabled = c.IsSet("reconnect"); r.Enabled && !c.IsSet("host") {
		return errors.New("specify the hosts of the first cluster with -h")
	}
	return r.Set(c.String("reconnect"))
}

func statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "show one host's view of the cluster: members, data redundancy and recommended actions",
		Description: "With --check, the exit code follows the monitoring plugin convention:\n0 OK, 1 warning, 2 critical, 3 unknown (no reachable host, wrong password or invalid flag).",
		Flags: append(hostFlags(),
			&cli.BoolFlag{Name: "json", Usage: "print the output as JSON"},
			&cli.BoolFlag{Name: "check", Usage: "print a summary line and the alarms, for monitoring"},
		),
		OnUsageError: func(c *cli.Context, err error, sub bool) error {
			return withCheckCode(slices.Contains(os.Args, "--check"), hostUsage(c, err, sub))
		},
		Action: func(c *cli.Context) error {
			config, err := clientConfig(c)
			if err != nil {
				return withCheckCode(c.Bool("check"), err)
			}
			if c.Bool("check") {
				return &exitError{int(status.Check(c.Context, config, os.Stdout)), nil}
			}
			show := status.Print
			if c.Bool("json") {
				show = status.JSON
			}
			err = show(c.Context, config, os.Stdout)
			if errors.Is(err, context.DeadlineExceeded) {
				return &exitError{exitUnreachable, fmt.Errorf("no response within %v: %w", config.TryTimeout, err)}
			}
			return withExitCode(err)
		},
	}
}

// withCheckCode gives err the monitoring exit code status.Unknown if checkMode is true.
func withCheckCode(checkMode bool, err error) error {
	if checkMode {
		return &exitError{int(status.Unknown), err}
	}
	return err
}

func demoCommand() *cli.Command {
	return &cli.Command{
		Name: "demo", Usage: "run an arbitrator and two hosts on this machine, and kill them in turn",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "grow", Usage: "instead of killing hosts, add two under load and show how the data is rebalanced"},
			&cli.BoolFlag{Name: "pair", Usage: "connect two such clusters with pipes, write to both, and kill one temporarily"},
			&cli.BoolFlag{Name: "single", Usage: "with --pair: each cluster is a single host"},
			&cli.BoolFlag{Name: "keep", Usage: "leave the cluster running, and suggest commands to try"},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			config := demo.Config{Grow: c.Bool("grow"), Pair: c.Bool("pair"), Single: c.Bool("single"), Keep: c.Bool("keep"), Out: os.Stdout}
			if config.Pair && config.Grow || config.Single && !config.Pair {
				return usage(c, errors.New("choose one of --grow, --pair and --pair --single"), false)
			}
			err := demo.Run(c.Context, config)
			if c.Context.Err() != nil {
				return &exitError{exitFailed, nil} // interrupted by the user; no message needed
			}
			return err
		}),
	}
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
	config.User = c.String("user")
	if !c.IsSet("host") && !c.IsSet("port") {
		if err := useLocalHost(c, &config); err != nil {
			return config, err
		}
	} else if c.IsSet("config") {
		return config, usage(c, errors.New("-c selects the host on this machine and cannot be combined with -h or -P"), false)
	}
	var err error
	config.Password, err = readPassword(c, "password", "Password: ", config.Password)
	return config, err
}

// readPassword returns the password from the file given by --NAME-file, or prompts for it if --NAME
// is set. With neither flag, it returns fallback.
func readPassword(c *cli.Context, name, prompt, fallback string) (string, error) {
	switch {
	case c.IsSet(name + "-file"):
		b, err := os.ReadFile(c.String(name + "-file"))
		if err != nil {
			return "", fmt.Errorf("read password: %w", err)
		}
		line, _, _ := strings.Cut(string(b), "\n")
		return strings.TrimSuffix(line, "\r"), nil
	case c.Bool(name):
		password, err := askPassword(c.Context, prompt)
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
	if hostConfig.TLSCert != "" && config.TLS == nil {
		// The certificate may contain only the host's FQDN.
		if config.TLS, err = client.TLS(hostConfig.TLSCert, "", ""); err != nil {
			return err
		}
		config.TLS.ServerName = hostConfig.FQDN
	}
	conn, err := api.DialSocket(c.Context, hostConfig.DataDir)
	if err != nil {
		return nil //nolint:nilerr // fall back to the port, where only a password may be missing
	}
	conn.Close()
	config.TLS = nil // the Unix socket needs no encryption
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, hostConfig.DataDir) }
	if !c.IsSet("user") && !c.Bool("password") && !c.IsSet("password-file") {
		config.User = ""
	}
	return nil
}

// withExitCode adds an exit code and a hint to a client error. An error response or an unknown outcome
// exits with exitFailed. No response exits with exitUnreachable.
func withExitCode(err error) error {
	var refused *client.Error
	var unreachable *net.OpError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refused) && refused.Code == client.CodeAuthFailure && refused.Text == "Authentication failure":
		return fmt.Errorf("%w: give the password with -p or --password-file FILE; on a data host, root needs none (sudo); if it is lost, run tnode password there", err)
	case errors.As(err, &refused), errors.Is(err, client.ErrUnknownOutcome):
		return err
	case errors.Is(err, client.ErrTLS):
		return &exitError{exitUnreachable, fmt.Errorf("%w: use --ca FILE for TLS with the certificates in FILE, --tls for TLS with the system CAs, or neither for no encryption", err)}
	case errors.Is(err, context.DeadlineExceeded):
		return &exitError{exitUnreachable, err}
	case errors.As(err, &unreachable):
		return &exitError{exitUnreachable, fmt.Errorf("%w: is tnode running there? Use -h and -P to select another host", err)}
	}
	return err
}

const machineHelp = "MACHINE is a dnode number, an endpoint, a host name, or arbitrator. Flags must come before it.\n"

func safeCommand() *cli.Command {
	return &cli.Command{
		Name: "safe", Usage: "report whether a machine can be shut down safely now, and how long writes would wait",
		ArgsUsage: "MACHINE", Description: machineHelp + "The exit code is 0 for yes and 1 for no.",
		Flags:        append(hostFlags(), &cli.BoolFlag{Name: "json", Usage: "print the output as JSON"}),
		OnUsageError: hostUsage,
		Action:       onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Safe(c.Context, c.Bool("json")) }),
	}
}

func drainCommand() *cli.Command {
	return &cli.Command{
		Name: "drain", Usage: "take a machine out of service for maintenance, and wait until it can be shut down",
		ArgsUsage: "MACHINE", Description: machineHelp + "If the command is interrupted, the machine stays drained; run it again to resume waiting.",
		Flags:        append(hostFlags(), &cli.DurationFlag{Name: "timeout", DefaultText: "none", Usage: "fail after this `TIME`, such as 10m"}),
		OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error {
			if c.Duration("timeout") <= 0 {
				return t.Drain(c.Context)
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			return t.Drain(ctx)
		}),
	}
}

func undrainCommand() *cli.Command {
	return &cli.Command{
		Name: "undrain", Usage: "return a machine to service after maintenance",
		ArgsUsage: "MACHINE", Description: machineHelp + "Another machine can be drained afterwards.",
		Flags: hostFlags(), OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Undrain(c.Context) }),
	}
}

// onMachine returns the action of a command whose single argument is a machine.
func onMachine(act func(*cli.Context, maintenance.Tool) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.NArg() != 1 {
			return usage(c, errors.New("expected one machine: a dnode number, a host name, or arbitrator; flags must come first"), false)
		}
		config, err := connectionConfig(c)
		if err != nil {
			return err
		}
		cluster, err := client.New(config)
		if err != nil {
			return err
		}
		defer cluster.Close()
		err = act(c, maintenance.Tool{Client: cluster, Hosts: config.EndPoints, Machine: c.Args().First(), Out: os.Stdout})
		var refused *client.Error
		switch {
		case errors.Is(err, maintenance.ErrUnsafe):
			return &exitError{exitFailed, nil}
		case errors.As(err, &refused) && refused.Code == client.CodeNoMachine:
			return &exitError{exitUsage, errors.New(refused.Text)}
		}
		return withExitCode(err)
	}
}
