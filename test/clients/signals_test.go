package clients

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file tests --split, and what differs between the releases of Telegraf.

// send publishes one message, and waits until the broker has it.
func send(t testing.TB, broker *programs.Process, topic, message string, flags ...string) {
	t.Helper()
	args := append([]string{"-L", "mqtt://" + broker.HTTP + "/" + topic, "-q", "1", "-m", message}, flags...)
	if out, err := exec.Command(installed("mosquitto/env/bin/mosquitto_pub"), args...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// subscriber starts a release of Telegraf with a file, and waits until the collector has stored a message on topic.
func (p pair) subscriber(release, file string, broker *programs.Process, topic, table string) *programs.Process {
	agent := p.command(installed(release+"/bin/telegraf"), "--config", file)
	agent.Env = append(agent.Env, "SITE=north")
	agent.Start()
	rows := p.rowCount(table)
	before := rows()
	programs.AwaitAfter(p.T, maxClientDelay, "Telegraf stores a message", func() (bool, string) {
		send(p.T, broker, topic, `{"value": 1}`)
		return rows() > before, ""
	})
	return agent
}

// tnode runs a command as root, and returns its exit code and its output on one line.
func (p pair) tnode(args ...string) (int, string) {
	code, out := programs.Run(p.T, "", "tnode", append(args, "-c", p.Hosts[0].Conf)...)
	return code, strings.Join(strings.Fields(out), " ")
}

// History and live rows make one series, and the processors do not acknowledge a message before it is written.
func TestSplitSignals(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"telegraf", "telegraf137"} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			p := startPair(t, "CREATE DATABASE plant REPLICA 2 PRECISION 'ns'")
			history := tempConfig(t, "time,signal,value\n2026-12-01,D.pa1.temp,71.5\n2026-12-01,D.pa1.batch,0041\n")
			if code, out := p.tnode("import", "-d", "plant", "--table", "pa", "--create", "--split", "signal=D.{unit}.{field}", "--text", "batch", history); code != 0 {
				t.Fatal(out)
			}

			broker := p.startBroker()
			flags := strings.Fields("--for mqtt --topic $SITE/a$$b/# --format value --measurement pa --split topic=$SITE/a$$b/{unit}/{field} --text batch")
			if release == "telegraf137" {
				flags = append(flags, "--telegraf-version", "1.37")
			}
			file := tempConfig(t, p.collectorConfig("plant", append(flags, "--broker", "mqtt://"+broker.HTTP)...))
			agent := p.subscriber(release, file, broker, "$SITE/a$$b/other", "plant.pa")

			for _, host := range p.Hosts {
				host.StopWith(syscall.SIGKILL)
			}
			for _, m := range [][2]string{{"temp", "72"}, {"temp", "Bad Input"}, {"run", "true"}, {"batch", "0042"}, {"temp", " "}} {
				send(t, broker, "$SITE/a$$b/pa1/"+m[0], m[1])
			}
			failures := func() int { return agent.CountLog("Error writing to outputs") }
			p.awaitProgress("in retrying", failures)
			agent.StopWith(syscall.SIGKILL)
			for _, host := range p.Hosts {
				host.Start()
			}
			agent.Start()

			p.awaitText("SELECT SUM(temp), LAST(temp_text), LAST(run), FIRST(batch), LAST(batch) FROM plant.pa WHERE unit = 'pa1' GROUP BY tbname",
				"[[143.5 Bad Input 1 0041 0042]]")
			p.awaitText("SELECT DISTINCT topic FROM plant.pa WHERE unit IS NULL", "[[$SITE/a$$b/other]]")
		})
	}
}

func TestSplitKeyOfJSON(t *testing.T) {
	t.Parallel()
	p := startPair(t)
	broker := p.startBroker()
	flags := strings.Fields("--for mqtt --no-topic-tag --split name={unit}.{field} --text batch --broker mqtt://" + broker.HTTP)
	p.subscriber("telegraf", tempConfig(t, p.collectorConfig("plant", flags...)), broker, "a", "plant.mqtt")
	for _, message := range []string{`"u.temp", "value": 1.5, "quality": "Good"`, `"u.temp", "value": "-2.5"`, `"u.batch", "value": 1234`, `"u.run", "value": true`} {
		send(t, broker, "a", `{"name": `+message+"}")
	}
	p.awaitText("SELECT SUM(temp), LAST(temp_quality), LAST(batch), LAST(run) FROM plant.mqtt WHERE unit = 'u'", "[[-1 Good 1234 1]]")
}

// A site upgrades Telegraf. The doctor names its file, and after the renewal a dead sensor's retained value stays one row.
func TestRetainedMessageIsStoredOnce(t *testing.T) {
	t.Parallel()
	p := startPair(t)
	broker := p.startBroker()
	file := tempConfig(t, p.collectorConfig("plant", "--for", "mqtt", "--topic", "plant/$x/#", "--telegraf-version", "1.37", "--broker", "mqtt://"+broker.HTTP))
	start := func(release string) *programs.Process {
		return p.subscriber(release, file, broker, "plant/$x/alive", "plant.mqtt")
	}
	expect := func(code int, text string, args ...string) {
		t.Helper()
		if got, out := p.tnode(args...); got != code && code >= 0 || !strings.Contains(out, text) {
			t.Fatalf("%q: got %d and %s, want %s", args, got, out, text)
		}
	}

	expect(1, "--telegraf-version", "collector", "renew", file)
	agent := start("telegraf137")
	expect(1, "upgrade Telegraf first", "collector", "renew", file, "--telegraf-version", "1.41")
	expect(0, "needs Telegraf 1.37 or earlier", "collector", "renew", file)
	agent.Stop()

	agent = start("telegraf")
	expect(-1, "runs Telegraf 1.41.0 with a file for another release", "doctor")
	expect(0, "needs no regular restart", "collector", "renew", file)
	agent.Stop()

	agent = start("telegraf")
	send(t, broker, "plant/$x/dead", `{"value": 73.5}`, "-r")
	const retained = "SELECT COUNT(*) FROM plant.mqtt WHERE `value` = 73.5"
	p.awaitText(retained, "[[1]]")
	for i := range 2 {
		agent.Stop()
		agent = start("telegraf")
		send(t, broker, "plant/$x/alive", fmt.Sprintf(`{"value": %d}`, 100+i))
		p.awaitText("SELECT MAX(`value`) FROM plant.mqtt", fmt.Sprint(100+i))
	}
	p.awaitText(retained, "[[1]]")
	if _, out := p.tnode("doctor"); strings.Contains(out, "another release") {
		text, _ := os.ReadFile(file)
		t.Errorf("%s\n%s", out, text)
	}
}
