package host

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// TestReadinessScripts runs the scripts in testdata/readiness. Each command is an event, and its
// output is the resulting state and the error for clients.
func TestReadinessScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/readiness", func(t *testing.T, path string) {
		var r Readiness
		begun := &meta.View{Users: []meta.User{{Name: "root"}}}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			text := strings.TrimSpace(d.Input)
			switch d.Cmd {
			case "join-failed":
				r = r.joinFailed(Outside, text)
			case "needs-operator":
				r = r.joinFailed(Unadmitted, text)
			case "admitted":
				r = r.admitted()
			case "replicas-run":
				r = r.replicasStarted()
			case "no-record":
				r = r.withView(&meta.View{})
			case "record":
				r = r.withView(begun)
			case "report-refused":
				r = r.rejected(text)
			case "settings-differ":
				r = r.reported(plan.NewUnready(plan.SettingsDiffer, text))
			case "report-accepted":
				r = r.reported(plan.Unready{})
			case "stale":
				r = r.stale(text, "restore the current one")
			default:
				d.Fatalf(t, "no such event")
			}
			if err := r.Err(); err != nil {
				return fmt.Sprintf("%v: %v\n", r.State, err)
			}
			return r.State.String() + "\n"
		})
	})
}

// A client waits only in transient states.
func TestAwaitReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &Host{}
		h.setWaiting(Outside, "nobody answers")
		await := func(ctx context.Context) (took time.Duration, err error) {
			began := time.Now()
			err = h.AwaitReady(ctx, time.Minute)
			return time.Since(began), err
		}
		if took, err := await(t.Context()); took != 0 || err == nil {
			t.Errorf("outside: got %v after %v, want a refusal at once", err, took)
		}
		h.readiness.step(Readiness.admitted)
		if took, err := await(t.Context()); took != time.Minute || err == nil {
			t.Errorf("starting: got %v after %v, want a refusal after a minute", err, took)
		}
		gone, stop := context.WithCancel(t.Context())
		stop()
		if took, err := await(gone); took != 0 || err == nil {
			t.Errorf("starting, and the client has gone: got %v after %v, want a refusal at once", err, took)
		}
		time.AfterFunc(time.Second, func() { h.readiness.step(Readiness.replicasStarted) })
		time.AfterFunc(2*time.Second, func() {
			h.readiness.step(func(r Readiness) Readiness { return r.withView(&meta.View{Users: make([]meta.User, 1)}) })
		})
		if took, err := await(t.Context()); took != 2*time.Second || err != nil {
			t.Errorf("starting, and then it serves: got %v after %v, want nil after 2 s", err, took)
		}
		h.readiness.step(func(r Readiness) Readiness { return r.rejected("it was dropped") })
		if _, err := await(t.Context()); !errors.Is(err, &meta.Error{Code: errcode.NoDnode}) {
			t.Errorf("dropped: got %v, want the code of a dnode that does not exist", err)
		}
	})
}

func TestSingleReplicasDoNotHideACut(t *testing.T) {
	single := consensus.Status{Group: 2, Formed: true, Members: make([]consensus.MemberStatus, 1)}
	replicated := consensus.Status{Group: 3, Formed: true, Members: make([]consensus.MemberStatus, 3)}
	for want, groups := range map[id.Group][]consensus.Status{2: {single}, 3: {single, replicated}} {
		if got := decisiveGroups(groups); len(got) != 1 || got[0].Group != want {
			t.Errorf("got %v, want only vgroup %d", got, want)
		}
	}
}
