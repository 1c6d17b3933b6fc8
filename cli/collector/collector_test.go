package collector

import (
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

var testStatus = &client.Status{Dnode: 2, Machines: []client.Machine{
	{Dnode: 1, URL: "http://plain:6041"},
	{Dnode: 2, URL: "https://self:7041"},
	{Dnode: 3, EndPoint: "offline:6030"},
	{Dnode: 4, URL: "https://leaving:6041", State: "dropping"},
	{EndPoint: "arbitrator:6042"},
}}

func TestHostURLs(t *testing.T) {
	want := []string{"https://plain:6041", "https://self:7041", "https://offline:7041"}
	if got, err := hostURLs(testStatus, false); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestPrivateKeyIsNotPrinted(t *testing.T) {
	const certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	cfg, err := newConfig(Options{CA: strings.ReplaceAll(certificate, "CERTIFICATE", "PRIVATE KEY") + certificate}, testStatus)
	if err != nil {
		t.Fatal(err)
	}
	for program := range defaultPaths {
		cfg.Program = program
		text, err := cfg.render()
		if err != nil || strings.Contains(text, "PRIVATE") || !strings.Contains(text, "\n"+certificate) {
			t.Errorf("%s: want only the certificate, got %v:\n%s", program, err, text)
		}
	}
}
