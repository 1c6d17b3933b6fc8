package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

func TestInitTLS(t *testing.T) {
	dir := t.TempDir()
	succeeds := func(args string) bool {
		return run(t.Context(), append([]string{"tnode", "init", "-c", dir}, strings.Fields(args)...)) == 0
	}
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // empty if it is missing
		return string(text)
	}
	const hosts = " a.plant.test b.plant.test"
	if succeeds("--tls --set fqdn=b.plant.test"+hosts) || read(caKeyName) != "" {
		t.Fatal("the second host has created a CA")
	}
	if !succeeds("--tls --tls-names hub.example.org --set serviceAddress=192.0.2.50/24 --set fqdn=a.plant.test" + hosts) {
		t.Fatal("the first host has failed")
	}
	ca := read(caCertName)
	for args, want := range map[string]bool{
		"--tls": true,
		"--tls-names b.plant.test,hub.example.org": true,
		"--tls-names mail.plant.test":              false,
		"--tls-names mail.example.net":             false,
		"--tls --tls-names mail.example.net":       false,
		"--set serviceAddress=192.0.2.51/24":       false,
	} {
		before := read("tnode.cfg")
		if got := succeeds(args); got != want || read(caCertName) != ca {
			t.Errorf("%s: success: %t, want %t and the same CA", args, got, want)
		}
		if !want && read("tnode.cfg") != before {
			t.Errorf("%s: the configuration has changed", args)
		}
	}
}

// A host that joined with a token is not in the configuration of the first one.
func TestNewCACoversAllMembers(t *testing.T) {
	config := conf.Config{FQDN: "a.plant.test", FirstEp: "a.plant.test:6030", DataDir: t.TempDir()}
	view := &meta.View{NextDnode: 3, Dnodes: []meta.Dnode{{ID: 2, EndPoint: "c.plant.test:6030"}}}
	if err := record.SaveView(config.DataDir, view); err != nil {
		t.Fatal(err)
	}
	ca, err := newCA(config)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"a.plant.test": true, "c.plant.test": true, "b.plant.test": false} {
		if _, err := ca.Issue([]string{name}, time.Now()); (err == nil) != want {
			t.Errorf("issue for %s: %v, want success: %t", name, err, want)
		}
	}
}

func TestInitAddsTLSNames(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tnode.cfg")
	for _, step := range []struct{ args, want string }{
		{"--tls-names db.plant.test --set fqdn=a.plant.test a.plant.test", "db.plant.test"},
		{"--tls-names hub.plant.test", "db.plant.test,hub.plant.test"},
		{"--tls-names db.plant.test", "db.plant.test,hub.plant.test"},
		{"--set tlsNames=hub.plant.test", "hub.plant.test"},
	} {
		code := run(t.Context(), append([]string{"tnode", "init", "-c", path}, strings.Fields(step.args)...))
		text, err := os.ReadFile(path)
		if code != 0 || err != nil || !strings.Contains(string(text), " "+step.want+"\n") {
			t.Errorf("%s: got exit code %d and %v, want tlsNames %s", step.args, code, err, step.want)
		}
	}
}

// A restart reads the certificate again, whereas a retry would fail forever.
func TestLeaseRunEndsOnTLSError(t *testing.T) {
	if !endsLeaseRun(fmt.Errorf("request: %w", client.ErrTLS)) {
		t.Error("tnode lease run keeps waiting for a host whose certificate it rejects")
	}
}

func TestAdviceForUncoveredName(t *testing.T) {
	mismatch := x509.HostnameError{Certificate: &x509.Certificate{DNSNames: []string{"a.example.com"}}, Host: "a"}
	err := withExitCode(fmt.Errorf("%w: %w", client.ErrTLS, &tls.CertificateVerificationError{Err: mismatch}))
	if !strings.Contains(err.Error(), "a name that the certificate covers") {
		t.Errorf("got %v, want advice about the name", err)
	}
}
