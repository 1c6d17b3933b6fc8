// Package certs implements the certificate authority (CA) of "tnode init --tls".
//
// A CA is one file that holds its private key and its certificate. Each host issues its own
// certificate from a copy of that file, so the key of a host never leaves it, and any host can renew
// its certificate without a change to the clients.
package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// Certificates are long-lived, because an expiry stops all clients of a cluster that may run unattended.
const (
	caYears   = 30
	hostYears = 10
)

// validFrom begins the validity of every certificate, because the clock of the issuing host may be
// ahead, and a client may not know the date.
var validFrom = time.Unix(0, 0)

// earliestIssue precedes the first release of this package. A clock that is before it has not been set.
var earliestIssue = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// expiry returns the end of a lifetime that begins now.
func expiry(now time.Time, years int) time.Time {
	if now.Before(earliestIssue) {
		now = earliestIssue
	}
	return now.AddDate(years, 0, 0)
}

// maxFileBytes limits the file of a CA, which has about 1 KiB.
const maxFileBytes = 64 << 10

// A CA issues the certificates of hosts.
type CA struct{ pair tls.Certificate }

// A Pair is a certificate and its private key, both in PEM form.
type Pair struct {
	Cert, Key []byte
	Expires   time.Time
}

// CreateCA writes a new CA to a file that only its owner can read. name appears in its certificate.
func CreateCA(path, name string, now time.Time) error {
	p, err := create(&x509.Certificate{
		Subject:   pkix.Name{Organization: []string{"tnode CA of " + name}},
		NotBefore: validFrom,
		NotAfter:  expiry(now, caYears),
		KeyUsage:  x509.KeyUsageCertSign,

		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}, nil, nil)
	if err == nil {
		err = checkfile.Replace(path, append(p.Key, p.Cert...))
	}
	if err != nil {
		return fmt.Errorf("create CA: %w", err)
	}
	return nil
}

// ReadCA reads the file of a CA. It refuses one that other users can access.
func ReadCA(path string) (*CA, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read CA: %w", err)
	case info.Mode().Perm()&0o077 != 0:
		return nil, fmt.Errorf("read CA: %s is accessible to other users (mode %04o): run chmod 600 %s", path, info.Mode().Perm(), path)
	case info.Size() > maxFileBytes:
		return nil, fmt.Errorf("read CA: %s is larger than %d KiB: use the file that tnode init --tls created", path, maxFileBytes>>10)
	}
	pair, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		return nil, fmt.Errorf("read CA: %s must hold a private key and its certificate: %w", path, err)
	}
	if !pair.Leaf.IsCA {
		return nil, fmt.Errorf("read CA: the certificate in %s is not that of a CA: use the file that tnode init --tls created", path)
	}
	return &CA{pair}, nil
}

// Cert returns the certificate that clients must trust, in PEM form.
func (ca *CA) Cert() []byte { return encodeCert(ca.pair.Leaf.Raw) }

// Issue returns a server certificate for the given names and IP addresses, of which there must be at
// least one. The certificate does not outlast the CA. It is followed by that of the CA, so a program
// that trusts the file also trusts its renewals.
//
// If this CA has issued previous, which may be empty, the key stays the same. A renewal then changes
// only one file, and a crash cannot leave a key that does not match its certificate.
func (ca *CA) Issue(names []string, previous tls.Certificate, now time.Time) (Pair, error) {
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: names[0]},
		NotBefore:   validFrom,
		NotAfter:    expiry(now, hostYears),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	end := ca.pair.Leaf.NotAfter
	if end.Before(now) {
		return Pair{}, fmt.Errorf("issue certificate: the CA expired on %s: check the clock, or create a new CA", end.Format(time.DateOnly))
	}
	if end.Before(template.NotAfter) {
		template.NotAfter = end
	}
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	var key crypto.Signer
	if previous.Leaf != nil && previous.Leaf.CheckSignatureFrom(ca.pair.Leaf) == nil {
		key, _ = previous.PrivateKey.(crypto.Signer)
	}
	p, err := create(template, ca, key)
	if err != nil {
		return Pair{}, fmt.Errorf("issue certificate: %w", err)
	}
	p.Cert = append(p.Cert, ca.Cert()...)
	return p, nil
}

// create certifies key, or a new one if key is nil. The certificate is self-signed if issuer is nil.
func create(template *x509.Certificate, issuer *CA, key crypto.Signer) (_ Pair, err error) {
	if key == nil {
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return Pair{}, err
		}
	}
	parent, signer := template, any(key)
	if issuer != nil {
		parent, signer = issuer.pair.Leaf, issuer.pair.PrivateKey
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return Pair{}, err
	}
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert:    encodeCert(cert),
		Key:     pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey}),
		Expires: template.NotAfter,
	}, nil
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
