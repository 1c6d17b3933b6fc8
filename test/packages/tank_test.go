package packages

import (
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A tank is a sensor on the arbitrator's machine. It sends a numbered reading to Telegraf every second.
type tank struct{ *machines }

const tankSensor = `echo 50 >/run/level
systemd-run --unit=tank bash -c 'for ((n = 1; ; n++)); do
	echo "tanks,tank=north level=$$(</run/level),n=$${n}i" >/dev/tcp/127.0.0.1/8094 && echo $$n >/run/sent || exit; sleep 1
done'`

func (b *machines) startTank() tank {
	const w = rig.Arbitrator
	b.sh(w, writeFile("/etc/telegraf/telegraf.d/tank.conf", "[[inputs.socket_listener]]\nservice_address = 'tcp://127.0.0.1:8094'"))
	b.sh(w, "systemctl restart telegraf")
	b.awaitOutput(w, ": >/dev/tcp/127.0.0.1/8094 && echo open", "open")
	b.sh(w, tankSensor)
	b.awaitOutput(rig.A, "tnode sql -s 'SELECT tank FROM plant.tanks LIMIT 1'", "north")
	return tank{b}
}

// fill keeps the tank at a level for some time.
func (k tank) fill(level int, d time.Duration) {
	k.sh(rig.Arbitrator, fmt.Sprintf("echo %d >/run/next; mv /run/next /run/level", level))
	time.Sleep(d)
}

// awaitAllReadings waits until the site has every reading up to the present one.
func (k tank) awaitAllReadings() {
	k.sh(rig.Arbitrator, "systemctl is-active tank")
	var sent string
	k.wait("the number of the last reading", func() bool {
		sent = strings.TrimSpace(k.sh(rig.Arbitrator, "cat /run/sent")) // empty while the sensor writes it
		return sent != ""
	})
	count := `tnode sql -s "SELECT CONCAT('rows=', CAST(COUNT(*) AS VARCHAR(9)), '.') FROM plant.tanks WHERE n <= ` + sent + `"`
	k.awaitOutput(rig.A, count, "rows="+sent+".")
}
