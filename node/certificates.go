package node

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host/clock"
	"github.com/tarbitrator/tarbitrator/node/host/names"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// OpenCertificates returns the certificate of a host that uses TLS.
func OpenCertificates(c conf.Config, secrets keyfile.Secrets, log *slog.Logger) (*api.Certificates, error) {
	times := func() []time.Time { return clock.TrustedTimes(c.DataDir) }
	if secrets.CA == nil {
		return api.OpenCertificates(c.TLSCert, c.TLSKey, c.TLSClientCA, times, log)
	}

	// Only an administrator may add a name to the CA, and the machine's name may come from DHCP.
	if !conf.IsSet(c.FileText, "fqdn") && len(secrets.CA.Lacks(certs.Names{c.FQDN})) > 0 {
		return nil, fmt.Errorf("the CA does not cover %s, the name of this machine: if it is right, run tnode init --set fqdn=%[1]s",
			c.FQDN)
	}
	v, _ := record.LoadView(c.DataDir) // empty after an error, which package host logs
	return api.IssueCertificates(secrets.CA, names.Served(v, c), c.TLSClientCA, times, log)
}

// tlsReport describes this host's certificate to the other hosts.
func (n *Node) tlsReport() *plan.TLS {
	if n.certificates == nil {
		return &plan.TLS{}
	}
	leaf := n.certificates.Leaf()
	r := &plan.TLS{Issuers: n.certificates.Issuers(), CoversFQDN: leaf.VerifyHostname(n.config.FQDN) == nil}
	shared := n.config.SharedNames()
	if n.config.Secrets.CA != nil { // a site's own certificate need not cover the names of other hosts
		shared = names.Stored(n.host.View()).With(shared...)
	}
	for _, name := range shared {
		if leaf.VerifyHostname(name) == nil {
			r.SharedNames = append(r.SharedNames, name)
		}
	}
	return r
}
