package setup

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/node/host/names"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// The files of the cluster's CA, which are beside the configuration file.
const (
	CAKeyName  = "ca.key"
	CACertName = "ca.crt"
)

// enableTLS adds the CA in the file path, which may be empty, to d. It creates a missing CA only on the
// first host or on a member, and never in place of the site's certificate, because clients would not trust it.
func (d *draft) enableTLS(path string) error {
	read := keyfile.ReadCA
	if _, isUnsaved := d.files[path]; isUnsaved || path == "" {
		read = d.readCA
	}
	own := cmp.Or(d.config.TLSCAKey, filepath.Join(filepath.Dir(d.path), CAKeyName))
	ca, err := read(cmp.Or(path, own))

	// The host keeps a CA that it has, because any other would lock out its clients. Since the first
	// run, the file may have been removed, or its CA may have been stolen and replaced.
	if current, ownErr := d.readCA(own); path != "" && ownErr == nil {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			d.files[path] = current.PEM()
			ca, err = current, nil
		case err == nil && !bytes.Equal(ca.PEM(), current.PEM()):
			return fmt.Errorf("this host has another CA than %s: omit --ca-key to keep it; "+
				"to replace it for all clients, first remove %s", path, own)
		}
	}

	switch {
	case err == nil:
		return d.useCA(ca)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case d.config.TLSCert != "":
		return errors.New("this host has a certificate from another CA: " +
			"to create a new CA, which all clients must then trust, add --set tlsCert= --set tlsKey=")
	case !d.isFirst() && !d.isMember():
		return fmt.Errorf("the CA is on %s: run tnode invite there, and the command that it prints here", withoutPort(d.config.FirstEp))
	}

	if ca, err = newCA(d.config); err != nil {
		return err
	}
	if path != "" { // root writes this copy, so the service's user must not choose its place through tlsCAKey
		d.files[path] = ca.PEM()
	}
	return d.useCA(ca)
}

// readCA returns the CA in a file that the configuration names, which may be an unsaved one of d.
func (d *draft) readCA(path string) (ca *certs.CA, err error) {
	if text, ok := d.files[path]; ok {
		return certs.ParseCA(text)
	}
	err = d.asOwner(func() error {
		ca, err = keyfile.ReadCA(path)
		return err
	})
	return ca, err
}

// addTLSNames adds comma-separated names to tlsNames. It keeps the earlier ones, which clients may use.
func (d *draft) addTLSNames(added string) error {
	if added == "" {
		return nil
	}
	return d.set(conf.Setting{Key: "tlsNames", Value: certs.ParseNames(d.config.TLSNames + "," + added).String()})
}

// newCA creates a CA for the names in config, those that the cluster has had, and those of its current hosts.
func newCA(config conf.Config) (*certs.CA, error) {
	view, err := record.LoadView(config.DataDir)
	if err != nil {
		return nil, fmt.Errorf("read the names of the hosts: %w", err)
	}

	all := names.Served(view, config).With(withoutPort(config.FirstEp), withoutPort(config.SecondEp))
	for _, d := range view.CurrentDnodes() {
		all = all.With(withoutPort(d.EndPoint))
	}
	return certs.NewCA(append([]string{config.FQDN}, all...), time.Now()) // the first name labels the CA
}

// useCA makes the host issue its certificates from ca, and adds the host's names to the file that clients trust.
// The host passes those names to the cluster when it starts.
func (d *draft) useCA(ca *certs.CA) error {
	keyFile := filepath.Join(filepath.Dir(d.path), CAKeyName)
	certFile := filepath.Join(filepath.Dir(d.path), CACertName)
	if d.config.TLSClientCA == certFile {
		return fmt.Errorf("the CA needs the file %s, which is tlsClientCA: give that another name", certFile)
	}

	view, err := record.LoadView(d.config.DataDir)
	if err != nil {
		return fmt.Errorf("read the names of the cluster: %w", err)
	}
	known := names.Stored(view).With(d.inheritedNames...)
	all := known.With(d.config.CertificateNames()...)
	if err := names.CheckAddable(view, ca, all); err != nil {
		return err
	}
	wider, err := ca.With(all)
	if err == nil {
		_, err = wider.Issue(all, time.Now()) // or the host would not start
	}
	if err != nil {
		return err
	}

	d.addedNames = slices.DeleteFunc(ca.Lacks(all), func(name string) bool { return slices.Contains(known, name) })
	d.withheldNames = slices.DeleteFunc(slices.Clone(d.addedNames), func(name string) bool { return !ca.Withholds(name, all) })
	outgoing := d.outgoingCA(ca, certFile)
	d.keepsOutgoingCA = outgoing != nil
	d.files[keyFile], d.files[certFile] = ca.PEM(), append(wider.Cert(), outgoing...)
	return d.set(conf.Setting{Key: "tlsCAKey", Value: keyFile}, conf.Setting{Key: "tlsCert"}, conf.Setting{Key: "tlsKey"})
}

// outgoingCA returns the certificate in certFile that ca replaces, if the running host still uses it. Clients
// need both until the restart, at which the host removes it from the file.
func (d *draft) outgoingCA(ca *certs.CA, certFile string) []byte {
	text, _ := os.ReadFile(certFile) // without the file, there is nothing to keep
	outgoing, _ := ca.Others(text)
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: certs.LocalName}
	if !trust.RootCAs.AppendCertsFromPEM(outgoing) {
		return nil
	}

	address := net.JoinHostPort(cmp.Or(d.config.Bind, "127.0.0.1"), fmt.Sprint(d.config.HTTPPort))
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: startTimeout}, "tcp", address, trust)
	if err != nil {
		return nil
	}
	_ = conn.Close() // the handshake has given the answer
	return outgoing
}

// adviseOnNames prints which clients need the new ca.crt.
func (d *draft) adviseOnNames(w io.Writer) {
	for _, name := range d.addedNames {
		if slices.Contains(d.withheldNames, name) {
			fmt.Fprintf(w, "Clients must reach %s by a name, because those of the public address may be forwarded to it: "+
				"see tnode help operate/tls-and-passwords#names\n", name)
			continue
		}

		fmt.Fprintf(w, "The CA now covers %s. Only clients that connect to it need the new %s.\n", name, d.config.CACertFile())
		if net.ParseIP(name) != nil && !strings.HasPrefix(d.config.ServiceAddress, name+"/") {
			fmt.Fprintln(w, "If NAT forwards that address, clients must use a name instead: see tnode help operate/tls-and-passwords#names")
		}
	}
}
