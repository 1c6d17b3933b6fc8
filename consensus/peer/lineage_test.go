package peer

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// fakeDir simulates a data directory that is started, written to and copied.
type fakeDir struct {
	lineage  Lineage
	sequence uint64
	nonce    *uint64 // shared by all copies, so that nonces are unique
}

func newFakeDir() *fakeDir { return &fakeDir{nonce: new(uint64)} }

func (l *fakeDir) start() Lineage {
	*l.nonce++
	l.lineage = l.lineage.Next(*l.nonce, l.sequence)
	return l.lineage
}

func (l *fakeDir) write(batches uint64) { l.sequence += batches }

func (l *fakeDir) copy() *fakeDir {
	c := *l
	return &c
}

// observer is a peer that keeps a LastSeen record of a directory.
type observer struct {
	t    *testing.T
	seen LastSeen
}

func (p *observer) wantAccepted(o Lineage) {
	p.t.Helper()
	if err := o.Check(); err != nil {
		p.t.Fatal(err)
	}
	seen, err := p.seen.Verify(o)
	if err != nil {
		p.t.Fatalf("a valid start was rejected: %v", err)
	}
	p.seen = seen
}

func (p *observer) observe(l *fakeDir) { p.seen.ObserveSequence(l.lineage.Start, l.sequence) }

func (p *observer) wantRejected(o Lineage, why string) {
	p.t.Helper()
	seen, err := p.seen.Verify(o)
	var old *StaleDirError
	if !errors.As(err, &old) || !strings.Contains(err.Error(), why) {
		p.t.Fatalf("start %d at %d: %v, want %q", o.Boot, o.Sequence, err, why)
	}
	if old.Seen != p.seen || seen != p.seen {
		p.t.Errorf("the record was %+v, the error has %+v, and Verify returned %+v", p.seen, old.Seen, seen)
	}
}

// TestVerify checks which histories are stale under R42, and which only look stale.
func TestVerify(t *testing.T) {
	for _, c := range []struct {
		name string
		run  func(l *fakeDir, p *observer)
	}{
		{"regular restarts", func(l *fakeDir, p *observer) {
			for range 100 {
				p.wantAccepted(l.start())
				l.write(10)
				p.observe(l)
				p.wantAccepted(l.lineage) // a reconnect
			}
		}},
		{"unobserved starts", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			p.observe(l)
			for range 40 {
				l.start()
				l.write(1)
			}
			p.wantAccepted(l.lineage)
		}},
		{"a start that wrote nothing", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			p.wantAccepted(l.start())
		}},
		{"a copy between two starts", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			old := l.copy()
			p.wantAccepted(l.start())
			p.wantRejected(old.start(), "seen from a different process")
		}},
		{"a copy of a running directory claims the next start", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			old := l.copy()
			l.write(10)
			p.observe(l)
			p.wantRejected(old.start(), "found only 10")
		}},
		{"a copy stays stale however much it writes", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			old := l.copy()
			l.write(10)
			p.observe(l)
			old.start()
			old.write(1000)
			p.wantRejected(old.lineage, "found only 10") // the sequence number at startup is compared
			p.wantRejected(old.start(), "found only 10")
			old.write(1000)
			p.wantRejected(old.start(), "found only 10") // the first start after the last one seen is compared
		}},
		{"a copy that restarts before it connects", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			old := l.copy()
			p.wantAccepted(l.start())
			old.write(1000)
			old.start()
			p.wantRejected(old.start(), "seen from a different process")
		}},
		{"an older start than the one seen", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			old := l.copy()
			l.start()
			p.wantAccepted(l.start())
			p.wantRejected(old.lineage, "this is start 1")
			p.wantRejected(old.start(), "this is start 2")
		}},
		{"the original returns after its copy was rejected", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			old := l.copy()
			l.write(10)
			p.observe(l)
			p.wantRejected(old.start(), "found only 0")
			p.wantAccepted(l.start())
		}},
		{"a directory marked as stale", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.lineage.Stale = true
			p.wantRejected(l.lineage, "already marked as stale")
			p.wantRejected(l.start(), "already marked as stale")
			p.seen = LastSeen{}
			p.wantRejected(l.lineage, "already marked as stale")
		}},
		// The limits of detection: some of these copies cannot be told from the original.
		{"a copy newer than the last announcement is accepted", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			p.observe(l)
			old := l.copy()
			l.write(10) // not announced
			p.wantAccepted(old.start())
		}},
		{"more starts than the history holds, original", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			l.write(10)
			p.observe(l)
			for range MaxHistory + 10 {
				l.start()
			}
			p.wantAccepted(l.start())
		}},
		{"more starts than the history holds, copy", func(l *fakeDir, p *observer) {
			p.wantAccepted(l.start())
			old := l.copy()
			l.write(10)
			p.observe(l)
			for range MaxHistory + 10 {
				old.start()
			}
			p.wantRejected(old.start(), "found only 0") // the oldest start in History proves it
			old.write(10)
			for range MaxHistory {
				old.start()
			}
			p.wantRejected(old.lineage, "found only 0")
			p.wantAccepted(old.start()) // no start in History contradicts the record any more
		}},
		{"nothing was seen", func(l *fakeDir, p *observer) {
			l.start()
			l.write(10)
			p.wantAccepted(l.start())
		}},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(newFakeDir(), &observer{t: t}) })
	}
}

// A sequence number from any start but the last one seen is ignored.
func TestSequenceOfOtherStartIsIgnored(t *testing.T) {
	l, p := newFakeDir(), observer{t: t}
	p.wantAccepted(l.start())
	first := l.lineage.Start
	l.write(10)
	p.wantAccepted(l.start())
	for _, x := range []Start{first, {Boot: l.lineage.Boot, Nonce: 99}, {}} {
		if p.seen.ObserveSequence(x, 1000) || p.seen.Highest != 10 {
			t.Errorf("%+v changed the record to %+v", x, p.seen)
		}
	}
	if !p.seen.ObserveSequence(l.lineage.Start, 11) || p.seen.ObserveSequence(l.lineage.Start, 11) || p.seen.Highest != 11 {
		t.Errorf("observed 11, recorded %+v", p.seen)
	}
}

func TestLineageCheck(t *testing.T) {
	good := Lineage{Start{3, 33, 20}, false, []Start{{1, 11, 0}, {2, 22, 20}}}
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	for name, bad := range map[string]Lineage{
		"no start":                  {},
		"a gap":                     {Start{4, 33, 20}, false, []Start{{1, 11, 0}, {2, 22, 20}}},
		"a gap inside":              {Start{4, 33, 20}, false, []Start{{1, 11, 0}, {3, 22, 20}}},
		"a sequence that goes back": {Start{3, 33, 19}, false, []Start{{1, 11, 0}, {2, 22, 20}}},
		"a start before the first":  {Start{1, 33, 20}, false, []Start{{0, 11, 0}}},
		"history too long":          {Start: Start{Boot: 100}, History: make([]Start, MaxHistory+1)},
	} {
		if bad.Check() == nil {
			t.Errorf("%s: %+v passes", name, bad)
		}
	}
}

// FuzzDecodeLineage checks that a decoded lineage passes Check and survives a round trip.
func FuzzDecodeLineage(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	l := newFakeDir()
	f.Add([]byte{})
	for range MaxHistory + 2 {
		l.write(1000)
		o := l.start()
		f.Add(AppendLineage(nil, &o))
		o.Stale = true
		f.Add(AppendLineage(nil, &o))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := DecodeLineage(b)
		if err != nil {
			return
		}
		if err := o.Check(); err != nil {
			t.Fatal(err)
		}
		again, err := DecodeLineage(AppendLineage(nil, &o))
		if err != nil || !reflect.DeepEqual(again, o) {
			t.Fatalf("got %+v, %v, want %+v", again, err, o)
		}
	})
}

// FuzzVerify checks that the original directory is never rejected, and that a copy is rejected if
// the original has since restarted or announced a higher sequence number.
func FuzzVerify(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{0, 1, 2, 0, 3, 1, 2, 0, 4, 5, 0})
	f.Fuzz(func(t *testing.T, acts []byte) {
		l, p := newFakeDir(), observer{t: t}
		p.wantAccepted(l.start())
		var old *fakeDir
		starts := 0 // of l since the copy was made
		for _, a := range acts[:min(len(acts), 500)] {
			switch a % 4 {
			case 0:
				l.start()
				starts++
			case 1:
				l.write(uint64(a))
			case 2:
				p.wantAccepted(l.lineage)
				p.observe(l)
			case 3:
				old, starts = l.copy(), 0
			}
		}
		p.wantAccepted(l.lineage)
		p.observe(l)
		if old == nil {
			return
		}
		o := old.start()
		if starts > 0 || o.Sequence < p.seen.Highest {
			p.wantRejected(o, "stale data directory")
		} else {
			p.wantAccepted(o)
		}
	})
}
