package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func with(t *testing.T, ca *CA, names ...string) *CA {
	t.Helper()
	wider, err := ca.With(Names{}.With(names...))
	if err != nil {
		t.Fatal(err)
	}
	return wider
}

// reached is a connection that has only a local address.
type reached struct {
	net.Conn
	address string
}

func (r reached) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(r.address)} }

func TestEachClientKeepsItsVersion(t *testing.T) {
	now := inYear(2027)
	names := Names{}.With("a.example.com", "172.16.0.5")
	first := newCA(t, names, now)
	second := with(t, first, "c.example.com", "10.0.0.50")
	names = names.With("c.example.com", "10.0.0.50", "X.example.com", "10.0.0.51", "2001:DB8:0::1")
	newest := with(t, first, names...)
	set, err := first.IssueSet(names, now)
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		what                 string
		trusts               *CA
		dials, asks, reaches string
		works                bool
	}{
		{"the first name", first, "a.example.com", "a.example.com", "10.0.0.51", true},
		{"the first name, without asking for it", first, "a.example.com", "", "10.0.0.1", true},
		{"the host itself", first, "localhost", "localhost", "127.0.0.1", true},
		{"a tunnel", first, "127.0.0.1", "", "10.0.0.1", true},
		{"NAT", first, "172.16.0.5", "", "10.0.0.1", true},
		{"NAT to a later address", second, "172.16.0.5", "", "10.0.0.50", true},
		{"a later name", second, "c.example.com", "C.example.com", "10.0.0.1", true},
		{"a later address", second, "10.0.0.50", "", "10.0.0.50", true},
		{"the newest name", newest, "x.example.com", "x.example.com", "10.0.0.1", true},
		{"IPv6", newest, "2001:db8::1", "", "2001:db8::1", true},
		{"the newest name with an older file", second, "x.example.com", "x.example.com", "10.0.0.1", false},
		{"a name below a permitted one", newest, "www.a.example.com", "www.a.example.com", "10.0.0.1", false},
	} {
		served, _ := set.For(&tls.ClientHelloInfo{ServerName: c.asks, Conn: reached{address: c.reaches}})
		err := verify(c.trusts, served.Leaf, c.dials, now)
		if (err == nil) != c.works {
			t.Errorf("%s: %v, want success: %t", c.what, err, c.works)
		}
		if want := c.trusts == second && !c.works; IsOutdated(err) != want {
			t.Errorf("%s: %v, want an outdated file: %t", c.what, err, want)
		}
	}
}

// Ships dial the public address of a hub, whose router is later pointed at a new service address.
func TestNewAddressBehindPublicOne(t *testing.T) {
	now := inYear(2027)
	names := Names{}.With("a.example.com", "203.0.113.5")
	first := newCA(t, names, now)
	set, err := first.IssueSet(names.With("10.0.0.50"), now)
	if err != nil {
		t.Fatal(err)
	}

	served, _ := set.For(&tls.ClientHelloInfo{Conn: reached{address: "10.0.0.50"}})
	if err := verify(first, served.Leaf, "203.0.113.5", now); err != nil {
		t.Error(err)
	}
}

func TestWithKeepsTheConstraints(t *testing.T) {
	first := newCA(t, []string{"a.example.com"}, inYear(2027))
	wider := with(t, first, "c.example.com", "10.0.0.50")
	strangers := Names{}.With("example.com", "mail.example.com", "10.0.0.51", "2001:db8::1")
	if got := wider.Lacks(strangers); !slices.Equal(got, strangers) {
		t.Errorf("the CA lacks only %v", got)
	}

	before, after := first.pair.Leaf, wider.pair.Leaf
	sameLimits := after.MaxPathLenZero && after.PermittedDNSDomainsCritical && slices.Equal(after.ExtKeyUsage, before.ExtKeyUsage)
	if !sameLimits || !after.NotAfter.Equal(before.NotAfter) || after.SerialNumber.Cmp(before.SerialNumber) == 0 {
		t.Errorf("got %+v, want the same limits and another serial number", after)
	}
	if !bytes.Equal(with(t, first, "10.0.0.50", "a.example.com", "c.example.com").Cert(), wider.Cert()) {
		t.Error("two hosts get different certificates")
	}
}

// foreignCA returns a CA with a subject and the given constraints.
func foreignCA(t *testing.T, organization, domain, subnet string) *CA {
	template := &x509.Certificate{NotAfter: inYear(2050), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	template.NotBefore = inYear(2020)
	template.Subject.Organization = []string{organization}
	if domain != "" {
		_, permitted, _ := net.ParseCIDR(subnet)
		template.PermittedDNSDomains, template.PermittedIPRanges = constraints(localNames)
		template.PermittedDNSDomains = append(template.PermittedDNSDomains, domain)
		template.PermittedIPRanges = append(template.PermittedIPRanges, permitted)
	}
	pair, err := create(template, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &CA{pair: pair}
}

func TestWithOtherCAs(t *testing.T) {
	third := foreignCA(t, "tnode CA of a.example.com", "example.com", "10.0.0.0/24") // valid for a whole domain and subnet
	if with(t, third, "c.example.com", "10.0.0.50") != third {
		t.Error("a CA has changed for names that it covers")
	}
	if lacking := with(t, third, "hub.example.org").Lacks(Names{"10.0.0.7", "d.example.com", "hub.example.org"}); len(lacking) > 0 {
		t.Errorf("a CA for a whole domain lacks %v", lacking)
	}

	if own := foreignCA(t, "Plant", "", ""); with(t, own, "c.example.com") != own {
		t.Error("a site's own CA has changed")
	}
	if _, err := foreignCA(t, "Plant", "example.com", "10.0.0.0/24").With(Names{"hub.example.org"}); err == nil {
		t.Error("the constraints of a site's own CA were widened")
	}
}

// If the stored text were not stable, the hosts would rewrite it forever.
func FuzzParseNames(plain *testing.F) {
	f := fuzz.WithMutations(plain)
	f.Add("B.example.com,,2001:DB8:0::1,10.0.0.50,b.example.com")
	f.Fuzz(func(t *testing.T, text string) {
		names := ParseNames(text)
		if again := ParseNames(names.String()); !slices.Equal(again, names) {
			t.Errorf("got %q, and then %q", names, again)
		}
	})
}
