package collector

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"

	"github.com/pelletier/go-toml/v2"

	"github.com/tarbitrator/tarbitrator/cli/split"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// released returns a file that release 0.7.0 has printed.
func released(t testing.TB, program string) string {
	t.Helper()
	text, err := os.ReadFile("testdata/0.7.0-" + program + ".conf")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// renewed returns text with new outputs, and checks that a repetition changes nothing.
func renewed(t testing.TB, text string) (string, error) {
	return renewedFor(t, text, telegraf.DefaultVersion)
}

func renewedFor(t testing.TB, text string, version telegraf.Version) (string, error) {
	t.Helper()
	var results [2]string
	for i := range results {
		f, err := parseTelegrafFile(text)
		if err == nil {
			f.outputs.Version = version
			text, err = f.render()
		}
		if err != nil && i > 0 {
			t.Fatalf("the renewed file is refused: %v\n%s", err, results[0])
		} else if err != nil {
			return "", err
		}
		results[i] = text
	}
	if results[0] != results[1] {
		t.Errorf("a repetition has changed\n%s\nto\n%s", results[0], results[1])
	}
	return text, nil
}

func TestRenewedFileEqualsNewFile(t *testing.T) {
	pumps := Subscription{
		Broker: "mqtt://localhost:1883", Topic: "plant/pumps", Measurement: "pumps", Tags: []string{"pump"}, TimeKey: "time", TimeFormat: "unix_ms",
	}
	for program, cfg := range map[string]config{
		"telegraf": {
			Options: Options{Account: "line2", CA: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"},
			URLs:    []string{"https://a.example.com:6041", "https://b.example.com:6041"}, CAFile: telegrafPath,
		},
		"mqtt": {Options: Options{Account: "pumps", MQTT: pumps}, URLs: []string{"http://a.example.com:6041", "http://b.example.com:6041"}},
	} {
		old := released(t, program)
		cfg.Program, cfg.Database, cfg.Password, cfg.Path = program, "plant", "PASSWORD", telegrafPath
		cfg.Rate = map[string]int{"telegraf": 800, "mqtt": 600}[program] // it has the batch of the released file
		cfg.ClientID = regexp.MustCompile(`tnode[0-9a-f]{8}`).FindString(old)
		want, err := cfg.render()
		if err != nil {
			t.Fatal(err)
		}
		if again, err := renewed(t, want); err != nil || settingsOf(t, again) != settingsOf(t, want) {
			t.Errorf("%s: a new file has changed: %v\n%s", program, err, again)
		}

		for _, saved := range []string{old, "\uFEFF" + strings.ReplaceAll(old, "\n", "\r\n"), strings.TrimSpace(old)} {
			if got, err := renewed(t, saved); err != nil || settingsOf(t, got) != settingsOf(t, want) {
				t.Errorf("%s: got %v\n%s\nwant\n%s", program, err, got, want)
			}
		}
	}
}

// settingsOf returns a configuration without its comments and layout.
func settingsOf(t testing.TB, text string) string {
	t.Helper()
	var settings map[string]any
	if err := toml.Unmarshal([]byte(text), &settings); err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	canonical, err := toml.Marshal(settings)
	if err != nil {
		t.Fatal(err)
	}
	return string(canonical)
}

func TestRenewalKeepsEdits(t *testing.T) {
	const (
		input  = "\n# The boiler\n[[inputs.modbus]]\n  slave_id = ${SLAVE}\n  [inputs.modbus.tags]\n    hall = 'north'\n"
		output = "\n[[outputs.influxdb_v2]]\n  urls = ['http://archive:8086']\n  rate_limit = '1MB'\n"
	)
	old := released(t, "telegraf")
	edit := func(from, to string) string { return strings.Replace(old, from, to, 1) }
	for _, c := range []struct {
		text, want string
		times      int
	}{
		{"[global_tags]\n  site = 'a'\n" + old, "[global_tags]\n  site = 'a'\n", 1},
		{old + input + output, input + output, 1},
		{output + old, output, 1},
		{old + "  tagexclude = ['host']\n", "tagexclude = ['host']", 2},
		{old + "  [outputs.influxdb_v2.tagpass]\n    cpu = ['cpu0']\n", `tagpass = {"cpu" = ['cpu0']}`, 2},
		{old + "  tagdrop = {\"line.id\" = ['7'], a = ['8']}\n", `tagdrop = {"a" = ['8'], "line.id" = ['7']}`, 2},
		{old + "  tls_cert = '/etc/c.pem'\n", "tls_cert = '/etc/c.pem'", 3},
		{edit("namedrop = [", "namedrop = ['disk*', "), `namedrop = ["tnode_buffer", "disk*"`, 2},
		{edit("PASSWORD", `${SECRET}:\"`), `${SECRET}:\""`, 3},
		{edit(`lenient"`, `lenient", X-Site = "a"`), `"X-Site" = "a"`, 2},
		{edit(`"2s"`, `"6s"`), `timeout = "6s"`, 3},
		{old + "  metric_batch_size = 500\n", "metric_batch_size = 500\n", 1},
		{edit("100000", "900000"), "metric_buffer_limit = 900000", 2},
	} {
		if got, err := renewed(t, c.text); err != nil || strings.Count(got, c.want) != c.times {
			t.Errorf("want %d times %q, got %v\n%s", c.times, c.want, err, got)
		}
	}
}

func TestRenewalRefusesWhatItWouldLose(t *testing.T) {
	old := released(t, "telegraf")
	current, err := renewed(t, old)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"":                                                    "no output",
		"remote_write:\n  - url: http://a\n":                  "no output",
		old + "  bucket_tag = 'db'\n":                         "bucket_tag",
		old + "  metricpass = 'true'\n":                       "metricpass",
		old + "  urls = [\n":                                  "toml",
		old + released(t, "mqtt"):                             "a file of its own",
		current + "  tagexclude = ['host']\n":                 "differ",
		old + "[inputs.system.tags]\n  a = 'b'\n":             "above the output",
		old + "[[inputs.modbus.request]]\n":                   "above the output",
		old + "[[outputs.\"file\"]]\n":                        "above the output",
		strings.Replace(old, `"plant"`, `"plant/autogen"`, 1): `remove "/autogen"`,
		strings.Replace(old, "line2:", "", 1):                 "ACCOUNT:PASSWORD",
		strings.Replace(old, `"2s"`, `"soon"`, 1):             "timeout",
	} {
		if _, err := parseTelegrafFile(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q for\n%s", err, want, text)
		}
	}
}

// The hosts compare the announced ceiling with the actual rate, so the doctor would miss a file that announces too much.
func TestFileAnnouncesItsOwnCeiling(t *testing.T) {
	for _, c := range []struct {
		program              string
		rate, ceiling, batch int
	}{
		{"telegraf", 0, 4000, 5000}, {"mqtt", 0, 3000, 5000}, {"telegraf", 6000, 6000, 7500}, {"mqtt", 6000, 6000, 10_000},
	} {
		text, err := config{Options: Options{Account: "a", Database: "d", Program: c.program, Rate: c.rate}}.render()
		for _, want := range []string{fmt.Sprintf("ceiling=%d", c.ceiling), fmt.Sprintf("metric_batch_size = %d\n", c.batch)} {
			if err != nil || !strings.Contains(text, want) {
				t.Errorf("%+v: want %q, got %v\n%s", c, want, err, text)
			}
		}
	}
}

func TestRateForPresentRate(t *testing.T) {
	for _, c := range []struct{ rate, present, want int }{
		{800, 0, 800}, {800, 533, 800}, {800, 534, 1100}, {1200, 650, 1200}, {4000, 5000, 10_000},
	} {
		if got := (outputs{Rate: c.rate}).rateFor(float64(c.present)); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func FuzzTelegrafFile(plain *testing.F) {
	f := fuzz.WithMutations(plain)
	f.Add(released(f, "telegraf"))
	f.Add(released(f, "mqtt"))
	f.Fuzz(func(t *testing.T, text string) {
		file, err := parseTelegrafFile(text)
		if err != nil {
			return
		}
		if after, err := file.render(); err != nil || !strings.Contains(after, "ceiling=") {
			t.Errorf("got %v\n%s", err, after)
		}
	})
}

// A file that is renewed for a later release equals a new one for that release. None has a key that its release refuses.
func TestSubscriptionSurvivesRenewal(t *testing.T) {
	pattern, _ := split.Parse("$k=$USER/{unit}/{field}")
	file := func(version telegraf.Version) string {
		mqtt := Subscription{
			Broker: "mqtt://${USER}:1883", Topic: "$share/${USER}/#", Measurement: "m", Telegraf: version, Split: pattern,
			Tags: []string{"${USER}"}, Text: []string{"$a"}, NoTopicTag: true, TimeKey: "$time", TimeFormat: "${USER}",
		}
		text, err := config{
			Options: Options{Account: "a", Database: "d", Program: "mqtt", MQTT: mqtt}, Password: "p", URLs: []string{"http://a:6041"},
		}.render()
		vtest.Must(t, err)
		return text
	}

	versions := []telegraf.Version{37, 38, 41}
	for _, from := range versions {
		for _, to := range versions {
			got, err := renewedFor(t, file(from), to)
			vtest.Must(t, err)
			hasVariable := strings.Contains(strings.NewReplacer("${MQTT_", "", "$$", "").Replace(got), "$")
			differs := settingsOf(t, got) != settingsOf(t, file(to)) || strings.Contains(got, "stalls") != to.Stalls()
			if hasVariable || strings.Contains(got, "omit_retained") != to.OmitsRetained() || from <= to && differs {
				t.Errorf("from %s to %s: got\n%s\nwant\n%s", from, to, got, file(to))
			}
		}
	}
}
