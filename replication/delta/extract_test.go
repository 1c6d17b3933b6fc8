package delta_test

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// firstBlock returns the first block of rows in a batch.
func firstBlock(t *testing.T, batch *delta.Batch) (b op.PipedBlock) {
	t.Helper()
	d := unpack.Checked(op.DecodePipeBatch(new(unpack.Checked(batch.Payloads[0][0].Bytes))).Blocks)
	if !op.DecodePipedBlock(&d, &b) {
		t.Fatalf("the batch has no block: %v", d.Err())
	}
	return b
}

// In an older log of a relay, some paths end with the relay itself.
func TestMarkOfFifthReleaseIsNotForwarded(t *testing.T) {
	origin, relay := replica.NewSites(t, vnode.Config{})
	origin.Exec(op.CreateTable{Name: "d", Columns: vtest.CreatePumps.Columns})
	origin.Must(vtest.Exchange(origin, relay))
	origin.Exec(vtest.InsertInto("d", 1, 1, 1))
	row := firstBlock(t, extract(origin, relay, func(*delta.Sink) {}))

	path, stream := []id.Cluster{origin.Cluster, relay.Cluster}, origin.Sink(relay).Stream
	checkpoint := relay.StreamCheckpoint(stream)
	checkpoint.Count++
	var chain op.BlockChain
	marked := chain.Append(checkpoint.Append(stream.Key()), relay.Table("d").ID, row.Newest, path, row.Block)
	_, err := relay.Propose(t.Context(), op.KindDeliver, marked)
	relay.Must(err)

	toThird := extract(relay, origin, func(third *delta.Sink) { third.Stream.Sink = relay.Cluster + 1 })
	if got := firstBlock(t, toThird).Path; !slices.Equal(got, path) {
		t.Errorf("got the path %v, want %v", got, path)
	}
	if back := extract(relay, origin, func(*delta.Sink) {}); back.Rows != 0 {
		t.Errorf("%d rows return to their origin", back.Rows)
	}
}
