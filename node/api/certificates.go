package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file loads and reloads the TLS certificate of the client port. One goroutine, started by
// Server.Run, polls the files. Handshakes read the result through an atomic pointer, which always
// holds a certificate that has loaded successfully.

// Certificates holds the TLS certificate of the client port and reloads it when its files
// change, or renews it if the host issues it. If the files are invalid, for example while they are being replaced, the previous
// certificate stays in use. If they remain invalid, an alarm is raised.
type Certificates struct {
	source certificateSource
	log    *slog.Logger

	names       atomic.Pointer[certs.Names] // that source.ca is to certify
	renamed     loop.Waker                  // signals a change of names
	current     atomic.Pointer[certificate]
	reloadError atomic.Pointer[string] // error from the last reload; nil if the files are valid
}

// certificateSource describes where the certificate comes from.
type certificateSource struct {
	cert, key, clientCA string    // the paths tlsCert, tlsKey and tlsClientCA
	ca                  *certs.CA // if not nil, it issues the certificate, and cert and key are empty
	trustedTimes        TrustedTimes
}

// TrustedTimes returns the times that may be the real one if the wall clock is wrong. It may read files.
type TrustedTimes func() []time.Time

// certificate is the result of one successful load of the files.
type certificate struct {
	config  *tls.Config
	leaf    *x509.Certificate // see Certificates.Leaf
	names   certs.Names       // Certificates.names at load time
	issuers []string
	state   string // certificateSource.state at load time
}

const (
	certPollInterval    = 5 * time.Second // how often the files are checked for changes
	expiryWarningPeriod = 30 * 24 * time.Hour
)

// OpenCertificates loads a certificate and its key. If clientCA is not empty, clients must
// present a certificate signed by a CA in that file.
func OpenCertificates(cert, key, clientCA string, times TrustedTimes, log *slog.Logger) (*Certificates, error) {
	return newCertificates(certificateSource{cert: cert, key: key, clientCA: clientCA, trustedTimes: times}, nil, log)
}

// IssueCertificates is like OpenCertificates, but issues certificates for names, which are kept only in memory.
// They cover both the wall clock and times.
func IssueCertificates(ca *certs.CA, names certs.Names, clientCA string, times TrustedTimes, log *slog.Logger) (*Certificates, error) {
	return newCertificates(certificateSource{ca: ca, clientCA: clientCA, trustedTimes: times}, names, log)
}

func newCertificates(source certificateSource, names certs.Names, log *slog.Logger) (*Certificates, error) {
	c := &Certificates{source: source, log: log, renamed: loop.NewWaker()}
	c.names.Store(&names)
	loaded, err := c.source.read(names)
	if err != nil {
		return nil, err
	}
	c.current.Store(loaded)
	return c, nil
}

// SetNames replaces the names of IssueCertificates. It does not wait for the new certificates.
func (c *Certificates) SetNames(names certs.Names) {
	c.names.Store(&names)
	c.renamed.Wake()
}

// Leaf returns the certificate that is in use or, if the host issues them, one with the names of all.
// The caller must not modify it.
func (c *Certificates) Leaf() *x509.Certificate { return c.current.Load().leaf }

// Issuers identifies the CAs that vouch for the certificate. A client that trusts one of them accepts it.
func (c *Certificates) Issuers() []string { return c.current.Load().issuers }

// issuersOf returns a fingerprint of the issuer of each certificate in the chain, and "system" if this
// machine's CA certificates verify it: public CAs alternate between several intermediates.
func issuersOf(pair tls.Certificate) (issuers []string) {
	chain := x509.NewCertPool()
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain.AddCert(cert)
			keyID := cert.AuthorityKeyId
			if len(keyID) == 0 && bytes.Equal(cert.RawIssuer, cert.RawSubject) {
				keyID = cert.SubjectKeyId
			}
			issuers = append(issuers, fmt.Sprintf("%.8x", sha256.Sum256(slices.Concat(cert.RawIssuer, keyID))))
		}
	}
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Intermediates: chain}); err == nil {
		issuers = append(issuers, "system")
	}
	return issuers
}

// install makes config serve the certificates of f. It returns the one that describes them.
func (f certificateSource) install(config *tls.Config, names certs.Names) (tls.Certificate, error) {
	if f.ca != nil {
		set, err := f.ca.IssueSet(names, time.Now(), f.trustedTimes()...)
		if err != nil {
			return tls.Certificate{}, err
		}
		config.GetCertificate = set.For
		return set.All, nil
	}

	// The group may read the key, as Debian's ssl-cert does. LoadX509KeyPair reports a missing file.
	if info, err := os.Stat(f.key); err == nil && info.Mode()&0o004 != 0 {
		return tls.Certificate{}, fmt.Errorf(
			"tlsKey %s is world-readable (mode %04o): run chmod o-rwx %[1]s, and replace the key if it may have been read",
			f.key, info.Mode().Perm())
	}
	pair, err := tls.LoadX509KeyPair(f.cert, f.key)
	if err != nil {
		return pair, fmt.Errorf("read tlsCert %s with tlsKey %s: %w", f.cert, f.key, err)
	}
	config.Certificates = []tls.Certificate{pair}
	return pair, nil
}

func (f certificateSource) read(names certs.Names) (*certificate, error) {
	state := f.state()
	config := &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1"}, // the server's limits assume one request at a time per connection
	}
	pair, err := f.install(config, names)
	if err != nil {
		return nil, err
	}

	if f.clientCA != "" {
		if config.ClientCAs, err = readCAPool(f.clientCA); err != nil {
			return nil, fmt.Errorf("read tlsClientCA: %w", err)
		}
		config.ClientAuth = tls.RequireAnyClientCert
		config.VerifyConnection = func(s tls.ConnectionState) error { return f.verifyClient(s.PeerCertificates, config.ClientCAs) }
		config.SessionTicketsDisabled = true // a ticket would stay valid after its CA is removed
	}
	return &certificate{config: config, leaf: pair.Leaf, names: names, issuers: issuersOf(pair), state: state}, nil
}

// verifyClient verifies a client's chain as tls.RequireAndVerifyClientCert does. It also accepts a chain that is
// valid at a later trusted time, because the wall clock may be behind. It never accepts one that has expired.
func (f certificateSource) verifyClient(chain []*x509.Certificate, roots *x509.CertPool) error {
	options := x509.VerifyOptions{
		Roots:         roots,
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, intermediate := range chain[1:] { // tls.RequireAnyClientCert has rejected an empty chain
		options.Intermediates.AddCert(intermediate)
	}
	_, err := chain[0].Verify(options)
	if err == nil {
		return nil
	}

	for _, trusted := range f.trustedTimes() {
		if trusted.Before(time.Now()) {
			continue
		}
		options.CurrentTime = trusted
		if _, laterErr := chain[0].Verify(options); laterErr == nil {
			return nil
		}
	}
	return fmt.Errorf("verify the client's certificate: %w", err)
}

func readCAPool(file string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no PEM certificate", file)
	}
	return pool, nil
}

// state returns a string that changes with the modification time, size or mode of any file.
func (f certificateSource) state() string {
	state := ""
	for _, name := range []string{f.cert, f.key, f.clientCA} {
		if info, err := os.Stat(name); err == nil {
			state += fmt.Sprint(info.ModTime().UnixNano(), " ", info.Size(), " ", info.Mode(), "\n")
		}
	}
	return state
}

// config returns the TLS configuration for a listener. Each new connection uses the
// current certificate.
func (c *Certificates) config() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return c.current.Load().config, nil },
	}
}

// run polls the files and follows SetNames until ctx is done.
func (c *Certificates) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.renamed:
		case <-time.After(loop.UntilTick(ctx, certPollInterval)):
		}
		c.reload()
	}
}

// reload reads the files again if they have changed since the last successful load, and renews an issued certificate.
func (c *Certificates) reload() {
	renew := c.source.ca != nil && c.source.ca.RenewalDue(c.Leaf(), time.Now(), c.source.trustedTimes()...)
	names, current := *c.names.Load(), c.current.Load()
	if !renew && slices.Equal(names, current.names) && c.source.state() == current.state {
		c.reloadError.Store(nil)
		return
	}
	loaded, err := c.source.read(names)
	if err != nil {
		reason := err.Error()
		if previous := c.reloadError.Swap(&reason); previous == nil {
			c.log.Warn("certificate reload failed, keeping the previous certificate", "err", err)
		}
		return
	}
	c.current.Store(loaded)
	c.reloadError.Store(nil)
	c.log.Info("certificate reloaded", "file", c.source.cert, "expires", loaded.leaf.NotAfter)
}

// Findings returns alarms for invalid files and for a certificate that has expired or
// expires within 30 days. host is the object named in the alarms.
func (c *Certificates) Findings(host string) []alarm.Finding {
	var found []alarm.Finding
	if reason := c.reloadError.Load(); reason != nil {
		found = append(found, alarm.Finding{
			Code:        alarm.CertificateBroken,
			Object:      host,
			Description: "the certificate files cannot be loaded, and the previous certificate is still in use: " + *reason,
			Action:      "install valid files, which are reloaded automatically; the host cannot start with the current ones",
		})
	}
	until := c.Leaf().NotAfter
	if left := time.Until(until); left < expiryWarningPeriod {
		description := "its certificate expires on " + until.UTC().Format(time.DateOnly) + ": clients will then reject it"
		if left < 0 {
			description = "its certificate expired on " + until.UTC().Format(time.DateOnly) + ": clients reject it"
		}
		action := "write a new certificate to " + c.source.cert + " and its key to " + c.source.key + ": they are reloaded automatically"
		if c.source.ca != nil {
			action = "check this host's clock; if it is right, see tnode help operate/tls-and-passwords#replace-the-ca"
		}
		found = append(found, alarm.Finding{Code: alarm.CertificateExpires, Object: host, Description: description, Action: action})
	}
	return found
}
