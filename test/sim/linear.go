package main

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// operation is a client's read or write of a register. Every written value is unique. A write with
// an unknown outcome may have taken effect.
type operation struct {
	register      uint8
	read          bool
	stmtID        statementID
	value         uint64 // the value written
	start, finish time.Duration
	done          bool   // the client received an answer
	result        uint64 // the value read, or replaced
}

// zone bounds the time during which a register held one value. It is derived from the write and
// from every operation that observed the value.
type zone struct {
	value    uint64
	written  time.Duration // when the write was issued
	first    time.Duration // the earliest end of those operations
	last     time.Duration // the latest start of those operations
	replaced bool
}

const never = time.Duration(math.MaxInt64)

// checkRegisters checks that the history of each register is linearizable. With unique values this
// is easy: each value has a zone of time in which the register must have held it, and zones must
// not overlap (Gibbons and Korach, Testing Shared Memories, 1997). It also checks that a value is
// replaced at most once.
func (g *group) checkRegisters() {
	for register := range uint8(registersPerGroup) {
		zones := map[uint64]*zone{0: {}}
		for _, op := range g.history {
			if op.register != register || op.read {
				continue
			}
			z := &zone{value: op.value, written: op.start, first: never, last: op.start}
			if op.done {
				z.first = op.finish
			}
			zones[op.value] = z
		}
		for _, op := range g.history {
			if op.register != register || !op.done {
				continue
			}
			z := zones[op.result]
			if z == nil {
				g.cluster.fail("register", "group %d, register %d: a client saw %d, which was never written to it", g.id, register, op.result)
			}
			if op.finish < z.written {
				g.cluster.fail("register", "group %d, register %d: %d was seen at %v, before it was written at %v", g.id, register, op.result, op.finish, z.written)
			}
			z.first, z.last = min(z.first, op.finish), max(z.last, op.start)
			if !op.read {
				if z.replaced {
					g.cluster.fail("register", "group %d, register %d: %d was replaced twice, once by %d", g.id, register, z.value, op.value)
				}
				z.replaced = true
			}
		}
		g.checkZones(register, zones)
	}
}

// checkZones fails the run if the register must have held two values at the same time.
func (g *group) checkZones(register uint8, zones map[uint64]*zone) {
	// The value of a forward zone was present from first to last. That of a backward zone was
	// present at some moment between last and first.
	var forward, backward []*zone
	for _, z := range zones {
		switch {
		case z.first == never: // never observed, so the write may not have taken effect
		case z.first < z.last:
			forward = append(forward, z)
		default:
			backward = append(backward, z)
		}
	}
	byFirst := func(a, b *zone) int { return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.value, b.value)) }
	slices.SortFunc(forward, byFirst)
	slices.SortFunc(backward, byFirst)
	for i, z := range forward {
		if i > 0 && z.first < forward[i-1].last {
			g.cluster.fail("register", "group %d, register %d: %d was there from %v to %v, and %d from %v to %v", g.id, register,
				forward[i-1].value, forward[i-1].first, forward[i-1].last, z.value, z.first, z.last)
		}
	}
	for _, b := range backward {
		i, _ := slices.BinarySearchFunc(forward, b.last, func(z *zone, t time.Duration) int { return cmp.Compare(z.first, t) })
		if i > 0 && forward[i-1].last > b.first {
			g.cluster.fail("register", "group %d, register %d: %d was there from %v to %v, and %d in between, from %v to %v", g.id, register,
				forward[i-1].value, forward[i-1].first, forward[i-1].last, b.value, b.last, b.first)
		}
	}
}
