package record

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
)

// A directory with an interrupted recovery does not start. After a completed recovery, the Record
// permanently has the new replica IDs and the abandoned directories.
func TestRecoveryIsAllOrNothing(t *testing.T) {
	dir, lost := t.TempDir(), id.UUID{1}
	reopen := func(r *Record) *Record {
		t.Helper()
		if r != nil {
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
		r, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := reopen(nil)
	if err := r.PutReplicas(Entry{Group: 1, Replica: 2, Phase: PhaseCreated}, Entry{Group: 5, Replica: 2, Phase: PhaseCreating}); err != nil {
		t.Fatal(err)
	}
	plan := Recovery{At: time.Unix(1e9, 0), On: "b:6030", Replicas: []command.Renumbered{{Group: 1, From: 2, To: 1004}}, Abandoned: []id.UUID{lost}}
	if err := r.BeginRecovery(plan); err != nil {
		t.Fatal(err)
	}
	r = reopen(r)
	if err := r.CheckRecovered(); err == nil || r.CheckAbandoned(lost) != nil {
		t.Errorf("interrupted recovery: CheckRecovered = %v, CheckAbandoned = %v", err, r.CheckAbandoned(lost))
	}
	if err := r.EndRecovery(false); err != nil {
		t.Fatal(err)
	}
	r = reopen(r)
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
		t.Errorf("abandoned directory: %v", err)
	}
	if err := r.CheckAbandoned(id.UUID{2}); err != nil {
		t.Errorf("another directory: %v", err)
	}

	if err := r.BeginRecovery(Recovery{Abandoned: []id.UUID{{3}}}); err != nil {
		t.Fatal(err)
	}
	if err := r.EndRecovery(false); err != nil {
		t.Fatal(err)
	}
	if r.CheckAbandoned(lost) == nil || r.CheckAbandoned(id.UUID{3}) == nil {
		t.Error("a second recovery lost an abandoned directory")
	}
	if r.IgnoresRejection(lost) {
		t.Error("a rejection by an abandoned host is ignored without an override")
	}
	if err := r.EndRecovery(true); err != nil {
		t.Fatal(err)
	}
	if err := r.MarkStale("found by dnode 1 (a:6030): "+r.CheckAbandoned(lost).Error(), id.UUID{}); err != nil {
		t.Fatal(err)
	}
	if err := r.CheckRecoverable(); err != nil {
		t.Errorf("an abandoned host cannot be recovered: %v", err)
	}
	if err := r.EndRecovery(true); err != nil || r.StaleReason() != "" {
		t.Errorf("still marked as stale after recovery: %q, %v", r.StaleReason(), err)
	}
	if err := r.MarkStale("found by the arbitrator: it ends at 7", id.UUID{}); err != nil || r.CheckRecoverable() == nil {
		t.Errorf("a stale directory can be recovered: %v", err)
	}
	if !r.IgnoresRejection(lost) || r.IgnoresRejection(id.UUID{2}) {
		t.Error("after an overriding recovery, want only the abandoned host's rejections ignored")
	}
}

func (r *Record) replica(g id.Group) (Entry, bool) {
	for _, x := range r.get().Replicas {
		if x.Group == g {
			return x, true
		}
	}
	return Entry{}, false
}
