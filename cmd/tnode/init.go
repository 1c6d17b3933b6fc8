package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/host/holder"
)

// This file implements tnode init, which writes the names of the cluster's machines to the
// configuration file of this host. It keeps the other lines of an existing file.

// initCommand returns the command that writes the cluster settings to the configuration file.
func initCommand() *cli.Command {
	return &cli.Command{
		Name: "init", Usage: "write the configuration of this host", ArgsUsage: "HOST [HOST]",
		Description: "Run the same command on both data hosts, except for --labels. List the host that bootstraps the cluster first.\n" +
			"The command detects which host this machine is. Without arguments, it prompts for the hosts.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "arbitrator", Aliases: []string{"a"}, Usage: "`HOST` that runs tarbitrator; HOST,HOST adds a spare"},
			&cli.StringFlag{Name: "service-address", Usage: "unused `ADDRESS` in the subnet of the data hosts, such as 10.0.0.50/24; clients connect to it, and it moves to the other host in a failover"},
			&cli.BoolFlag{Name: "tls", Usage: "create a certificate for this host and the service address, and serve clients with TLS; without hosts, change only the certificate of a configured host"},
			&cli.StringFlag{Name: "ca-key", Usage: "`FILE` with the certificate authority for --tls; the first host creates it, and the others need a copy", Value: defaultCAKey},
			&cli.StringFlag{Name: "enrol-key", Usage: "`FILE` with the enrolment key that the arbitrator requires (see tarbitrator key)"},
			&cli.StringFlag{Name: "join-key", Usage: "`FILE` with a key shared by both data hosts, which then admit each other automatically"},
			&cli.StringFlag{Name: "labels", Usage: "`LABELS` of this host, such as dc=a,rack=1; dc names its site"},
			&cli.StringFlag{Name: "name", Usage: "`NAME` of a new cluster, for the console and alerts; ALTER CLUSTER NAME names an existing one"},
			&cli.StringSliceFlag{Name: "set", Usage: "set any other configuration key, as `KEY=VALUE`"},
			&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE`, or the directory that contains " + conf.FileName, Value: conf.DefaultFile},
		},
		Action: func(c *cli.Context) error {
			if onlyCertificate(c) {
				return renewCertificate(c)
			}
			hosts, arbitrator := c.Args().Slice(), c.String("arbitrator")
			if len(hosts) == 0 {
				if !term.IsTerminal(int(os.Stdin.Fd())) {
					return usage(c, errors.New("expected the names of the data hosts"), false)
				}
				var err error
				if hosts, arbitrator, err = askHosts(c); err != nil {
					return err
				}
			}
			if i := slices.IndexFunc(hosts, func(h string) bool { return strings.HasPrefix(h, "-") }); i >= 0 {
				return usage(c, fmt.Errorf("expected a host name, got %q", hosts[i]), false)
			}
			if len(hosts) > 2 {
				return usage(c, fmt.Errorf("a new cluster starts with at most two data hosts; add %s later with CREATE DNODE", strings.Join(hosts[2:], ", ")), false)
			}
			settings, err := initSettings(c, hosts, arbitrator)
			if err != nil {
				return err
			}
			return writeConfig(c, settings)
		},
	}
}

// initSettings returns the settings for one or two hosts and the flags. It detects fqdn and serverPort
// unless --set gives them.
func initSettings(c *cli.Context, hosts []string, arbitrator string) ([]conf.Setting, error) {
	settings := []conf.Setting{{Key: "firstEp", Value: hosts[0]}}
	if len(hosts) == 2 {
		settings = append(settings, conf.Setting{Key: "secondEp", Value: hosts[1]})
	}
	for _, s := range []conf.Setting{{Key: "arbitrator", Value: arbitrator}, {Key: "enrolKey", Value: c.String("enrol-key")}, {Key: "joinKey", Value: c.String("join-key")}, {Key: "labels", Value: c.String("labels")}} {
		if s.Value != "" {
			settings = append(settings, s)
		}
	}
	if c.IsSet("name") {
		if err := conf.CheckClusterName(c.String("name")); err != nil {
			return nil, &exitError{exitUsage, fmt.Errorf("nothing was written: --name: %w", err)}
		}
		settings = append(settings, conf.Setting{Key: "clusterName", Value: c.String("name")})
	}
	if c.IsSet("service-address") {
		address := c.String("service-address")
		if err := checkServiceAddress(c.Context, address, append(strings.Split(arbitrator, ","), hosts...)); err != nil {
			return nil, &exitError{exitUsage, fmt.Errorf("nothing was written: --service-address: %w", err)}
		}
		settings = append(settings, conf.Setting{Key: "serviceAddress", Value: address})
	}
	given := map[string]string{}
	for _, line := range c.StringSlice("set") {
		key, value, _ := strings.Cut(line, "=")
		settings = append(settings, conf.Setting{Key: key, Value: value})
		given[strings.ToLower(key)] = value
	}
	own, hasFQDN := given["fqdn"]
	if !hasFQDN {
		var err error
		if own, err = localHostName(c.Context, hosts); err != nil {
			return nil, err
		}
		settings = append(settings, conf.Setting{Key: "fqdn", Value: own})
	}
	if port := portOf(own, hosts); port != "" && given["serverport"] == "" {
		settings = append(settings, conf.Setting{Key: "serverPort", Value: port})
	}
	return settings, nil
}

// portOf returns the port that hosts gives for name. It returns "" if there is none, or if name occurs twice.
func portOf(name string, hosts []string) string {
	matches := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return withoutPort(host) != name })
	if len(matches) != 1 {
		return ""
	}
	_, port, _ := net.SplitHostPort(matches[0])
	return port
}

// checkServiceAddress returns an error if this machine could not take address, or if it belongs to
// one of the cluster's machines.
func checkServiceAddress(ctx context.Context, address string, machines []string) error {
	prefix, err := conf.ParseServiceAddress(address)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	wanted := []net.Addr{&net.IPNet{IP: prefix.Addr().AsSlice()}}
	for _, machine := range machines {
		if name := withoutPort(machine); resolvesTo(ctx, name, wanted) {
			return fmt.Errorf("%s is the address of %s: choose an unused one", prefix.Addr(), name)
		}
	}
	return holder.CheckAddress(prefix)
}

// withoutPort returns the host of host[:port].
func withoutPort(endPoint string) string {
	if host, _, err := net.SplitHostPort(endPoint); err == nil {
		return host
	}
	return endPoint
}

// askHosts prompts for the data hosts, and for the arbitrator unless a flag names it.
func askHosts(c *cli.Context) (hosts []string, arbitrator string, err error) {
	in := bufio.NewReader(os.Stdin)
	ask := func(question string) string {
		if err != nil {
			return ""
		}
		fmt.Fprint(c.App.Writer, question, ": ")
		var line string
		line, err = in.ReadString('\n')
		return strings.TrimSpace(line)
	}
	hosts = strings.Fields(ask("Names of both data hosts (the first one bootstraps the cluster)"))
	if err == nil && len(hosts) == 0 {
		return nil, "", errors.New("nothing was written: at least one data host is required")
	}
	if arbitrator = c.String("arbitrator"); arbitrator == "" {
		arbitrator = ask("Arbitrator host (without one, the cluster is unavailable when a host fails)")
	}
	return hosts, arbitrator, err
}

// resolveTimeout is the total timeout for DNS lookups.
const resolveTimeout = 5 * time.Second

// localHostName returns the name of the one element of hosts that matches this machine's host name or
// addresses.
func localHostName(ctx context.Context, hosts []string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	machine, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("read host name: %w", err)
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return "", fmt.Errorf("read local network addresses: %w", err)
	}
	var own []string
	for _, host := range hosts {
		host = withoutPort(host)
		if strings.EqualFold(host, machine) || resolvesTo(ctx, host, addresses) {
			own = append(own, host)
		}
	}
	if len(own) != 1 {
		return "", fmt.Errorf("nothing was written: the name and addresses of this machine (%s) match %s of %s; specify its name with --set fqdn=NAME",
			machine, map[bool]string{true: "none", false: "more than one"}[len(own) == 0], strings.Join(hosts, " and "))
	}
	return own[0], nil
}

// resolvesTo reports whether host resolves to one of addresses.
func resolvesTo(ctx context.Context, host string, addresses []net.Addr) bool {
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return false
	}
	for _, f := range found {
		for _, a := range addresses {
			if n, ok := a.(*net.IPNet); ok && n.IP.Equal(f.IP) {
				return true
			}
		}
	}
	return false
}

// writeConfig applies settings to the configuration file and prints the next steps. It writes
// nothing if the result is invalid, and it replaces the file atomically.
func writeConfig(c *cli.Context, settings []conf.Setting) error {
	path := configFile(c.String("config"))
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read configuration: %w", err)
	}
	text := conf.Edit(cmp.Or(string(old), conf.File()), settings...)
	if conf.IsSet(text, "secondEp") && !conf.IsSet(text, "replica") {
		// Applications rarely specify REPLICA, and a pair exists to survive the loss of a host.
		replica := conf.Setting{Key: "replica", Value: "2"}
		text, settings = conf.Edit(text, replica), append(settings, replica)
	}
	if !conf.IsSet(text, "defaultPassword") {
		noDefault := conf.Setting{Key: "defaultPassword", Value: "0"}
		text, settings = conf.Edit(text, noDefault), append(settings, noDefault)
	}
	config, warnings, err := conf.Parse(path, strings.NewReader(text))
	if err != nil {
		return &exitError{exitUsage, fmt.Errorf("nothing was written: %w", err)}
	}
	for _, w := range warnings {
		fmt.Fprintf(c.App.ErrWriter, "%s: %s\n", path, w)
	}
	var tlsAdvice string
	if c.Bool("tls") {
		var files []conf.Setting
		if files, tlsAdvice, err = issueCertificate(c, path, config); err != nil {
			return err
		}
		text, settings = conf.Edit(text, files...), append(settings, files...)
	} else {
		warnOfUncoveredNames(c, config)
	}
	if err := replaceFile(path, text, config.HasSecret()); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	for _, s := range settings {
		value := s.Value
		if strings.EqualFold(s.Key, "gossipKey") { // a secret
			value = "(set)"
		}
		fmt.Fprintf(c.App.Writer, "%-15s %s\n", s.Key, value)
	}
	fmt.Fprintf(c.App.Writer, "Saved to %s. Next, run systemctl enable --now tnoded, or tnode start.\nRun tnode doctor to check for problems.\n", path)
	fmt.Fprint(c.App.Writer, tlsAdvice)
	if !config.DefaultPassword {
		fmt.Fprintln(c.App.Writer, "A new cluster accepts no login over the network until you run tnode password on a data host.")
	}
	switch {
	case c.IsSet("service-address"): // the reload runs the generator that grants the capabilities; enable includes one
		fmt.Fprintln(c.App.Writer, "If tnoded is already running, run systemctl daemon-reload && systemctl restart tnoded.")
	case config.SecondEp != "" && config.ServiceAddress == "":
		fmt.Fprintln(c.App.Writer, "Recommended: add --service-address with an unused address of the hosts' subnet, such as 10.0.0.50/24.\nClients then need only that address, and recover faster when a host loses power.")
	}
	return nil
}

// replaceFile rewrites a file atomically. It keeps the owner and the mode, unless the text
// holds a secret and every user could read it.
func replaceFile(path, text string, secret bool) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), conf.FileName+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	mode := fs.FileMode(0o644)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
		if owner, ok := info.Sys().(*syscall.Stat_t); ok {
			if err := f.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
				return err
			}
		}
	}
	if secret && mode&otherRead != 0 {
		mode = 0o600
		if gid, ok := serviceGID(); ok && f.Chown(-1, gid) == nil { // the packaged services must still read it
			mode = 0o640
		}
	}
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	return checkfile.Rename(f.Name(), path)
}

// serviceGroup is the group that the packaged services run with.
const serviceGroup = "tnode"

// serviceGID returns the id of serviceGroup, if this machine has that group.
func serviceGID() (gid int, ok bool) {
	group, err := user.LookupGroup(serviceGroup)
	if err != nil {
		return 0, false
	}
	gid, err = strconv.Atoi(group.Gid)
	return gid, err == nil
}
