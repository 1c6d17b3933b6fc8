package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// LogPin implements Retainer. The last value "hold n" sets the pin, and "hold 0" removes it.
func (m *listMachine) LogPin() (after id.Index, held bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, value := range slices.Backward(m.applied) {
		if text, ok := strings.CutPrefix(value, "hold "); ok {
			n, _ := strconv.Atoi(text)
			return id.Index(n), n != 0
		}
	}
	return 0, false
}

// write proposes value the given number of times, and waits for checkpoints and log compaction.
func (r *testHost) write(t *testing.T, value string, times int) {
	t.Helper()
	for range times {
		if _, err := r.Propose(t.Context(), 2, []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(2 * checkpointInterval)
}

func wantLogAfter(t *testing.T, want id.Index, hosts ...*testHost) {
	t.Helper()
	for _, h := range hosts {
		if got := h.log.Groups()[0].Start.Index; got != want {
			t.Fatalf("the log of %c begins after %d, want %d", h.uuid[0], got, want)
		}
		if _, err := h.Committed(t.Context(), 2, want-1, 1); !errors.Is(err, ErrLogCompacted) {
			t.Fatalf("entry %d: got %v, want %v", want, err, ErrLogCompacted)
		}
	}
}

func values(entries []Entry) (text string) {
	for _, e := range entries {
		text += fmt.Sprintf("%d:%s ", e.Index, e.Data)
	}
	return text
}

// This test checks P6 on both the leader and the follower.
func TestPinnedLogCompactedOnlyOverBudgetOrOnLowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		master.write(t, "hold 3", 1)
		master.write(t, "x", 97) // up to entry 100
		wantLogAfter(t, 3, master, other)

		cl.kill(other)
		other = cl.restart(t, other)
		if got, err := other.Committed(t.Context(), 2, 3, 2); values(got) != "4:x 5:x " {
			t.Errorf("after a restart: got %q, %v", values(got), err)
		}
		master.write(t, "x", 9)
		wantLogAfter(t, 3, master, other)

		master.write(t, "hold 20", 1) // entry 110
		wantLogAfter(t, 20, master, other)

		other.RetainAtMost(2, 50*100)
		master.DiskTight(10 * 100)
		time.Sleep(checkpointInterval)
		wantLogAfter(t, 60, other)
		wantLogAfter(t, 100, master)

		master.write(t, "hold 0", 1)
		wantLogAfter(t, 111, master, other)
	})
}

func TestCommittedOmitsUncommittedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		master.write(t, "hold 3", 1)
		cl.isolated.Store(master)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := master.Propose(ctx, 2, []byte("undone")); !errors.Is(err, ErrUnknownOutcome) {
			t.Fatal(err)
		}
		if got, err := master.Committed(ctx, 2, 3, 100); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("cut off: got %q, %v", values(got), err)
		}
		r := master.replica(2)
		r.mu.Lock()
		if n := len(r.mu.readers); n != 0 {
			t.Errorf("a cancelled call has left %d waiters", n)
		}
		r.mu.Unlock()
		cl.isolated.Store(nil)
		if err := other.ChangeMembers(t.Context(), 2, Change{AddLearner: []Member{{Replica: 4, UUID: id.UUID{'c'}}}}); err != nil {
			t.Fatal(err)
		}
		other.write(t, "done", 1)
		if got, err := master.Committed(t.Context(), 2, 3, 1000); values(got) != "4: 5: 6:done " {
			t.Errorf("got %q, %v, want an election, a membership change and a value", values(got), err)
		}
	})
}

func TestCommittedAnywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		master.RetainAtMost(2, 100)
		master.write(t, "hold 3", 1)
		master.write(t, "x", 7)
		wantLogAfter(t, 9, master)
		if got, err := master.CommittedAnywhere(t.Context(), 2, 3, 2); values(got) != "4:x 5:x " {
			t.Errorf("got %q, %v", values(got), err)
		}
		if _, err := master.CommittedAnywhere(t.Context(), 2, 2, 2); !errors.Is(err, ErrLogCompacted) {
			t.Errorf("entries that no member has: %v", err)
		}
		if _, err := other.serveReadLog(t.Context(), id.UUID{'z'}, appendUvarints(nil, 2, 3, 1)); !errors.Is(err, core.ErrNotMember) {
			t.Errorf("request from a non-member: %v", err)
		}
		cl.kill(other)
		if _, err := master.CommittedAnywhere(t.Context(), 2, 3, 2); !errors.Is(err, ErrLogCompacted) {
			t.Errorf("without that member: %v", err)
		}
	})
}

// FuzzLent checks that a log response is either rejected or holds at least one entry, without
// gaps, and that no request from a non-member is served.
func FuzzLent(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add([]byte{2, 1, 'x', 3, 0})
	f.Fuzz(func(t *testing.T, resp []byte) {
		if _, err := new(Host).serveReadLog(t.Context(), id.UUID{1}, resp); err == nil {
			t.Error("a request from a non-member was served")
		}
		if got, err := parseLogResponse(resp, 7); err == nil && got[len(got)-1].Index != id.Index(7+len(got)) {
			t.Errorf("got %q", values(got))
		}
	})
}
