package collector

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"

	"github.com/tarbitrator/tarbitrator/cli/split"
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

func TestFileFitsItsRelease(t *testing.T) {
	marks := []string{"RuntimeMaxSec=10min", `a/\u0024b`, "a/$$b", "omit_retained", "Upgrade Telegraf", "1.41 or later"}
	for _, c := range []struct {
		program string
		version telegraf.Version
		want    []string
	}{
		{"telegraf", 0, nil}, {"prometheus", 0, nil},
		{"mqtt", 37, marks[:2]},
		{"mqtt", 38, []string{marks[2], marks[4]}},
		{"mqtt", 40, []string{marks[2], marks[4]}},
		{"mqtt", 0, []string{marks[2], marks[3], marks[5]}},
	} {
		cfg := config{Options: Options{Program: c.program, MQTT: Subscription{Topic: "a/$b", Telegraf: c.version}}}
		var log strings.Builder
		cfg.advise(&log, false)
		text, err := cfg.render()
		got := slices.DeleteFunc(slices.Clone(marks), func(mark string) bool { return !strings.Contains(log.String()+text, mark) })
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}

func TestRenewalNeedsTheRelease(t *testing.T) {
	for _, c := range []struct{ running, flag, want telegraf.Version }{{0, 0, 0}, {0, 41, 41}, {37, 0, 37}, {40, 41, 0}, {41, 37, 37}} {
		if got, err := (observation{oldest: c.running}).chooseVersion(c.flag); got != c.want || (err != nil) != (c.want == 0) {
			t.Errorf("%+v: got %v and %v", c, got, err)
		}
	}
}

func TestMessageFormats(t *testing.T) {
	byTopic, _ := split.Parse("topic={unit}/{field}")
	byKey, _ := split.Parse("name={unit}.{field}")
	for _, c := range []struct {
		mqtt Subscription
		want string // in the error or the file
	}{
		{Subscription{Format: "json", Tags: []string{"pump"}, TimeKey: "time"}, `data_format = "json"`},
		{Subscription{Format: "value"}, `data_format = "grok"`},
		{Subscription{Format: "value", Tags: []string{"pump"}}, "need --format json"},
		{Subscription{Format: "value", TimeKey: "time"}, "need --format json"},
		{Subscription{Format: "value", Split: byTopic}, "processors.starlark"},
		{Subscription{Format: "value", Split: byKey}, "must begin with topic="},
		{Subscription{Format: "json", Split: byKey, NoTopicTag: true}, `tag_keys = ["name"]`},
		{Subscription{Format: "json", Split: byTopic, NoTopicTag: true}, "omit --no-topic-tag"},
		{Subscription{Format: "json", Split: byTopic, Tags: []string{"unit"}}, "rename the placeholder"},
		{Subscription{Format: "json", Text: []string{"batch"}}, "--text needs --split"},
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
