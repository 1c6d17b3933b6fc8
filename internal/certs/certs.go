// Package certs implements a cluster's own certificate authority (CA) for the client port.
//
// A CA is one PEM file that holds its private key and its certificate. Every data host has a copy,
// and issues its own certificate from it, so a renewal needs neither another host nor a change to
// the clients. Name constraints (RFC 5280, 4.2.1.10) limit the CA to the cluster's names. CA.With adds to them.
//
// The package performs no I/O, and its values are immutable.
package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

const (
	day = 24 * time.Hour
	// caYears is long, because every client must be given a new CA.
	caYears = 30
	// A host's certificate is valid from backdate before its issue, for clients whose clocks are behind,
	// until lifetime after it. The sum is below 398 days, the stricter of Apple's two limits.
	// A host that is unsure of the time exceeds that limit, because otherwise all clients might refuse it.
	backdate = 30 * day
	lifetime = 365 * day

	// subjectPrefix distinguishes a CA that NewCA has created, in any release, from a site's own CA.
	subjectPrefix = "tnode CA of "
)

// earliestIssue precedes the first release of this package. A clock that is before it has not been set.
var earliestIssue = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// A CA issues the certificates of hosts.
type CA struct {
	pair tls.Certificate
	text []byte
}

// LocalName is a name that every version of every CA can verify.
const LocalName = "localhost"

// localNames are permitted by every CA and are in every certificate, for clients on the host itself.
var localNames = []string{LocalName, "127.0.0.1"}

// NewCA creates a CA that can certify only localhost and the given names and IP addresses, of which there
// must be at least one. As in all name constraints, a DNS name includes the names below it.
func NewCA(names []string, now time.Time) (*CA, error) {
	if now.Before(earliestIssue) {
		now = earliestIssue
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{Organization: []string{subjectPrefix + names[0]}},
		NotBefore:   time.Unix(0, 0), // this machine's clock may be ahead
		NotAfter:    now.AddDate(caYears, 0, 0),
		KeyUsage:    x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, // it cannot sign mail or programs

		BasicConstraintsValid:       true,
		IsCA:                        true,
		MaxPathLenZero:              true,
		PermittedDNSDomainsCritical: true,
	}
	// With the local names, neither list is empty, which would permit everything.
	template.PermittedDNSDomains, template.PermittedIPRanges = constraints(Names{}.With(names...).With(localNames...))
	pair, err := create(template, nil)
	if err != nil {
		return nil, fmt.Errorf("create CA: %w", err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return nil, fmt.Errorf("create CA: %w", err)
	}
	ca := &CA{pair: pair}
	ca.text = append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), ca.Cert()...)
	return ca, nil
}

// constraints returns the name constraints for names.
func constraints(names Names) (domains []string, subnets []*net.IPNet) {
	for _, name := range names {
		ip := net.ParseIP(name)
		switch {
		case ip.To4() != nil:
			subnets = append(subnets, &net.IPNet{IP: ip.To4(), Mask: net.CIDRMask(32, 32)})
		case ip != nil:
			subnets = append(subnets, &net.IPNet{IP: ip, Mask: net.CIDRMask(128, 128)})
		default:
			domains = append(domains, name)
		}
	}
	return domains, subnets
}

// ParseCA parses the result of CA.PEM.
func ParseCA(text []byte) (*CA, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil, fmt.Errorf("expected the private key and the certificate of a CA: %w", err)
	}
	if !pair.Leaf.IsCA {
		return nil, errors.New("the certificate is not that of a CA: use the file that tnode init --tls created")
	}
	return &CA{pair, text}, nil
}

// PEM returns the private key and the first certificate.
func (ca *CA) PEM() []byte { return ca.text }

// Cert returns the certificate that clients must trust, in PEM form.
func (ca *CA) Cert() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.pair.Leaf.Raw})
}

// Issue returns a server certificate with a new key, for localhost and the given names and IP
// addresses. It covers now, and each of the other times that may be the real one. It does not outlast the CA.
// Issue fails if a name is outside the CA's constraints, but never because of a wrong clock.
func (ca *CA) Issue(names []string, now time.Time, others ...time.Time) (tls.Certificate, error) {
	notBefore, notAfter := ca.validity(now, others)
	template := &x509.Certificate{
		Subject:     pkix.Name{Organization: []string{"tnode"}},
		NotBefore:   notBefore,
		NotAfter:    notAfter,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, name := range slices.Concat(names, localNames) {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	pair, err := create(template, ca)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("issue certificate: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.pair.Leaf)
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: ca.clamp(now)}); err != nil {
		return tls.Certificate{}, fmt.Errorf("issue certificate: %w", err)
	}
	return pair, nil
}

// RenewalDue reports whether a result of Issue is 30 days old, or no longer fits the times because a clock has jumped.
func (ca *CA) RenewalDue(leaf *x509.Certificate, now time.Time, others ...time.Time) bool {
	notBefore, notAfter := ca.validity(now, others)
	moved := notBefore.Sub(leaf.NotBefore)
	grown := notAfter.Sub(leaf.NotAfter) - moved
	return moved.Abs() >= backdate || grown.Abs() >= day
}

// validity returns the period of a certificate that covers all the times.
func (ca *CA) validity(now time.Time, others []time.Time) (notBefore, notAfter time.Time) {
	times := append([]time.Time{now}, others...)
	earliest, latest := slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare)
	return ca.clamp(earliest).Add(-backdate), ca.clamp(ca.clamp(latest).Add(lifetime))
}

// clamp returns the time nearest to t at which the CA is valid.
func (ca *CA) clamp(t time.Time) time.Time {
	switch root := ca.pair.Leaf; {
	case t.Before(root.NotBefore):
		return root.NotBefore
	case t.After(root.NotAfter):
		return root.NotAfter
	}
	return t
}

// create certifies a new key. The certificate is self-signed if issuer is nil.
func create(template *x509.Certificate, issuer *CA) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	parent, signer := template, any(key)
	if issuer != nil {
		parent, signer = issuer.pair.Leaf, issuer.pair.PrivateKey
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
