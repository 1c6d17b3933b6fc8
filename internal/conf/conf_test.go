package conf

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// TestFiles parses each configuration file in testdata/files.txt and checks the resulting settings,
// warnings and errors.
func TestFiles(t *testing.T) {
	datadriven.RunTest(t, "testdata/files.txt", func(t *testing.T, d *datadriven.TestData) string {
		c, warnings, err := Parse("taos.cfg", strings.NewReader(d.Input))
		var b strings.Builder
		for _, w := range warnings {
			b.WriteString("warning: " + w + "\n")
		}
		if err != nil {
			return b.String() + "error: " + err.Error()
		}
		// Print only the settings that differ from the defaults.
		defaults := map[string]bool{}
		for line := range strings.Lines(Default().String()) {
			defaults[line] = true
		}
		for line := range strings.Lines(c.String()) {
			if !defaults[line] {
				b.WriteString(line)
			}
		}
		if b.Len() == 0 {
			return "defaults"
		}
		return b.String()
	})
}

func TestManual(t *testing.T) {
	golden.Check(t, "../../../docs/reference/configuration.md", []byte(manual()))
}

func TestDefault(t *testing.T) {
	c := Default()
	if err := c.Check(); err != nil {
		t.Errorf("the default configuration is wrong: %v", err)
	}
	if c.OfflineThreshold != 10*24*time.Hour || c.Resolve("a").WaitReplicaTimeout != 250*time.Millisecond || c.ElectionTimeout != 500*time.Millisecond ||
		c.MaxRetryWaitTime != 20*time.Second || c.NumOfMnodes != 3 {
		t.Errorf("got %+v", c)
	}
}

func TestPrintedConfigParsesBack(t *testing.T) {
	c := Default()
	c.FirstEp, c.Arbitrator, c.DataDir, c.WaitReplicaTimeout = "a:6030", "[::1]:6042", "/var/lib/my data", 120*time.Millisecond
	got, warnings, err := Parse("printed", strings.NewReader(c.String()))
	if err != nil || len(warnings) > 0 {
		t.Fatalf("got warnings %v, error %v", warnings, err)
	}
	if got != c {
		t.Errorf("got %+v\nwant %+v", got, c)
	}
}

func TestResolve(t *testing.T) {
	tests := []struct {
		name, file, endPoint, firstEp string
		gossip                        uint16
	}{
		{"alone", "", "box:6030", "box:6030", 6031},
		{"second of a cluster", "firstEp a\nserverPort 7000", "box:7000", "a:6030", 7001},
		{"own name", "fqdn b.example.com", "b.example.com:6030", "b.example.com:6030", 6031},
		{"several on one machine", "firstEp localhost:6030\nserverPort 6130\ngossipPort 9", "localhost:6130", "localhost:6030", 9},
		{"loopback address", "firstEp 127.0.0.1\nserverPort 6130", "127.0.0.1:6130", "127.0.0.1:6030", 6131},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, _, err := Parse("f", strings.NewReader(tt.file))
			if err != nil {
				t.Fatal(err)
			}
			c = c.Resolve("Box")
			if c.EndPoint() != tt.endPoint || c.FirstEp != tt.firstEp || c.GossipPort != tt.gossip {
				t.Errorf("got end point %s, first %s, gossip %d; want %s, %s, %d",
					c.EndPoint(), c.FirstEp, c.GossipPort, tt.endPoint, tt.firstEp, tt.gossip)
			}
			if again := c.Resolve("other"); again != c {
				t.Errorf("a second Resolve changes %+v to %+v", c, again)
			}
		})
	}
}

func TestParseBOMAndCRLF(t *testing.T) {
	c, _, err := Parse("f", strings.NewReader("\ufeffhttpPort 7041\r\n\r\nkeep 5\r\n"))
	if err != nil || c.HTTPPort != 7041 || c.KeepDays != 5 {
		t.Errorf("got %+v, error %v", c, err)
	}
}

func TestVariables(t *testing.T) {
	c := Default().Resolve("a")
	c.Arbitrator = "w:6042"
	names := map[string]string{}
	for _, v := range c.Variables() {
		if v.Info == "" || v.Scope != "server" && v.Scope != "both" {
			t.Errorf("%s: info %q, scope %q", v.Name, v.Info, v.Scope)
		}
		names[v.Name] = v.Value
	}
	for name, want := range map[string]string{"arbitrator": "w:6042", "offlineThreshold": "864000", "waitReplicaTimeout": "250", "httpPort": "6041", "secondEp": ""} {
		if got, ok := names[name]; !ok || got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	var shared []string
	for _, v := range c.Shared() {
		shared = append(shared, v.Name)
	}
	const want = "arbitrator electionTimeout timezone"
	if got := strings.Join(shared, " "); got != want {
		t.Errorf("equal on all hosts: got %s, want %s", got, want)
	}
}

// TestParseKey checks that the base64 and hexadecimal forms decode to the same key, and that the error
// for an invalid key does not include it.
func TestParseKey(t *testing.T) {
	const spelt = "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0e/+8="
	want := [keyBytes]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 255, 239}
	for _, value := range []string{spelt, strings.TrimRight(spelt, "="), strings.ReplaceAll(spelt, "/", "_"), hex.EncodeToString(want[:])} {
		if got, err := ParseKey(value); err != nil || got != want {
			t.Errorf("%s: got %x, %v; want %x", value, got, err, want)
		}
	}
	for _, value := range []string{"secret", spelt[4:], spelt + "AAAA", strings.Repeat("g", 64)} {
		_, err := ParseKey(value)
		if err == nil || strings.Contains(err.Error(), value) || !strings.Contains(err.Error(), "openssl rand") {
			t.Errorf("%s: got %v", value, err)
		}
	}
}

// FuzzParseKey checks that an accepted key survives another encoding.
func FuzzParseKey(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0e/+8=")
	f.Add(strings.Repeat("5e", keyBytes))
	f.Fuzz(func(t *testing.T, text string) {
		key, err := ParseKey(text)
		if err != nil {
			return
		}
		if again, err := ParseKey(hex.EncodeToString(key[:])); err != nil || again != key {
			t.Fatalf("got %x, %v; want %x", again, err, key)
		}
	})
}

func TestLogLevel(t *testing.T) {
	for flag, want := range map[int]slog.Level{0: slog.LevelInfo, 131: slog.LevelInfo, 135: slog.LevelDebug, 143: slog.LevelDebug, 207: slog.LevelDebug} {
		if got := (Config{DebugFlag: flag}).LogLevel(); got != want {
			t.Errorf("debugFlag %d: got %v, want %v", flag, got, want)
		}
	}
}

func TestParseReportsAReadError(t *testing.T) {
	broken := errors.New("disk on fire")
	if _, _, err := Parse("taos.cfg", iotest.ErrReader(broken)); !errors.Is(err, broken) {
		t.Errorf("got %v, want %v", err, broken)
	}
}

func TestParseBoundsTheFile(t *testing.T) {
	if _, _, err := Parse("f", strings.NewReader("#"+strings.Repeat("x", 2*maxLine))); err == nil || !strings.Contains(err.Error(), "f:1: the line is longer") {
		t.Errorf("long line: got %v", err)
	}
	if _, _, err := Parse("f", strings.NewReader(strings.Repeat("# comment\n", maxBytes/10+1))); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("large file: got %v", err)
	}
}

// FuzzParse checks that a configuration accepted by Parse passes Check, and that its printed form
// parses to the same configuration.
func FuzzParse(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("firstEp a:6030\n# x\nhttpCodeServerError 1\ndataDir \"/a b\"\n")
	f.Add(Default().String())
	f.Add("electionTimeout 1s\nwaitReplicaTimeout 0.1s\nbind ::1\ntimezone UTC")
	f.Fuzz(func(t *testing.T, file string) {
		c, _, err := Parse("f", strings.NewReader(file))
		if err != nil {
			return
		}
		if err := c.Check(); err != nil {
			t.Fatalf("accepted, but: %v", err)
		}
		again, _, err := Parse("f", strings.NewReader(c.String()))
		if err != nil || again != c {
			t.Fatalf("printed:\n%s\nparsed back: %+v, error %v; want %+v", c.String(), again, err, c)
		}
	})
}

// manual returns the table of keys in Markdown, for the operator's manual.
func manual() string {
	var b strings.Builder
	b.WriteString("# Configuration\n\n<!-- From internal/conf/keys.go, by: go test ./internal/conf -run Manual -golden -->\n\n" +
		"This page lists the configuration keys of a data host.\n" +
		"`tnode` reads `/etc/tnode/tnode.cfg` when it starts. Each line has a key and its value, without `=`.\n" +
		"Write a duration with `ms`, `s`, `m`, `h` or `d`, and a size with `KiB`, `MiB`, `GiB` or `TiB`. " +
		"For a bare number in the file, `tnode start -C` and `tnode doctor` say what it means, and ask for the unit; a new cluster setting is refused. " +
		"0 needs no unit, and neither do TDengine's keys `offlineThreshold` and `balanceInterval` (seconds), `maxRetryWaitTime` (milliseconds) and `keep` (days).\n" +
		"`tnode init` writes the file, and `tnode start -C` prints the effective configuration.\n" +
		"A [cluster setting](../guides/operate/maintenance.md#change-a-cluster-setting) is set once for all hosts, and the stored value overrides the file.\n" +
		"For the settings of the arbitrator, run `tarbitrator --help`.\n" +
		"[Set up a cluster](../getting-started/set-up.md#write-the-configuration-by-hand) has an example file, and\n" +
		"[Concepts](../getting-started/overview.md#parts-of-a-cluster) defines terms such as vgroup, master and mnode.\n")
	sections := map[string]string{ // by their first key
		"firstEp":          "Addresses, ports and keys",
		"dataDir":          "Directories and database defaults",
		"numOfMnodes":      "Replicas, balancing and failover",
		"dropGrace":        "Data protection",
		"maxRetryWaitTime": "Limits, alerts and other settings",
	}
	def := Default()
	for _, k := range keysOf(&def) {
		if title, ok := sections[k.name]; ok {
			fmt.Fprintf(&b, "\n## %s\n\n| key | default | range | meaning |\n| --- | --- | --- | --- |\n", title)
		}
		defaultValue := k.get()
		if defaultValue == "" {
			defaultValue = "empty"
		}
		doc := k.description()
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", k.name, defaultValue, k.limits(), doc)
	}
	return b.String()
}

func TestArbitratorList(t *testing.T) {
	for value, want := range map[string]string{"w1,w2:7": "w1:6042,w2:7", "w1,": "", "w1,w1:6042": "", "w1,w2,w3": ""} {
		if got, err := arbitratorList(value, DefaultArbitratorPort); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", value, got, err, want)
		}
	}
}

func TestPlainClients(t *testing.T) {
	c, _, err := Parse("file", strings.NewReader("plainClients 10.0.0.7,10.1.0.0/24,fe80::1,2001:db8::/48"))
	if err != nil {
		t.Fatal(err)
	}
	for address, want := range map[string]bool{
		"10.0.0.7": true, "::ffff:10.0.0.7": true, "10.1.0.255": true, "fe80::1%eth0": true, "2001:db8:0:5::1": true,
		"10.0.0.70": false, "::ffff:10.0.0.8": false, "::10.0.0.7": false, "10.1.1.0": false, "fe80::2": false, "127.0.0.1": false,
	} {
		client := netip.MustParseAddr(address)
		if got := c.AdmitsPlain(client); got != want || Default().AdmitsPlain(client) {
			t.Errorf("%s: got %t, want %t, and false by default", address, got, want)
		}
	}

	for _, value := range []string{"app.example.com", "10.0.0.7/24", "10.0.0.0/33", "10.0.0.7:6041", "::ffff:10.0.0.7", "*"} {
		if _, _, err := Parse("file", strings.NewReader("plainClients "+value)); err == nil {
			t.Errorf("%s was accepted", value)
		}
	}
}
