package certs

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestIssue(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ca.key")
	created := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	if err := CreateCA(path, "a.example.com", created); err != nil {
		t.Fatal(err)
	}
	ca, err := ReadCA(path)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.Cert())
	for years, wantExpiry := range map[int]int{0: 2037, 25: 2057} {
		now := created.AddDate(years, 0, 0)
		p, err := ca.Issue([]string{"a.example.com", "10.0.0.50"}, tls.Certificate{}, now)
		if err != nil || p.Expires.Year() != wantExpiry {
			t.Fatalf("after %d years: expires %v, error %v; want %d", years, p.Expires, err, wantExpiry)
		}
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]bool{"a.example.com": true, "10.0.0.50": true, "b.example.com": false} {
			_, err := pair.Leaf.Verify(x509.VerifyOptions{DNSName: name, Roots: roots, CurrentTime: now.Add(-time.Hour)})
			if (err == nil) != want {
				t.Errorf("after %d years, %s: got %v, want valid: %t", years, name, err, want)
			}
		}
	}
	if _, err := ca.Issue([]string{"a"}, tls.Certificate{}, created.AddDate(31, 0, 0)); err == nil {
		t.Error("an expired CA has issued a certificate")
	}
	if err := os.Chmod(path, 0o640); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadCA(path); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("a CA that its group can read: %v", err)
	}
}

// A machine is often installed before its clock is set, and some clients never have the date.
func TestWrongClock(t *testing.T) {
	inYear := func(year int) time.Time { return time.Date(year, 1, 1, 0, 1, 0, 0, time.UTC) }
	for _, c := range []struct{ host, client int }{{1970, 2027}, {2030, 2027}, {2027, 1970}} {
		path := filepath.Join(t.TempDir(), "ca.key")
		if err := CreateCA(path, "a", inYear(c.host)); err != nil {
			t.Fatal(err)
		}
		ca, err := ReadCA(path)
		if err != nil {
			t.Fatal(err)
		}
		p, err := ca.Issue([]string{"a"}, tls.Certificate{}, inYear(c.host))
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.Cert())
		if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: inYear(c.client)}); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
