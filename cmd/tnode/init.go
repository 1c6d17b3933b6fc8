package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node/host/holder"
)

// This file implements tnode init, which configures and starts the first host of a cluster.

func initCommand() *cli.Command {
	return &cli.Command{
		Name: "init", Usage: "configure and start the first host of a cluster", ArgsUsage: "[HOST [HOST]]",
		Description: "List this host, and then the second one. The command prints the line with which the second host joins.\n" +
			"On a terminal, it asks for the hosts, the arbitrator and TLS if you omit them. " +
			"On a configured host, it changes only what you give.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "arbitrator", Aliases: []string{"a"}, Usage: "`HOST` that runs tarbitrator; HOST,HOST adds a spare"},
			&cli.StringFlag{
				Name: "service-address",
				Usage: "unused `ADDRESS` in the subnet of the data hosts, such as 10.0.0.50/24; " +
					"clients connect to it, and it moves to the other host in a failover",
			},
			&cli.BoolFlag{
				Name:  "tls",
				Usage: "serve clients with TLS; this creates a certificate authority (CA), from which each host renews its certificate",
			},
			&cli.StringFlag{Name: "tls-names", Usage: "add `NAMES` or addresses at which clients reach the hosts, separated by commas"},
			&cli.StringFlag{Name: "ca-key", Usage: "`FILE` from which --tls copies the CA; if it is missing, this host's CA is put there"},
			&cli.StringFlag{
				Name:  "enrol-key",
				Usage: "`FILE` with the enrolment key that the arbitrator requires, or - for standard input (see tarbitrator key)",
			},
			&cli.StringFlag{
				Name:  "name",
				Usage: "`NAME` of a new cluster, for the console and alerts; ALTER CLUSTER NAME names an existing one",
			},
			&cli.StringFlag{
				Name: "from",
				Usage: "rebuild a site that has lost all data hosts from the newest backup in `DIR`; " +
					"the hosts and all flags default to the saved ones",
			},
			recoveryKeyFlag("on a terminal, --from asks for it"),
			&cli.BoolFlag{Name: "without-key", Usage: "with --from, restore only the databases and streams"},
		}, setupFlags()...),
		Action: initHost,
	}
}

func initHost(c *cli.Context) error {
	d, err := openDraft(c)
	if err != nil {
		return err
	}
	if err := d.readEnrolKey(c); err != nil {
		return err
	}

	if c.IsSet("from") {
		return rebuildSite(c, d)
	}
	if c.IsSet("recovery-key") || c.IsSet("without-key") {
		return usage(c, errors.New("--recovery-key and --without-key need --from"), false)
	}

	if err := applyArguments(c, d); err != nil {
		return err
	}
	if err := completeInit(c, d); err != nil {
		return &exitError{exitUsage, fmt.Errorf("nothing was written: %w", err)}
	}

	if !d.isFirst() && !d.isMember() {
		d.systemd = false // it would only wait for CREATE DNODE
	}
	serving, err := d.saveAndStart(c)
	if err != nil {
		return err
	}
	return adviseAfterInit(c, d, serving)
}

// applyArguments adds the hosts and the flags of the command line to d.
func applyArguments(c *cli.Context, d *draft) error {
	hosts, err := initHosts(c, d)
	if err != nil {
		return err
	}
	return applyHosts(c, d, hosts)
}

// applyHosts is applyArguments for given hosts.
func applyHosts(c *cli.Context, d *draft, hosts []string) error {
	settings, err := initSettings(c, d, hosts)
	if err != nil {
		return err
	}
	if err := d.set(settings...); err != nil {
		return err
	}
	return d.addTLSNames(c.String("tls-names"))
}

// readEnrolKey replaces --enrol-key - with a file of d that holds the key from standard input.
func (d *draft) readEnrolKey(c *cli.Context) error {
	if c.String("enrol-key") != "-" {
		return nil
	}
	key, _ := textfile.FirstLine(os.Stdin) // after an error, the key is invalid
	if _, err := conf.ParseKey(key); err != nil {
		return usage(c, errors.New("--enrol-key: expected the key that tarbitrator key prints, on standard input"), false)
	}

	path := filepath.Join(filepath.Dir(d.path), "enrol.key")
	d.files[path] = []byte(key + "\n")
	return c.Set("enrol-key", path)
}

// enrolKey returns the enrolment key of d, whose file may be unsaved, or zero.
func (d *draft) enrolKey() ([keyfile.Bytes]byte, error) {
	if text, ok := d.files[d.config.EnrolKey]; ok {
		return conf.ParseKey(string(text))
	}
	secrets, err := keyfile.ReadSecrets(conf.Config{EnrolKey: d.config.EnrolKey})
	return secrets.Enrol, err
}

// isFirst reports whether this host is configured to bootstrap the cluster.
func (d *draft) isFirst() bool { return d.config.FirstEp == d.config.EndPoint() }

// initHosts returns the data hosts from the arguments or the terminal. A configured host needs none.
func initHosts(c *cli.Context, d *draft) (hosts []string, err error) {
	hosts = c.Args().Slice()
	isNew := !conf.IsSet(d.text, "firstEp")
	hasSavedAnswers := c.IsSet("from") && !c.Bool("without-key")
	if isNew && !hasSavedAnswers && term.IsTerminal(int(os.Stdin.Fd())) {
		if hosts, err = askOmitted(c, hosts); err != nil {
			return nil, err
		}
	}

	switch {
	case isNew && len(hosts) == 0:
		return nil, usage(c, errors.New("expected the names of the data hosts"), false)
	case len(hosts) > 2:
		return nil, usage(c, fmt.Errorf("a new cluster starts with at most two data hosts; add %s later with tnode invite",
			strings.Join(hosts[2:], ", ")), false)
	}
	return hosts, nil
}

// initSettings returns the settings for up to two hosts and the flags. It detects fqdn and serverPort
// unless --set gives them.
func initSettings(c *cli.Context, d *draft, hosts []string) ([]conf.Setting, error) {
	if err := conf.CheckClusterName(c.String("name")); err != nil {
		return nil, &exitError{exitUsage, fmt.Errorf("nothing was written: --name: %w", err)}
	}
	given := flagSettings(c)
	if len(hosts) == 0 {
		return given, nil
	}

	settings := d.unset(conf.Setting{Key: "defaultPassword", Value: "0"}, conf.Setting{Key: "remoteAdmission", Value: "0"})
	settings = append(settings, conf.Setting{Key: "firstEp", Value: hosts[0]})
	if len(hosts) == 2 {
		settings = append(settings, conf.Setting{Key: "secondEp", Value: hosts[1]})
		// Applications rarely specify REPLICA, and a pair exists to survive the loss of a host.
		settings = append(settings, d.unset(conf.Setting{Key: "replica", Value: "2"})...)
	}

	var own string
	var err error
	if i := slices.IndexFunc(given, func(s conf.Setting) bool { return strings.EqualFold(s.Key, "fqdn") }); i >= 0 {
		own = given[i].Value
	} else if own, err = localHostName(c.Context, hosts); err != nil {
		return nil, err
	}
	settings = append(settings, conf.Setting{Key: "fqdn", Value: own})
	if port := portOf(own, hosts); port != "" {
		settings = append(settings, conf.Setting{Key: "serverPort", Value: port})
	}
	return append(settings, given...), nil
}

// completeInit checks d against this machine and the network, and adds the CA.
func completeInit(c *cli.Context, d *draft) error {
	config := d.config
	if c.IsSet("service-address") {
		machines := append(conf.Arbitrators(config.Arbitrator), config.FirstEp, config.SecondEp)
		if err := checkServiceAddress(c.Context, c.String("service-address"), machines); err != nil {
			return fmt.Errorf("--service-address: %w", err)
		}
	}

	if d.systemd && !d.isMember() { // the host would wait for its arbitrator
		key, err := d.enrolKey()
		if err != nil {
			return err
		}
		if err := doctor.ProbeArbitrators(c.Context, config, key); err != nil {
			return err
		}
	}

	if c.Bool("tls") {
		return d.enableTLS(c.String("ca-key"))
	}
	if config.TLSCAKey == "" {
		return nil
	}
	ca, err := d.readCA(config.TLSCAKey)
	if err != nil {
		return err
	}
	return d.useCA(ca) // the names may have changed
}

// adviseAfterInit prints the remaining steps. If the host serves and waits for a second one, they end with a token.
func adviseAfterInit(c *cli.Context, d *draft, serving bool) error {
	w, config := c.App.Writer, d.config
	if c.Bool("tls") {
		fmt.Fprintf(w, "Clients and browsers must trust %s. The hosts renew their certificates themselves.\n",
			filepath.Join(filepath.Dir(d.path), caCertName))
	}

	if d.isMember() && !serving { // an existing cluster is being reconfigured
		if d.keepsOutgoingCA {
			fmt.Fprintln(w, "Until the restart, ca.crt also has the old CA. Give it to all clients first: "+
				"tnode help operate/tls-and-passwords#replace-the-ca")
		} else if c.Bool("tls") {
			fmt.Fprintln(w, "After the restart, this host refuses plain HTTP. "+
				"Switch such collectors first: tnode help data/collectors#switch-to-tls")
		}
		fmt.Fprintln(w, "To copy this configuration to another host, run tnode invite here after the restart.")
		return nil
	}

	if !config.DefaultPassword {
		fmt.Fprintln(w, "A new cluster accepts no login over the network until you run tnode password.")
	}

	if config.SecondEp == "" {
		return nil
	}
	if config.ServiceAddress == "" {
		fmt.Fprintln(w, "To give clients one address for both hosts, add --service-address with an unused one, such as 10.0.0.50/24.")
	}
	if serving && isOnlyHost(c.Context, config) {
		return printInvitation(c)
	}
	if !serving {
		fmt.Fprintln(w, "Once this host serves, tnode invite prints the command that gives the other host these settings.")
	}
	return nil
}

// isOnlyHost reports whether the local host knows of no second data host.
func isOnlyHost(ctx context.Context, config conf.Config) bool {
	s, err := localStatus(ctx, config)
	return err != nil || !slices.ContainsFunc(s.Machines, func(m client.Machine) bool { return m.Dnode > 1 })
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

// askOmitted prompts for the hosts if there are none, and for the essential flags that are not set.
func askOmitted(c *cli.Context, hosts []string) (_ []string, err error) {
	signal.Reset(os.Interrupt) // a read of the terminal ignores the context, and the command can be repeated
	in := bufio.NewReader(os.Stdin)
	ask := func(question string) (line string) {
		if err == nil {
			fmt.Fprint(c.App.Writer, question, ": ")
			line, err = in.ReadString('\n')
		}
		return strings.TrimSpace(line)
	}

	if len(hosts) == 0 {
		hosts = strings.Fields(ask("Names of both data hosts, this one first"))
	}
	arbitrator, useTLS := c.String("arbitrator"), c.Bool("tls")
	if !c.IsSet("arbitrator") && len(hosts) > 1 {
		arbitrator = ask("Arbitrator host (without one, the cluster is unavailable when a host fails)")
	}
	if !c.IsSet("tls") {
		answer := ask("Encrypt client connections with TLS? [Y/n]")
		useTLS = !strings.HasPrefix(strings.ToLower(answer), "n")
	}

	if err != nil {
		return nil, fmt.Errorf("nothing was written: read the answer: %w", err)
	}
	return hosts, errors.Join(c.Set("arbitrator", arbitrator), c.Set("tls", strconv.FormatBool(useTLS)))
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
		if strings.EqualFold(host, machine) || resolvesTo(ctx, host, addresses) || doctor.OnThisMachine(ctx, net.JoinHostPort(host, "0")) {
			own = append(own, host)
		}
	}

	if len(own) != 1 {
		return "", fmt.Errorf("nothing was written: the name and addresses of this machine (%s) match %s of %s; "+
			"specify its name with --set fqdn=NAME",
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
