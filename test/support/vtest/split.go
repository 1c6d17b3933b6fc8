package vtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/split/shipper"
)

// Split is a vgroup and its successors, connected by a network that delivers each request twice.
type Split[V Replica] struct {
	Old  V
	Next []V
	Logs []*Log // of Next; set only by NewSplit

	ThrottleErr error // the result of shipper.Route.Throttle

	mu        sync.Mutex
	Requests  [][][]byte // by successor, including lost requests
	FailAfter int        // decremented by each request; the one that makes it zero is lost
}

// ErrNetwork is the error of a lost request.
var ErrNetwork = errors.New("wire is broken")

// NewSplit returns a split of empty replicas, which it opens with leader.
func NewSplit[V Replica](successors int, leader func() (V, *Log)) *Split[V] {
	s := &Split[V]{Requests: make([][][]byte, successors)}
	s.Old, _ = leader()
	for range successors {
		v, l := leader()
		s.Next, s.Logs = append(s.Next, v), append(s.Logs, l)
	}
	return s
}

// SplitInto returns a split of old into one successor.
func SplitInto[V Replica](old, next V) *Split[V] {
	return &Split[V]{Old: old, Next: []V{next}, Requests: make([][][]byte, 1)}
}

func (s *Split[V]) of(table string) int { return int(table[len(table)-1]) % len(s.Next) }

// Shipper returns a new Shipper, as a new leader of the old vgroup would.
func (s *Split[V]) Shipper() *shipper.Shipper {
	return shipper.New(s.Old, shipper.Route{Successors: len(s.Next), SuccessorOf: s.of, Send: s.send, Throttle: func(context.Context, int) error { return s.ThrottleErr }})
}

func (s *Split[V]) send(ctx context.Context, to int, request []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Requests[to] = append(s.Requests[to], request)
	if s.FailAfter--; s.FailAfter == 0 {
		return nil, ErrNetwork
	}
	ctx = context.WithoutCancel(ctx)
	if _, err := shipper.Adopt(ctx, s.Next[to], request); err != nil {
		return nil, err
	}
	return shipper.Adopt(ctx, s.Next[to], request)
}

// Redeliver sends a random earlier request to each successor again.
func (s *Split[V]) Redeliver(ctx context.Context, rng *rand.Rand) {
	for to, list := range s.Requests {
		if len(list) > 0 {
			_, _ = shipper.Adopt(ctx, s.Next[to], list[rng.IntN(len(list))])
		}
	}
}

// Finish seals the old vgroup, and runs the final pass.
func (s *Split[V]) Finish(t testing.TB, x *shipper.Shipper, round uint64) {
	t.Helper()
	if err := s.Old.Seal(t.Context(), round); err != nil {
		t.Fatal(err)
	}
	if final, err := x.Pass(t.Context(), round); !final {
		t.Fatalf("the pass under the seal is not final: %v", err)
	}
}
