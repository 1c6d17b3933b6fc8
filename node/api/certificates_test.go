package api

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/certs"
)

var discardLog = slog.New(slog.DiscardHandler)

func noTimes() []time.Time { return nil }

// writeCertificate writes a self-signed certificate for localhost and its key.
func writeCertificate(t *testing.T, dir string, serial int64, valid time.Duration) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "localhost"}, DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(valid), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	cert, key = filepath.Join(dir, "host.crt"), filepath.Join(dir, "host.key")
	write(t, cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}))
	write(t, key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
	return cert, key
}

func write(t *testing.T, file string, b []byte) {
	t.Helper()
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// serveTLS runs a server with the certificates c that serves /-/ping, and returns its address.
func serveTLS(t *testing.T, c *Certificates, prepare ...func(*Server)) (addr string) {
	t.Helper()
	s := newTestServer(t, func(config *Config) { config.Certificates = c })
	s.Handle("/-/ping", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "here") }))
	for _, f := range prepare {
		f(s)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, l) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// serial returns the serial number of a server's certificate.
func serial(t *testing.T, addr string, config *tls.Config) int64 {
	t.Helper()
	c, err := tls.Dial("tcp", addr, config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
}

// A renewed certificate takes effect without a restart. Invalid files only raise an alarm.
func TestCertificateReload(t *testing.T) {
	dir := t.TempDir()
	cert, key := writeCertificate(t, dir, 1, 90*24*time.Hour)
	c, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	addr := serveTLS(t, c)
	insecure := &tls.Config{InsecureSkipVerify: true}
	codes := func() string {
		var list []string
		for _, f := range c.Findings("dnode 1") {
			list = append(list, string(f.Code))
		}
		return strings.Join(list, " ")
	}
	if got := serial(t, addr, insecure); got != 1 || codes() != "" {
		t.Errorf("certificate %d, alarms %q, want 1 and none", got, codes())
	}
	write(t, key, []byte("half a key"))
	c.reload()
	if got := serial(t, addr, insecure); got != 1 || codes() != string(alarm.CertificateBroken) {
		t.Errorf("certificate %d, alarms %q; want 1 and the alarm for invalid files", got, codes())
	}
	writeCertificate(t, dir, 2, 10*24*time.Hour)
	c.reload()
	if got := serial(t, addr, insecure); got != 2 || codes() != string(alarm.CertificateExpires) {
		t.Errorf("certificate %d, alarms %q; want 2 and the expiry alarm", got, codes())
	}
	if _, err := OpenCertificates(cert, filepath.Join(dir, "none"), "", noTimes, discardLog); err == nil {
		t.Error("OpenCertificates succeeded without the key file")
	}
}

// A client gets a TLS error that names the cause if only one side uses TLS, if it does not trust
// the server's CA, or if it lacks a required client certificate.
func TestTLSVerification(t *testing.T) {
	// The first use of the system's CA certificates reads hundreds of files. On a busy
	// machine, that takes longer than a ping may.
	if _, err := x509.SystemCertPool(); err != nil {
		t.Fatal(err)
	}
	dir, clients := t.TempDir(), t.TempDir()
	cert, key := writeCertificate(t, dir, 1, time.Hour)
	clientCert, clientKey := writeCertificate(t, clients, 2, time.Hour)
	open, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	closed, err := OpenCertificates(cert, key, clientCert, noTimes, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	ping := func(addr string, config *tls.Config) error {
		c := client.DefaultConfig()
		c.EndPoints, c.TLS = []string{addr}, config
		pinger, err := client.New(c)
		if err != nil {
			t.Fatal(err)
		}
		defer pinger.Close()
		return pinger.Ping(t.Context(), addr)
	}
	config := func(ca, cert, key string) *tls.Config {
		c, err := client.TLS(ca, cert, key)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for _, c := range []struct {
		name   string
		server *Certificates
		client *tls.Config
		want   string
	}{
		{"trusted CA", open, config(cert, "", ""), ""},
		{"untrusted CA", open, config("", "", ""), "unknown authority"},
		{"client without TLS", open, nil, "accepts only TLS connections"},
		{"missing client certificate", closed, config(cert, "", ""), "certificate required"},
		{"valid client certificate", closed, config(cert, clientCert, clientKey), ""},
		{"client certificate from another CA", closed, config(cert, cert, key), "remote error"},
		{"server without TLS", nil, config(cert, "", ""), "HTTP response to HTTPS client"},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := ping(serveTLS(t, c.server), c.client)
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), client.ErrTLS.Error())) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
	resp, err := http.Post("http://"+serveTLS(t, open), "text/plain", bytes.NewReader(make([]byte, 1<<20)))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if b, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusServiceUnavailable || !bytes.Contains(b, []byte("HTTPS")) {
		t.Errorf("plain HTTP is answered with %d %q", resp.StatusCode, b)
	}
}

func TestWorldReadableKeyIsRefused(t *testing.T) {
	dir := t.TempDir()
	cert, key := writeCertificate(t, dir, 1, 90*24*time.Hour)
	chmod := func(mode os.FileMode) {
		if err := os.Chmod(key, mode); err != nil {
			t.Fatal(err)
		}
	}
	chmod(0o644)
	if _, err := OpenCertificates(cert, key, "", noTimes, discardLog); err == nil || !strings.Contains(err.Error(), "chmod o-rwx "+key) {
		t.Errorf("mode 0644: got %v, want an error with the chmod command", err)
	}
	chmod(0o640)
	c, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	addr := serveTLS(t, c)
	want := func(step string, number int64, broken bool) {
		t.Helper()
		c.reload()
		got, found := serial(t, addr, &tls.Config{InsecureSkipVerify: true}), c.Findings("dnode 1")
		if got != number || broken != (len(found) == 1 && found[0].Code == alarm.CertificateBroken) {
			t.Errorf("%s: certificate %d, alarms %v; want %d, broken: %v", step, got, found, number, broken)
		}
	}
	chmod(0o644)
	want("chmod of the key in use", 1, true)
	writeCertificate(t, dir, 2, 90*24*time.Hour)
	want("renewal", 1, true)
	chmod(0o600)
	want("repair", 2, false)
}

func TestIssuedCertificateIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, err := certs.NewCA([]string{"a"}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		c, err := IssueCertificates(ca, certs.Names{"a"}, "", noTimes, discardLog)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.Cert())
		c.SetNames(certs.Names{"a", "later"})
		conn, _ := net.Pipe()
		for week := range 10 * 52 {
			<-time.After(7 * 24 * time.Hour)
			c.reload()
			served, _ := c.current.Load().config.GetCertificate(&tls.ClientHelloInfo{ServerName: "a", Conn: conn})
			if _, err := served.Leaf.Verify(x509.VerifyOptions{DNSName: "a", Roots: roots}); err != nil || len(c.Findings("a")) > 0 {
				t.Fatalf("week %d: error %v, alarms %v", week, err, c.Findings("a"))
			}
		}
	})
}

// The certificate follows the trusted time without a restart, and returns to its usual length.
func TestIssuedCertificateCoversTrustedTime(t *testing.T) {
	const day = 24 * time.Hour
	ca, err := certs.NewCA([]string{"a"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	trusted := time.Now()
	times := func() []time.Time { return []time.Time{trusted} }
	c, err := IssueCertificates(ca, certs.Names{"a"}, "", times, discardLog)
	if err != nil {
		t.Fatal(err)
	}

	for _, offset := range []time.Duration{1000 * day, 0, -20 * day, -40 * day, -4 * day, 0} {
		trusted = time.Now().Add(offset)
		c.reload()
		leaf := c.Leaf()
		for _, at := range []time.Time{trusted, time.Now()} {
			if at.Before(leaf.NotBefore) || at.After(leaf.NotAfter) {
				t.Errorf("offset %v: valid from %v to %v, but not at %v", offset, leaf.NotBefore, leaf.NotAfter, at)
			}
		}
		if validity := leaf.NotAfter.Sub(leaf.NotBefore); validity > 398*day+offset.Abs() {
			t.Errorf("offset %v: valid for %v", offset, validity)
		}
		c.reload()
		if c.Leaf() != leaf {
			t.Errorf("offset %v: renewed without a reason", offset)
		}
	}
}

// A wall clock that is behind locks no client certificate out. A trusted time that is behind revives no expired one.
func TestClientCertificateUnderWrongClock(t *testing.T) {
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	stranger, _ := writeCertificate(t, t.TempDir(), 2, time.Hour)
	realTime := time.Now()

	synctest.Test(t, func(t *testing.T) { // the wall clock shows the year 2000
		accepts := func(clientCA string, times ...time.Time) bool {
			c, err := OpenCertificates(cert, key, clientCA, func() []time.Time { return times }, discardLog)
			if err != nil {
				t.Fatal(err)
			}
			ours, theirs := net.Pipe()
			defer ours.Close()
			go func() {
				defer theirs.Close()
				present := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
				io.Copy(io.Discard, tls.Client(theirs, &tls.Config{InsecureSkipVerify: true, GetClientCertificate: present}))
			}()
			ours.SetDeadline(time.Now().Add(time.Second)) // both ends of the pipe may be writing after a rejection
			return tls.Server(ours, c.config()).Handshake() == nil
		}

		if !accepts(cert, realTime) {
			t.Error("a certificate that is valid at the trusted time is rejected")
		}
		if accepts(cert) || accepts(stranger, realTime) {
			t.Error("a certificate that is not valid yet, or is from another CA, is accepted")
		}
		time.Sleep(time.Until(realTime) + 2*time.Hour)
		if accepts(cert, realTime) {
			t.Error("an expired certificate is accepted")
		}
	})
}
