package doctor

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// farAddress reaches a machine's own ports through a high-latency link.
const farAddress = "10.79.0.2"

func TestFarHost(t *testing.T) {
	s := newSite(t)
	s.set(a, "electionTimeout", "200ms")
	s.start(a)
	s.addSlowLink(a, 120*time.Millisecond)
	s.set(a, "secondEp", farAddress)
	s.awaitFinding(a, "critical", "after 100ms without a response")
	s.set(a, "electionTimeout", "500ms")
	s.set(a, "waitReplicaTimeout", "400ms")
	s.awaitFinding(a, "ok", farAddress+" is reachable")
}

func TestFarArbitrator(t *testing.T) {
	s := newSite(t)
	s.start(a) // it only has to accept connections
	s.addSlowLink(a, 1100*time.Millisecond)
	s.set(a, "arbitrator", farAddress+":6030")
	s.awaitFinding(a, "critical", "elections wait only 1s")
}

// addSlowLink gives a machine a TUN device that echoes each packet after a delay, with its addresses
// swapped, which keeps the checksums valid. It avoids netem, which not every kernel has.
func (s site) addSlowLink(name string, roundTrip time.Duration) {
	device := fmt.Sprint("far", roundTrip.Milliseconds())
	line, err := rig.OpenTUN(device)
	s.must(err)
	s.t.Cleanup(func() { line.Close() })
	s.must(exec.Command("ip", "link", "set", device, "netns", s.Namespace(name)).Run())
	s.sh(name, "ip address add 10.79.0.1/24 dev "+device+"; ip link set "+device+" up")
	go func() {
		for {
			packet := make([]byte, 1500)
			n, err := line.Read(packet)
			if err != nil {
				return
			}
			from, to := (*[4]byte)(packet[12:]), (*[4]byte)(packet[16:])
			*from, *to = *to, *from
			time.AfterFunc(roundTrip/2, func() { _, _ = line.Write(packet[:n]) })
		}
	}()
}
