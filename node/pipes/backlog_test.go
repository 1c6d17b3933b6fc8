package pipes

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// The source of a DELETE may lack the rows that this cluster wrote while its own pipe was behind.
func TestRowsThatADeleteCannotHaveSeen(t *testing.T) {
	behind := removalWatch{piped: true, backlogFrom: noon, backlogTo: noon.Add(time.Hour)}
	for _, c := range []struct {
		name       string
		watch      removalWatch
		ran, delay time.Duration // since noon, and until it arrived
		since      hlc.Timestamp
		lacks      bool
	}{
		{"without a pipe back", removalWatch{}, 0, 0, 0, true},
		{"before the backlog", behind, -time.Second, 0, 0, false},
		{"in its first second", behind, 0, 0, hlc.At(noon), true},
		{"in its last second", behind, time.Hour - time.Second, 0, hlc.At(noon), true},
		{"after it", behind, time.Hour, 0, 0, false},
		{"just in time", behind, time.Hour, lateDropMargin - time.Second, 0, false},
		{"after an outage", behind, time.Hour, lateDropMargin + time.Second, 0, true},
	} {
		var x apply.Deletion
		x.ID, x.HLCTime = noon.Add(c.ran).UnixMilli(), hlc.At(noon.Add(c.ran+c.delay))
		if since, lacks := c.watch.lackedSince(x); since != c.since || lacks != c.lacks {
			t.Errorf("%s: got %v and %t, want %v and %t", c.name, since, lacks, c.since, c.lacks)
		}
	}
}

// A delivered DELETE is reported only if it hides a row that this cluster wrote after its own pipe fell behind.
func TestDeleteIsReportedOnlyForUnshippedRows(t *testing.T) {
	for _, c := range []struct {
		name       string
		bySource   bool
		backlogAge time.Duration // when the row is written
		reported   bool
	}{
		{"written here during the backlog", false, time.Millisecond, true},
		{"written here before it", false, -time.Second, false},
		{"the last row that was shipped", false, 0, false},
		{"written by the source", true, time.Millisecond, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			source, sink := replica.NewSites(t, vnode.Config{})
			source.Exec(vtest.CreateSensor("t"))
			source.Must(vtest.Exchange(source, sink))

			writer := sink
			if c.bySource {
				writer = source
			}
			writer.Exec(vtest.InsertInto("t", 1, 1, 1))
			written := vtest.LiveView(t, writer).Applied().HLCTime.Time()
			source.Must(source.Ship(sink))
			source.Exec(op.Delete{Table: "t", Range: store.AllTime})
			source.Must(source.Ship(sink))

			w := removalWatch{piped: true, backlogFrom: written.Add(-c.backlogAge), backlogTo: written.Add(time.Hour)}
			found := w.checkDeletes(t.Context(), sink.Replica.(*vnode.Vnode), "d", sink.Cluster)
			if len(w.deletes) != 1 || (len(found) > 0) != c.reported {
				t.Errorf("got %v for the deletions %v, want a finding: %t", found, w.deletes, c.reported)
			}
		})
	}
}
