package delta_test

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// The origin and the relay both have a pipe to a third cluster.
func TestRelayForwardsRowsThatTheOriginExpiresSooner(t *testing.T) {
	const relayKeep = 30 * 24 * time.Hour
	for name, c := range map[string]struct {
		originKeep time.Duration
		forwarded  int64
	}{
		"shorter KEEP":            {relayKeep / 2, 1},
		"equal KEEP":              {relayKeep, 0},
		"longer KEEP":             {relayKeep * 2, 0},
		"origin of release 0.4.0": {0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			origin, relay := replica.NewSites(t, vnode.Config{Keep: relayKeep})
			origin.Must(vtest.Exchange(origin, relay))
			origin.Exec(op.CreateTable{Name: "d", Columns: vtest.CreatePumps.Columns}, vtest.InsertInto("d", 1, 1, 1))

			stream := origin.Sink(relay).Stream
			_, err := delta.Deliver(t.Context(), relay, delta.Delivery{
				Stream:           stream,
				StreamCheckpoint: relay.StreamCheckpoint(stream),
				SourceKeep:       c.originKeep,
				Payload:          extract(origin, relay, func(*delta.Sink) {}).Payloads[0][0].Bytes,
			}, delta.DeliverOptions{Piped: true, Owns: vtest.OwnsAll})
			relay.Must(err)

			batch := extract(relay, origin, func(third *delta.Sink) {
				third.Stream.Sink = relay.Cluster + 1
				third.Direct = []id.Cluster{origin.Cluster}
			})
			if batch.Rows != c.forwarded || batch.Filtered != 1-c.forwarded {
				t.Errorf("the relay forwards %d rows and omits %d; want %d of 1 forwarded", batch.Rows, batch.Filtered, c.forwarded)
			}
		})
	}
}
