package doctor

import (
	"crypto/x509"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestCertificateFindings(t *testing.T) {
	from := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	nameless := x509.Certificate{NotBefore: from, NotAfter: from.AddDate(1, 0, 0)}
	cert := nameless
	cert.DNSNames, cert.IPAddresses = []string{"a.example.com"}, []net.IP{net.IPv4(10, 0, 0, 50)}
	for _, c := range []struct {
		got   Finding
		level Level
		want  string
	}{
		{CheckCertificate(&cert, from), OK, "a.example.com or 10.0.0.50"},
		{CheckCertificate(&cert, from.Add(-time.Second)), Critical, "from 2026-01-01"},
		{CheckCertificate(&cert, from.AddDate(1, 0, 1)), Critical, "to 2027-01-01"},
		{CheckCertificate(&nameless, from), Warning, "no subjectAltName"},
		{UnloadableCertificate(syscall.ENOENT), Critical, "cannot start"},
		{UnloadableCertificate(syscall.EACCES), Warning, "may fail to start"},
	} {
		if c.got.Level != c.level || !strings.Contains(c.got.Description, c.want) {
			t.Errorf("got %+v, want %s with %q", c.got, c.level, c.want)
		}
	}
}
