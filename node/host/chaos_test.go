package host

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
	cases "github.com/tarbitrator/tarbitrator/test/support/sample"
)

// To replay a seed: go test ./node/host -run TestChaos -from N -seeds M
var (
	firstSeed = flag.Uint64("from", 0, "first seed of the chaos")
	seeds     = flag.Uint64("seeds", 6, "how many seeds")
)

// chaos is one seeded run of faults and statements.
type chaos struct {
	*testCluster
	rng   *rand.Rand
	alive map[string]bool // databases that must exist at the end
	gone  map[string]bool // databases that must not
}

// TestChaos injects faults while databases are created and dropped. Afterwards every acknowledged
// database exists, every dropped one is gone from all hosts, and none is partly created.
func TestChaos(t *testing.T) {
	for _, seed := range cases.Of(t, *firstSeed, *seeds) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				tc, a, b := startPair(t)
				c := &chaos{testCluster: tc, rng: rand.New(rand.NewPCG(seed, 7)), alive: map[string]bool{}, gone: map[string]bool{}}
				stop := make(chan struct{})
				ended := make(chan struct{})
				go func() { defer close(ended); c.statements(seed, stop) }()
				for range 25 {
					c.fault(a, b)
				}
				c.heal(a, b)
				close(stop)
				<-ended
				c.check(a, b)
			})
		})
	}
}

func (c *chaos) pause(limit time.Duration) { time.Sleep(time.Duration(c.rng.Int64N(int64(limit)))) }

// fault injects or repairs one fault, and then pauses briefly.
func (c *chaos) fault(a, b *testHost) {
	victim := a
	if c.rng.IntN(2) == 0 {
		victim = b
	}
	switch c.rng.IntN(6) {
	case 0, 1:
		if victim.alive() && c.rng.IntN(2) == 0 {
			victim.kill()
			if c.rng.IntN(2) == 0 {
				victim.disk.PowerOff()
			}
		}
	case 2, 3:
		if !victim.alive() {
			victim.start()
		}
	case 4:
		c.mu.Lock()
		c.arb.up = !c.arb.up
		c.mu.Unlock()
	case 5:
		c.mu.Lock()
		link := [][2]string{{addrA, addrB}, {addrA, addrW}, {addrB, addrW}}[c.rng.IntN(3)]
		c.cut[link] = !c.cut[link]
		c.mu.Unlock()
	}
	c.pause(1500 * time.Millisecond)
}

func (c *chaos) heal(a, b *testHost) {
	c.mu.Lock()
	c.arb.up = true
	clear(c.cut)
	c.mu.Unlock()
	for _, h := range []*testHost{a, b} {
		if !h.alive() {
			h.start()
		}
	}
}

// statements creates and drops databases on random running hosts, one at a time.
func (c *chaos) statements(seed uint64, stop <-chan struct{}) {
	rng := rand.New(rand.NewPCG(seed, 8))
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.Int64N(int64(time.Second)))):
		}
		up := c.neighbours("")
		if len(up) == 0 {
			continue
		}
		h, _ := up[rng.IntN(len(up))].current()
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		name := fmt.Sprintf("db%d", n)
		var known *meta.Error
		var coded *outcome.CodedError
		err := h.CreateDatabase(ctx, name, twoReplicas(1+rng.IntN(2)), "")
		if err == nil || errors.As(err, &known) && known.Code == errcode.Creating {
			c.alive[name] = true
		} else if errors.As(err, &known) || errors.As(err, &coded) {
			c.t.Errorf("create %s: %v", name, err)
		}
		if c.alive[name] && rng.IntN(2) == 0 {
			delete(c.alive, name)
			if err := h.Exec(ctx, command.DropDatabase{Name: name}); err == nil {
				c.gone[name] = true
			}
		}
		cancel()
	}
}

// check waits until the cluster has converged, and compares it with the acknowledged statements.
func (c *chaos) check(a, b *testHost) {
	defer func() {
		if c.t.Failed() {
			c.t.Logf("a: %+v\n%+v\nb: %+v\n%+v", a.Overview(), a.record.Replicas(), b.Overview(), b.record.Replicas())
		}
	}()
	c.waitFor("the cluster converges", func() bool { return c.converged(a) && c.converged(b) && a.View().Index == b.View().Index })
	for name := range c.alive {
		if _, ok := a.View().Database(name); !ok {
			c.t.Errorf("%s was acknowledged and is gone", name)
		}
	}
	for name := range c.gone {
		if _, ok := a.View().Database(name); ok {
			c.t.Errorf("%s was dropped and is back", name)
		}
	}
}

// converged reports whether h's replicas match the metadata, and all of them have a leader and have
// caught up.
func (c *chaos) converged(h *testHost) bool {
	v, o := h.View(), h.Overview()
	if len(v.Groups) != len(o.Groups)+1 || len(h.record.Replicas()) != len(v.Groups) || o.Alive != 1 {
		return false
	}
	for _, g := range v.Groups {
		if g.State != meta.Formed || len(g.Members) != 3 {
			return false
		}
		if s, ok := h.groups.Status(g.ID); !ok || s.Faulty != nil || !s.Formed {
			return false
		}
		if _, ok := h.Shard(g.ID); !ok && g.ID != id.Mnode {
			return false
		}
	}
	return true
}
