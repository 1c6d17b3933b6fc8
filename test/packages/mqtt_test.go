package packages

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A subscription is a broker and a Telegraf on the arbitrator's machine. Each message becomes a row of plant.pumps.
type subscription struct {
	*machines
	clientID  string // the line of Telegraf's file
	published int    // the number of messages, and the field n of the last one
}

const (
	messagesPerBatch = 100
	countMessages    = `tnode sql -s "SELECT CONCAT('rows=', CAST(COUNT(*) AS VARCHAR(9)), '.') FROM plant.pumps"`
)

// firstMessageMs is a full hour, and message n is n milliseconds later. A new alarm ignores a series after seven days.
var firstMessageMs = time.Now().Add(-48 * time.Hour).Truncate(time.Hour).UnixMilli()

var clientIDLine = regexp.MustCompile(`client_id = ".+"`)

// subscribe replaces the file of Telegraf on the README's site, and waits for the first batch of messages.
func (b *machines) subscribe() *subscription {
	const w = rig.Arbitrator
	b.sh(w, writeFile("/etc/mosquitto/conf.d/queue.conf", string(read(b.t, "../../examples/mosquitto/queue.conf"))))
	b.sh(w, "systemctl start mosquitto")
	file := b.addMQTTCollector(rig.A, "pumps")
	b.sh(w, writeFile("/etc/telegraf/telegraf.d/tnode.conf", file)+"systemctl restart telegraf")

	// The broker discards messages until the first subscription, so the batch is repeated.
	s := &subscription{machines: b, clientID: clientIDLine.FindString(file)}
	b.wait("Telegraf to subscribe", func() bool {
		s.published = 0
		s.publish()
		out, _ := b.try(rig.A, countMessages) // it fails until the table exists
		return strings.Contains(out, s.wantedCount())
	})
	return s
}

// addMQTTCollector creates an account on a host, and returns its file for Telegraf.
func (b *machines) addMQTTCollector(name, account string) string {
	const options = "--database plant --for mqtt --topic plant/pumps --measurement pumps --time-key time"
	return b.sh(name, "tnode collector add "+account+" "+options+" 2>/dev/null")
}

// publish sends the next batch of messages to the broker.
func (s *subscription) publish() {
	const loop = `for n in $(seq %d %d); do echo "{\"time\": $((%d + n)), \"n\": $n}"; done | mosquitto_pub -q 1 -t plant/pumps -l`
	s.sh(rig.Arbitrator, fmt.Sprintf(loop, s.published+1, s.published+messagesPerBatch, firstMessageMs))
	s.published += messagesPerBatch
}

func (s *subscription) wantedCount() string { return fmt.Sprintf("rows=%d.", s.published) }

// awaitMessages waits until a host returns a row for each published message.
func (s *subscription) awaitMessages(name string) {
	s.t.Helper()
	s.awaitOutput(name, countMessages, s.wantedCount())
}

// checkSession checks that a new file from a host would resume the session at the broker, with its backlog.
func (s *subscription) checkSession(name string) {
	s.t.Helper()
	got := clientIDLine.FindString(s.addMQTTCollector(name, "successor"))
	if got == "" || got != s.clientID {
		s.t.Errorf("a new file for Telegraf has %q, want %q", got, s.clientID)
	}
	s.sh(name, "tnode sql -s 'DROP USER successor'")
}
