package host

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// A directory whose recovery was interrupted does not start; one whose recovery
// is done knows its replicas by their new ids, and whom it gave up, for ever.
func TestRecoveryIsAllOrNothing(t *testing.T) {
	dir, lost := t.TempDir(), id.UUID{1}
	again := func(r *Record) *Record {
		t.Helper()
		if r != nil {
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
		r, err := OpenRecord(dir)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := again(nil)
	if err := r.put(replicaRecord{Group: 1, Replica: 2, Phase: phaseMade}, replicaRecord{Group: 5, Replica: 2, Phase: phaseCreating}); err != nil {
		t.Fatal(err)
	}
	plan := Recovery{At: time.Unix(1e9, 0), On: "b:6030", Replicas: []mnode.Renumbered{{Group: 1, From: 2, To: 1004}}, GivenUp: []id.UUID{lost}}
	if err := r.BeginRecovery(plan); err != nil {
		t.Fatal(err)
	}
	r = again(r)
	if err := r.CheckRecovered(); err == nil || r.CheckAbandoned(lost) != nil {
		t.Errorf("half way: may start (%v), refuses others (%v)", err, r.CheckAbandoned(lost))
	}
	if err := r.EndRecovery(false); err != nil {
		t.Fatal(err)
	}
	r = again(r)
	defer r.Close()
	if err := r.CheckRecovered(); err != nil {
		t.Errorf("done: %v", err)
	}
	if x, _ := r.replica(1); x.Replica != 1004 {
		t.Errorf("replica of group 1 is %d, want 1004", x.Replica)
	}
	if x, _ := r.replica(5); x.Replica != 2 {
		t.Errorf("replica of group 5, which was never formed, is %d, want 2", x.Replica)
	}
	if err := r.CheckAbandoned(lost); err == nil || !strings.Contains(err.Error(), "given up by tnode recover on b:6030") {
		t.Errorf("a directory that was given up: %v", err)
	}
	if err := r.CheckAbandoned(id.UUID{2}); err != nil {
		t.Errorf("another directory: %v", err)
	}

	if err := r.BeginRecovery(Recovery{GivenUp: []id.UUID{{3}}}); err != nil {
		t.Fatal(err)
	}
	if err := r.EndRecovery(false); err != nil {
		t.Fatal(err)
	}
	if r.CheckAbandoned(lost) == nil || r.CheckAbandoned(id.UUID{3}) == nil {
		t.Error("a second recovery forgets whom the first one gave up")
	}
	if r.IgnoresRejection(lost) {
		t.Error("the word of a host that was given up does not count, and nobody overruled it")
	}
	if err := r.EndRecovery(true); err != nil {
		t.Fatal(err)
	}
	if err := r.MarkOldCopy("found by dnode 1 (a:6030): "+r.CheckAbandoned(lost).Error(), id.UUID{}); err != nil {
		t.Fatal(err)
	}
	if err := r.MayRecover(); err != nil {
		t.Errorf("a host that was given up may never go on, whoever is lost: %v", err)
	}
	if err := r.EndRecovery(true); err != nil || r.OldCopy() != "" {
		t.Errorf("after its recovery it is still refused: %q, %v", r.OldCopy(), err)
	}
	if err := r.MarkOldCopy("found by the arbitrator: it ends at 7", id.UUID{}); err != nil || r.MayRecover() == nil {
		t.Errorf("an old copy may go on: %v", err)
	}
	if !r.IgnoresRejection(lost) || r.IgnoresRejection(id.UUID{2}) {
		t.Error("a survivor over another one heeds it, or heeds nobody")
	}
}

func (r *Record) replica(g id.Group) (replicaRecord, bool) {
	for _, x := range r.get().Replicas {
		if x.Group == g {
			return x, true
		}
	}
	return replicaRecord{}, false
}
