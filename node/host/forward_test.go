package host

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// A master that is busy has done nothing, this time. If an earlier try may have
// run, the answer can't be that nothing was done.
func TestBusyAfterAnUnknownOutcome(t *testing.T) {
	for _, refusal := range []error{consensus.ErrBusy, consensus.ErrDiskFull} {
		_, err := outcome.Decode(1, outcome.Encode(nil, refusal))
		s := leaderSearch{}
		if s.retry(err) {
			t.Errorf("%v: tried again although nothing was done", err)
		}
		if !s.retry(consensus.ErrUnknownOutcome) || !s.retry(err) || !s.mayHaveRun {
			t.Errorf("%v ends the search for an unknown outcome", err)
		}
	}
}

// A statement about the metadata whose answer is lost comes again under its id, so that
// the master knows it and does not say that there is nothing left to drop.
func TestRepeatedStatementIsDoneOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := pair(t)
		createDemo(t, a, 1)
		asked := a
		if s, _ := a.groups.Status(id.Mnode); s.Leader == a.Self() {
			asked = b
		}
		asked.mu.Lock()
		asked.unheard = callPrefix + methodExec
		asked.mu.Unlock()
		if err := asked.Exec(t.Context(), mnode.DropDatabase{Name: "demo"}); err != nil {
			t.Errorf("got %v, want that the database is dropped", err)
		}
		if asked.mu.Lock(); asked.unheard != "" {
			t.Error("no answer was lost")
		}
		asked.mu.Unlock()
	})
}
