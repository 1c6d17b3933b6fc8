package disk

import (
	"context"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// runScrubber runs a new Scrubber for a time, and returns its last progress. Run must not return early,
// because that would stop the host.
func runScrubber(t *testing.T, dir string, every, uptime time.Duration, replicas func() []*vnode.Vnode) plan.Scrub {
	t.Helper()
	s := &Scrubber{Interval: every, DataDir: dir, Replicas: replicas, Log: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithTimeout(t.Context(), uptime)
	defer cancel()
	if err := s.Run(ctx); err != nil || ctx.Err() == nil {
		t.Errorf("every %v: Run returned %v before its context ended", every, err)
	}
	return s.Progress()
}

// The first scrub begins soon after startup, and later ones follow at the interval, whether or not the
// host restarts. A zero interval disables scrubbing.
func TestScrubTimes(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		every, uptime time.Duration
		want          int // in three days
	}{{0, 3 * day, 0}, {time.Hour, 3 * day, 72}, {day, 3 * day, 3}, {day, time.Hour, 3}} {
		synctest.Test(t, func(t *testing.T) {
			dir, scrubs := t.TempDir(), 0
			for range 3 * day / c.uptime {
				runScrubber(t, dir, c.every, c.uptime, func() []*vnode.Vnode { scrubs++; return nil })
			}
			if scrubs != c.want {
				t.Errorf("%+v: %d scrubs in three days", c, scrubs)
			}
		})
	}
}

// A host that never runs long enough for a whole scrub still reads all of its files.
func TestScrubResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const filesEach, monthMillis = 4, 30 * 86_400_000
		var list []*vnode.Vnode
		var total uint64
		for _, g := range []id.Group{3, 2} {
			v := replica.Open(t, g).Vnode
			vtest.Write(t, v, vtest.CreateSensor("x"))
			for month := range int64(filesEach) {
				rows := testrows.Noisy(4000)
				for i := range rows.Timestamps {
					rows.Timestamps[i] = time.Now().UnixMilli() - month*monthMillis + int64(i)
				}
				vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "x", Rows: rows}}})
			}
			vtest.FlushAndCompact(t, v)
			stored, _ := v.Size()
			list, total = append(list, v), total+stored
		}
		uptime := firstScrubDelay + time.Duration(total)*time.Second/scrubRate/3
		dir := t.TempDir()
		var p plan.Scrub
		for starts := 1; ; starts++ {
			before := p.Done
			p = runScrubber(t, dir, 24*time.Hour, uptime, func() []*vnode.Vnode { return list })
			if !p.Ended.IsZero() {
				if before < total*2/3 || p.Round != 24*time.Hour {
					t.Errorf("got %+v after %d of %d bytes", p, before, total)
				}
				return
			}
			if starts > len(list)*(filesEach+1) {
				t.Fatalf("the scrub has read %d of %d bytes after %d starts", p.Done, total, starts)
			}
		}
	})
}

func TestScrubFormat(t *testing.T) {
	want := scrubState{
		Scrub: plan.Scrub{Done: 1, Bytes: 2, Ended: vtest.Now, Round: time.Hour},
		Group: 3, File: 4, Failed: true,
	}
	s := &Scrubber{DataDir: t.TempDir(), state: want}
	s.save()
	content, err := os.ReadFile(s.path())
	vtest.Must(t, err)
	golden.CheckFormat(t, "scrub", content)
	s.state = scrubState{}
	if err := s.load(); err != nil || s.state != want {
		t.Errorf("got %+v, %v, want %+v", s.state, err, want)
	}
}

func FuzzScrubFile(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"done_bytes":1,"bytes":2,"ended":"2000-01-01T00:00:00Z","group":3,"file":4}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		s := &Scrubber{DataDir: t.TempDir()}
		vtest.Must(t, os.WriteFile(s.path(), checkfile.Encode(scrubMagic, content), 0o600))
		if s.load() != nil && s.state != (scrubState{}) {
			t.Errorf("a damaged file has set the state %+v", s.state)
		}
	})
}
