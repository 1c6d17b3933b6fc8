package setup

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
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node/host/holder"
)

// This file implements tnode init, which configures and starts the first host of a cluster.

// Init configures this host as the first one of a cluster, or changes its configuration, and starts it.
// With Options.From, it rebuilds a lost site.
func (t *Tool) Init(ctx context.Context) error {
	d, err := openDraft(ctx, t)
	if err != nil {
		return err
	}
	if err := d.readEnrolKey(); err != nil {
		return err
	}

	if t.IsSet("from") {
		return rebuildSite(ctx, d)
	}
	if t.IsSet("recovery-key") || t.IsSet("without-key") {
		return usage(errors.New("--recovery-key and --without-key need --from"))
	}

	if err := applyArguments(ctx, d); err != nil {
		return err
	}
	if err := completeInit(ctx, d); err != nil {
		return &UsageError{fmt.Errorf("nothing was written: %w", err)}
	}

	if !d.isFirst() && !d.isMember() {
		d.systemd = false // it would only wait for CREATE DNODE
	}
	serving, err := d.saveAndStart(ctx)
	if err != nil {
		return err
	}
	return adviseAfterInit(ctx, d, serving)
}

// applyArguments adds the hosts and the flags of the command line to d. A new cluster gets TLS unless they decline it.
func applyArguments(ctx context.Context, d *draft) error {
	t := d.tool
	defaultsToTLS := d.isNew() && !t.IsSet("tls")
	t.TLS = t.TLS || defaultsToTLS
	hosts, err := initHosts(d)
	if err == nil {
		err = applyHosts(ctx, d, hosts)
	}
	if defaultsToTLS && (d.config.UsesTLS() || d.isMember() || !d.isFirst()) { // it has a certificate, or creates no cluster
		t.TLS = t.TLS && t.CAKey != ""
	}
	return err
}

// isNew reports whether neither an earlier configuration nor a backup has the choices for this host.
func (d *draft) isNew() bool {
	hasSavedAnswers := d.tool.IsSet("from") && !d.tool.WithoutKey
	return !conf.IsSet(d.text, "firstEp") && !hasSavedAnswers
}

// applyHosts is applyArguments for given hosts.
func applyHosts(ctx context.Context, d *draft, hosts []string) error {
	settings, err := initSettings(ctx, d, hosts)
	if err != nil {
		return err
	}
	if err := d.set(settings...); err != nil {
		return err
	}
	return d.addTLSNames(d.tool.TLSNames)
}

// readEnrolKey replaces --enrol-key - with a file of d that holds the key from standard input.
func (d *draft) readEnrolKey() error {
	if d.tool.EnrolKey != "-" {
		return nil
	}
	key, _ := textfile.FirstLine(os.Stdin) // after an error, the key is invalid
	if _, err := conf.ParseKey(key); err != nil {
		return usage(errors.New("--enrol-key: expected the key that tarbitrator key prints, on standard input"))
	}

	path := filepath.Join(filepath.Dir(d.path), "enrol.key")
	d.files[path] = []byte(key + "\n")
	d.tool.EnrolKey = path
	return nil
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
func initHosts(d *draft) (hosts []string, err error) {
	hosts = d.tool.Hosts
	if d.isNew() && term.IsTerminal(int(os.Stdin.Fd())) {
		if hosts, err = d.tool.askOmitted(hosts); err != nil {
			return nil, err
		}
	}

	switch {
	case !conf.IsSet(d.text, "firstEp") && len(hosts) == 0:
		return nil, usage(errors.New("expected the names of the data hosts"))
	case len(hosts) > 2:
		return nil, usage(fmt.Errorf("a new cluster starts with at most two data hosts; add %s later with tnode invite",
			strings.Join(hosts[2:], ", ")))
	}
	return hosts, nil
}

// initSettings returns the settings for up to two hosts and the flags. It detects fqdn and serverPort
// unless --set gives them.
func initSettings(ctx context.Context, d *draft, hosts []string) ([]conf.Setting, error) {
	if err := conf.CheckClusterName(d.tool.Name); err != nil {
		return nil, &UsageError{fmt.Errorf("nothing was written: --name: %w", err)}
	}
	given := d.tool.settings()
	if len(hosts) == 0 {
		return given, nil
	}

	settings := d.unset(conf.Setting{Key: "remoteAdmission", Value: "0"})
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
	} else if own, err = localHostName(ctx, hosts); err != nil {
		return nil, err
	}
	settings = append(settings, conf.Setting{Key: "fqdn", Value: own})
	if port := portOf(own, hosts); port != "" {
		settings = append(settings, conf.Setting{Key: "serverPort", Value: port})
	}
	return append(settings, given...), nil
}

// completeInit checks d against this machine and the network, and adds the CA.
func completeInit(ctx context.Context, d *draft) error {
	config := d.config
	if d.tool.IsSet("service-address") {
		machines := append(conf.Arbitrators(config.Arbitrator), config.FirstEp, config.SecondEp)
		if err := checkServiceAddress(ctx, d.tool.ServiceAddress, machines); err != nil {
			return fmt.Errorf("--service-address: %w", err)
		}
	}

	if d.systemd && !d.isMember() { // the host would wait for its arbitrator
		key, err := d.enrolKey()
		if err != nil {
			return err
		}
		if err := doctor.ProbeArbitrators(ctx, config, key); err != nil {
			return err
		}
	}

	if d.tool.TLS {
		return d.enableTLS(d.tool.CAKey)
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
func adviseAfterInit(ctx context.Context, d *draft, serving bool) error {
	w, config := d.tool.Out, d.config
	if d.tool.TLS {
		fmt.Fprintf(w, "Clients and browsers must trust %s. The hosts renew their certificates themselves.\n",
			filepath.Join(filepath.Dir(d.path), CACertName))
	}

	if d.isMember() && !serving { // an existing cluster is being reconfigured
		if d.keepsOutgoingCA {
			fmt.Fprintln(w, "Until the restart, ca.crt also has the old CA. Give it to all clients first: "+
				"tnode help operate/tls-and-passwords#replace-the-ca")
		} else if d.tool.TLS {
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
	if serving && d.tool.isOnlyHost(ctx, config) {
		return d.tool.Invite(ctx)
	}
	if !serving {
		fmt.Fprintln(w, "Once this host serves, tnode invite prints the command that gives the other host these settings.")
	}
	return nil
}

// isOnlyHost reports whether the local host knows of no second data host.
func (t *Tool) isOnlyHost(ctx context.Context, config conf.Config) bool {
	s, err := t.localStatus(ctx, config)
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
func (t *Tool) askOmitted(hosts []string) (_ []string, err error) {
	signal.Reset(os.Interrupt) // a read of the terminal ignores the context, and the command can be repeated
	in := bufio.NewReader(os.Stdin)
	ask := func(question string) (line string) {
		if err == nil {
			fmt.Fprint(t.Out, question, ": ")
			line, err = in.ReadString('\n')
		}
		return strings.TrimSpace(line)
	}

	if len(hosts) == 0 {
		hosts = strings.Fields(ask("Names of both data hosts, this one first"))
	}
	if !t.IsSet("arbitrator") && len(hosts) > 1 {
		t.Arbitrator = ask("Arbitrator host (without one, the cluster is unavailable when a host fails)")
	}
	if !t.IsSet("tls") {
		answer := ask("Encrypt client connections with TLS? [Y/n]")
		t.TLS = !strings.HasPrefix(strings.ToLower(answer), "n")
	}

	if err != nil {
		return nil, fmt.Errorf("nothing was written: read the answer: %w", err)
	}
	return hosts, nil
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
