package packages

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const maxRebuildCommands = 5

// TestBurntSite destroys both data hosts while messages queue at the broker, and rebuilds them as the guide says.
// Telegraf, which runs beside the arbitrator and the broker, is not touched.
func TestBurntSite(t *testing.T) {
	const w = rig.Arbitrator
	b := boot(t)
	trustMailServer := b.startMailServer()
	for _, name := range rig.AllMachines {
		b.sh(name, trustMailServer)
	}
	b.installTelegraf()
	b.followInstallation()
	key := regexp.MustCompile(`AGE-SECRET-KEY-PQ-1\w+`).FindString(b.printed)

	b.sh(w, writeFile("/etc/mosquitto/conf.d/queue.conf", string(read(t, "../../examples/mosquitto/queue.conf")))+"systemctl start mosquitto")
	file := b.sh(rig.A, "tnode collector add pumps --database plant --for mqtt --topic plant/pumps --measurement pumps --time-key time 2>/dev/null")
	b.sh(w, writeFile("/etc/telegraf/telegraf.d/tnode.conf", file)+"systemctl restart telegraf")
	publish := func(from, to int) string {
		return fmt.Sprintf(`for n in $(seq %d %d); do echo "{\"time\": $((1798416000000 + n)), \"n\": $n}"; done | mosquitto_pub -q 1 -t plant/pumps -l`, from, to)
	}
	const count = `tnode sql -s "SELECT CONCAT('rows=', CAST(COUNT(*) AS VARCHAR(9)), '.') FROM plant.pumps"`
	b.wait("Telegraf to subscribe", func() bool {
		b.sh(w, publish(1, 100))
		out, _ := b.try(rig.A, count) // it fails until the table exists
		return strings.Contains(out, "rows=100.")
	})
	b.sh(rig.A, "tnode backup schedule /mnt/nas")
	share := b.sh(rig.A, "tar -C /mnt/nas -cz . | base64") // the share of these machines is in their memory

	for _, name := range []string{rig.A, rig.B} {
		b.destroy(name)
	}
	b.sh(w, publish(101, 600))
	for _, name := range []string{rig.A, rig.B} {
		b.mountDisk(name)
		b.start(name)
		b.sh(name, trustMailServer)
	}
	for chunk := range slices.Chunk([]byte(share), 64<<10) { // an argument is limited to 128 KiB
		b.sh(rig.A, fmt.Sprintf("printf %%s '%s' >>/root/share", chunk))
	}
	b.sh(rig.A, "base64 -d /root/share | tar -C /mnt/nas -xz")

	steps := b.page("guides/repair/restore.md#rebuild-a-lost-site")
	b.checkEffort(steps, maxRebuildCommands)
	first, forget, second := steps[0], steps[1], steps[2]
	b.sh(rig.A, first.lines[0])
	first.lines = []string{onTerminal(first.lines[1], key)}
	refusal, _ := b.try(rig.A, first.lines[0]) // the pattern below checks the failure
	cluster := regexp.MustCompile(`tarbitrator forget --force (\d+)`).FindStringSubmatch(refusal)
	if cluster == nil {
		t.Fatalf("the command for the arbitrator is missing:\n%s", refusal)
	}
	b.follow(filledIn([]block{forget}, "CLUSTER", cluster[1])...)
	b.follow(first, second)

	b.awaitOutput(rig.B, "tnode safe a.example.com && echo confirmed", "confirmed")
	b.awaitOutput(rig.B, count, "rows=600.")
	b.awaitOutput(rig.A, "tnode backup verify /mnt/nas && echo verified", "verified")
	b.killAndAwaitMail(rig.A, "raised: HOST_OFFLINE dnode 1")
	b.sh(w, publish(601, 700))
	b.awaitOutput(rig.B, count, "rows=700.")
}
