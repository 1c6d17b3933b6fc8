package certs

import (
	"crypto/x509"
	"net"
	"testing"
	"time"
)

func inYear(year int) time.Time { return time.Date(year, 1, 1, 0, 1, 0, 0, time.UTC) }

// newCA returns a CA that has been stored and read again.
func newCA(t *testing.T, names []string, now time.Time) *CA {
	t.Helper()
	ca, err := NewCA(names, now)
	if err == nil {
		ca, err = ParseCA(ca.PEM())
	}
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func verify(ca *CA, leaf *x509.Certificate, name string, now time.Time) error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.Cert())
	_, err := leaf.Verify(x509.VerifyOptions{DNSName: name, Roots: roots, CurrentTime: now})
	return err
}

// A thief of the CA's key does not call Issue, so clients must enforce the scope.
func TestScope(t *testing.T) {
	now := inYear(2027)
	ca := newCA(t, []string{"a.example.com", "b", "192.0.2.1", "2001:db8::1", "plant.example.org"}, now)
	for name, want := range map[string]bool{
		"a.example.com": true, "b": true, "192.0.2.1": true, "2001:db8::1": true, "c.plant.example.org": true, "localhost": true, "127.0.0.1": true,
		"mail.example.com": false, "example.com": false, "data.example.com": false, "www.example.org": false,
		"192.0.2.0": false, "10.0.0.1": false, "2001:db8::": false,
	} {
		template := &x509.Certificate{NotBefore: now, NotAfter: now.Add(day)}
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = []net.IP{ip}
		} else {
			template.DNSNames = []string{name}
		}
		forged, err := create(template, ca)
		if err != nil {
			t.Fatal(err)
		}
		if err := verify(ca, forged.Leaf, name, now); (err == nil) != want {
			t.Errorf("a client verifies %s: %v, want success: %t", name, err, want)
		}
		if _, err := ca.Issue([]string{name}, now); (err == nil) != want {
			t.Errorf("issue for %s: %v, want success: %t", name, err, want)
		}
	}
}

// A machine is often installed before its clock is set.
func TestRenewalFollowsTheClock(t *testing.T) {
	now := inYear(2027)
	for _, year := range []int{1970, 2026, 2030, 2100} {
		ca := newCA(t, []string{"a"}, inYear(min(year, 2030)))
		old, err := ca.Issue([]string{"a"}, inYear(year))
		if err != nil {
			t.Fatal(err)
		}
		if ca.RenewalDue(old.Leaf, inYear(year).Add(day)) || !ca.RenewalDue(old.Leaf, now) {
			t.Errorf("%d: want a renewal in 2027, and none after a day", year)
		}
		renewed, err := ca.Issue([]string{"a"}, now)
		if err != nil {
			t.Fatal(err)
		}
		if err := verify(ca, renewed.Leaf, "a", now.Add(-7*day)); err != nil {
			t.Errorf("%d: %v", year, err)
		}
		if got := renewed.Leaf.NotAfter.Sub(renewed.Leaf.NotBefore); got > 398*day {
			t.Errorf("valid for %v, which phones may refuse", got)
		}
	}
}
