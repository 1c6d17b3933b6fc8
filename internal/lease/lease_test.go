package lease

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// simulation runs Claims and Tables with drifting clocks. Every step can be delayed for seconds, and
// requests can be duplicated. Raft is reduced to a term and one record.
type simulation struct {
	t          *testing.T
	seed       uint64
	rand       *rand.Rand
	now        time.Duration // true time
	events     []event       // by time
	faults     bool
	term       id.Term
	tables     [2]Table // the leader of a term uses tables[term%2]
	record     Record
	lastToken  uint64
	usedToken  uint64 // the newest token that a candidate has worked with
	candidates []*candidate
}

type event struct {
	at  time.Duration
	run func()
}

type candidate struct {
	Claim
	session uint64
	rate    float64 // of its clock
}

func (s *simulation) clock(c *candidate) time.Duration { return time.Duration(float64(s.now) * c.rate) }

// working assumes the worst: a frozen holder's work continues until the expiry.
func (s *simulation) working(c *candidate) bool { return c.Token != 0 && s.clock(c) < c.Expiry }

func (s *simulation) fault(oneIn int) bool { return s.faults && s.rand.IntN(oneIn) == 0 }

// after schedules run after at least d.
func (s *simulation) after(d time.Duration, run func()) {
	jitter := time.Millisecond
	if s.fault(12) {
		jitter = 2 * MinDuration
	}
	at := s.now + max(d, 0) + time.Duration(s.rand.Int64N(int64(jitter)))
	i, _ := slices.BinarySearchFunc(s.events, at, func(e event, at time.Duration) int { return cmp.Compare(e.at, at) })
	s.events = slices.Insert(s.events, i, event{at, run})
}

func (s *simulation) runFor(d time.Duration) {
	for end := s.now + d; s.now < end; {
		e := s.events[0]
		s.now, s.events = e.at, slices.Delete(s.events, 0, 1)
		if s.fault(100) {
			s.term++
		}
		e.run()
	}
}

// send delivers r to the leader, which confirms its term and may be deposed before it continues.
func (s *simulation) send(r Request, answer func(Reply)) {
	if s.fault(10) {
		s.send(r, func(Reply) {})
	}
	s.after(0, func() {
		term := s.term
		s.after(0, func() {
			reply, swap := s.tables[term%2].Step(time.Time{}.Add(s.now), term, []Record{s.record}, r)
			s.after(0, func() {
				if swap != nil && swap.Applies(s.term, s.record) {
					if s.record = (Record{}); !r.Release {
						s.lastToken++
						s.record = Record{Name: r.Name, Holder: swap.Holder, Token: s.lastToken}
					}
					reply.Token = s.record.Token
				}
				s.after(0, func() { answer(reply) })
			})
		})
	})
}

func (s *simulation) compete(c *candidate) {
	r := Request{Name: "x", Holder: Holder{Session: c.session, Duration: c.Duration}, Release: s.fault(30)}
	if r.Release {
		c.Claim, c.session = Claim{Duration: c.Duration}, s.rand.Uint64()
		s.send(r, func(Reply) { s.compete(c) })
		return
	}
	sent := s.clock(c)
	s.send(r, func(reply Reply) {
		e := c.Step(s.clock(c), sent, reply)
		if e.Hold {
			if slices.ContainsFunc(s.candidates, func(o *candidate) bool { return o != c && s.working(o) }) {
				s.t.Fatalf("seed %d: two holders at %v", s.seed, s.now)
			}
			if c.Token < s.usedToken {
				s.t.Fatalf("seed %d: token %d follows %d", s.seed, c.Token, s.usedToken)
			}
			s.usedToken = c.Token
		}
		s.after(e.Next-s.clock(c), func() { s.compete(c) })
	})
}

func TestMutualExclusion(t *testing.T) {
	for seed := range uint64(100) {
		s := &simulation{t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), faults: true}
		for i := range 3 {
			c := &candidate{Claim{Duration: MinDuration << (i / 2)}, s.rand.Uint64(), 0.99 + 0.02*s.rand.Float64()}
			s.candidates = append(s.candidates, c)
			s.compete(c)
		}
		s.runFor(5 * time.Minute)
		s.faults = false
		s.runFor(20 * time.Second)
		token := s.usedToken
		s.term++
		s.runFor(10 * time.Second)
		if !slices.ContainsFunc(s.candidates, s.working) || s.usedToken != token {
			t.Fatalf("seed %d: without faults, no holder kept the lease through a change of leader", seed)
		}
	}
}

func TestHolderStopsBeforeExpiry(t *testing.T) {
	c := Claim{Duration: MinDuration}
	c.Step(0, 0, Reply{Token: 1})
	if e := c.Step(time.Second, Interval, Reply{}); e.Stop || e.Hold {
		t.Errorf("after one failed renewal: %+v, want no change", e)
	}
	end := time.Second + c.Timeout(time.Second)
	if e := c.Step(end, time.Second, Reply{}); !e.Stop || end > MinDuration-StopMargin {
		t.Errorf("after a timeout at %v: %+v, want Stop", end, e)
	}
}

func TestDrainedHolderYieldsOnlyToSuccessor(t *testing.T) {
	var table Table
	holder := Request{Name: "x", Holder: Holder{Session: 1, Duration: MinDuration}, Drained: true}
	records := []Record{{Name: "x", Holder: holder.Holder, Token: 5}}
	for _, drained := range []bool{true, false, true} {
		table.Step(time.Time{}, 1, records, Request{Name: "x", Holder: Holder{Session: 2}, Drained: drained})
		if got, _ := table.Step(time.Time{}, 1, records, holder); got != (Reply{Token: 5, Yield: !drained}) {
			t.Errorf("other candidate drained: %v; got %+v", drained, got)
		}
	}
}
