package certs

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"slices"
	"strings"
	"time"
)

// This file adds names to a CA without locking out the clients that trust an earlier certificate of it.
//
// The CA's certificate is issued again with the same key and subject, and with wider constraints. Every
// version of it therefore verifies the same signatures. But a client rejects a host's certificate if even one of
// its names is outside the client's version. So a host has one certificate for each name.
//
// Invariant: a certificate that is served has at most one name that the CA's first certificate does not permit.

// Names is a sorted set of host names in lower case and IP addresses.
type Names []string

// ParseNames parses the result of Names.String.
func ParseNames(text string) Names { return Names{}.With(strings.Split(text, ",")...) }

// String returns the names, separated by commas.
func (n Names) String() string { return strings.Join(n, ",") }

// With returns the union of n and more. It omits the empty name.
func (n Names) With(more ...string) Names {
	all := slices.Clone(n)
	for _, name := range more {
		if ip := net.ParseIP(name); ip != nil {
			all = append(all, ip.String())
		} else if name != "" {
			all = append(all, strings.ToLower(name))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Lacks returns those of names that the CA cannot certify.
func (ca *CA) Lacks(names Names) Names {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, err := ca.Issue([]string{name}, ca.pair.Leaf.NotBefore)
		return err == nil
	})
}

// With returns a CA that can also certify names. Only its Cert differs from that of ca, and only if ca lacks
// a name. Equal arguments give the same bytes on every host. With fails for a CA that NewCA has not created.
func (ca *CA) With(names Names) (*CA, error) {
	added := ca.Lacks(names)
	if len(added) == 0 {
		return ca, nil
	}
	template := *ca.pair.Leaf
	if !strings.HasPrefix(strings.Join(template.Subject.Organization, ""), subjectPrefix) {
		return nil, fmt.Errorf("your own CA cannot certify %s: give it a certificate that permits all names of the cluster", added)
	}

	domains, subnets := constraints(added)
	template.PermittedDNSDomains = slices.Concat(template.PermittedDNSDomains, domains)
	template.PermittedIPRanges = slices.Concat(template.PermittedIPRanges, subnets)
	// Firefox refuses two different certificates with the same issuer and serial number.
	serial := sha256.Sum256(slices.Concat(template.Raw, []byte(added.String())))
	template.SerialNumber = new(big.Int).SetBytes(serial[:16])

	// Without a source of randomness, the signature is deterministic (RFC 6979).
	der, err := x509.CreateCertificate(nil, &template, &template, template.PublicKey, ca.pair.PrivateKey)
	if err != nil {
		return nil, fmt.Errorf("add %s to the CA: %w", added, err)
	}
	wider := *ca
	if wider.pair.Leaf, err = x509.ParseCertificate(der); err != nil {
		return nil, fmt.Errorf("add %s to the CA: %w", added, err)
	}
	return &wider, nil
}

// Withholds reports whether clients cannot use name, one of the cluster's names, although it is added to the CA.
//
// That is so for a new private address if the first certificate has a public one. A router may forward the clients
// of the public address to the new one, and they would reject a certificate that has it.
func (ca *CA) Withholds(name string, all Names) bool {
	isOriginal := func(name string) bool { return len(ca.Lacks(Names{name})) == 0 }
	isOriginalAndPublic := func(name string) bool {
		ip := net.ParseIP(name)
		return ip.IsGlobalUnicast() && !ip.IsPrivate() && isOriginal(name)
	}
	return net.ParseIP(name).IsPrivate() && !isOriginal(name) && slices.ContainsFunc(all, isOriginalAndPublic)
}

// Others returns the certificates in a PEM file that do not have the key of ca, and whether the file begins with one.
func (ca *CA) Others(file []byte) (others []byte, first bool) {
	for block, rest := pem.Decode(file); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil && !bytes.Equal(cert.RawSubjectPublicKeyInfo, ca.pair.Leaf.RawSubjectPublicKeyInfo) {
			others = append(others, pem.EncodeToMemory(block)...)
		}
	}
	return others, len(others) > 0 && bytes.HasPrefix(file, others)
}

// IsOutdated reports whether err is a client's rejection of a name that its version of the CA lacks.
func IsOutdated(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.CANotAuthorizedForThisName
}

// A Set holds the certificates of one host.
type Set struct {
	// All has all names. It describes the Set, and must not be served.
	All tls.Certificate

	byName   map[string]*tls.Certificate
	original tls.Certificate // has the names that the CA's first certificate permits
}

// IssueSet returns the certificates for names, which cover the times as in Issue. ca must be the result of NewCA or ParseCA.
func (ca *CA) IssueSet(names Names, now time.Time, others ...time.Time) (*Set, error) {
	wider, err := ca.With(names)
	if err != nil {
		return nil, err
	}
	s := &Set{byName: map[string]*tls.Certificate{}}
	if s.All, err = wider.Issue(names, now, others...); err != nil {
		return nil, err
	}

	added := ca.Lacks(names)
	original := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(added, name) })
	if s.original, err = ca.Issue(original, now, others...); err != nil {
		return nil, err
	}

	for _, name := range names {
		if ca.Withholds(name, names) {
			continue
		}

		certified := Names{name}
		if net.ParseIP(name) != nil { // NAT or a tunnel may have forwarded the client from another one
			certified = original.With(name)
		}
		pair, err := wider.Issue(certified, now, others...)
		if err != nil {
			return nil, err
		}
		s.byName[name] = &pair
	}
	return s, nil
}

// For selects the certificate for a client: by the name that it has asked for, or else by the address that it
// has reached, because a client that connects to an address sends no name. A client cannot cause a new certificate.
// For implements tls.Config.GetCertificate, and never fails.
func (s *Set) For(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := strings.ToLower(hello.ServerName)
	if reached, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok && name == "" {
		name = reached.IP.String()
	}
	if pair, ok := s.byName[name]; ok {
		return pair, nil
	}
	return &s.original, nil
}
