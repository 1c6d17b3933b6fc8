package doctor

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"
)

// UnloadableCertificate returns the finding for an error from loading a host's TLS files. Missing
// permission is only a warning, because the service may have other groups than this process.
func UnloadableCertificate(err error) Finding {
	if errors.Is(err, fs.ErrPermission) {
		return warning("tls", "make sure that the user of the service can read the file, for example with chown tnode FILE",
			"tnode may fail to start: %v", err)
	}
	return critical("tls", "correct the file, or its path in the configuration: tnode help operate/tls-and-passwords",
		"tnode cannot start: %v", err)
}

// CheckCertificate checks that a host's certificate is valid at the time now. It lists the
// certificate's names without judging them, because clients may use other names than fqdn.
func CheckCertificate(cert *x509.Certificate, now time.Time) Finding {
	from, until := cert.NotBefore.UTC().Format(time.DateTime), cert.NotAfter.UTC().Format(time.DateTime)
	if now.Before(cert.NotBefore) || now.After(cert.NotAfter) {
		return critical("tls", "install a current certificate, or correct this machine's clock",
			"tlsCert is valid only from %s to %s UTC", from, until)
	}
	names := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	if len(names) == 0 {
		return warning("tls", "install a certificate with this host's name as a subjectAltName",
			"tlsCert has no subjectAltName, so most clients reject it")
	}
	return okFinding("tls", "the certificate is valid until %s UTC for clients that connect to %s", until, strings.Join(names, " or "))
}
