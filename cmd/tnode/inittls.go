package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// defaultCAKey is outside /etc/tnode, because systemd lets the service read every file there.
const defaultCAKey = "/etc/tnode-ca.key"

// onlyCertificate reports whether the command line is tnode init --tls without hosts or settings, on a
// host that is already configured.
func onlyCertificate(c *cli.Context) bool {
	if !c.Bool("tls") || c.Args().Present() {
		return false
	}
	for _, name := range c.LocalFlagNames() {
		if !slices.Contains([]string{"tls", "ca-key", "config", "c"}, name) {
			return false
		}
	}
	text, err := os.ReadFile(configFile(c.String("config")))
	return err == nil && conf.IsSet(string(text), "firstEp")
}

// renewCertificate gives a configured host a new certificate, and changes no other setting.
func renewCertificate(c *cli.Context) error {
	path := configFile(c.String("config"))
	config, _, err := readConfig(path)
	if err != nil {
		return &exitError{exitUsage, fmt.Errorf("nothing was written: %w", err)}
	}
	old, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read configuration: %w", err)
	}
	settings, advice, err := issueCertificate(c, path, config)
	if err != nil {
		return err
	}
	next := "A running host loads the certificate within seconds."
	if text := conf.Edit(string(old), settings...); text != string(old) {
		if err := replaceFile(path, text, config.HasSecret()); err != nil {
			return fmt.Errorf("write configuration: %w", err)
		}
		next = "Saved to " + path + ". Next, run systemctl restart tnoded."
	}
	fmt.Fprintln(c.App.Writer, advice+next)
	return nil
}

// issueCertificate writes the key and a new certificate of this host, and the certificate of the CA, beside
// the configuration file at path. It returns the settings that enable them, and advice for the operator.
func issueCertificate(c *cli.Context, path string, config conf.Config) (settings []conf.Setting, advice string, err error) {
	if config.TLSClientCA != "" { // the file of that CA may be the ca.crt that would be replaced
		return nil, "", errors.New("nothing was written: --tls creates no client certificates, which tlsClientCA requires: renew the certificate with your own CA")
	}
	machine, err := os.Hostname()
	if err != nil {
		return nil, "", fmt.Errorf("read host name: %w", err)
	}
	config = config.Resolve(machine)
	dir, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return nil, "", fmt.Errorf("find configuration directory: %w", err)
	}
	caKey := c.String("ca-key")
	ca, isNew, err := openCA(caKey, config)
	if err != nil {
		return nil, "", fmt.Errorf("nothing was written: %w", err)
	}
	names := append(clientNames(config), "localhost", "127.0.0.1")
	pair, err := ca.Issue(names, currentCertificate(config), time.Now())
	if err != nil {
		return nil, "", fmt.Errorf("nothing was written: %w", err)
	}
	caFile := filepath.Join(dir, "ca.crt")
	keyFile := filepath.Join(dir, "host.key")
	certFile := filepath.Join(dir, "host.crt")
	for _, f := range []struct {
		path    string
		content []byte
	}{{caFile, ca.Cert()}, {keyFile, pair.Key}, {certFile, pair.Cert}} {
		if err := replaceFile(f.path, string(f.content), f.path == keyFile); err != nil {
			return nil, "", fmt.Errorf("write %s: %w", f.path, err)
		}
	}

	advice = fmt.Sprintf("The certificate for %s is valid until %s. To renew it, run tnode init --tls.\n",
		strings.Join(names, ", "), pair.Expires.Format(time.DateOnly))
	if isNew {
		advice += fmt.Sprintf("Created a new CA. Copy %s to the other data host before you run tnode init --tls there, and keep it secret.\n", caKey)
		warnOfSecondCA(c, config)
	}
	advice += fmt.Sprintf("Give clients a copy of %s, and let them trust it:\n", caFile)
	advice += fmt.Sprintf("  tnode sql -h %s -P %d --ca ca.crt -p\n", config.FQDN, config.HTTPPort)
	advice += fmt.Sprintf("  curl --cacert ca.crt https://%s/-/ping\n", net.JoinHostPort(config.FQDN, fmt.Sprint(config.HTTPPort)))
	return []conf.Setting{{Key: "tlsCert", Value: certFile}, {Key: "tlsKey", Value: keyFile}}, advice, nil
}

// openCA reads the CA at path. It creates a missing one only on the first host, and only if that has no
// certificate yet, because clients would not trust a second CA.
func openCA(path string, config conf.Config) (ca *certs.CA, isNew bool, err error) {
	ca, err = certs.ReadCA(path)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return ca, false, err
	case config.FirstEp != "" && config.FirstEp != config.EndPoint():
		first := withoutPort(config.FirstEp)
		return nil, false, fmt.Errorf("%s is missing: run tnode init --tls on %s first, and copy the file from there: scp -p %s:%s %s", path, first, first, path, path)
	case config.TLSCert != "":
		return nil, false, fmt.Errorf("%s is missing, but this host has a certificate: copy the file from the other host; "+
			"to create a new CA, which all clients must then trust, first remove tlsCert and tlsKey from the configuration", path)
	}
	if err := certs.CreateCA(path, config.FQDN, time.Now()); err != nil {
		return nil, false, fmt.Errorf("%w: run as root, or choose another file with --ca-key", err)
	}
	ca, err = certs.ReadCA(path)
	return ca, true, err
}

// clientNames returns the names by which other machines reach this host.
func clientNames(config conf.Config) []string {
	names := []string{config.FQDN}
	if address, _, ok := strings.Cut(config.ServiceAddress, "/"); ok {
		names = append(names, address)
	}
	return names
}

// currentCertificate returns this host's certificate. It is empty if none can be loaded.
func currentCertificate(config conf.Config) tls.Certificate {
	pair, _ := tls.LoadX509KeyPair(config.TLSCert, config.TLSKey) // tnode start reports the error
	return pair
}

// warnOfUncoveredNames prints a warning for each name of this host that its certificate lacks.
func warnOfUncoveredNames(c *cli.Context, config conf.Config) {
	leaf := currentCertificate(config).Leaf
	if leaf == nil {
		return
	}
	for _, name := range clientNames(config) {
		if leaf.VerifyHostname(name) != nil {
			fmt.Fprintf(c.App.ErrWriter, "Warning: the certificate does not cover %s, so clients that connect to it will fail. Renew it with tnode init --tls, or with your own CA.\n", name)
		}
	}
}

// secondHostTimeout limits the wait for a second host, which usually does not run yet.
const secondHostTimeout = 2 * time.Second

// warnOfSecondCA prints a warning if the second host already has a certificate. It is no error,
// because the operator may be replacing a stolen CA.
func warnOfSecondCA(c *cli.Context, config conf.Config) {
	if config.SecondEp == "" {
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, secondHostTimeout)
	defer cancel()
	second := withoutPort(config.SecondEp)
	conn, err := new(tls.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(second, fmt.Sprint(config.HTTPPort)))
	if err == nil {
		conn.Close()
	} else if _, hasCertificate := errors.AsType[*tls.CertificateVerificationError](err); !hasCertificate {
		return
	}
	fmt.Fprintf(c.App.ErrWriter, "Warning: %s has a certificate from another CA, so its clients will reject this host. "+
		"To keep that CA, run: scp -p %[1]s:%[2]s %[2]s && tnode init --tls\n", second, c.String("ca-key"))
}
