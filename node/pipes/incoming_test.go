package pipes

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// After tnode recover, a cluster has a new ID in streams. A stream to the former ID never delivers
// again, and would be listed as a silent source forever.
func TestIncomingStreamsAreThoseToTheCurrentOrigin(t *testing.T) {
	source, sink := replica.NewSites(t, vnode.Config{})
	delivery := vtest.FirstDelivery(source, sink)
	_, err := sink.Deliver(delivery)
	sink.Must(err)
	v := sink.Replica.(*vnode.Vnode)

	got := incomingCheckpoints(sink.Cluster, "d", v)
	if len(got) != 1 || got[0].Stream != delivery.Stream || got[0].Index != delivery.Index {
		t.Errorf("got %+v, want the stream %+v at index %d", got, delivery.Stream, delivery.Index)
	}
	if got := incomingCheckpoints(sink.Cluster+1, "d", v); len(got) > 0 {
		t.Errorf("after a recovery: got %+v, want no stream", got)
	}
}
