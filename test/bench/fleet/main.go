// Command fleet measures one tarbitrator process, limited to one core, that serves a thousand
// scripted clusters.
// The votes are stored in $TMPDIR, which should be on a real disk.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

var (
	bin      = flag.String("bin", "bin", "directory of tarbitrator")
	port     = flag.Int("port", 16042, "the arbitrator's port; it also uses the next one")
	clusters = flag.Int("clusters", 1000, "number of clusters")
	groups   = flag.Int("groups", 16, "groups of each cluster, at most 64")
	window   = flag.Duration("for", 10*time.Second, "length of each measurement")
	only     = flag.String("only", "idle,writing,flood,failover,alone", "the phases to run")
)

// The hosts' default intervals.
const (
	pulseInterval     = 5 * time.Second
	heartbeatInterval = 150 * time.Millisecond
)

// patience limits every wait for the arbitrator.
const patience = 30 * time.Second

func main() {
	flag.Parse()
	debug.SetGCPercent(400) // the load generator's collections would count as latency
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A fleet is the arbitrator and its clusters.
type fleet struct {
	arb   *process
	pairs []*pair
}

func run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arb, err := start()
	if err != nil {
		return err
	}
	defer arb.stop()
	f := &fleet{arb: arb}
	if err := f.enrol(ctx); err != nil {
		return err
	}
	for host := range 2 { // the hosts of a pair are not synchronized
		defer every(ctx, f.pairs, pulseInterval, func(p *pair) { p.ping(host) })()
		time.Sleep(pulseInterval/2 + pulseInterval/time.Duration(2**clusters))
	}
	phases := map[string]func(context.Context) error{
		"idle": f.idle, "writing": f.writing, "flood": f.flood, "failover": f.failover, "alone": f.alone,
	}
	for name := range strings.SplitSeq(*only, ",") {
		if phases[name] == nil {
			return fmt.Errorf("unknown phase %q", name)
		}
		time.Sleep(time.Second) // leases expire and pulses are answered
		if err := phases[name](ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		report("  resident memory, MB", arb.memoryMB("VmRSS"))
	}
	fmt.Printf("peak memory: %.1f MB\n", arb.memoryMB("VmHWM"))
	return nil
}

func report(name string, value float64) { fmt.Printf("%-52s %6.2f\n", name, value) }

// enrol connects the clusters and elects their first masters, fifty at a time.
func (f *fleet) enrol(ctx context.Context) error {
	for len(f.pairs) < *clusters {
		first := len(f.pairs)
		for n := first; n < min(first+50, *clusters); n++ {
			f.pairs = append(f.pairs, newPair(ctx, n+1, f.arb.uuid, f.arb.addr))
		}
		added := f.pairs[first:]
		if err := awaitAll("connections", added, func(p *pair) bool { return p.linked.Load() >= 2 }); err != nil {
			return err
		}
		if err := errors.Join(complete("enrolments", added, (*pair).enrol), complete("elections", added, (*pair).failOver)); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) idle(context.Context) error {
	report("CPU, idle, % of a core", f.arb.cpuPercent(*window))
	return nil
}

func (f *fleet) writing(ctx context.Context) error {
	defer every(ctx, f.pairs, pulseInterval, (*pair).pulse)()
	before, err := f.arb.status()
	if err != nil {
		return err
	}
	cpu := f.arb.cpuPercent(*window)
	after, err := f.arb.status()
	if err != nil {
		return err
	}
	report(fmt.Sprintf("syncs per second, all writing (%.1f%% CPU)", cpu), float64(after.Batches-before.Batches)/window.Seconds())
	return nil
}

// failover lets all clusters lose their master at once. Each new master starts its heartbeats.
func (f *fleet) failover(ctx context.Context) error {
	began, cpu := time.Now(), f.arb.cpuTime()
	for _, p := range f.pairs {
		p.failOver()
	}
	defer every(ctx, f.pairs, heartbeatInterval, (*pair).heartbeat)()
	err := awaitAll("elections", f.pairs, func(p *pair) bool { return p.waiting.Load() == 0 })
	report(fmt.Sprintf("seconds until all are writable (%.2f s CPU)", (f.arb.cpuTime()-cpu).Seconds()), time.Since(began).Seconds())
	return err
}

func (f *fleet) alone(ctx context.Context) error {
	defer every(ctx, f.pairs, time.Second, func(p *pair) { p.ping(p.leader) })()
	stop := every(ctx, f.pairs, heartbeatInterval, (*pair).heartbeat)
	report("CPU, every cluster missing a host, % of a core", f.arb.cpuPercent(*window))
	stop()
	return awaitAll("heartbeat responses", f.pairs, func(p *pair) bool { return p.unacked.Load() == 0 })
}

// flood compares the votes of one cluster before and while another sends 10,000 requests a second.
func (f *fleet) flood(ctx context.Context) error {
	normal, err := voteLatency(f.pairs[0])
	if err != nil {
		return err
	}
	flooder := f.pairs[len(f.pairs)-1:]
	f.pairs = f.pairs[:len(f.pairs)-1] // its backlog would distort later phases
	defer flooder[0].hosts[flooder[0].leader].SetPeers(nil)
	defer every(ctx, flooder, 10*time.Millisecond, (*pair).flood)()
	flooded, err := voteLatency(f.pairs[0])
	report(fmt.Sprintf("p99 of a vote beside a flood, times %v", normal.Round(time.Microsecond)), float64(flooded)/float64(normal))
	return err
}

// voteLatency requests votes for one window and returns the 99th percentile of their latency.
func voteLatency(p *pair) (time.Duration, error) {
	var took []time.Duration
	for end := time.Now().Add(*window); time.Now().Before(end); time.Sleep(7 * time.Millisecond) {
		began := time.Now()
		p.send(1, func(g *group) peer.Message { return p.voteRequest(g, raftpb.MsgVote) })
		select {
		case <-p.voted:
			took = append(took, time.Since(began))
		case <-time.After(patience):
			return 0, errors.New("timed out waiting for a vote")
		}
	}
	slices.Sort(took)
	return took[len(took)*99/100], nil
}

// every calls f for each pair once a period, spread evenly, until stop is called.
func every(ctx context.Context, pairs []*pair, period time.Duration, f func(*pair)) (stop func()) {
	return loop.Go(ctx, func(ctx context.Context) {
		next := time.Now()
		for i := 0; ctx.Err() == nil; i++ {
			f(pairs[i%len(pairs)])
			next = next.Add(period / time.Duration(len(pairs)))
			time.Sleep(time.Until(next))
		}
	})
}

// complete begins an enrolment or an election in all pairs, and waits until it has ended.
func complete(what string, pairs []*pair, begin func(*pair)) error {
	for _, p := range pairs {
		begin(p)
	}
	return awaitAll(what, pairs, func(p *pair) bool { return p.waiting.Load() == 0 })
}

func awaitAll(what string, pairs []*pair, done func(*pair) bool) error {
	err := await(what, func() bool { return !slices.ContainsFunc(pairs, func(p *pair) bool { return !done(p) }) })
	if err != nil {
		return fmt.Errorf("%w of %d clusters", err, len(slices.DeleteFunc(slices.Clone(pairs), done)))
	}
	return nil
}

func await(what string, done func() bool) error {
	for end := time.Now().Add(patience); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			return fmt.Errorf("timed out waiting for %s", what)
		}
	}
	return nil
}
