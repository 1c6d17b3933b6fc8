package collector

import (
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// The examples are the templates, filled with variables or sample values.
func TestExamples(t *testing.T) {
	telegraf := config{
		Options: Options{Account: "${TNODE_USER}", Database: "telegraf", MQTT: Subscription{
			Broker: "mqtt${MQTT_CA:+s}://${MQTT_BROKER}", Topic: "plant/pumps", Measurement: "pumps",
			Tags: []string{"pump"}, TimeKey: "time", TimeFormat: "unix_ms",
		}},
		Password: "${TNODE_PASSWORD}", CAFile: "${TNODE_CA:-}", ClientID: "telegraf",
		URLs: []string{"http${TNODE_CA:+s}://${TNODE_HOST1}", "http${TNODE_CA:+s}://${TNODE_HOST2}"},
	}
	prometheus := config{
		Options:  Options{Account: "prometheus", Database: "prom", Path: defaultPaths["prometheus"]},
		Password: "change-me", CAFile: "/etc/prometheus/tnode-ca.crt",
		URLs: []string{"https://host1:6041", "https://host2:6041"},
	}
	check := func(file string, cfg config, template string) {
		text, err := cfg.render(template)
		if err != nil {
			t.Fatal(err)
		}
		golden.Check(t, "../../../examples/"+file, []byte(text))
	}
	check("telegraf/host.conf", telegraf, "host")
	check("telegraf/mqtt.conf", telegraf, "subscription")
	check("telegraf/influxdb.conf", telegraf, "output1")
	check("telegraf/influxdb_v2.conf", telegraf, "output")
	check("prometheus/prometheus.yml", prometheus, "prometheus")
}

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
		text, err := cfg.render(program)
		if err != nil || strings.Contains(text, "PRIVATE") || !strings.Contains(text, "\n"+certificate) {
			t.Errorf("%s: want only the certificate, got %v:\n%s", program, err, text)
		}
	}
}
