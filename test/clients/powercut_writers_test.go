package clients

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/tty"
)

// This file starts the clients of TestPowerCut.

// powerCutClients lists the clients. start runs one so that it writes to an existing, empty database.
var powerCutClients = []struct {
	name, id string
	start    func(p pair, database string) *writer
}{
	{"Java", "java", func(p pair, db string) *writer {
		return p.metersWriter(db, p.java(p.exampleFor(db, "java/Meters.java", "/plant")))
	}},
	{"Python", "python", func(p pair, db string) *writer {
		return p.metersWriter(db, p.python(p.exampleFor(db, "python/meters.py", "/plant")))
	}},
	{"Go", "go", pair.goWriter},
	{"Node.js, `influx`", "node1", func(p pair, db string) *writer { return p.nodeWriter(db, "influx.js") }},
	{"Node.js, `influxdb-client`", "node2", func(p pair, db string) *writer { return p.nodeWriter(db, "influxdb-client.js") }},
	{"`tnode sql`, at its prompt", "prompt", pair.promptWriter},
	{"`tnode sql -s`, in a loop", "script", pair.scriptWriter},
	{"Telegraf, `influxdb`", "telegraf1", func(p pair, db string) *writer { return p.telegrafWriter(db, "influxdb") }},
	{"Telegraf, the generated file", "telegraf2", func(p pair, db string) *writer { return p.telegrafWriter(db, "generated") }},
	{"Telegraf, from MQTT", "mqtt", pair.mqttWriter},
	{"Prometheus", "prometheus", pair.prometheusWriter},
}

// startWriters starts every client, with a new database whose name ends in suffix.
func startWriters(p pair, suffix string) (writers []*writer) {
	for _, c := range powerCutClients {
		database := c.id + "_" + suffix
		create := "CREATE DATABASE " + database + " REPLICA 2 VGROUPS 1"
		if strings.HasPrefix(c.id, "telegraf") {
			create += " PRECISION 'ns'"
		}
		programs.Query(p.T, p.Client, create)
		w := c.start(p, database)
		w.database, w.progress = database, p.rowCount(database+"."+w.table)
		writers = append(writers, w)
	}
	return writers
}

// exampleFor returns the path of a copy of an example that writes to another database. own is the
// name of the example's database, with the punctuation around it that makes it unique.
func (p pair) exampleFor(database, name, own string) string {
	text, err := os.ReadFile(example(name))
	must(p.T, err)
	other := strings.Replace(own, strings.Trim(own, `/"`+"\n"), database, 1)
	path := filepath.Join(p.T.TempDir(), filepath.Base(name))
	must(p.T, os.WriteFile(path, []byte(strings.ReplaceAll(string(text), own, other)), 0o600))
	return path
}

// metersWriter starts a program that writes to the table meters until it reads a line.
func (p pair) metersWriter(database string, program *programs.Process) *writer {
	finish := startWriter(p.T, program)
	return &writer{process: program, table: "meters", check: func() {
		output := finish()
		if want := fmt.Sprintf("wrote %d rows", p.rowCount(database+".meters")()); !strings.Contains(output, want) {
			p.T.Errorf("the output for %s lacks %q", database, want)
		}
	}}
}

// readingsWriter starts a program that stores the readings in its input.
func (p pair) readingsWriter(database string, program *programs.Process) *writer {
	stop := feedReadings(p.T, program)
	return &writer{process: program, table: "pumps", check: func() {
		sent := stop()
		program.Wait(maxClientDelay)
		p.awaitReadings(database, sent)
	}}
}

func (p pair) goWriter(database string) *writer {
	program := filepath.Join(p.T.TempDir(), "example")
	p.command("go", "build", "-o", program, p.exampleFor(database, "go/main.go", `"plant"`)).Start().Wait(5 * time.Minute)
	return p.readingsWriter(database, p.command(program))
}

func (p pair) nodeWriter(database, script string) *writer {
	node := p.command("node", p.exampleFor(database, "node/"+script, `"plant"`))
	node.Env = append(node.Env, "NODE_PATH="+installed("node/node_modules"))
	return p.readingsWriter(database, node)
}

// shellCommand creates the table meters, and returns the command line of a shell for its database.
// It names the service address only once, because a client with one address retries differently.
func (p pair) shellCommand(database string) []string {
	programs.Query(p.T, p.Client, "CREATE TABLE "+database+".meters (ts TIMESTAMP, volts DOUBLE)")
	hosts := p.Hosts[0].HTTP
	if p.Hosts[1] != p.Hosts[0] {
		hosts += "," + p.Hosts[1].HTTP
	}
	return []string{"env", "HOME=", programs.Path("tnode"), "sql", "-h", hosts, "-d", database, "--password-file", tempConfig(p.T, p.password)}
}

// scriptWriter starts the shell anew for each row, like a cron job. The first failure ends the loop.
func (p pair) scriptWriter(database string) *writer {
	const script = `n=0; start=$(date +%s000)
		until read -t 0.1; do "$@" -s "INSERT INTO meters VALUES ($((start + n)), 230)"; n=$((n + 1)); done
		echo "wrote $n rows"`
	return p.metersWriter(database, p.command("bash", append([]string{"-ec", script, "bash"}, p.shellCommand(database)...)...))
}

// promptWriter types statements into one session of the shell.
func (p pair) promptWriter(database string) *writer {
	argv := p.shellCommand(database)
	shell := p.command(argv[0], argv[1:]...)
	keyboard, terminal := tty.Open(p.T)
	shell.Stdin = terminal
	awaitOutput(p.T, shell.Start(), "Connected to")
	typed, start := 0, time.Now().UnixMilli()
	stop := loop.Go(p.T.Context(), func(ctx context.Context) {
		for range loop.Every(ctx, 100*time.Millisecond) {
			if shell.CountLog("Query OK") == typed { // like a person, it waits for the answer
				fmt.Fprintf(keyboard, "INSERT INTO meters VALUES (%d, 230);\r", start+int64(typed))
				typed++
			}
		}
	})
	p.T.Cleanup(stop)
	return &writer{process: shell, table: "meters", check: func() {
		stop()
		programs.Await(p.T, database+" has every typed row", func() bool { return p.rowCount(database+".meters")() == typed })
	}}
}

func (p pair) telegrafWriter(database, output string) *writer {
	config := p.collectorConfig(database)
	if output == "influxdb" {
		config = p.withOutput1(config, database)
	}
	agent := p.telegraf(tempConfig(p.T, config+printMetrics)).Start()
	return &writer{process: agent, table: "cpu", check: func() { p.awaitMetrics(database, agent) }}
}

func (p pair) mqttWriter(database string) *writer {
	_, agent, stop := p.startMQTT(database)
	return &writer{process: agent, table: "pumps", check: func() { p.awaitReadings(database, stop()) }}
}

// prometheusWriter runs the printed configuration with frequent scrapes. Prometheus's own storage is the oracle.
func (p pair) prometheusWriter(database string) *writer {
	config := p.collectorConfig(database, "--for", "prometheus")
	if p.Hosts[1] == p.Hosts[0] {
		config = config[:strings.LastIndex(config, "  - url: ")]
	}
	programs.Query(p.T, p.Client, "GRANT ALL ON "+database+".* TO prometheus")
	server := p.command(installed("prometheus/bin/prometheus"))
	server.Args = []string{"--config.file=" + tempConfig(p.T, strings.Replace(config, "15s", "1s", 1)), "--storage.tsdb.path=" + server.Dir + "/data", "--web.listen-address=" + server.HTTP}
	return &writer{process: server.Start(), table: "metrics", check: func() {
		everySample := url.Values{"query": {`{job=~".+"}[1h]`}, "time": {fmt.Sprint(time.Now().Unix())}}
		programs.AwaitAfter(p.T, maxClientDelay, database+" has every sample", func() (bool, string) {
			want := p.promData("http://"+server.HTTP, "query", everySample)
			got := p.promData(p.url(p.Client.EndPoint())+"/prometheus/"+database, "query", everySample)
			return got == want, fmt.Sprintf("got %.2000s\nwant %.2000s", got, want)
		})
	}}
}
