package guides

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// installPair installs a pair like the README's, with other names in place of a, b and w.
func installPair(t *testing.T, n *readme.Network, a, b, w string) *readme.Site {
	t.Helper()
	names := strings.NewReplacer(" a.", " "+a+".", " b.", " "+b+".", " w.", " "+w+".")
	return n.Install(names.Replace(readme.Command(t, "tnode init ")))
}

func TestHub(t *testing.T) {
	t.Parallel()
	const page = "guides/sites/hub.md"
	n := readme.NewNetwork(t)
	hub, ship := installPair(t, n, "h1", "h2", "w"), n.Install(docs.Command(t, page, "tnode init "))
	g := newGuide(t, map[string]*readme.Machine{"the hub": hub.Hosts[0], "ship7": ship.Hosts[0]}, page)
	generatePassword(t, page, "ship7.txt", hub.Hosts[0], ship.Hosts[0])
	hub.CopyCA(ship.Hosts[0], "hub.crt")
	ship.Run(t, "CREATE STABLE plant.pumps (ts TIMESTAMP, flow DOUBLE) TAGS (hall INT)",
		"INSERT INTO plant.p1 USING plant.pumps TAGS (1) VALUES (NOW - 5h, 10) (NOW - 3h, 15)")

	g.follow(t, "Add a site")
	g.follow(t, "Add a site", "pipe hub", "copied 2 rows")
	g.follow(t, "Add a site", "plant_ship7", "12.5")
	g.follow(t, "Watch the sites", "plant_ship7", "connected")

	hub.Run(t, docs.Command(t, "reference/hub.md#check-a-site", "GRANT"))
	ship.Hosts[0].Run(t, docs.Command(t, "reference/hub.md#check-a-site", "tnode pipe check"), "equal")

	g.follow(t, "Send only summaries")
	g.follow(t, "Send only summaries", "Running")
	ship.AwaitRows(t, "SELECT COUNT(*) AS n FROM history.pumps WHERE _n > 0", "n=2")
	ship.Hosts[0].Run(t, docs.Command(t, page, "tnode pipe restart hub")) // sends the summaries before the interval has passed
	g.await(t, "Send only summaries", "history_ship7", "12.")
	g.checkComplete(t)
}
