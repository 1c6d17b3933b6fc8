package wal_test

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// TestStartSequenceCoversDurableBatches checks that StartSequence covers every batch that was
// durable before a close, kill or power cut, and excludes the batches that Open writes.
func TestStartSequenceCoversDurableBatches(t *testing.T) {
	for seed := range uint64(20) {
		d := waltest.NewDisk(seed)
		lastDurable := uint64(0)
		for start := range 12 {
			l := open(t, d, wal.Options{SegmentBytes: 8 << 10})
			if l.StartSequence() < lastDurable || start == 0 && l.StartSequence() != 0 || l.Sequence() <= l.StartSequence() {
				t.Fatalf("seed %d, start %d: StartSequence = %d after %d was durable, Sequence = %d", seed, start, l.StartSequence(), lastDurable, l.Sequence())
			}
			for i := range 10 {
				put(t, l, wal.Op{Group: 1, Meta: make([]byte, 100*i)})
				maintain(t, l)
			}
			lastDurable = l.Sequence()
			if err := l.Append([]wal.Op{{Group: 2, Meta: []byte("not synced")}}); err != nil {
				t.Fatal(err)
			}
			switch start % 3 {
			case 0:
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
				lastDurable = max(lastDurable, l.Sequence())
			case 1:
				if err := l.Flush(); err != nil {
					t.Fatal(err)
				}
				d.Kill()
			default:
				if err := l.Flush(); err != nil {
					t.Fatal(err)
				}
				d.PowerOff()
			}
		}
	}
}

// TestChangedIgnoresEmptyBatches checks that empty batches advance Sequence but not Changed.
func TestChangedIgnoresEmptyBatches(t *testing.T) {
	l := open(t, waltest.NewDisk(1), wal.Options{})
	put(t, l, wal.Op{Group: 1, Meta: []byte("x")})
	changed := l.LastDataSequence()
	if changed != l.Sequence() {
		t.Errorf("Changed = %d, Sequence = %d", changed, l.Sequence())
	}
	put(t, l)
	put(t, l)
	if l.LastDataSequence() != changed || l.Sequence() != changed+2 {
		t.Errorf("two empty batches after %d: Changed = %d, Sequence = %d", changed, l.LastDataSequence(), l.Sequence())
	}
	put(t, l, wal.Op{Group: 1, Meta: []byte("y")})
	if l.LastDataSequence() != changed+3 || l.Sequence() != changed+3 {
		t.Errorf("after a non-empty third batch: Changed = %d, Sequence = %d", l.LastDataSequence(), l.Sequence())
	}
}
