package node

import (
	"log/slog"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// OpenCertificates returns the certificate of a host that uses TLS.
func OpenCertificates(c conf.Config, secrets keyfile.Secrets, log *slog.Logger) (*api.Certificates, error) {
	if secrets.CA != nil {
		return api.IssueCertificates(secrets.CA, c.CertificateNames(), c.TLSClientCA, log)
	}
	return api.OpenCertificates(c.TLSCert, c.TLSKey, c.TLSClientCA, log)
}

// tlsReport describes this host's certificate to the other hosts.
func (n *Node) tlsReport() *plan.TLS {
	if n.certificates == nil {
		return &plan.TLS{}
	}
	leaf := n.certificates.Leaf()
	r := &plan.TLS{Issuers: n.certificates.Issuers(), CoversFQDN: leaf.VerifyHostname(n.config.FQDN) == nil}
	for _, name := range n.config.SharedNames() {
		if leaf.VerifyHostname(name) == nil {
			r.SharedNames = append(r.SharedNames, name)
		}
	}
	return r
}
