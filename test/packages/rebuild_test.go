package packages

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const maxRebuildCommands = 5

// TestBurntSite destroys both data hosts while messages queue at the broker, and rebuilds them as the guide says.
// Telegraf, which runs beside the arbitrator and the broker, is not touched.
func TestBurntSite(t *testing.T) { rebuildSite(t, "now", false) }

// TestBurntSiteOfPreviousRelease rebuilds from a backup of the previous release, on machines with other names.
// The arbitrator survives with that release, and Telegraf with the old names and the old ca.crt.
func TestBurntSiteOfPreviousRelease(t *testing.T) { rebuildSite(t, "previous", true) }

// rebuildSite rebuilds, with the packages of this tree, a site that has run those of a version.
// If renamed is true, the new machines are a2 and b2, and the old names are their aliases.
func rebuildSite(t *testing.T, version string, renamed bool) {
	const guide = "guides/repair/restore.md#rebuild-a-lost-site"
	b, trustMailServer := readmeSite(t, version)
	key := regexp.MustCompile(`AGE-SECRET-KEY-PQ-1\w+`).FindString(b.printed)
	mqtt := b.subscribe()
	oldClients := b.clients(b.trusted())
	b.sh(rig.A, "tnode backup schedule /mnt/nas")
	share := b.sh(rig.A, "tar -C /mnt/nas -cz . | base64") // the share of these machines is in their memory

	for _, name := range []string{rig.A, rig.B} {
		b.destroy(name)
	}
	for range 5 {
		mqtt.publish()
	}
	b.version = "now"
	for _, name := range []string{rig.A, rig.B} {
		b.mountDisk(name)
		b.start(name)
		b.sh(name, trustMailServer)
	}
	for chunk := range slices.Chunk([]byte(share), 64<<10) { // an argument is limited to 128 KiB
		b.sh(rig.A, fmt.Sprintf("printf %%s '%s' >>/root/share", chunk))
	}
	b.sh(rig.A, "base64 -d /root/share | tar -C /mnt/nas -xz")

	steps := b.page(guide)
	b.checkEffort(steps, maxRebuildCommands)
	first, forget, second := steps[0], steps[1], steps[2]
	b.sh(rig.A, first.lines[0])
	first.lines = first.lines[1:]
	firstHost := "a.example.com"
	if renamed {
		firstHost = "a2.example.com"
		b.sh(rig.A, "hostname a2.example.com")
		b.sh(rig.B, "hostname b2.example.com")
		first.lines[0] = docs.Command(t, guide, "tnode init --from /mnt/nas x.")
		filledIn([]block{first}, "x.example.com y.example.com", "a2.example.com b2.example.com")
	}
	first.lines[0] = onTerminal(first.lines[0], key)

	refusal, _ := b.try(rig.A, first.lines[0]) // the pattern below checks the failure
	cluster := regexp.MustCompile(`tarbitrator forget --force (\d+)`).FindStringSubmatch(refusal)
	if cluster == nil {
		t.Fatalf("the command for the arbitrator is missing:\n%s", refusal)
	}
	b.follow(filledIn([]block{forget}, "CLUSTER", cluster[1])...)
	b.follow(first, second)

	b.awaitOutput(rig.B, "tnode safe "+firstHost+" && echo confirmed", "confirmed")
	b.awaitHealthy(oldClients)
	mqtt.awaitMessages(rig.B)
	mqtt.checkSession(rig.A)
	if renamed {
		b.sh(rig.A, remoteSQL("b2", "SHOW DNODES"))
	}
	b.awaitOutput(rig.A, "tnode backup verify /mnt/nas && echo verified", "verified")
	b.killAndAwaitMail(rig.A, "raised: HOST_OFFLINE dnode 1")
	mqtt.publish()
	mqtt.awaitMessages(rig.B)
}
