package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/certs"
	"github.com/tarbitrator/tarbitrator/client"
)

// initIn runs tnode init with its files in dir, and returns its output.
func initIn(t *testing.T, dir, args string) string {
	t.Helper()
	tool := exec.Command(os.Args[0], "init", "-c", dir, "--ca-key", filepath.Join(dir, "ca.key"))
	tool.Args = append(tool.Args, strings.Fields(args)...)
	tool.Env = append(os.Environ(), "RUN_AS_TNODE=1")
	out, err := tool.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}

// hostCertificate returns the certificate that tnode init --tls has written to dir.
func hostCertificate(t *testing.T, dir string) *x509.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "host.crt"), filepath.Join(dir, "host.key"))
	if err != nil {
		t.Fatal(err)
	}
	return pair.Leaf
}

func TestRenewal(t *testing.T) {
	dir := t.TempDir()
	initIn(t, dir, "--tls 127.0.0.1")
	old := hostCertificate(t, dir)
	localCommand, err := client.TLS(filepath.Join(dir, "host.crt"), "", "") // as in useLocalHost
	if err != nil {
		t.Fatal(err)
	}
	initIn(t, dir, "--tls")
	renewed := hostCertificate(t, dir)
	if _, err := renewed.Verify(x509.VerifyOptions{Roots: localCommand.RootCAs}); err != nil {
		t.Errorf("a running local command rejects the new certificate: %v", err)
	}
	if !bytes.Equal(renewed.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		t.Error("the key has changed, so an interrupted renewal leaves files that do not match")
	}

	if err := certs.CreateCA(filepath.Join(dir, "ca.key"), "127.0.0.1", time.Now()); err != nil {
		t.Fatal(err)
	}
	initIn(t, dir, "--tls")
	if bytes.Equal(hostCertificate(t, dir).RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		t.Error("a new CA has certified the old key, which may have been stolen")
	}
}

// A restart reads the certificate again, whereas a retry would fail forever.
func TestLeaseRunEndsOnTLSError(t *testing.T) {
	if !endsLeaseRun(fmt.Errorf("request: %w", client.ErrTLS)) {
		t.Error("tnode lease run keeps waiting for a host whose certificate it rejects")
	}
}

func TestInitWarnsOfUncoveredName(t *testing.T) {
	for args, want := range map[string]bool{
		"127.0.0.1":                                   false,
		"--set fqdn=b2.test b2.test":                  true,
		"--tls --set fqdn=b2.test b2.test":            false,
		"--set serviceAddress=10.0.0.50/24 127.0.0.1": true,
	} {
		dir := t.TempDir()
		initIn(t, dir, "--tls 127.0.0.1")
		if out := initIn(t, dir, args); strings.Contains(out, "does not cover") != want {
			t.Errorf("%s: want a warning: %t, got\n%s", args, want, out)
		}
	}
}

// A machine that replaces the first host has no CA, just like the first host of a new cluster.
func TestInitWarnsOfSecondCA(t *testing.T) {
	for other, want := range map[*httptest.Server]bool{httptest.NewTLSServer(nil): true, httptest.NewServer(nil): false} {
		t.Cleanup(other.Close)
		host, port, _ := strings.Cut(other.Listener.Addr().String(), ":")
		out := initIn(t, t.TempDir(), "--tls --set fqdn=a.test --set httpPort="+port+" a.test "+host)
		if strings.Contains(out, "from another CA") != want {
			t.Errorf("%s: want a warning: %t, got\n%s", other.URL, want, out)
		}
	}
}

func TestAdviceForUncoveredName(t *testing.T) {
	mismatch := x509.HostnameError{Certificate: &x509.Certificate{DNSNames: []string{"a.example.com"}}, Host: "a"}
	err := withExitCode(fmt.Errorf("%w: %w", client.ErrTLS, &tls.CertificateVerificationError{Err: mismatch}))
	if !strings.Contains(err.Error(), "a name that the certificate covers") {
		t.Errorf("got %v, want advice about the name", err)
	}
}
