package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

const shipPassword = "known to ship7"

// startAsSite sends the database plant to a hub, without an interval.
func startAsSite(t *testing.T, ship, hub *site, name string) {
	t.Helper()
	options := pipe.StartOptions{Site: name, Databases: []string{"plant"}, Interval: new(time.Duration), Wait: true}
	must(t, tool(t, ship, hub, oneWay).Start(t.Context(), options))
}

// TestStolenAccountRemovesNothing uses the account of ship7 for SQL and for crafted requests.
func TestStolenAccountRemovesNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		ship, hub := twoSites(t)
		ship.Run(t, "CREATE DATABASE plant VGROUPS 1", "CREATE STABLE plant.pumps (ts TIMESTAMP, flow INT) TAGS (deck INT)",
			"INSERT INTO plant.p1 USING plant.pumps TAGS (1) VALUES (NOW, 1)")
		startAsSite(t, ship, hub, "ship7")
		hub.Run(t, "CREATE DATABASE plant_ship8 VGROUPS 1", "CREATE TABLE plant_ship8.p1 (ts TIMESTAMP, flow INT)",
			"CREATE USER ship7 PASS '"+shipPassword+"'", "GRANT UPLOAD ON plant_ship7.* TO ship7")
		config := client.DefaultConfig()
		config.User, config.Password = "ship7", shipPassword
		thief := programs.DialWith(t, config, hub.Process)
		for _, statement := range []string{
			"SELECT * FROM plant_ship8.p1", "SELECT * FROM plant_ship7.p1", "DELETE FROM plant_ship7.p1", "DROP STABLE plant_ship7.pumps",
			"ALTER DATABASE plant_ship7 KEEP 1d", "DROP DATABASE plant_ship7", "SHOW REPLICATION SOURCES",
		} {
			testhost.CheckRejected(t, thief, statement, client.CodeDenied, "")
		}
		sink := pipes.NewClient(meta.PipeSink{URLs: []string{"http://" + hub.HTTP}, User: "ship7", Password: shipPassword})
		defer sink.Close()
		stream := op.StreamID{Source: 77, Group: 2, Pipe: 1}
		handshake := replication.HandshakeRequest{Stream: stream, Database: "plant_ship7", Options: meta.DefaultOptions(), Merge: true, NoRemovals: true}
		resp, err := sink.Handshake(t.Context(), handshake)
		if err != nil {
			t.Fatal(err)
		}
		stream.Sink = resp.Origin
		drop := func(database string, noRemovals bool, ahead time.Duration) error {
			var batch op.PipeBatchWriter
			at := hlc.At(time.Now().Add(ahead))
			batch.AddSchema(&op.SchemaDef{Name: "pumps", TableTombstone: catalog.TableTombstone{TableSince: at, DroppedAt: at}})
			d := delta.Delivery{Stream: stream, StreamCheckpoint: resp.Checkpoints[0], NoRemovals: noRemovals, Payload: batch.Encode(nil)}
			_, err := sink.Deliver(t.Context(), replication.DeliveryRequest{Database: database, Group: resp.Groups[0], Delivery: d})
			return err
		}
		for want, err := range map[string]error{
			"has only UPLOAD":              drop("plant_ship7", false, 0),
			"has no UPLOAD on plant_ship8": drop("plant_ship8", true, 0),
			"at the source":                drop("plant_ship7", true, 2*time.Hour),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		if err := drop("plant_ship7", true, 0); err != nil { // accepted, but without effect
			t.Error(err)
		}
		hub.Show(t, "SELECT flow FROM plant_ship7.p1").Want(t, 1)
		hub.Show(t, "SHOW plant_ship8.TABLES").Want(t, 1)
	})
}

// A site sends a column of an unknown type through each host of the hub, so one batch is forwarded.
func TestHubRefusesMalformedBatch(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.Pair(t)
		programs.Query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		programs.Query(t, c, "CREATE USER ship7 PASS '"+shipPassword+"'")
		programs.Query(t, c, "GRANT UPLOAD ON d.* TO ship7")
		schema := catalog.NewSchema([]col.Column{{Name: "ts", Type: col.TypeTimestamp}, {Name: "v", Type: col.TypeInt}}, nil, 0, 1)
		schema.Columns[0].Type = col.TypeGeometry + 1
		var batch op.PipeBatchWriter
		batch.AddSchema(&op.SchemaDef{Schema: schema})
		payload := batch.Encode(nil)
		for _, h := range []*programs.Process{a, b} {
			sink := pipes.NewClient(meta.PipeSink{URLs: []string{"http://" + h.HTTP}, User: "ship7", Password: shipPassword})
			defer sink.Close()
			programs.AwaitSeen(t, "the hub refuses the batch", func() (bool, string) {
				stream := op.StreamID{Source: 77, Group: 2, Pipe: 1}
				resp, err := sink.Handshake(t.Context(), replication.HandshakeRequest{Stream: stream, Database: "d", Options: meta.DefaultOptions(), NoRemovals: true})
				if err == nil {
					stream.Sink = resp.Origin
					d := delta.Delivery{Stream: stream, NoRemovals: true, Payload: payload}
					_, err = sink.Deliver(t.Context(), replication.DeliveryRequest{Database: "d", Group: resp.Groups[0], Delivery: d})
				}
				return err != nil && strings.Contains(err.Error(), "bad type"), fmt.Sprint(err)
			})
		}
		programs.AwaitInSync(t, c)
	})
}

func TestSiteGetsBothReplicasOfAPair(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, hub, _, atHub := testhost.Pair(t)
		ship, atSite := testhost.Single(t)
		programs.Query(t, atSite, "CREATE DATABASE plant VGROUPS 1")
		startAsSite(t, siteOf(t, ship), siteOf(t, hub), "ship7")
		if created := fmt.Sprint(programs.Query(t, atHub, "SHOW CREATE DATABASE plant_ship7").Data); !strings.Contains(created, "REPLICA 2") {
			t.Errorf("got %s, want REPLICA 2", created)
		}
	})
}
