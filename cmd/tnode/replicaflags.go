package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/replica"
)

func toFlag() cli.Flag {
	return &cli.StringFlag{Name: "to", Aliases: []string{"t"}, Usage: "`HOSTS` of the sink, likewise; its other hosts are found, unless these are URLs"}
}

// sinkFlags say where the way into the sink is not that into the source.
func sinkFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "sink-user", Usage: "`USER` at the sink, if it is another one"},
		&cli.BoolFlag{Name: "sink-password", Usage: "ask for the password at the sink; that of the source goes only to the hosts of -t"},
		&cli.StringFlag{Name: "sink-password-file", Usage: "`FILE` whose first line is that password"},
		&cli.StringFlag{Name: "sink-ca", Usage: "encrypt towards the sink, and believe the authorities in `FILE`"},
	}
}

func hostList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func sourceAccess(c *cli.Context) (a replica.Access, err error) {
	if a.Hosts = hostList(c.String("from")); len(a.Hosts) > 0 {
		if c.IsSet("host") || c.IsSet("port") || c.IsSet("config") {
			return a, usage(c, errors.New("-f names the source: leave -h, -P and -c out"), false)
		}
		if err := c.Set("host", "localhost"); err != nil { // so the socket of this machine is left alone
			return a, err
		}
	}
	if a.Config, err = connection(c); err != nil {
		return a, err
	}
	a.CA, err = authorities(c.String("ca"))
	return a, err
}

func sinkAccess(c *cli.Context, source client.Config) (a replica.Access, err error) {
	a = replica.Access{Hosts: hostList(c.String("to")), Config: source}
	a.Chosen = c.IsSet("sink-user")
	a.Config.User, a.Config.TLS = cmp.Or(c.String("sink-user"), c.String("user")), nil
	if ca := cmp.Or(c.String("sink-ca"), c.String("ca")); ca != "" || c.Bool("tls") || c.IsSet("cert") {
		if a.Config.TLS, err = client.TLS(ca, c.String("cert"), c.String("key")); err == nil {
			a.CA, err = authorities(ca)
		}
		if err != nil {
			return a, &exitError{exitUsage, err}
		}
	}
	secret := source.Password != client.DefaultConfig().Password
	if len(a.Hosts) == 0 && !c.IsSet("sink-password-file") && (secret || c.Bool("sink-password")) { // a sink may be somebody else's
		a.Config.Password = ""
		a.Ask = func(hosts string) (string, error) {
			password, err := askPassword(c.Context, "Password at the sink "+hosts+": ")
			if err != nil {
				return "", fmt.Errorf("the sink %s is not sent the password of the source: %w (scripts use --sink-password-file)", hosts, err)
			}
			return password, nil
		}
		return a, nil
	}
	a.Config.Password, err = passwordOf(c, "sink-password", "Password at the sink: ", source.Password)
	return a, err
}

// authorities is the text of a file of certificates, if one is named.
func authorities(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	pem, err := os.ReadFile(file)
	return string(pem), err
}

// argumentsAmongFlags takes the flags that stand behind an argument, as in "remove ID --force", and returns the rest.
func argumentsAmongFlags(c *cli.Context) (args []string, _ error) {
	for rest := c.Args().Slice(); len(rest) > 0; rest = rest[1:] {
		if !strings.HasPrefix(rest[0], "-") {
			args = append(args, rest[0])
			continue
		}
		name, value, valued := strings.Cut(strings.TrimLeft(rest[0], "-"), "=")
		i := slices.IndexFunc(c.Command.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
		if i < 0 {
			return nil, fmt.Errorf("flag provided but not defined: -%s", name)
		}
		switch _, isSwitch := c.Command.Flags[i].(*cli.BoolFlag); {
		case valued:
		case isSwitch:
			value = "true"
		case len(rest) == 1:
			return nil, fmt.Errorf("flag needs an argument: -%s", name)
		default:
			value, rest = rest[1], rest[1:]
		}
		if err := c.Set(c.Command.Flags[i].Names()[0], value); err != nil {
			return nil, fmt.Errorf("invalid value for -%s: %w", name, err)
		}
	}
	return args, nil
}
