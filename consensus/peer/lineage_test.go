package peer

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

// fakeDir simulates a data directory that is started, written to and copied.
type life struct {
	lineage  Lineage
	sequence uint64
	nonce    *uint64 // shared by all copies, so that nonces are unique
}

func newLife() *life { return &life{nonce: new(uint64)} }

func (l *life) start() Lineage {
	*l.nonce++
	l.lineage = l.lineage.Next(*l.nonce, l.sequence)
	return l.lineage
}

func (l *life) write(batches uint64) { l.sequence += batches }

func (l *life) copy() *life {
	c := *l
	return &c
}

// observer is a peer that keeps a LastSeen record of a directory.
type peerOf struct {
	t    *testing.T
	seen LastSeen
}

func (p *peerOf) meets(o Lineage) {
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

func (p *peerOf) hears(l *life) { p.seen.Heard(l.lineage.Start, l.sequence) }

func (p *peerOf) refuses(o Lineage, why string) {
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
		tell func(l *life, p *peerOf)
	}{
		{"regular restarts", func(l *life, p *peerOf) {
			for range 100 {
				p.meets(l.start())
				l.write(10)
				p.hears(l)
				p.meets(l.lineage) // a reconnect
			}
		}},
		{"unobserved starts", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			p.hears(l)
			for range 40 {
				l.start()
				l.write(1)
			}
			p.meets(l.lineage)
		}},
		{"a start that wrote nothing", func(l *life, p *peerOf) {
			p.meets(l.start())
			p.meets(l.start())
		}},
		{"a copy between two starts", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			old := l.copy()
			p.meets(l.start())
			p.refuses(old.start(), "seen from a different process")
		}},
		{"a copy of a running directory claims the next start", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			old := l.copy()
			l.write(10)
			p.hears(l)
			p.refuses(old.start(), "found only 10")
		}},
		{"a copy stays stale however much it writes", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			old := l.copy()
			l.write(10)
			p.hears(l)
			old.start()
			old.write(1000)
			p.refuses(old.lineage, "found only 10") // the sequence number at startup is compared
			p.refuses(old.start(), "found only 10")
			old.write(1000)
			p.refuses(old.start(), "found only 10") // the first start after the last one seen is compared
		}},
		{"a copy that restarts before it connects", func(l *life, p *peerOf) {
			p.meets(l.start())
			old := l.copy()
			p.meets(l.start())
			old.write(1000)
			old.start()
			p.refuses(old.start(), "seen from a different process")
		}},
		{"an older start than the one seen", func(l *life, p *peerOf) {
			p.meets(l.start())
			old := l.copy()
			l.start()
			p.meets(l.start())
			p.refuses(old.lineage, "this is start 1")
			p.refuses(old.start(), "this is start 2")
		}},
		{"the original returns after its copy was rejected", func(l *life, p *peerOf) {
			p.meets(l.start())
			old := l.copy()
			l.write(10)
			p.hears(l)
			p.refuses(old.start(), "found only 0")
			p.meets(l.start())
		}},
		{"a directory marked as stale", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.lineage.OldCopy = true
			p.refuses(l.lineage, "already marked as stale")
			p.refuses(l.start(), "already marked as stale")
			p.seen = LastSeen{}
			p.refuses(l.lineage, "already marked as stale")
		}},
		// The limits of detection: some of these copies cannot be told from the original.
		{"a copy newer than the last announcement is accepted", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			p.hears(l)
			old := l.copy()
			l.write(10) // not announced
			p.meets(old.start())
		}},
		{"more starts than the history holds, original", func(l *life, p *peerOf) {
			p.meets(l.start())
			l.write(10)
			p.hears(l)
			for range MaxHistory + 10 {
				l.start()
			}
			p.meets(l.start())
		}},
		{"more starts than the history holds, copy", func(l *life, p *peerOf) {
			p.meets(l.start())
			old := l.copy()
			l.write(10)
			p.hears(l)
			for range MaxHistory + 10 {
				old.start()
			}
			p.refuses(old.start(), "found only 0") // the oldest start in History proves it
			old.write(10)
			for range MaxHistory {
				old.start()
			}
			p.refuses(old.lineage, "found only 0")
			p.meets(old.start()) // no start in History contradicts the record any more
		}},
		{"nothing was seen", func(l *life, p *peerOf) {
			l.start()
			l.write(10)
			p.meets(l.start())
		}},
	} {
		t.Run(c.name, func(t *testing.T) { c.tell(newLife(), &peerOf{t: t}) })
	}
}

// A sequence number from any start but the last one seen is ignored.
func TestHeardOfAnotherStart(t *testing.T) {
	l, p := newLife(), peerOf{t: t}
	p.meets(l.start())
	first := l.lineage.Start
	l.write(10)
	p.meets(l.start())
	for _, x := range []Start{first, {Boot: l.lineage.Boot, Nonce: 99}, {}} {
		if p.seen.Heard(x, 1000) || p.seen.Highest != 10 {
			t.Errorf("%+v changed the record to %+v", x, p.seen)
		}
	}
	if !p.seen.Heard(l.lineage.Start, 11) || p.seen.Heard(l.lineage.Start, 11) || p.seen.Highest != 11 {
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
func FuzzDecodeLineage(f *testing.F) {
	l := newLife()
	f.Add([]byte{})
	for range MaxHistory + 2 {
		l.write(1000)
		o := l.start()
		f.Add(AppendLineage(nil, &o))
		o.OldCopy = true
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
func FuzzVerify(f *testing.F) {
	f.Add([]byte{0, 1, 2, 0, 3, 1, 2, 0, 4, 5, 0})
	f.Fuzz(func(t *testing.T, acts []byte) {
		l, p := newLife(), peerOf{t: t}
		p.meets(l.start())
		var old *life
		starts := 0 // of l since the copy was made
		for _, a := range acts[:min(len(acts), 500)] {
			switch a % 4 {
			case 0:
				l.start()
				starts++
			case 1:
				l.write(uint64(a))
			case 2:
				p.meets(l.lineage)
				p.hears(l)
			case 3:
				old, starts = l.copy(), 0
			}
		}
		p.meets(l.lineage)
		p.hears(l)
		if old == nil {
			return
		}
		o := old.start()
		if starts > 0 || o.Sequence < p.seen.Highest {
			p.refuses(o, "stale data directory")
		} else {
			p.meets(o)
		}
	})
}
