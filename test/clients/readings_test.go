package clients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// feedReadings starts c, and writes distinct readings to its standard input. stop ends the input, and
// returns the readings in the format of storedReadings.
func feedReadings(t testing.TB, c *programs.Process) (stop func() []string) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	c.Stdin = r
	c.Start()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan []string, 1)
	go func() {
		var sent []string
		for n, start := int64(0), time.Now().UnixMilli(); ctx.Err() == nil; n++ {
			fmt.Fprintf(w, `{"time": %d, "pump": %d, "flow": %d.5}`+"\n", start+n, n%7, n) // a failure shows as a lost reading
			sent = append(sent, fmt.Sprintf("%d %d %d.5", start+n, n%7, n))
			time.Sleep(20 * time.Millisecond)
		}
		w.Close()
		done <- sent
	}()
	return func() []string {
		cancel()
		return <-done
	}
}

// storedReadings returns the rows of the table pumps in order, each as "milliseconds pump flow".
func (p pair) storedReadings(database string) (stored []string) {
	p.T.Helper()
	rows := programs.Query(p.T, p.Client, "SELECT _rowts, pump, flow FROM "+database+".pumps ORDER BY 1")
	for i := range rows.Data {
		at, err := time.Parse(time.RFC3339, rows.Text(i, 0))
		if err != nil {
			p.T.Fatal(err)
		}
		stored = append(stored, fmt.Sprintf("%d %s %s", at.UnixMilli(), rows.Text(i, 1), rows.Text(i, 2)))
	}
	return stored
}

// killEachHost kills and restarts the master and then the other host, so the client loses its
// connection whichever host it uses.
func (p pair) killEachHost(database, table string) {
	p.T.Helper()
	progress := p.rowCount(database + "." + table)
	p.killHost(1-p.killMaster(database, progress), progress)
}

// checkWriter expects that a program stores exactly the readings in its input, and prints summary.
func (p pair) checkWriter(writer *programs.Process, database, summary string) {
	p.T.Helper()
	stop := feedReadings(p.T, writer)
	p.killEachHost(database, "pumps")
	sent := stop()
	if out := writer.Wait(maxClientDelay); !strings.Contains(out, summary) {
		p.T.Errorf("the output lacks %q", summary)
	}
	if stored := p.storedReadings(database); !slices.Equal(stored, sent) {
		p.T.Errorf("stored %d readings, sent %d:\n%q\n%q", len(stored), len(sent), stored, sent)
	}
}

func TestGo(t *testing.T) {
	t.Parallel()
	p := installPair(t)
	program := filepath.Join(t.TempDir(), "example")
	p.command("go", "build", "-o", program, example("go")).Start().Wait(5 * time.Minute)
	p.checkWriter(p.command(program), "plant", "pump 0: last flow ")
}

func TestNode(t *testing.T) {
	t.Parallel()
	for _, script := range []string{"influx.js", "influxdb-client.js"} {
		t.Run(script, func(t *testing.T) {
			t.Parallel()
			p := installPair(t)
			node := p.command("node", example("node/"+script))
			node.Env = append(node.Env, "NODE_PATH="+installed("node/node_modules"))
			p.checkWriter(node, "plant", "readings stored: ")
		})
	}
}

// TestMQTT also kills Telegraf, while it holds messages that it has not written.
func TestMQTT(t *testing.T) {
	t.Parallel()
	p := installPair(t)
	broker, agent, stop := p.startMQTT("plant")
	p.killEachHost("plant", "pumps")
	p.awaitProgress("in receiving messages", func() int { return broker.CountLog("Sending PUBLISH") })
	agent.StopWith(syscall.SIGKILL)
	agent.Start()
	p.awaitReadings("plant", stop())
}

// startMQTT starts a broker, and Telegraf with an output to database. It publishes readings until stop
// is called, as feedReadings does.
func (p pair) startMQTT(database string) (broker, agent *programs.Process, stop func() []string) {
	broker = p.startBroker()
	agent = p.telegraf(tempConfig(p.T, p.collectorConfig(database, pumpFlags(broker)...))).Start()
	return broker, agent, feedReadings(p.T, p.publisher(broker))
}

func (p pair) startBroker() *programs.Process {
	broker := p.command(installed("mosquitto/env/sbin/mosquitto"))
	host, port, _ := strings.Cut(broker.HTTP, ":")
	config := fmt.Sprintf("include_dir %s\nlistener %s %s\nallow_anonymous true\nlog_type all\n", example("mosquitto"), port, host)
	broker.Args = []string{"-c", tempConfig(p.T, config)}
	awaitOutput(p.T, broker.Start(), " running")
	return broker
}

// publisher waits for a subscriber, and prepares a process that publishes each line of its input.
func (p pair) publisher(broker *programs.Process) *programs.Process {
	awaitOutput(p.T, broker, "Sending SUBACK")
	host, port, _ := strings.Cut(broker.HTTP, ":")
	return p.command(installed("mosquitto/env/bin/mosquitto_pub"), "-h", host, "-p", port, "-t", "plant/pumps", "-q", "1", "-l")
}

// awaitReadings waits until database has exactly the readings that were sent.
func (p pair) awaitReadings(database string, sent []string) {
	p.T.Helper()
	programs.AwaitAfter(p.T, maxClientDelay, database+" has exactly the readings that were sent", func() (bool, string) {
		stored := p.storedReadings(database)
		return slices.Equal(stored, sent), fmt.Sprintf("%d of %d", len(stored), len(sent))
	})
}

// awaitOutput waits until c has printed text.
func awaitOutput(t testing.TB, c *programs.Process, text string) {
	t.Helper()
	programs.AwaitAfter(t, maxClientDelay, c.Name+" prints "+text, func() (bool, string) { return c.CountLog(text) > 0, "" })
}
