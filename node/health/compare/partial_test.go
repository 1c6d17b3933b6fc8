package compare

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

const dayMillis = 86_400_000

// pair is a fakeCluster with two real replicas. Their table has one row on each of some days, which
// count from vtest.Now.
type pair struct {
	*fakeCluster
	t        *testing.T
	log      vtest.Log
	replicas [2]*vnode.Vnode
	inserts  map[int][]byte // the last entry that wrote each day
	planted  []byte         // the follower applies the statements of this entry instead of the next ones
	rowsRead int            // in the slices of the last pass
}

// newPair returns a pair with the given number of days up to today, and one row in each of 2019 and 2100.
func newPair(t *testing.T, days int) *pair {
	p := &pair{fakeCluster: newFakeCluster(), t: t, inserts: map[int][]byte{}}
	for i := range p.replicas {
		cfg := vnode.Config{Dir: t.TempDir(), Group: 2, Cluster: vtest.Cluster}
		v, err := vnode.Open(cfg, 0, &p.log, func() time.Time { return vtest.Now }, slog.New(slog.DiscardHandler))
		vtest.Must(t, err)
		stop := loop.Go(context.Background(), func(ctx context.Context) { v.Run(ctx) })
		t.Cleanup(func() { v.Close(); stop() })
		p.replicas[i], p.view.Groups[0].Members[i].UUID = v, id.UUID{byte(i)}
	}
	p.log.Replica, p.log.After = p.replicas[0], p.replicate
	p.replicas[0].LeaderChanged(1, id.UUID{}, true)
	vtest.Write(t, p.replicas[0], vtest.CreateSensor("x"))
	for age := range days {
		p.write(-age)
	}
	p.write(-2700)
	p.write(26900)
	vtest.FlushAndCompact(t, p.replicas[0])
	return p
}

// replicate applies entry n to the follower, and counts the rows of a slice.
func (p *pair) replicate(n int) error {
	e := p.log.Entries[n-1]
	d := unpack.Checked(e.Data)
	header := op.DecodeEntryHeader(&d)
	if kind, _, body := op.DecodeStatement(&d); kind == op.KindDigest {
		only := op.DecodeSlice(new(unpack.Checked(body))).Only
		for day := range p.inserts {
			ts := vtest.Now.UnixMilli() + int64(day)*dayMillis
			if only == nil || len(only.Within(ts, ts+1)) > 0 {
				p.rowsRead++
			}
		}
	}
	if p.planted != nil {
		d = unpack.Checked(p.planted)
		op.DecodeEntryHeader(&d)
		kind, _, body := op.DecodeStatement(&d)
		e.Data = op.AppendStatement(op.AppendEntryHeader(nil, header), kind, op.StatementID{}, body)
		p.planted = nil
	}
	_, err := p.replicas[1].Apply([]consensus.Entry{e})
	return err
}

func (p *pair) write(day int) {
	vtest.Write(p.t, p.replicas[0], vtest.InsertInto("x", float64(day)*dayMillis, float64(len(p.log.Entries)), 1))
	p.inserts[day] = p.log.Entries[len(p.log.Entries)-1].Data
}

// diverge writes one day on the leader, while the follower writes another.
func (p *pair) diverge(leaderDay, followerDay int) {
	p.planted = p.inserts[followerDay]
	p.write(leaderDay)
}

// comparer returns a new Comparer, as after a restart or a failover.
func (p *pair) comparer() *Comparer {
	status := func(id.Group) (consensus.Status, bool) {
		return consensus.Status{Role: consensus.RoleMaster, Mode: consensus.ModeSync}, true
	}
	return &Comparer{Cluster: p, Status: status, Interval: 24 * time.Hour, noted: time.Now()}
}

func (p *pair) Vnode(id.Group) (*vnode.Vnode, bool) { return p.replicas[0], true }

func (p *pair) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	_, serve := MethodSlice.Serve(p.comparer().ServeSlice)
	if method == string(MethodShare) {
		_, serve = MethodShare.Serve(p.comparer().ServeShare)
	}
	return serve(ctx, id.UUID{}, g, body)
}

func (p *pair) Ask(ctx context.Context, to id.UUID, g id.Group, _ string, body []byte) ([]byte, error) {
	host := &Comparer{Cluster: oneReplica{v: p.replicas[to[0]]}}
	_, serve := MethodDigest.Serve(host.ServeDigest)
	return serve(ctx, id.UUID{}, g, body)
}

type oneReplica struct {
	Cluster
	v *vnode.Vnode
}

func (c oneReplica) Vnode(id.Group) (*vnode.Vnode, bool) { return c.v, true }

// pass runs a pass, and reports whether the replicas differ afterwards.
func (p *pair) pass(begin command.BeginComparison) (differ bool) {
	p.t.Helper()
	p.rowsRead = 0
	vtest.Must(p.t, p.Exec(p.t.Context(), begin))
	for p.View().Comparison.Running {
		vtest.Must(p.t, p.comparer().continuePass(p.t.Context(), p.View()))
	}
	return p.View().Groups[0].Difference != meta.Difference{}
}

var scheduled, requested = command.BeginComparison{Partial: true}, command.BeginComparison{}

func TestScheduledPassReadsChangedDaysAndAShare(t *testing.T) {
	const days, all, share = 300, 302, 7
	p := newPair(t, days)
	for _, step := range []struct {
		name   string
		change func()
		begin  command.BeginComparison
		rows   int
	}{
		{"the first pass", func() {}, scheduled, all},
		{"no change", func() {}, scheduled, share},
		{"a new and a late row", func() { p.write(0); p.write(-200) }, scheduled, share + 2},
		{"no further change", func() {}, scheduled, share},
		{"on request", func() {}, requested, all},
		{"after that", func() {}, scheduled, share},
		{"a replaced replica", func() { p.view.Groups[0].Members[1].Replica = 3 }, scheduled, all},
		{"the same replicas", func() {}, scheduled, share},
	} {
		step.change()
		if differ := p.pass(step.begin); differ || p.rowsRead != step.rows {
			t.Errorf("%s: %d rows read, want %d; differ: %v", step.name, p.rowsRead, step.rows, differ)
		}
	}
	if got, want := p.View().ComparisonRound(), 44*24*time.Hour; got != want {
		t.Errorf("a round takes %v, want %v", got, want)
	}
}

// A difference in a changed day is found by the next pass, and is reported until it is gone.
func TestDifferenceInChangedDay(t *testing.T) {
	p := newPair(t, 60)
	p.pass(scheduled)
	p.diverge(-40, -40)
	for i := range 3 {
		if !p.pass(scheduled) {
			t.Fatalf("pass %d has found no difference", i)
		}
	}
	if p.write(-40); p.pass(scheduled) {
		t.Error("the difference remains after the row was written again")
	}
}

// A difference in a day that the leader has not changed is found within one round, and later passes keep it.
func TestDifferenceInOldDay(t *testing.T) {
	const days, round = 10, 12
	for _, c := range []struct{ day, pass int }{{26900, 1}, {-5, 7}, {-2700, round}} {
		p := newPair(t, days)
		for range 1 + round { // the first pass, and a whole round
			p.pass(scheduled)
		}
		p.diverge(0, c.day)
		p.write(0)
		for pass := 1; pass <= c.pass+2; pass++ {
			if differ := p.pass(scheduled); differ != (pass >= c.pass) {
				t.Fatalf("day %d, pass %d: differ is %v", c.day, pass, differ)
			}
		}
	}
}

// A scheduled pass does not replace the one that an operator has just requested.
func TestScheduledPassYields(t *testing.T) {
	f := newFakeCluster()
	vtest.Must(t, f.Exec(t.Context(), requested))
	vtest.Must(t, f.Exec(t.Context(), scheduled))
	if got := f.View().Comparison; got.Pass != 1 || got.Partial {
		t.Errorf("got %+v", got)
	}
}

// The full pass after a replacement takes weeks at a large site, and no person has to act.
func TestLongPassRaisesNoAlarm(t *testing.T) {
	f := newFakeCluster()
	vtest.Must(t, f.Exec(t.Context(), requested))
	for table := range uint64(3) {
		progress := meta.ComparisonProgress{Table: table + 1}
		vtest.Must(t, f.Exec(t.Context(), command.NoteComparison{Pass: 1, Elapsed: overdueAfter / 2, Group: 2, Progress: progress}))
	}
	if found := Findings(f.View()); found != nil {
		t.Errorf("got %v", found)
	}
}
