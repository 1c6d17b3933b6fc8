package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// The creator of alarm_log could read the values of all databases, and stop their alerts.
func TestNoAccountClaimsAlarmDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE USER guest PASS 'something' CREATEDB 1", "CREATE USER mirror PASS 'something' CREATEDB 1", "GRANT REPLICATE ON *.* TO mirror")
		for _, user := range []string{"guest", "mirror"} {
			sink := pipes.NewClient(meta.PipeSink{URLs: []string{"http://" + c.Hosts[0].HTTP}, User: user, Password: "something"})
			defer sink.Close()
			_, byPipe := sink.Handshake(t.Context(), replication.HandshakeRequest{
				Stream: op.StreamID{Source: 77, Group: 2, Pipe: 1}, Database: meta.AlarmDatabase, Options: meta.DefaultOptions(),
			})
			_, bySQL := c.As(user, "something").Exec(t.Context(), "CREATE DATABASE alarm_log")
			for _, err := range []error{byPipe, bySQL} {
				if !strings.Contains(fmt.Sprint(err), "alarm_log is reserved") {
					t.Errorf("%s: got %v, want a refusal of the name", user, err)
				}
			}
		}
		c.Exec("CREATE DATABASE alarm_log")
	})
}

func TestHubReceivesAlarmHistory(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		ship, hub := twoSites(t)
		ship.Run(t, "CREATE DATABASE plant VGROUPS 1", "CREATE STABLE plant.tanks (ts TIMESTAMP, level INT) TAGS (deck INT)",
			"CREATE ALARM tank_full ON plant.tanks WHEN level > 90", "ALTER DATABASE alarm_log REPLICATE 1")
		options := pipe.StartOptions{Site: "ship7", Databases: []string{meta.AlarmDatabase}, Interval: new(time.Duration), Wait: true}
		must(t, tool(t, ship, hub, oneWay).Start(t.Context(), options))

		ship.Run(t, "INSERT INTO plant.t1 USING plant.tanks TAGS (1) VALUES (NOW, 97)")
		hub.AwaitRows(t, "SELECT reading FROM alarm_log_ship7.history", "reading=level=97")
	})
}
