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

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/demo"
	"github.com/tarbitrator/tarbitrator/internal/cli/maintenance"
	"github.com/tarbitrator/tarbitrator/internal/cli/shell"
	"github.com/tarbitrator/tarbitrator/internal/cli/status"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// hostFlags returns the flags that select a host and the credentials for it.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Value: conf.DefaultFile, Usage: "configuration `FILE` of the host on this machine, or the directory that holds " + conf.FileName + ": without -h and -P that host is asked, and root and its user need no password"},
		&cli.StringFlag{Name: "host", Aliases: []string{"h"}, Value: "127.0.0.1", Usage: "`HOST` to speak to; several with commas: the next one is tried when one does not answer"},
		&cli.UintFlag{Name: "port", Aliases: []string{"P"}, Value: conf.DefaultHTTPPort, Usage: "its HTTP `PORT`"},
		&cli.BoolFlag{Name: "tls", Usage: "encrypt, and believe the authorities of this system"},
		&cli.StringFlag{Name: "ca", Usage: "encrypt, and believe the authorities in `FILE`, or the host whose certificate it is"},
		&cli.StringFlag{Name: "cert", Usage: "`FILE` with the client's own certificate, where hosts want one (tlsClientCA)"},
		&cli.StringFlag{Name: "key", Usage: "`FILE` with its key"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Value: "root", Usage: "`USER` to log in as"},
		&cli.BoolFlag{Name: "password", Aliases: []string{"p"}, Usage: "ask for the password; without it that of a new cluster is tried"},
		&cli.StringFlag{Name: "password-file", Usage: "`FILE` whose first line is the password"},
	}
}

// errPasswordGiven rejects -p SECRET and -pSECRET, which other shells accept. The password would
// be visible in the process list and in the shell history.
var errPasswordGiven = errors.New("-p takes no value, it asks for the password: scripts use --password-file")

// hostUsage is like usage, for commands with hostFlags. It recognizes the syntax of TDengine's
// shell (-uroot -pSECRET) and never echoes a password.
func hostUsage(c *cli.Context, err error, sub bool) error {
	text := err.Error()
	flag, unknown := strings.CutPrefix(text, "flag provided but not defined: -")
	valued := strings.HasSuffix(text, " for -p: parse error") || strings.HasSuffix(text, "-password: parse error")
	switch {
	case valued, unknown && strings.HasPrefix(flag, "p"):
		err = errPasswordGiven
	case unknown && len(flag) > 1 && strings.Contains("huP", flag[:1]):
		err = fmt.Errorf("%w: a value stands apart, -%s %s", err, flag[:1], flag[1:])
	}
	return usage(c, err, sub)
}

func sqlCommand() *cli.Command {
	return &cli.Command{
		Name: "sql", Usage: "run SQL statements, one by one or from a prompt",
		Flags: append(hostFlags(),
			&cli.StringFlag{Name: "statement", Aliases: []string{"s"}, Usage: "run this `SQL` and exit; several with semicolons"},
			&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` of tables named without one"},
			&cli.StringFlag{Name: "reconnect", Usage: "`KEYS` about a second cluster, with & between them: slaveClusterHost=HOSTS, slaveClusterPort=6041, enableAutoReconnect=true, reconnectIntervalMs=2000, reconnectRetryCount=3"},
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
				return reached(s.Execute(c.Context, c.String("statement")))
			}
			return reached(s.Interact(c.Context))
		},
	}
}

// readReconnect parses --reconnect into r. Setting the flag enables reconnection.
func readReconnect(c *cli.Context, r *client.Reconnect) error {
	if r.Enabled = c.IsSet("reconnect"); r.Enabled && !c.IsSet("host") {
		return errors.New("name the hosts of the first cluster with -h")
	}
	return r.Set(c.String("reconnect"))
}

func statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "show the cluster as one host sees it: who is there, how safe the data is, what to do",
		Description: "With --check the exit code is that of a monitoring plugin:\n0 fine, 1 warning, 2 critical, 3 unknown (no host answers, a wrong password or option).",
		Flags: append(hostFlags(),
			&cli.BoolFlag{Name: "json", Usage: "print it as JSON, for programs"},
			&cli.BoolFlag{Name: "check", Usage: "print one line and the alarms, for monitoring"},
		),
		OnUsageError: func(c *cli.Context, err error, sub bool) error {
			return checked(slices.Contains(os.Args, "--check"), hostUsage(c, err, sub))
		},
		Action: func(c *cli.Context) error {
			config, err := clientConfig(c)
			if err != nil {
				return checked(c.Bool("check"), err)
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
				return &exitError{exitUnreachable, fmt.Errorf("no answer within %v: %w", config.TryTimeout, err)}
			}
			return reached(err)
		},
	}
}

// checked gives err the monitoring exit code status.Unknown if asked is true.
func checked(asked bool, err error) error {
	if asked {
		return &exitError{int(status.Unknown), err}
	}
	return err
}

func demoCommand() *cli.Command {
	return &cli.Command{
		Name: "demo", Usage: "run an arbitrator and two hosts on this machine, and kill them in turn",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "grow", Usage: "kill none: add two hosts under load, and show how the data spreads"},
			&cli.BoolFlag{Name: "pair", Usage: "join two such clusters by pipes, write to both, and kill one of them for a while"},
			&cli.BoolFlag{Name: "single", Usage: "with --pair: each cluster is a single host"},
			&cli.BoolFlag{Name: "keep", Usage: "leave the cluster running, and say what to try on it"},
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
		return client.Config{}, usage(c, errPasswordGiven, false)
	case c.Args().Present():
		return client.Config{}, usage(c, fmt.Errorf("unexpected argument %q", c.Args().First()), false)
	}
	return connection(c)
}

// connection is clientConfig for commands that have arguments.
func connection(c *cli.Context) (client.Config, error) {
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
		if err := askSocket(c, &config); err != nil {
			return config, err
		}
	} else if c.IsSet("config") {
		return config, usage(c, errors.New("-c names the host on this machine, -h and -P another one: give one of them"), false)
	}
	var err error
	config.Password, err = passwordOf(c, "password", "Password: ", config.Password)
	return config, err
}

// passwordOf returns the password from the file given by --NAME-file, or prompts for it if --NAME
// is set. With neither flag, it returns otherwise.
func passwordOf(c *cli.Context, name, prompt, otherwise string) (string, error) {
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
	return otherwise, nil
}

// askSocket points config at the local host, if one is configured. It uses the Unix socket in the
// data directory if the caller can open it, and the HTTP port otherwise.
func askSocket(c *cli.Context, config *client.Config) error {
	own, _, err := readConfig(c.String("config"))
	if err != nil {
		if c.IsSet("config") {
			return &exitError{exitUsage, err}
		}
		return nil // a machine without a host has no configuration
	}
	config.EndPoints = []string{net.JoinHostPort(cmp.Or(own.Bind, c.String("host")), fmt.Sprint(own.HTTPPort))}
	if own.TLSCert != "" && config.TLS == nil {
		// The certificate may contain only the host's FQDN.
		if config.TLS, err = client.TLS(own.TLSCert, "", ""); err != nil {
			return err
		}
		config.TLS.ServerName = own.FQDN
	}
	conn, err := api.DialSocket(c.Context, own.DataDir)
	if err != nil {
		return nil //nolint:nilerr // fall back to the port, where only a password may be missing
	}
	conn.Close()
	config.TLS = nil // the Unix socket needs no encryption
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, own.DataDir) }
	if !c.IsSet("user") && !c.Bool("password") && !c.IsSet("password-file") {
		config.User = ""
	}
	return nil
}

// reached adds an exit code and a hint to a client error. An error response or an unknown outcome
// exits with exitFailed. No response exits with exitUnreachable.
func reached(err error) error {
	var refused *client.Error
	var unreachable *net.OpError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refused) && refused.Code == client.CodeAuthFailure && refused.Text == "Authentication failure":
		return fmt.Errorf("%w: -p asks for the password, --password-file FILE has it; on a data host root needs none (sudo); if it is lost, run tnode password there", err)
	case errors.As(err, &refused), errors.Is(err, client.ErrUnknownOutcome):
		return err
	case errors.Is(err, client.ErrTLS):
		return &exitError{exitUnreachable, fmt.Errorf("%w: --ca FILE names whom to believe and encrypts, --tls encrypts, without both nothing is encrypted", err)}
	case errors.Is(err, context.DeadlineExceeded):
		return &exitError{exitUnreachable, err}
	case errors.As(err, &unreachable):
		return &exitError{exitUnreachable, fmt.Errorf("%w: is tnode running there? -h and -P name another host", err)}
	}
	return err
}

const machineHelp = "MACHINE is the number of a dnode, an end point, a host name, or arbitrator. Options stand before it.\n"

func safeCommand() *cli.Command {
	return &cli.Command{
		Name: "safe", Usage: "say whether a machine may be switched off now, and how long writes would wait",
		ArgsUsage: "MACHINE", Description: machineHelp + "The exit code is 0 for yes and 1 for no.",
		Flags:        append(hostFlags(), &cli.BoolFlag{Name: "json", Usage: "print it as JSON, for programs"}),
		OnUsageError: hostUsage,
		Action:       onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Safe(c.Context, c.Bool("json")) }),
	}
}

func drainCommand() *cli.Command {
	return &cli.Command{
		Name: "drain", Usage: "take a machine out for maintenance, and wait until it may be switched off",
		ArgsUsage: "MACHINE", Description: machineHelp + "If it is interrupted the machine stays drained, and the same command waits on.",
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
		Name: "undrain", Usage: "end the maintenance of a machine",
		ArgsUsage: "MACHINE", Description: machineHelp + "Another machine can be drained afterwards.",
		Flags: hostFlags(), OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Undrain(c.Context) }),
	}
}

// onMachine returns the action of a command whose single argument is a machine.
func onMachine(act func(*cli.Context, maintenance.Tool) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.NArg() != 1 {
			return usage(c, errors.New("name one machine: the number of a dnode, a host name, or arbitrator; options stand before it"), false)
		}
		config, err := connection(c)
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
		return reached(err)
	}
}
