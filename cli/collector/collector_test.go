package collector

import (
	"errors"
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

func TestOnlyMQTTGetsTheRestartAdvice(t *testing.T) {
	for program := range defaultPaths {
		cfg := config{Options: Options{Program: program}}
		var log strings.Builder
		cfg.advise(&log, false)
		text, err := cfg.render()
		if err != nil {
			t.Fatal(err)
		}
		want := program == "mqtt"
		if strings.Contains(log.String(), "RuntimeMaxSec=10min") != want || strings.Contains(text, "\n#   printf '[Service]") != want {
			t.Errorf("%s: got the advice\n%s\nand the file\n%s", program, &log, text)
		}
	}
}

func TestMessageFormats(t *testing.T) {
	for _, c := range []struct {
		mqtt Subscription
		want string // in the error or the file
	}{
		{Subscription{Format: "json", Tags: []string{"pump"}, TimeKey: "time"}, `data_format = "json"`},
		{Subscription{Format: "value"}, `data_format = "grok"`},
		{Subscription{Format: "value", Tags: []string{"pump"}}, "need --format json"},
		{Subscription{Format: "value", TimeKey: "time"}, "need --format json"},
		{Subscription{Format: "xml"}, "json or value"},
	} {
		c.mqtt.Broker, c.mqtt.Topic, c.mqtt.Measurement = "mqtt://broker:1883", "#", "mqtt"
		cfg := config{Options: Options{Account: "line2", Database: "plant", Program: "mqtt", MQTT: c.mqtt}}
		got, err := cfg.render()
		if err := errors.Join(err, cfg.Check()); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || strings.Count(got, "data_format") > 1 {
			t.Errorf("%+v: got %s, want %s in it", c.mqtt, got, c.want)
		}
	}
}
