package packages

import (
	"bufio"
	"flag"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var unplugged = flag.Duration("unplugged", 2*time.Minute, "how long TestUnpluggedMaster leaves the master unplugged")

// TestUnpluggedMaster sends the README's Telegraf more values than it can buffer, while the master is unplugged.
func TestUnpluggedMaster(t *testing.T) {
	const w, sensors = rig.Arbitrator, 4000
	s := bootSite(t, "now")
	s.setUpAsInReadme()
	s.client = s.clients(s.trusted())
	s.sh(w, writeFile("/etc/telegraf/telegraf.d/sensors.conf", "[[inputs.socket_listener]]\nservice_address = 'tcp://:8094'"))
	s.sh(w, "systemctl restart telegraf")
	s.awaitOutput(w, ": >/dev/tcp/127.0.0.1/8094 && echo open", "open")
	conn, err := net.Dial("tcp", net.JoinHostPort(s.Address(w), "8094"))
	s.must(err)
	defer conn.Close()

	out, start, sent := bufio.NewWriter(conn), time.Now().Unix(), 0
	scan := func() {
		for id := range sensors {
			fmt.Fprintf(out, "opcua,id=s%d value=%d %d000000000\n", id, sent+id, start+int64(sent/sensors))
		}
		sent += sensors
		s.must(out.Flush())
	}
	awaitAll := func(host string) {
		const count = `tnode sql -s "SELECT CONCAT('rows=', CAST(COUNT(*) AS VARCHAR(9)), '.') FROM plant.opcua"`
		s.awaitOutput(host, count, fmt.Sprintf("rows=%d.", sent))
	}
	scan()
	awaitAll(rig.A)
	s.awaitHealthy(s.client)

	master := s.master(s.client)
	s.must(s.Cut(master))
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for range *unplugged / time.Second {
		scan()
		<-tick.C
	}
	awaitAll(dataHosts[1-slices.Index(dataHosts, master)])
	t.Logf("all %d values are stored", sent)

	s.must(s.Plug(master))
	s.awaitHealthy(s.client)
	s.checkReplicas()
}
