package status

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// findCertificates looks for hosts that the clients of another host could not verify after a failover.
func (o Overview) findCertificates(add addFinding) {
	for _, standby := range o.recent {
		for _, current := range o.recent {
			if why := whyRejected(standby.TLS, current.TLS); why != "" {
				add(alarm.CertificatesDiffer, DnodeName(standby.Dnode),
					"clients of "+DnodeName(current.Dnode)+" could not verify it after a failover: "+why,
					"run tnode invite on the host with the right CA, which during a replacement is the new one; "+
						"run the printed command on each other host, and restart it; "+
						"with your own CA, see tnode help operate/tls-and-passwords")
				break
			}
		}
	}
}

// whyRejected returns why a client that accepts current would reject standby, or "".
func whyRejected(standby, current *plan.TLS) string {
	if standby == nil || current == nil || len(current.Issuers) == 0 {
		return ""
	}
	if len(standby.Issuers) == 0 {
		return "it does not use TLS"
	}
	trusted := func(issuer string) bool { return slices.Contains(current.Issuers, issuer) }
	if !slices.ContainsFunc(standby.Issuers, trusted) {
		return "its certificate is from another CA"
	}
	if current.CoversFQDN && !standby.CoversFQDN {
		return "its certificate does not cover its fqdn"
	}
	for _, name := range current.SharedNames {
		if !slices.Contains(standby.SharedNames, name) {
			return "its certificate does not cover " + name
		}
	}
	return ""
}
